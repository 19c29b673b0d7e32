"""Finds the commands inside a command line, as in `sh -c 'cd app && pip install six'`.

dpip cannot know which program takes a script, so it tries each argument that contains a space.
The results are therefore guesses, and some of them are no commands at all.
"""

from __future__ import annotations

import re
import shlex
from collections import deque
from functools import lru_cache
from itertools import groupby
from pathlib import PureWindowsPath
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Sequence

_SUBSTITUTION = r"\$\(([^()]*)\)|`([^`]*)`"
"""A command substitution of the shell. The inner command is in the first or the second group."""
_WINDOWS_SHELLS = frozenset({"cmd", "powershell", "pwsh"})


def commands_in_scripts(argv: Sequence[str]) -> list[tuple[str, ...]]:
    """Return the commands in those arguments that may be scripts for a POSIX shell.

    >>> commands_in_scripts(["sh", "-c", "pip install -r 'my list.txt'; pytest"])
    [('pip', 'install', '-r', 'my list.txt'), ('pytest',)]
    """
    scripts = [arg for arg in argv if len(arg.split()) > 1]
    return [command for script in scripts for command in _shell_commands(script)]


def possible_arguments(argv: Sequence[str]) -> list[Sequence[str]]:
    """Return the lists of arguments that a tool may get from a command line, likeliest first."""
    # A split at spaces suits scripts of other kinds, such as those of `cmd /c`.
    words = " ".join(argv).split()
    commands = commands_in_scripts(argv)
    if argv and PureWindowsPath(argv[0]).stem.lower() in _WINDOWS_SHELLS:
        # A POSIX shell would drop the backslash, and turn `--project libs\app` into `libsapp`.
        return [argv, words, *commands]
    return [argv, *commands, words]


# A command line is searched for many options, and a long script is slow to split.
@lru_cache(maxsize=64)
def _shell_commands(script: str) -> list[tuple[str, ...]]:
    """Split a shell script into its commands, including those in command substitutions."""
    commands = []
    pending = deque([script])
    while pending:
        text = pending.popleft()
        # In `pip install $(find . -name x) --upgrade`, pip gets the last option but not the first.
        # So each substitution is taken out, from the innermost, and split as a script of its own.
        while substitutions := re.findall(_SUBSTITUTION, text):
            pending.extend(in_parentheses or in_ticks for in_parentheses, in_ticks in substitutions)
            text = re.sub(_SUBSTITUTION, "VALUE", text)
        commands += _split_commands(text)
    return commands


def _split_commands(text: str) -> list[tuple[str, ...]]:
    """Split a script without command substitutions into commands, each a tuple of arguments."""
    # A newline ends a command like `;`, unless a backslash continues the line. `#` starts no
    # comment here, because it also occurs in URLs.
    lexer = shlex.shlex(text.replace("\\\n", ""), posix=True, punctuation_chars=";&|()\n")
    lexer.whitespace, lexer.whitespace_split, lexer.commenters = " \t\r", True, ""
    try:
        arguments = list(lexer)
    except ValueError:
        # A quote is not closed. The argument may be no script, but a string such as "it's done".
        arguments = text.split()
    groups = groupby(arguments, _is_separator)
    return [tuple(group) for is_separator, group in groups if not is_separator]


def _is_separator(token: str) -> bool:
    """Return whether a token of a shell script ends a command, as `;` and `&&` do."""
    # The lexer joins adjacent punctuation, so `(a); b` has the token `);`.
    return bool(re.fullmatch(r"[;&|\n]+", token.strip("()")))
