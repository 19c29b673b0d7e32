"""A few compressed bytes must not cost a server seconds to parse."""

from __future__ import annotations

import pytest

from dpip.simple.archive_metadata import MAX_FIELD_LINES, parse_metadata
from dpip.simple.upload import UploadInvalid, boundary_of


@pytest.mark.parametrize("line_end", [b"\n", b"\r\n", b"\r"])
def test_metadata_with_too_many_fields_is_not_parsed(line_end: bytes) -> None:
    lines = [b"Name: lamp", *[b"a:"] * (MAX_FIELD_LINES + 1), b""]
    assert parse_metadata(line_end.join(lines)) == {}


def test_a_long_description_does_not_count() -> None:
    assert parse_metadata(b"Name: lamp\n\n" + b"a\n" * 2 * MAX_FIELD_LINES)["name"] == "lamp"


def test_a_header_with_many_parameters_is_refused() -> None:
    with pytest.raises(UploadInvalid, match="too many parameters"):
        boundary_of(f'multipart/form-data; boundary=a; name="{";" * 100}"')
