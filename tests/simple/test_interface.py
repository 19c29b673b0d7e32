"""What the index protocol promises to the rest of dpip."""

from __future__ import annotations

import doctest
import subprocess
import sys

import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.wheels import wheel

import dpip.simple
from dpip.simple import codecs


def test_the_example() -> None:
    with FixtureIndex() as index:
        index.add("desk-lamp", wheel("desk-lamp", "1.0"))
        index.add("desk-lamp", wheel("desk-lamp", "2.0"))
        results = doctest.testmod(dpip.simple, extraglobs={"index_url": index.url})
    assert results.attempted
    assert not results.failed


def test_the_lazy_package_has_the_names_that_it_lists() -> None:
    assert [getattr(codecs, name).__name__ for name in codecs.__all__] == codecs.__all__
    # Its modules have this name, but it is not part of the interface.
    assert not hasattr(codecs, "is_valid_filename")


def loaded_by(code: str) -> set[str]:
    command = [sys.executable, "-c", f"import sys; {code}; print(*sys.modules)"]
    return set(subprocess.run(command, capture_output=True, text=True, check=True).stdout.split())


@pytest.mark.process
def test_only_client_and_server_load_a_library_for_http() -> None:
    modules = (
        "archive_metadata, codecs, filenames, model, names, page, provenance, repository, routing,"
        " upload"
    )
    assert not loaded_by(f"from dpip.simple import {modules}") & {"aiohttp", "starlette", "asyncio"}


@pytest.mark.process
def test_reading_json_loads_no_parser_of_html() -> None:
    assert "html" not in loaded_by("from dpip.simple.codecs import decode_files, join_url")
