"""Parses pip's options from a command line, a requirements file and pip's settings.

The result is `PipOptions`: every option in the order in which pip would apply it, with its source.
pip's *settings* are the options in its configuration files and in `PIP_*` variables.
`option_names.py` lists the options, and `decision.py` checks whether dpip obeys those of a command.

FallbackToPip is defined here too. Any step of an install raises it to hand the command to pip.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Literal, NamedTuple, Self

from dpip.base.pip.options import ALIASES, NEGATIONS, combine, extra_indexes_in_force
from dpip.features.install.option_names import FLAGS, FOR_TAGS, HANDLED, KNOWN, Option
from dpip.tools.pip import is_cache_off

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence


_OTHER_SPELLINGS: dict[str, str] = {
    "-r": Option.REQUIREMENT,
    "-c": Option.CONSTRAINT,
    "-e": Option.EDITABLE,
    "-i": Option.INDEX_URL,
    "-d": Option.DEST,
    "-f": Option.FIND_LINKS,
    "-U": Option.UPGRADE,
    "-q": Option.QUIET,
    "-v": Option.VERBOSE,
    "-t": Option.TARGET,
    "-I": Option.IGNORE_INSTALLED,
    "-C": Option.CONFIG_SETTINGS,
    **ALIASES,
}
"""The option that each short form, or alternative long name, stands for."""
_VALUE_PATTERNS: dict[str, str] = {
    Option.TIMEOUT: r"\d{1,6}(\.\d*)?",
    Option.RETRIES: r"\d{1,6}",
    Option.PROGRESS_BAR: "on|off",
    Option.UPGRADE_STRATEGY: "only-if-needed|eager",
    Option.ROOT_USER_ACTION: "warn|ignore",
    Option.KEYRING_PROVIDER: "auto|disabled|import|subprocess",
    Option.EXISTS_ACTION: "[siwba]",
    Option.PYTHON_VERSION: r"3\.\d\d?(\.\d\d?)?|3\d\d?",
    Option.NO_BINARY: r"[\w:][\w.,:-]*",
    Option.ONLY_BINARY: r"[\w:][\w.,:-]*",
    Option.REFRESH_PACKAGE: r"[\w:][\w.,:-]*",
}
"""For options that do not accept just any text: a pattern of the values that dpip can obey."""
_IGNORED_SETTINGS = frozenset({"config-file", "version", "help"})
"""PIP_CONFIG_FILE, PIP_VERSION and PIP_HELP look like settings, but do not set an option."""

Source = Literal["setting", "argument", "file"]
"""Where an option is given: in pip's settings, on the command line, or in a requirements file."""


class FallbackToPip(Exception):
    """pip has to do the job. The text says why, as in "a build has failed"."""


class GivenOption(NamedTuple):
    """One option of a command, or one of the packages that it names."""

    name: str
    """Usually an `Option`. A setting may have any name, and a package has an empty one."""
    value: str
    """For a flag, "1" if it is on, and empty if it is off."""
    source: Source
    is_invalid_flag: bool = False
    """True for a setting such as `compile = maybe`, whose value is neither on nor off."""

    @classmethod
    def package(cls, requirement: str, source: Source) -> Self:
        """Return the entry for a package, such as "flask>=3" or "./project"."""
        return cls("", requirement, source)

    @property
    def is_package(self) -> bool:
        """Whether this is a package, and not an option."""
        return not self.name

    @property
    def is_turned_off(self) -> bool:
        """Whether this is a flag that is off, as in `--no-compile`."""
        return self.name in FLAGS and not self.value and not self.is_invalid_flag

    @property
    def has_known_value(self) -> bool:
        """Whether the value is one that dpip can obey."""
        return re.fullmatch(_VALUE_PATTERNS.get(self.name, ".+"), self.value) is not None

    def argv(self) -> list[str]:
        """Return the option as arguments for pip."""
        if self.is_package:
            return [self.value]
        if self.name in FLAGS:
            return [f"--{self.name}"]
        return [f"--{self.name}", self.value]


class PipOptions(NamedTuple):
    """A command of pip, with its options in the order in which pip applies them."""

    command: str
    """Either "install" or "download"."""
    given: Sequence[GivenOption]

    @property
    def packages(self) -> list[str]:
        """The arguments that are not options, such as "flask>=3" or "./project"."""
        return [option.value for option in self.given if option.is_package]

    def values(self, name: Option) -> list[str]:
        """Return all values of an option, in order."""
        valid = [option for option in self.given if not option.is_invalid_flag]
        return [option.value for option in valid if option.name == name]

    def get(self, name: Option, default: str = "") -> str:
        """Return the last value of an option, which is the one that counts for pip."""
        values = self.values(name)
        return values[-1] if values else default

    @property
    def has_no_cache(self) -> bool:
        """Whether pip's cache is off."""
        return is_cache_off(names=[option.name for option in self.given])

    @property
    def wants_bytecode(self) -> bool:
        """Whether `--compile` is on, as it is by default."""
        return bool(self.get(Option.COMPILE, "1"))

    @property
    def has_platform_options(self) -> bool:
        """Whether wheels are chosen by `--platform`, `--python-version` or a similar option."""
        return any(map(self.get, FOR_TAGS))

    @property
    def verbosity(self) -> int:
        """The number of `-v` options minus the number of `-q` options."""
        louder = sum(map(bool, self.values(Option.VERBOSE)))
        quieter = sum(map(bool, self.values(Option.QUIET)))
        return louder - quieter

    def indexes(self, default: str) -> list[str]:
        """Return the URLs of the indexes, in pip's order. `default` is pip's default index."""
        if self.get(Option.NO_INDEX):
            return []
        configured, in_files = [], []
        for option in self.given:
            if option.source == "file":
                in_files.append((f"--{option.name}", option.value))
            elif option.name == Option.EXTRA_INDEX_URL:
                configured.append(option.value)
        extra = extra_indexes_in_force(configured, in_files)
        return list(dict.fromkeys([self.get(Option.INDEX_URL, default), *extra]))


def parse_arguments(arguments: Sequence[str]) -> PipOptions:
    """Parse what follows `pip` on a command line. Raises FallbackToPip."""
    given = list(parse_argv(arguments, "argument"))
    # The command is the first word that is not an option, so it was parsed as a package.
    command = next((option for option in given if option.is_package), None)
    if command is None or command.value not in HANDLED:
        raise FallbackToPip("the command is neither install nor download")
    allowed_before_command = {Option.QUIET, Option.VERBOSE, Option.NO_CACHE_DIR, Option.NO_INPUT}
    before_command = given[: given.index(command)]
    if any(option.name not in allowed_before_command for option in before_command):
        raise FallbackToPip("there are options before the command")
    given.remove(command)
    return PipOptions(command.value, given)


def parse_argv(argv: Iterable[str], source: Source) -> Iterator[GivenOption]:
    """Yield the options and packages in `argv`. Raises FallbackToPip if an option is unknown."""
    remaining = list(argv)[::-1]  # reversed, so that `pop` returns the next argument
    while remaining:
        argument = remaining.pop()
        if not argument.startswith("-"):
            yield GivenOption.package(argument, source)
            continue
        is_long = argument.startswith("--")
        if is_long:
            spelling, equals, value = argument[2:].partition("=")
            shown, has_attached_value = f"--{spelling}", bool(equals)
        else:
            spelling = shown = argument[:2]
            value, has_attached_value = argument[2:], len(argument) > 2
        # NEGATIONS maps a spelling such as "no-compile" to the flag that it turns off.
        name = _OTHER_SPELLINGS.get(spelling) or NEGATIONS.get(spelling, spelling)
        # pip has --no-warn-conflicts, but no --warn-conflicts.
        if name not in KNOWN or spelling == Option.WARN_CONFLICTS:
            raise FallbackToPip(f"dpip does not know the option {shown}")
        if name in FLAGS:
            if has_attached_value and (is_long or value.startswith("-")):
                raise FallbackToPip(f"{shown} takes no value")
            yield GivenOption(name, "" if spelling in NEGATIONS else "1", source)
            if has_attached_value:
                remaining.append(f"-{value}")  # the other letters of `-qUr`
        elif has_attached_value:
            yield GivenOption(name, value, source)
        elif remaining:
            yield GivenOption(name, remaining.pop(), source)
        else:
            raise FallbackToPip(f"{shown} needs a value")


def with_settings(options: PipOptions, sections: Iterable[Mapping[str, str]]) -> PipOptions:
    """Return `options` with the values from pip.conf and `PIP_*` variables added.

    They go first, so that the command line overrides them. Later `sections` override earlier ones.
    """
    # pip ignores a setting that only its other command has, such as `upgrade` in a download.
    of_other_command = (HANDLED["install"] | HANDLED["download"]) - HANDLED[options.command]
    from_settings: list[GivenOption] = []
    for setting in combine(sections):
        name, value = setting.name, setting.value
        if name in _IGNORED_SETTINGS or name in of_other_command:
            continue
        if name not in FLAGS:
            from_settings.append(GivenOption(name, value, "setting"))
        elif setting.switch is None:
            from_settings.append(GivenOption(name, value, "setting", is_invalid_flag=True))
        else:
            from_settings.append(GivenOption(name, "1" if setting.switch else "", "setting"))
    return options._replace(given=[*from_settings, *options.given])
