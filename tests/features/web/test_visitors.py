"""What the web page may tell a visitor."""

from __future__ import annotations

import itertools
from pathlib import Path

import pytest
from tests.node.access.asking import request, with_token
from tests.node.built import built_node

from dpip.base.handlers.requests import CROSS_SITE
from dpip.features.guard.rules import NoticeKind
from dpip.features.web.visitors import Visitor, identify, may_describe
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
def test_a_page_that_lists_a_hash_does_not_reveal_its_file(
    tmp_path: Path, source: str, keys: list[str]
) -> None:
    with built_node(tmp_path) as node:
        node.index.private_files.add(["private"])
        node.index.private_files.owner_files.add(owners := "0" * 64)
        assert [
            key for key in ("public", "private", owners) if may_describe(node.index, source, key)
        ] == keys


def test_the_owner_is_a_reader_with_the_owners_token(tmp_path: Path) -> None:
    with built_node(tmp_path) as node:
        token = with_token(node.core.owner.token())
        assert not identify(node.core, request()).is_owner
        assert identify(node.core, request(token)).is_owner
        assert not identify(node.core, request(token, b"", **{CROSS_SITE: True})).is_owner
