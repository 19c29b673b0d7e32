"""Sizes as people read them."""

import pytest

from dpip.base.units import format_size


@pytest.mark.parametrize(
    ("count", "text"), [(999, "999 B"), (999_400, "999 kB"), (999_470, "1 MB"), (3.1e9, "3.1 GB")]
)
def test_a_size_has_at_most_three_digits(count: float, text: str) -> None:
    assert format_size(count) == text
