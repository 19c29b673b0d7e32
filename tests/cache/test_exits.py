"""The decision about exits, against the table in its docstring."""

from __future__ import annotations

from dpip.cache import exits
from dpip.cache.exits import Recipient, Restriction, may_leave, refusal


def test_the_table_in_the_docstring_is_true() -> None:
    lines = [line.split() for line in (exits.__doc__ or "").splitlines() if line.startswith("    ")]
    assert lines == [
        [recipient.name for recipient in Recipient],
        *(
            [name, *("yes" if may_leave(recipient, held) else "-" for recipient in Recipient)]
            for name, held in (*((each.name, [each]) for each in Restriction), ("none", []))
        ),
    ]


def test_the_strictest_restriction_is_the_reason() -> None:
    both = [Restriction.UNLISTED, Restriction.PRIVATE]
    assert refusal(Recipient.WORLD, both) is Restriction.PRIVATE
    assert refusal(Recipient.READER, both) is None
