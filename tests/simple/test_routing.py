"""Routing: the one source of each name.

`tests/node/index/test_page_sources.py` has it in a node.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dpip.base.errors import UsageError
from dpip.simple.model import ProjectEntry
from dpip.simple.routing import PRIVATE, Routes, normalize_route, routed_entries, uploads_of

names = st.from_regex(r"[a-d](-?[a-d]){0,4}", fullmatch=True)


class Shelf:
    """A source with a list of names."""

    def __init__(self, *held: str) -> None:
        self.held = held

    async def projects(self) -> AsyncIterator[ProjectEntry]:
        for name in sorted(self.held):
            yield ProjectEntry(name)


def listed(patterns: dict[str, str], **shelves: Shelf) -> list[str]:
    async def main() -> list[str]:
        lists = {source: shelf.projects() for source, shelf in shelves.items()}
        entries = routed_entries(Routes.from_patterns(patterns), lists)
        return [entry.name async for entry in entries]

    return asyncio.run(main())


@pytest.mark.parametrize(
    ("name", "source"),
    [
        ("flask", "upstream"),
        ("acme", "private"),
        ("acme-core", "private"),
        ("acme-core-x", "private"),
        ("acme-labs", "labs"),
        ("acme-labs-x", "labs"),
        ("acme-public", "upstream"),
        ("acme-public-x", "private"),
        ("acmeology", "upstream"),
        ("not-acme-core", "upstream"),
        ("tool", "private"),
        ("tool-x", "upstream"),
    ],
)
def test_routes(name: str, source: str) -> None:
    routes = Routes.from_patterns(
        {
            "Acme_*": "private",
            "acme.labs-*": "labs",
            "acme-public": "upstream",
            "Tool": "private",
        }
    )
    assert routes.source_of(name) == source


@pytest.mark.parametrize("pattern", ["", "-*", "acme*", "*-acme", "a*b", "../x", "a b", "**"])
def test_invalid_patterns_are_rejected(pattern: str) -> None:
    with pytest.raises(UsageError):
        Routes.from_patterns({pattern: "private"})


def test_pattern_with_two_sources_is_rejected() -> None:
    with pytest.raises(UsageError, match="two routes"):
        Routes.from_patterns({"a-b": "one", "A_B": "two"})
    assert Routes.from_patterns({"a-b": "one", "A_B": "one"}).source_of("a-b") == "one"


def test_star_sets_the_default_source() -> None:
    assert Routes.from_patterns({"*": "private"}).source_of("anything") == "private"


@given(
    name=names,
    patterns=st.dictionaries(
        st.one_of(names, names.map(lambda n: f"{n}-*")), st.sampled_from(["p", "q"])
    ),
)
def test_a_project_is_listed_once(name: str, patterns: dict[str, str]) -> None:
    assert listed(patterns, **{source: Shelf(name) for source in ("p", "q", "upstream")}) == [name]


def test_the_list_hides_names_of_the_wrong_source() -> None:
    private = Shelf("acme-core", "acme-x", "stranger")
    upstream = Shelf("aaa", "acme-core", "zzz", "Acme_Evil")
    found = listed({"acme-*": "private"}, private=private, upstream=upstream)
    assert found == ["aaa", "acme-core", "acme-x", "zzz"]


@pytest.mark.parametrize(
    ("pattern", "source"), [("../x", PRIVATE), ("*x", PRIVATE), ("x", "somewhere"), ("", PRIVATE)]
)
def test_invalid_routes(pattern: str, source: str) -> None:
    with pytest.raises(UsageError):
        normalize_route(pattern, source)


@pytest.mark.parametrize("host", ["[x", "", "index.example:port"])
def test_a_malformed_url_is_no_source(host: str) -> None:
    with pytest.raises(UsageError) as raised:
        normalize_route("lamp", f"https://me:secret@{host}/simple/")
    assert "secret" not in raised.value.message


@pytest.mark.parametrize(
    ("pattern", "stored"),
    [("Acme_Tool", "acme-tool"), ("Acme_*", "acme-*"), ("acme.x-*", "acme-x-*"), ("*", "*")],
)
def test_routes_are_normalized(pattern: str, stored: str) -> None:
    assert normalize_route(pattern, PRIVATE) == (stored, PRIVATE)
    assert normalize_route(stored, PRIVATE) == (stored, PRIVATE)


@pytest.mark.parametrize("table", [{"acme": "private"}, {"acme-*": "private"}, {"*": "private"}])
def test_each_kind_of_pattern_counts_and_is_passed_on(table: dict[str, str]) -> None:
    routes = Routes.from_patterns(table)
    assert "private" in routes.sources
    assert routes.patterns() == table


def test_the_page_of_uploads_never_opens_a_name_to_upstream() -> None:
    assert Routes().source_of(uploads_of("acme")) == "private"
    assert not Routes.from_patterns({"acme": "private", uploads_of("acme"): "private"}).extends(
        "acme"
    )


@pytest.mark.parametrize("pattern", ["lab.*", "Lab_*", "lab-*"])
def test_a_prefix_may_end_in_any_separator(pattern: str) -> None:
    assert Routes.from_patterns({pattern: "private"}).patterns() == {"lab-*": "private"}
