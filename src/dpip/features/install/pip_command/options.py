"""Parses pip's options from a command line, a requirements file and pip's settings.

The result is `PipOptions`: every option in the order in which pip would apply it, with its source.
pip's *settings* are the options in its configuration files and in `PIP_*` variables.
`option_names.py` lists the options, and `decision.py` checks whether dpip obeys those of a command.

FallbackToPip is defined here too. Any step of an install raises it to hand the command to pip.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Literal, NamedTuple, Self

from dpip.base.option_parser import END_OF_OPTIONS
from dpip.base.pip.option_table import options_of_installs
from dpip.base.pip.options import NEGATIONS, combine, extra_indexes_in_force
from dpip.features.install.pip_command.option_names import FLAGS, FOR_TAGS, HANDLED, KNOWN, Option
from dpip.tools.calls import pip_call

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from dpip.base.option_parser import Argument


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
        # The value does not matter: pip turns its cache off even for `no-cache-dir = no`.
        return any(option.name == Option.NO_CACHE_DIR for option in self.given)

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
    if END_OF_OPTIONS in arguments:
        # pip would take the options that dpip appends, such as `--no-compile`, for packages.
        raise FallbackToPip(f"dpip does not know the option {END_OF_OPTIONS}")
    call = pip_call(arguments)
    given = [_given(argument, "argument") for argument in call.arguments]
    if call.subcommand not in HANDLED:
        raise FallbackToPip("the command is neither install nor download")
    allowed_before_command = {Option.QUIET, Option.VERBOSE, Option.NO_CACHE_DIR, Option.NO_INPUT}
    before_command = (x for x in call.arguments if x.start < call.argv.index(call.subcommand))
    if not call.is_certain or any(x.name not in allowed_before_command for x in before_command):
        raise FallbackToPip("there are options before the command")
    return PipOptions(call.subcommand, given)


def options_in_line(words: Sequence[str]) -> list[GivenOption]:
    """Parse the options in one line of a requirements file. Raises FallbackToPip."""
    return [_given(argument, "file") for argument in options_of_installs().parse(words)]


def _given(argument: Argument, source: Source) -> GivenOption:
    """Return an argument as a package or a known option. Raises FallbackToPip."""
    # pip takes a dash alone for a package, and fails.
    if not argument.name and not argument.value.startswith("-"):
        return GivenOption.package(argument.value, source)
    # NEGATIONS maps a name such as "no-compile" to the flag that it turns off.
    name, shown = NEGATIONS.get(argument.name, argument.name), argument.spelling or argument.value
    # What an abbreviation means, and whether it is valid, depends on the version of pip.
    is_in_full = argument.spelling in options_of_installs().names
    if name not in KNOWN or not is_in_full or argument.fault == "is unknown":
        raise FallbackToPip(f"dpip does not know the option {shown}")
    if argument.fault:
        raise FallbackToPip(f"{shown} {argument.fault}")
    if name in FLAGS:
        return GivenOption(name, "" if argument.name in NEGATIONS else "1", source)
    return GivenOption(name, argument.value, source)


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
