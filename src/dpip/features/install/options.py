"""The options of `pip install` and `pip download`, and which of them dpip obeys.

pip gains options, and any of them may change what it installs. So these lists say what is known.
An option that is in none of them, or is abbreviated, may mean anything, and only pip can tell.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Literal, NamedTuple

from dpip.base.pip_options import ALIASES, NEGATIONS, combine, extra_indexes_in_force

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence


def _names(text: str) -> dict[str, bool]:
    """Return for each name whether the option takes a value, which a final `=` stands for."""
    return {word.removesuffix("="): word.endswith("=") for word in text.split()}


FOR_INDEXES = _names(
    "index-url= extra-index-url= no-index find-links= trusted-host= only-binary= prefer-binary pre"
    " no-binary="
)
FOR_BUILDS = FOR_INDEXES | _names(
    "no-build-isolation use-pep517 cache-dir= no-cache-dir"
    " cert= client-cert= proxy= keyring-provider= timeout= retries= uploaded-prior-to="
)
"""What pip is told when it builds something for dpip."""
_COMMON = FOR_BUILDS | _names(
    "requirement= constraint= no-deps require-hashes require-virtualenv quiet verbose progress-bar="
    " no-input no-color disable-pip-version-check no-python-version-warning exists-action="
    " group= refresh-package="
)
FOR_TAGS = _names("platform= python-version= implementation= abi=")
HANDLED = {
    "download": _COMMON | FOR_TAGS | _names("dest="),
    "install": _COMMON
    | FOR_TAGS
    | _names(
        "editable= upgrade upgrade-strategy= compile warn-conflicts no-warn-script-location"
        " root-user-action= break-system-packages force-reinstall ignore-installed"
        " user target= prefix="
    ),
}
"""What dpip obeys, or what makes no difference to it, by command."""
ELSEWHERE = _names("dry-run target= prefix= root=")
"""With these, pip does not install into the environment."""
_FOR_PIP = _names(
    "ignore-requires-python no-clean report= log= src= config-settings= build-constraint="
    " all-releases= only-final="
)
"""With these pip does the job, and dpip can still compile the bytecode."""
_TAKES_VALUE = HANDLED["download"] | HANDLED["install"] | ELSEWHERE | _FOR_PIP | _names("hash=")
_ALIASES = {
    "-r": "requirement", "-c": "constraint", "-e": "editable", "-i": "index-url", "-d": "dest",
    "-f": "find-links", "-U": "upgrade", "-q": "quiet", "-v": "verbose", "-t": "target",
    "-I": "ignore-installed", "-C": "config-settings", **ALIASES,
}  # fmt: skip
_VALUES = {
    "timeout": r"\d{1,6}(\.\d*)?",
    "retries": r"\d{1,6}",
    "progress-bar": "on|off",
    "upgrade-strategy": "only-if-needed|eager",
    "root-user-action": "warn|ignore",
    "keyring-provider": "auto|disabled|import|subprocess",
    "exists-action": "[siwba]",
    "python-version": r"3\.\d\d?(\.\d\d?)?|3\d\d?",
    "no-binary": r"[\w:][\w.,:-]*",
    "only-binary": r"[\w:][\w.,:-]*",
    "refresh-package": r"[\w:][\w.,:-]*",
}
"""The values that dpip knows, for options that do not take any text."""
_NO_OPTIONS = frozenset({"config-file", "version", "help"})
"""Variables such as PIP_VERSION, which pip does not take for options."""

Place = Literal["setting", "argument", "file"]


class FallbackToPip(Exception):
    """pip has to do the job. The text says why, as in "a build has failed"."""


class GivenOption(NamedTuple):
    """An option by its long name; a requirement has no name. A flag is "1" if it is on, else ""."""

    name: str
    value: str
    place: Place

    @property
    def is_known(self) -> bool:
        """Whether dpip knows what it means."""
        return not self.name or self.name in _TAKES_VALUE

    @property
    def has_known_value(self) -> bool:
        """Whether its value is one that dpip can obey."""
        return re.fullmatch(_VALUES.get(self.name, ".+"), self.value) is not None

    def argv(self) -> list[str]:
        """Return it as pip's arguments."""
        if not self.name:
            return [self.value]
        return [f"--{self.name}", self.value] if _TAKES_VALUE[self.name] else [f"--{self.name}"]


class PipOptions(NamedTuple):
    """A command of pip, with its options in the order in which pip applies them."""

    command: str
    given: Sequence[GivenOption]

    def values(self, name: str) -> list[str]:
        """Return all values of an option; for "", the requirements."""
        return [each.value for each in self.given if each.name == name]

    def get(self, name: str, default: str = "") -> str:
        """Return the value that counts of an option that has only one, or of a flag."""
        return [default, *self.values(name)][-1]

    @property
    def has_no_cache(self) -> bool:
        """Whether pip's cache is off. Any value of the setting does that, even "no"."""
        return bool(self.values("no-cache-dir"))

    @property
    def verbosity(self) -> int:
        """The number of `-v` less that of `-q`."""
        return sum(map(bool, self.values("verbose"))) - sum(map(bool, self.values("quiet")))

    def indexes(self, default: str) -> list[str]:
        """Return the URLs of the indexes, in pip's order."""
        if self.get("no-index"):
            return []
        configured, in_files = [], []
        for each in self.given:
            if each.place == "file":
                in_files.append((f"--{each.name}", each.value))
            elif each.name == "extra-index-url":
                configured.append(each.value)
        extra = extra_indexes_in_force(configured, in_files)
        return list(dict.fromkeys([self.get("index-url", default), *extra]))


def parse_arguments(arguments: Sequence[str]) -> PipOptions:
    """Parse what follows `pip` on a command line. Raises FallbackToPip."""
    given = list(parse_argv(arguments, "argument"))
    command = next((each for each in given if not each.name), None)
    if command is None or command.value not in HANDLED:
        raise FallbackToPip("the command is neither install nor download")
    before = given[: given.index(command)]
    if any(each.name not in {"quiet", "verbose", "no-cache-dir", "no-input"} for each in before):
        raise FallbackToPip("there are options before the command")
    given.remove(command)
    return PipOptions(command.value, given)


def parse_argv(argv: Iterable[str], place: Place) -> Iterator[GivenOption]:
    """Yield the options and requirements in `argv`. Raises FallbackToPip if one is unknown."""
    rest = list(argv)[::-1]
    while rest:
        arg = rest.pop()
        if not arg.startswith("-"):
            yield GivenOption("", arg, place)
            continue
        if arg.startswith("--"):
            written, equals, value = arg[2:].partition("=")
            shown, is_attached = f"--{written}", bool(equals)
        else:
            written = shown = arg[:2]
            value, is_attached = arg[2:], len(arg) > 2
        name = _ALIASES.get(written) or NEGATIONS.get(written, written)
        if name not in _TAKES_VALUE or written == "warn-conflicts":
            raise FallbackToPip(f"dpip does not know the option {shown}")
        if _TAKES_VALUE[name] and (is_attached or rest):
            yield GivenOption(name, value if is_attached else rest.pop(), place)
        elif _TAKES_VALUE[name] or (is_attached and arg.startswith("--")):
            raise FallbackToPip(f"{shown} is not used as it should be")
        else:
            yield GivenOption(name, "" if written in NEGATIONS else "1", place)
            if is_attached:
                rest.append(f"-{value}")  # the other letters of `-qUr`


def with_settings(options: PipOptions, sections: Iterable[Mapping[str, str]]) -> PipOptions:
    """Put pip's settings before its arguments. Of the `sections`, the last has priority."""
    from_settings: list[GivenOption] = []
    for setting in combine(sections):
        name, value = setting.name, setting.value
        is_for_other = any(name in each for each in HANDLED.values())
        is_for_other &= name not in HANDLED[options.command]
        if name in _NO_OPTIONS or is_for_other:
            continue
        if _TAKES_VALUE.get(name, True):
            from_settings.append(GivenOption(name, value, "setting"))
        elif setting.switch is None:
            from_settings.append(GivenOption(f"{name} = {value}", value, "setting"))
        elif setting.switch:
            from_settings.append(GivenOption(name, "1", "setting"))
        else:
            from_settings.append(GivenOption(name, "", "setting"))
    return options._replace(given=[*from_settings, *options.given])
