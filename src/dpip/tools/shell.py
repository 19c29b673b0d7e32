"""The one splitter of shell scripts, as in `sh -c 'cd app && pip install six'`.

It runs nothing and expands nothing. Instead it says of each command whether the program gets
exactly the words that are written. The text may be no script at all, so nothing in it is an error.
https://pubs.opengroup.org/onlinepubs/9799919799/utilities/V3_chap02.html
"""

from __future__ import annotations

import re
from collections import deque
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterator

_SUBSTITUTION = r"\$\(([^()]*)\)|`([^`]*)`"
"""A command substitution of the shell. The inner command is in the first or the second group."""
# `|(?!)` matches nothing. Without it, Python before 3.11.5 misreads possessive groups.
_QUOTED = r"""\\.|'[^']*'|"(?:[^"\\]|\\.|(?!))*+\""""
_TOKEN = rf"""(?sx)
    \\\n | \#[^\n]*
    | (?P<redirection> (?:\d|&)? [<>] [<>&|]* )
    | (?P<end> [;&|\n] )
    | (?P<parenthesis> [()] )
    | (?P<word> (?: [^ \t\r\n;&|()<>'"\\] | {_QUOTED} |(?!))++ )
    | (?P<stray> ['"\\] )
"""
"""The first line has what means nothing: a continued line and a comment."""


class ShellCommand(NamedTuple):
    """One command of a script, without its quotes and redirections."""

    words: tuple[str, ...]
    is_literal: bool
    """False if the shell may change the words, as with `$OPTIONS`, or may not run them at all."""


def split_script(script: str) -> list[ShellCommand]:
    """Return the commands of a script for a POSIX shell, then those in command substitutions.

    >>> [each.words for each in split_script("pip install -r 'my list.txt' >log; pytest")]
    [('pip', 'install', '-r', 'my list.txt'), ('pytest',)]
    """
    commands: list[ShellCommand] = []
    # Substitutions are found without regard to quotes, so their commands are only guesses.
    pending = deque([(script, True)])
    while pending:
        text, is_script = pending.popleft()
        # In `pip install $(find . -name x) --upgrade`, pip gets the last option but not the first.
        # So each substitution is taken out, from the innermost, and split as a script of its own.
        while substitutions := re.findall(_SUBSTITUTION, text):
            pending.extend((in_parens or in_ticks, False) for in_parens, in_ticks in substitutions)
            text = re.sub(_SUBSTITUTION, "$VALUE", text)
        commands += _split_commands(text, is_script=is_script)
    return commands


def _split_commands(text: str, *, is_script: bool) -> Iterator[ShellCommand]:
    """Split a script without command substitutions."""
    words: list[str] = []
    is_literal, is_redirected = True, False
    for token in re.finditer(_TOKEN, f"{text}\n;"):
        if token["end"]:
            if words:
                yield ShellCommand(tuple(words), is_literal and is_script)
            words, is_literal, is_redirected = [], True, False
        elif token["parenthesis"]:
            # It ends no command, because it may be inside one, as in `-r <(cat list) --pre`.
            is_literal, is_redirected = is_literal and not (words and token[0] == "("), False
        elif token["stray"]:
            # A quote is not closed. The text may be a sentence such as "it's done".
            is_script = False
        elif token["redirection"]:
            is_redirected = True
            # The lines of a here-document may be any text.
            is_script = is_script and "<<" not in token[0]
        elif token["word"] and is_redirected:
            is_redirected = False
        elif word := token["word"]:
            words.append(re.sub(f"(?s){_QUOTED}", _unquoted, word))
            has_pattern = re.search(r"[*?{]", re.sub(f"(?s){_QUOTED}", "", word))
            if has_pattern or "$" in word:
                is_literal = False


def _unquoted(quoted: re.Match[str]) -> str:
    text = quoted[0]
    if text.startswith("'"):
        return text[1:-1]
    if text.startswith('"'):
        # Here a backslash stays unless it escapes one of these characters.
        return re.sub(r'\\\n|\\([\\"$`])', r"\1", text[1:-1])
    return text[1].replace("\n", "")
