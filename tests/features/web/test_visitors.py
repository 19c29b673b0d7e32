"""What the web page may tell a visitor."""

from __future__ import annotations

import itertools
from pathlib import Path
from unittest.mock import Mock

import pytest
from tests.node.access.asking import request, with_token

from dpip.features.guard.rules import NoticeKind
from dpip.features.web.visitors import Visitor, identify, may_describe
from dpip.ipc.owner import Owner
from dpip.simple.routing import DEFAULT_SOURCE, PRIVATE, Routes


@pytest.mark.parametrize(
    ("visitor", "pages"),
    [
        (Visitor(is_reader=True, is_owner=False), {("acme", PRIVATE), ("lamp", DEFAULT_SOURCE)}),
        (Visitor(is_reader=False, is_owner=False), {("lamp", DEFAULT_SOURCE)}),
        (Visitor(is_reader=False, is_owner=False, is_admitted=False), set()),
    ],
)
def test_which_stored_pages_and_notices_are_shown(
    visitor: Visitor, pages: set[tuple[str, str]]
) -> None:
    routes = Routes.from_patterns({"acme": PRIVATE})
    stored = itertools.product(["acme", "lamp"], [PRIVATE, DEFAULT_SOURCE])
    assert {page for page in stored if visitor.may_see(routes, *page)} == pages
    assert visitor.may_see_notice(NoticeKind.BLOCKED)
    assert visitor.may_see_notice(NoticeKind.MALWARE_SERVED) == visitor.is_reader


@pytest.mark.parametrize(
    ("source", "keys"), [(DEFAULT_SOURCE, ["public"]), (PRIVATE, ["public", "private"])]
)
def test_a_page_that_lists_a_hash_does_not_reveal_its_file(source: str, keys: list[str]) -> None:
    index = Mock(
        private_files=Mock(owner_files={"owner's"}, is_private=lambda key: key != "public")
    )
    assert [
        key for key in ("public", "private", "owner's") if may_describe(index, source, key)
    ] == keys


@pytest.mark.parametrize("is_reader", [False, True])
def test_the_owner_is_a_reader_with_the_owners_token(tmp_path: Path, is_reader: bool) -> None:
    core = Mock(owner=Owner(tmp_path))
    core.access.readers.is_allowed.return_value = is_reader
    assert not identify(core, request()).is_owner
    assert identify(core, request(with_token(core.owner.token()))).is_owner == is_reader
