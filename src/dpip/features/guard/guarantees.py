"""What each rule guarantees, by who installs and by where the file comes from. Pure.

This is the one table: `docs/reference/guarantees.md` is written from it, `dpip doctor --gaps`
lists its gaps, and `tests/features/guard/test_guarantees.py` tries each cell with real tools.
"""

from __future__ import annotations

import enum
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator

PAGE = "docs/reference/guarantees.md"
GAPS_HINT = "`dpip doctor --gaps` lists where the rules do not apply"


class RuleKind(enum.StrEnum):
    """A kind of rule."""

    BLOCK = "block by name"
    HASH = "block by hash"
    COOLDOWN = "cooldown"
    PRIVATE = "private name"


class Source(enum.StrEnum):
    """Where the file comes from."""

    INDEX = "the index"
    EXTRA_INDEX = "an extra index"
    CHOSEN = "an index given with -i"
    URL = "a URL or pylock.toml"
    LOCK = "a lock file"
    EXTRA_LOCK = "a lock file for an extra index"
    UV_CACHE = "uv's cache"
    KEPT = "uv's environment of a script or tool"
    OTHER_CACHE = "a cache that dpip does not know"
    LOCAL = "a local file"
    INSTALLED = "an earlier install"


class Way(enum.StrEnum):
    """Who installs."""

    INSTALL = "dpip install"
    RUN = "dpip run"
    PIP = "plain pip"
    UV = "plain uv"
    POETRY = "plain poetry"
    PACKED = "packed application"


class Outcome(enum.StrEnum):
    """What happens to a release that a rule is against."""

    REFUSED = "refused"
    REPORTED = "reported"
    NOT_GUARDED = "not guarded"


class Cell(NamedTuple):
    """One case."""

    rule: RuleKind
    source: Source
    way: Way


_NO, _TOLD, _OPEN = Outcome.REFUSED, Outcome.REPORTED, Outcome.NOT_GUARDED
_Row = tuple[Outcome | None, ...]
"""An outcome for each `Way`; None where the case does not arise."""
_BLOCKS: dict[Source, _Row] = {
    Source.INDEX:       (_NO,   _NO,   _NO,   _NO,   _OPEN, None),
    Source.EXTRA_INDEX: (_NO,   _NO,   _OPEN, _OPEN, _OPEN, None),
    Source.CHOSEN:      (_NO,   _NO,   _OPEN, _OPEN, None,  None),
    Source.URL:         (_NO,   _NO,   _OPEN, _OPEN, _OPEN, None),
    Source.LOCK:        (_NO,   _NO,   _NO,   _NO,   _OPEN, _NO),
    Source.EXTRA_LOCK:  (_NO,   _NO,   _OPEN, _OPEN, _OPEN, None),
    Source.UV_CACHE:    (None,  _NO,   None,  _NO,   None,  None),
    Source.KEPT:        (None,  _NO,   None,  _NO,   None,  None),
    Source.OTHER_CACHE: (_TOLD, _TOLD, _OPEN, _OPEN, _OPEN, None),
    Source.LOCAL:       (_NO,   _TOLD, _OPEN, _OPEN, _OPEN, _NO),
    Source.INSTALLED:   (_TOLD, _TOLD, _OPEN, _OPEN, _OPEN, _OPEN),
}  # fmt: skip
_COOLDOWN: dict[Source, _Row] = {
    Source.INDEX:       (_NO,   _NO,   _NO,   _NO,   _OPEN, None),
    Source.EXTRA_INDEX: (_NO,   _NO,   _OPEN, _OPEN, _OPEN, None),
    Source.CHOSEN:      (_NO,   _NO,   _OPEN, _OPEN, None,  None),
    Source.URL:         (_TOLD, _TOLD, _OPEN, _OPEN, _OPEN, None),
    Source.LOCK:        (_TOLD, _TOLD, _NO,   _OPEN, _OPEN, None),
    Source.EXTRA_LOCK:  (_TOLD, _TOLD, _OPEN, _OPEN, _OPEN, None),
    Source.UV_CACHE:    (None,  _TOLD, None,  _OPEN, None,  None),
    Source.KEPT:        (None,  _TOLD, None,  _OPEN, None,  None),
    Source.OTHER_CACHE: (_TOLD, _TOLD, _OPEN, _OPEN, _OPEN, None),
    Source.LOCAL:       (_TOLD, _TOLD, _OPEN, _OPEN, _OPEN, None),
}  # fmt: skip
_PRIVATE: dict[Source, _Row] = {
    Source.INDEX:       (_NO,   _NO,   _NO,   _NO,   _NO,   None),
    Source.EXTRA_INDEX: (_NO,   _NO,   _OPEN, _OPEN, _NO,   None),
    Source.CHOSEN:      (_TOLD, _TOLD, _OPEN, _OPEN, None,  None),
    Source.URL:         (_TOLD, _TOLD, _OPEN, _OPEN, _OPEN, None),
    Source.LOCK:        (_NO,   _NO,   _NO,   _NO,   _OPEN, None),
    Source.EXTRA_LOCK:  (_NO,   _TOLD, _OPEN, _OPEN, _OPEN, None),
    Source.UV_CACHE:    (None,  _NO,   None,  _NO,   None,  None),
    Source.KEPT:        (None,  _NO,   None,  _NO,   None,  None),
    Source.OTHER_CACHE: (_TOLD, _TOLD, _OPEN, _OPEN, _OPEN, None),
    Source.LOCAL:       (_TOLD, _TOLD, _OPEN, _OPEN, _OPEN, None),
    Source.INSTALLED:   (_TOLD, _TOLD, _OPEN, _OPEN, _OPEN, None),
}  # fmt: skip
_ROWS = {
    RuleKind.BLOCK: _BLOCKS,
    RuleKind.HASH: _BLOCKS,
    RuleKind.COOLDOWN: _COOLDOWN,
    RuleKind.PRIVATE: _PRIVATE,
}

GUARANTEES: dict[Cell, Outcome] = {
    Cell(rule, source, way): outcome
    for rule, rows in _ROWS.items()
    for source, row in rows.items()
    for way, outcome in zip(Way, row, strict=True)
    if outcome is not None
}
"""The least that holds in each case."""


def gaps() -> list[Cell]:
    """Return the cells that are not guarded."""
    return [cell for cell, outcome in GUARANTEES.items() if outcome is Outcome.NOT_GUARDED]


def gap_lines() -> Iterator[str]:
    """Yield the cells that are not guarded, in as few lines as name all of them."""
    sources: dict[tuple[str, str], list[Source]] = {}
    for source in Source:
        ways: dict[str, list[Way]] = {}
        for way in Way:
            if rules := [rule for rule in RuleKind if Cell(rule, source, way) in gaps()]:
                ways.setdefault(_rules(rules), []).append(way)
        for named, each in ways.items():
            sources.setdefault((" and ".join(each), named), []).append(source)
    yield f"not guarded (see {PAGE}):"
    for (who, named), each_source in sources.items():
        yield f"    {who}, {named}: {'; '.join(each_source)}"
    yield f"    {Way.UV}, all rules: an older uv, or one that lacks the variables of `dpip setup`"
    yield f"    {Way.PACKED}, all rules: a machine without a running node"
    yield "    other accounts, all rules: root, as with sudo, and other users of this machine"


def _rules(rules: Collection[RuleKind]) -> str:
    if len(rules) == len(RuleKind):
        return "all rules"
    blocks = {RuleKind.BLOCK, RuleKind.HASH}
    if blocks.issubset(rules):
        return ", ".join(["blocks", *(rule for rule in rules if rule not in blocks)])
    return ", ".join(rules)
