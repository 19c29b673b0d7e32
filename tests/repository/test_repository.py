"""What must hold for every file of the repository."""

from __future__ import annotations

import ast
import re

import pytest
from tests.lib.checkout import tracked_texts
from tests.lib.programs import ROOT

MOST_LINES = 800

# Spelled in parts, so that this file does not hold what it forbids.
FORBIDDEN = {
    "a registry's host (ask pip for its index)": "|".join(
        name.replace("_", r"\.") for name in ("py" + "pi_org", "python" + "hosted_org")
    ),
    "a path of somebody's machine": r"(?<![\w.])/(?:ro" + r"ot|work|home/\w+|Users/\w+)/",
    "a filter of tarfile, which Python 3.11.2 lacks (use dpip.base.files.unpack)": (
        r"""\bfilter=["'](?:data|tar|fully_trusted)|\b(?:data|tar)_filter\b"""
    ),
    "a numbered parameter of SQL, of which Python 3.12.3 warns": r"[(,= ]\?[1-9][,) ]",
    "a possessive group that Python 3.11.2 misreads (end it with `|(?!)`)": (
        r"(?<!\|\(\?!\))\)[*+?]\+(?![,;])"
    ),
}


@pytest.mark.parametrize("what", FORBIDDEN)
def test_no_file_contains_forbidden_text(what: str) -> None:
    pattern = re.compile(FORBIDDEN[what])
    found = [
        f"{path.relative_to(ROOT)}: {match.group()}"
        for path in tracked_texts()
        for match in [pattern.search(path.read_text("utf-8", "replace"))]
        if match
    ]
    assert not found, f"{what}: {found}"


def test_every_module_has_one_subject() -> None:
    long = {
        str(path.relative_to(ROOT)): lines
        for path in tracked_texts()
        if path.suffix == ".py" and path.is_relative_to(ROOT / "src")
        for lines in [path.read_text("utf-8").count("\n")]
        if lines > MOST_LINES
    }
    assert not long, f"more than {MOST_LINES} lines is two subjects: {long}"


def test_a_class_name_means_one_thing() -> None:
    places: dict[str, list[str]] = {}
    for path in (ROOT / "src").rglob("*.py"):
        for node in ast.walk(ast.parse(path.read_text("utf-8"))):
            if isinstance(node, ast.ClassDef) and not node.name.startswith("_"):
                places.setdefault(node.name, []).append(str(path.relative_to(ROOT)))
    assert not {name: found for name, found in places.items() if len(found) > 1}
