"""A receipt makes names private, and never public."""

from __future__ import annotations

import pytest

from dpip.features.team.receipts import Receipt
from dpip.simple.routing import DEFAULT_SOURCE, TEAM
from dpip.store.state.lost_names import LostNames, lost_names


def routes(text: str) -> dict[str, str]:
    """Return the routes of a text such as "a-* !a-b", where "!" marks a public exception."""
    return {word.lstrip("!"): DEFAULT_SOURCE if word[0] == "!" else TEAM for word in text.split()}


@pytest.mark.parametrize(
    ("returned", "own", "made_public", "lost"),
    [
        ("a", "", {}, LostNames(["a"], [], [])),
        ("a", "a", {}, LostNames([], [], [])),
        ("*", "", {}, LostNames(["*"], [], [])),
        # The receipt is from the time 10.
        ("a", "", {"a": 11}, LostNames([], [], [])),
        ("a", "", {"a": 10}, LostNames(["a"], [], [])),
        ("a-* a-x", "", {"a-*": 15}, LostNames(["a-x"], [], [])),
        ("a-*", "a-* !a-x", {}, LostNames(["a-x"], [], [])),
        ("a-*", "a-* !a-x", {"a-x": 5}, LostNames(["a-x"], [], [])),
        ("a-*", "a-* !a-x", {"a-x": 15}, LostNames([], [], [])),
        ("a-* !a-x", "", {}, LostNames(["a-*"], [], ["a-x"])),
        ("a-* !a-x", "a-*", {}, LostNames([], [], [])),
        ("!a-x", "a-*", {}, LostNames([], [], [])),
        ("!a-x", "", {}, LostNames([], [], [])),
        # `a+` is the route of the uploads of an extended project.
        ("a+", "", {}, LostNames([], ["a"], [])),
        ("a+", "a", {}, LostNames([], [], [])),
        ("!a a+", "", {}, LostNames([], ["a"], ["a"])),
        ("!a a+", "a", {}, LostNames([], [], [])),
        ("a", "!a a+", {"a": 5}, LostNames(["a"], [], [])),
    ],
)
def test_what_a_server_has_lost(
    returned: str,
    own: str,
    made_public: dict[str, float],
    lost: LostNames,
) -> None:
    receipt = Receipt(issued_at=10, routes=routes(returned))
    of_server = Receipt(routes=routes(own), made_public=made_public)
    assert lost_names(receipt, of_server) == lost


def test_a_step_that_a_receipt_knows_is_earlier_whatever_the_clock_said() -> None:
    returned = Receipt(issued_at=10, routes=routes("a"), made_public={"a": 99})
    assert lost_names(returned, Receipt(made_public={"a": 99})).private == ["a"]
