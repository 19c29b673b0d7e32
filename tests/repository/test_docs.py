"""Everything that users can meet is documented: errors, settings, commands."""

from __future__ import annotations

import functools
import importlib.util
import re
from pathlib import Path
from typing import Any

import pytest
from tests.lib.checkout import tracked_texts
from tests.lib.programs import ROOT

REFERENCE = ROOT / "docs" / "reference"


def generator() -> Any:
    spec = importlib.util.spec_from_file_location("generate", ROOT / "docs" / "generate.py")
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


@pytest.mark.parametrize(
    "page", ["errors", "settings", "commands", "options", "limits", "python-api"]
)
def test_reference_tables_are_complete(page: str) -> None:
    made = generator()
    text = (REFERENCE / f"{page}.md").read_text("utf-8")
    written = text.partition(made.BEGIN)[2].partition(made.END)[0]
    expected = "\n".join(made.GENERATED[page]()) + "\n"
    assert written.splitlines() == expected.splitlines(), "run `make docs`"


@functools.cache
def anchors_of(page: Path) -> list[str]:
    text = re.sub(r"(?ms)^```.*?^```", "", page.read_text("utf-8"))
    headings = re.findall(r"(?m)^#+ (.+)$", text)
    return [re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings]


def leads_somewhere(path: Path, anchor: str) -> bool:
    return path.exists() and (not anchor or path.suffix != ".md" or anchor in anchors_of(path))


def test_every_link_leads_somewhere() -> None:
    pages = [path for path in tracked_texts() if path.suffix == ".md"]
    broken = [
        f"{page.relative_to(ROOT)}: {target}#{anchor}"
        for page in pages
        for target, anchor in re.findall(r"\]\(([^)#:]*)(?:#([^)]*))?\)", page.read_text("utf-8"))
        if not leads_somewhere(page.parent / target if target else page, anchor)
    ]
    assert not broken


def test_every_chapter_is_on_the_first_page_and_in_the_menu() -> None:
    page = (ROOT / "docs" / "index.md").read_text("utf-8")
    chapters = sorted(path.stem for path in (ROOT / "docs" / "manual").glob("*.md"))
    assert sorted(re.findall(r"(?m)^manual/(.+)$", page)) == chapters
    assert [name for name in chapters if f"](manual/{name}.md)" not in page] == []


def test_every_pointer_in_a_message_or_a_comment_leads_somewhere() -> None:
    design = anchors_of(ROOT / "docs" / "design.md")
    assert len(set(design)) == len(design)
    pointer = re.compile(r"(?<![\w/])((?:koinode/)?docs/[\w/-]{2,}\.md)(?:#([\w-]+))?")
    pointers = [
        (path.relative_to(ROOT), page, anchor)
        for path in tracked_texts()
        for page, anchor in pointer.findall(path.read_text("utf-8", "replace"))
    ]
    assert len(pointers) > 50
    assert not [
        f"{path}: {page}#{anchor}"
        for path, page, anchor in pointers
        # Inside koinode, `docs/` is its own folder.
        if not any(leads_somewhere(x / page, anchor) for x in (ROOT, ROOT / path.parts[0]))
    ]


@pytest.mark.parametrize("page", ["ARCHITECTURE.md", "docs/development/code.md"])
def test_what_the_map_names_exists(page: str) -> None:
    named = set(re.findall(r"`((?:[a-z_]+/)+[a-z_]+\.py)`", (ROOT / page).read_text("utf-8")))
    assert len(named) > 10
    assert not [name for name in sorted(named) if not _exists(name)]


def test_what_the_docstrings_of_packages_name_exists() -> None:
    missing = [
        f"{path.relative_to(ROOT)}: {name}"
        for path in (ROOT / "src" / "dpip").rglob("__init__.py")
        for name in re.findall(r"`([a-z_]+(?:/[a-z_]+)*\.py)`", path.read_text("utf-8"))
        if not _exists(name, path.parent, path.parent.parent)
    ]
    assert not missing


def _exists(name: str, *folders: Path) -> bool:
    bases = (ROOT / "src" / "dpip", ROOT, ROOT / "src", *folders)
    return any((base / name).exists() for base in bases)


def test_every_cell_of_the_comparison_has_its_evidence() -> None:
    def rows(text: str) -> list[list[str]]:
        lines = [line for line in text.splitlines() if line.startswith("| ")]
        return [[cell.strip(" ¹") for cell in line.split("|")[1:-1]] for line in lines]

    table = (ROOT / "README.md").read_text("utf-8").partition("\n| | dpip")
    (_, *tools), *features = rows("".join(table[1:]).partition("\n\n")[0])
    sections = (REFERENCE / "comparison.md").read_text("utf-8").split("\n## ")[1:]
    # The reference compares more tools and features than the README has room for.
    tables = {section.partition("\n")[0]: rows(section)[1:] for section in sections}
    assert features
    for feature, *cells in features:
        backed = {tool: cell for tool, cell, evidence in tables[feature] if evidence}
        assert [backed.get(tool) for tool in tools] == cells, feature


@pytest.mark.parametrize("filename", ["original-documents.md", "reference/comparison.md"])
def test_every_promise_of_a_page_has_its_test(filename: str) -> None:
    page = (ROOT / "docs" / filename).read_text("utf-8")
    named = set(re.findall(r"`(test_\w+)`", page))
    paths = [*(ROOT / "tests").rglob("test_*.py"), *(ROOT / "koinode/tests").rglob("test_*.py")]
    paths.append(ROOT / "tests/features/private/packages_in_any_database.py")
    tests = "".join(path.read_text("utf-8") for path in paths)
    assert named
    assert not [name for name in sorted(named) if f"def {name}(" not in tests]
