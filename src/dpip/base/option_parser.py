"""Splits the arguments of another program into options and operands, by a table of its options.

This is the one place that knows how options are written: `--name value`, `--name=value`, `-n value`
and `-nvalue`, letters that are joined as in `-qUr FILE`, abbreviations, and `--`. pip's table is in
`pip/option_table.py`, and uv's in `tools/uv_options.py`.

Nothing here raises an error. What the table does not explain becomes an `Argument` with a `fault`,
and all that follows it is a guess: an unknown option may or may not take the next word.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Literal, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

END_OF_OPTIONS = "--"


class Argument(NamedTuple):
    """An option with its value, or an operand such as the name of a package."""

    name: str
    """The option's usual long name without dashes, such as "index-url"; empty for an operand.

    An unknown option keeps the name that it was given, such as "tomorrow" or "-qD"."""
    value: str
    """Empty for a flag."""
    spelling: str
    """How the option is written, such as "-i" or "--index"."""
    start: int
    end: int
    """It was read from `words[start:end]`."""
    fault: Literal["", "is unknown", "needs a value", "takes no value"] = ""


class OptionTable:
    """The options of one command.

    `rows` are separated by white space. Each has an option's long name, then its other spellings,
    and ends with "=" if the option takes a value: "index-url,pypi-url,-i= pre". A later row takes a
    spelling away from an earlier one.

    With `abbreviates`, the beginning of a long name is enough, as in Python's optparse. With
    `strips_equals`, `-n=value` means `-n value`, as in Rust's clap.
    """

    def __init__(
        self, rows: str, *, abbreviates: bool = False, strips_equals: bool = False
    ) -> None:
        self._abbreviates, self._strips_equals = abbreviates, strips_equals
        self.names: dict[str, str] = {}
        """The long name for each spelling, as in `{"-i": "index-url", "--pre": "pre"}`."""
        self.with_value: set[str] = set()
        """The spellings that take a value."""
        for row in rows.split():
            names = row.removesuffix("=").split(",")
            spellings = [name if name.startswith("-") else f"--{name}" for name in names]
            self.names.update(dict.fromkeys(spellings, names[0]))
            if row.endswith("="):
                self.with_value.update(spellings)
            else:
                self.with_value.difference_update(spellings)

    def parse(self, words: Sequence[str], start: int = 0) -> Iterator[Argument]:
        """Yield the arguments in `words[start:]`. A `--` is among them, as `END_OF_OPTIONS`."""
        at, are_operands = start, False
        while at < len(words):
            word = words[at]
            if are_operands or not _is_option(word):
                arguments = [Argument("", word, "", at, at + 1)]
            elif word == END_OF_OPTIONS:
                arguments, are_operands = [Argument(word, "", word, at, at + 1)], True
            else:
                arguments = self._options_at(words, at)
            yield from arguments
            at = arguments[-1].end

    def search(self, words: Sequence[str], start: int = 0) -> Iterator[Argument]:
        """Yield each option that any of `words[start:]` could be, even if it may be a value."""
        for at, word in enumerate(words[start:], start):
            if _is_option(word) and word != END_OF_OPTIONS:
                yield from self._options_at(words, at)

    def _options_at(self, words: Sequence[str], at: int) -> list[Argument]:
        """Return the options in one word. The last may take the next word as its value."""
        word = words[at]
        if word.startswith("--"):
            spelling, equals, value = word.partition("=")
            full = self._in_full(spelling)
            if not full:
                return [
                    Argument(spelling[2:] or spelling, value, spelling, at, at + 1, "is unknown")
                ]
            return [self._option(full, spelling, value if equals else None, words, at)]
        options: list[Argument] = []
        for end, letter in enumerate(word[1:], 2):
            spelling = f"-{letter}"
            if spelling not in self.names:
                return [*options, Argument(word[:end], "", word[:end], at, at + 1, "is unknown")]
            if spelling in self.with_value and end < len(word):
                # The first letter that takes a value takes the rest of the word.
                value = word[end:].removeprefix("=") if self._strips_equals else word[end:]
                return [*options, self._option(spelling, spelling, value, words, at)]
            options.append(self._option(spelling, spelling, None, words, at))
        return options

    def _option(
        self, full: str, spelling: str, attached: str | None, words: Sequence[str], at: int
    ) -> Argument:
        """Return a known option. `attached` is the value in its own word, if there is one."""
        option = Argument(self.names[full], attached or "", spelling, at, at + 1)
        if full not in self.with_value:
            return option if attached is None else option._replace(fault="takes no value")
        if attached is not None:
            return option
        if option.end == len(words):
            return option._replace(fault="needs a value")
        return option._replace(value=words[at + 1], end=at + 2)

    def _in_full(self, spelling: str) -> str:
        """Return the spelling in the table that a long option stands for; "" if there is none."""
        if spelling in self.names:
            return spelling
        if not self._abbreviates:
            return ""
        longer = sorted(each for each in self.names if each.startswith(spelling))
        # `--requirem` was `--requirement` until pip gained `--requirements-from-script`. A newer
        # pip rejects it, so it never means the longer one.
        return longer[0] if longer and longer[-1].startswith(longer[0]) else ""


def _is_option(word: str) -> bool:
    return word.startswith("-") and word != "-"
