"""Lines in the configuration files of other programs, and how to take them back. Pure.

    [global]
    # Added by `dpip setup` until `dpip setup --undo`: 5d0c1e
    index-url = http://127.0.0.1:24747/simple/
    # Replaced by `dpip setup`: index-url = https://index.example/simple/

The file itself says what has changed, so it can be restored exactly, whatever else was edited in
between. The mark has a digest for each line below it: a line that was edited is no longer ours.

The files are INI files (pip) and TOML files (uv, poetry). In both, a line `[name]` begins a section
and `#` a comment. `add_line` also suits other files with such comments, like those of shells.
"""

from __future__ import annotations

import re
from hashlib import sha256
from itertools import takewhile
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

ADDED = "# Added by `dpip setup` until `dpip setup --undo`: "
REPLACED = "# Replaced by `dpip setup`: "
_LINE = r"[^\n]*\n|[^\n]+"
_KEY = r"(?:--)?([\w.-]+)\s*[=:]"


def add(text: str, section: str, values: Mapping[str, str]) -> str:
    """Return the text with values set in a section; "" is the part of a TOML file before the first.

    A missing section is added at the beginning, which only INI files allow.
    """
    return add_more(restore(text), section, values)


def add_more(text: str, section: str, values: Mapping[str, str]) -> str:
    """Like `add`, but keep what was added to other sections."""
    lines = re.findall(_LINE, text)
    new = [f"{key} = {value}" for key, value in values.items()]
    start = end = 0
    if section:
        headers = (at for at, line in enumerate(lines, 1) if line.strip() == f"[{section}]")
        start = end = next(headers, 0)
    if section and not start:
        new.insert(0, f"[{section}]")
    else:
        end = next((at for at in range(start, len(lines)) if lines[at][0] == "["), len(lines))
    keys = {_key(line) for line in new}
    body, replacing = [], False
    for line in lines[start:end]:
        replacing = _key(line) in keys or (replacing and _continues(line))
        body.append(REPLACED + line if replacing else line)
    added = _marked(new)
    if start and not lines[start - 1].endswith("\n"):
        added = "\n" + added.removesuffix("\n")
    return "".join([*lines[:start], added, *body, *lines[end:]])


def add_line(text: str, *lines: str) -> str:
    """Return the text with a line, or several, added at the beginning."""
    return prepend(restore(text), [*lines])


def prepend(text: str, lines: list[str]) -> str:
    """Return the text with lines added at its beginning. What was added before is kept."""
    return _marked(lines) + text


def append(text: str, lines: list[str]) -> str:
    """Return the text with lines added at its end. What was added before is kept."""
    added = _marked(lines)
    return text + ("\n" + added.removesuffix("\n") if text and text[-1] != "\n" else added)


def restore(text: str) -> str:
    """Return the text as it was before `add`, with all other changes since."""
    lines, kept = re.findall(_LINE, text), list[str]()
    edited: set[str] = set()
    restoring = True
    while lines:
        line = lines.pop(0)
        before = line.removeprefix(REPLACED)
        if line.startswith(ADDED):
            digests = line.removeprefix(ADDED).split()
            # If the user has deleted one of the added lines, the block is shorter than its mark
            # says, and must not take in the next mark or a replaced line.
            block = list(takewhile(_is_no_mark, lines[: len(digests)]))
            lines = lines[len(block) :]
            others = [each for each in block if _digest(each) not in digests]
            if block and block[0][0] == "[" and _has_values([*others, *lines]):
                # The section was new, and has other values by now.
                others.insert(0, block[0])
            edited = {_key(each) for each in others}
            kept += others
            if kept and block and not others and not "".join(block).endswith("\n"):
                kept[-1] = kept[-1].removesuffix("\n")
        elif before != line:
            # Without this, a value that was edited since would be there twice.
            restoring = restoring if _continues(before) else _key(before) not in edited
            kept.append(before if restoring else line)
        else:
            kept.append(line)
    return "".join(kept)


def added_lines(text: str) -> list[str]:
    """Return the lines below the first mark, without their line ends."""
    lines = text.split("\n")
    for at, line in enumerate(lines, 1):
        if line.startswith(ADDED):
            return lines[at : at + len(line.removeprefix(ADDED).split())]
    return []


def has_added_lines(text: str) -> bool:
    """Return whether a text has a mark, and still has each line that its marks stand for."""
    lines = re.findall(_LINE, text)
    marks = [line.removeprefix(ADDED).split() for line in lines if line.startswith(ADDED)]
    present = set(map(_digest, lines))
    return bool(marks) and all(map(present.issuperset, marks))


def without_marks(text: str) -> str:
    """Return the text without dpip's comments, but with the settings that it has added."""
    lines = re.findall(_LINE, text)
    marks = (line.removeprefix(ADDED).split() for line in lines if line.startswith(ADDED))
    ours = {digest for digests in marks for digest in digests}
    kept = []
    for line in lines:
        is_our_comment = line.startswith("#") and _digest(line) in ours
        if not (is_our_comment or line.lstrip().startswith((ADDED, REPLACED))):
            kept.append(line)
    return "".join(kept)


def _is_no_mark(line: str) -> bool:
    return not line.startswith((ADDED, REPLACED))


def _marked(lines: list[str]) -> str:
    return "\n".join([ADDED + " ".join(map(_digest, lines)), *lines, ""])


def _digest(line: str) -> str:
    return sha256(line.rstrip("\r\n").encode("utf-8", "surrogateescape")).hexdigest()[:6]


def _has_values(lines: Iterable[str]) -> bool:
    """Return whether a section has values; `lines` begin inside of it."""
    for line in lines:
        if line[0] == "[":
            return False
        if line.strip() and line[0] != "#":
            return True
    return False


def _continues(line: str) -> bool:
    """Return whether a line continues the value above it."""
    return line[:1].isspace() and bool(line.strip())


def _key(line: str) -> str:
    match = re.match(_KEY, line)
    return match[1].lower().replace("_", "-") if match else ""
