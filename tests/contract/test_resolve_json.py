"""The fields of `dpip resolve --format json` stay, and all are documented."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import Any

from tests.lib.programs import ROOT

from dpip.resolver.formats.lockfile import as_json
from dpip.resolver.search.facts import CandidateFile, Dependencies
from dpip.resolver.search.result import Pin, Solution

FILE = {
    "filename": "a-1-py3-none-any.whl",
    "url": "https://index.example/a-1-py3-none-any.whl",
    "sha256": "1" * 64,
    "size": 7,
    "metadata_sha256": "2" * 64,
}
PACKAGE = {
    "name": "a",
    "version": "1",
    **FILE,
    "marker": "os_name == 'nt'",
    "extras": ["fast"],
    "requires_python": ">=3.9",
    "direct": True,
    "editable": True,
    "index": "https://index.example/",
    "requires": ["b"],
    "wanted_by": ["c"],
    "files": [FILE],
}
PROMISED = {"version": 1, "packages": [PACKAGE], "environments": ["os_name == 'nt'"]}
"""Add to this; never change or remove."""
TYPES = {str: "string", int: "integer", bool: "boolean", list: "array"}


def fields(entry: dict[str, Any], prefix: str = "") -> Iterator[tuple[str, str]]:
    for name, value in entry.items():
        yield prefix + name, TYPES[type(value)]
        if isinstance(value, list) and isinstance(value[0], dict):
            yield from fields(value[0], f"{prefix}{name}[].")


def test_json_fields_are_unchanged() -> None:
    given: dict[str, Any] = {**FILE, "kind": "wheel", "index": PACKAGE["index"]}
    file = CandidateFile(**given)
    pin = Pin(
        "a", "1", file, (file,), Dependencies("a", "1", requires_python=">=3.9"), file,
        extras=("fast",), requires=("b",), required_by=frozenset("c"),
        marker="os_name == 'nt'", url=file.url, editable=True,
    )  # fmt: skip
    solution = Solution((pin,), environments=(pin.marker,))
    assert json.loads(as_json(solution, all_files=True)) == PROMISED


def test_the_reference_has_each_field_with_its_type() -> None:
    page = (ROOT / "docs/reference/resolve-json.md").read_text("utf-8")
    documented = dict(re.findall(r"(?m)^\| `(.+?)` \| (\w+)", page))
    assert documented == dict(fields(PROMISED))
