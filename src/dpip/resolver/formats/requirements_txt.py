"""Parser for pip's requirements files.

It does no I/O: the caller passes a function that returns the text of a path or URL. As in pip, a
relative `-r` or `-c` is relative to the file that contains it, and other relative paths to the
working directory.
"""

from __future__ import annotations

import os
import re
import shlex
from pathlib import PurePath
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import unquote, urljoin

import msgspec

from dpip.base.archive_suffixes import ARCHIVE_SUFFIXES
from dpip.base.errors import UsageError
from dpip.base.http.urls import is_on_web
from dpip.base.packages.hashes import checked_digest
from dpip.base.pip.option_table import options_of_files
from dpip.base.pip.options import extra_indexes_in_force
from dpip.base.secrets.token_shapes import VARIABLE
from dpip.base.secrets.url_secrets import bare_url, expand_variables, with_variables
from dpip.resolver.formats import requirement as requirement_line
from dpip.resolver.locations import check_fragment, file_url, fragment
from dpip.resolver.names import normalize
from dpip.resolver.places import RequirementPlace
from dpip.resolver.search.facts import Requirement
from dpip.resolver.search.request import ALL, UserRequirement

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

    from dpip.resolver.places import Origin


_COMMENT = re.compile(r"(^|(?<!\s)\s+)#.*$")
_OPTIONS_START = re.compile(r"\s(?=--?[a-zA-Z])")
"""The space between a requirement and its options."""
_EDITABLE = re.compile(r"(?:-e|--editable)[\s=]*(?=[^\s='\"])")
"""`-e` before a value without quotes."""
_SCHEME = re.compile(r"(?:git|hg|svn|bzr)(?:\+[a-z+]+)?://|(?:https?|ftp)://|file:", re.IGNORECASE)
_NAMED = re.compile(r"(?P<name>[A-Za-z0-9][\w.-]*\s*(?:\[[^\]]*\])?)\s*@\s*(?P<location>.+)")
"""`name[extras] @ location`."""
_TRAILING_EXTRAS = re.compile(r"(?P<location>[^#]+?)\s*(?P<extras>\[[^\[\]]*\])")
"""`location[extras]`."""

MAX_DEPTH = 64
"""How deeply files may include each other."""

REQUIREMENT_OPTIONS = {"--hash", "--config-settings", "--global-option"}
"""The options that belong to one requirement, and stand on its line."""
CHOICES = frozenset(
    {"--no-binary", "--only-binary", "--prefer-binary", "--pre", "--all-releases", "--only-final"}
)
"""The options that choose among the files of a project."""


class BadLine(UsageError):
    """A line of a requirements file is invalid."""

    slug = "bad-requirements-line"


class Inputs(msgspec.Struct):
    """Requirements and options from all files, in order."""

    requirements: list[UserRequirement] = []
    """What is to be installed."""
    constraints: list[UserRequirement] = []
    """Limits on versions, which do not require their packages."""
    index_url: str | None = None
    """The last `--index-url`; None if there was none."""
    extra_index_urls: list[str] = []
    """All values of `--extra-index-url`, as uv uses them. They may have credentials."""
    index_lines: list[tuple[str, str]] = []
    """Each `--index-url` and `--extra-index-url` with its value, in order: that matters to pip."""
    find_links: list[str] = []
    """Folders or web pages with files."""
    written: dict[str, str] = {}
    """By the value of an option such as --index-url: its text before variables were expanded."""
    locked_for: dict[str, list[str]] = {}
    """The `environments` of each pylock.toml among the requirements that has some."""
    variable_lines: dict[str, str] = {}
    """By each URL that came from a line of one variable, such as `${OPTIONS}`: that line."""
    trusted_hosts: list[str] = []
    """Hosts, perhaps with a port, whose TLS certificates are not verified."""
    no_binary: list[str] = []
    """Names or ":all:", for which only source archives are used."""
    only_binary: list[str] = []
    """Names or ":all:", for which only wheels are used."""
    all_releases: list[str] = []
    """Names or ":all:", for which pre-releases are allowed."""
    only_final: list[str] = []
    """Names or ":all:", for which pre-releases are forbidden."""
    choices: list[tuple[str, str]] = []
    """The `CHOICES` that were applied, in order, each with its value."""
    choices_in_lines: list[tuple[str, str]] = []
    """The `choices` that are lines of requirements files, and not settings of projects."""
    no_index: bool = False
    """Whether only `find_links` is searched."""
    require_hashes: bool = False
    """Whether each package must have a hash from the user."""
    prefer_binary: bool = False
    """Whether an older wheel is preferred to a newer source archive."""
    warnings: list[str] = []
    """A message for each option that is ignored, with file and line."""
    problems: list[str] = []
    """A message for each line that could not be read, if the reader was told to keep going."""
    requires_python: dict[str, str] = {}
    """The Pythons that each project, script or lock file among the requirements supports."""

    def apply(self, option: str, value: str = "") -> None:
        """Obey an option of pip that only changes a setting, wherever it is given.

        `option` is the long name; an unknown one is ignored. `value` has its variables expanded.
        """
        if _is_choice(option, value):
            self.choices.append((option, value))
        match option:
            case "--index-url":
                self.index_url = value
                self.index_lines.append((option, value))
            case "--extra-index-url":
                self.extra_index_urls.append(value)
                self.index_lines.append((option, value))
            case "--trusted-host":
                self.trusted_hosts.append(value)
            case "--no-binary":
                apply_names(value, self.no_binary, self.only_binary)
            case "--only-binary":
                apply_names(value, self.only_binary, self.no_binary)
            case "--all-releases" | "--pre":
                apply_names(value or ALL, self.all_releases, self.only_final)
            case "--only-final":
                apply_names(value, self.only_final, self.all_releases)
            case "--prefer-binary":
                self.prefer_binary = True
            case "--no-index":
                self.no_index = True
            case "--require-hashes" | "--no-require-hashes":
                self.require_hashes = option == "--require-hashes"

    def turned_off_indexes(self) -> list[str]:
        """Return the extra indexes in the files that pip does not ask, although uv does."""
        in_force = extra_indexes_in_force((), self.index_lines)
        named = [url for option, url in self.index_lines if option == "--extra-index-url"]
        return [url for url in dict.fromkeys(named) if url not in in_force]

    def extra_indexes_of_pip(self, configured: Sequence[str] = ()) -> list[str]:
        """Return the extra indexes that pip asks: those of these inputs, then `configured` ones."""
        lines = self.index_lines
        if self.index_url:
            # An `index_url` from a project is not in `index_lines`, but it must turn off the
            # `configured` indexes just as such a line does.
            lines = [("--index-url", self.index_url), *lines]
        in_force = extra_indexes_in_force(configured, lines)
        turned_off = self.turned_off_indexes()
        own = [url for url in self.extra_index_urls if url not in turned_off]
        return own + [url for url in configured if url in in_force and url not in own]


def _is_choice(option: str, value: str) -> bool:
    """Return whether an option is one of the `CHOICES`, and has a value if it needs one."""
    return option in CHOICES and (bool(value) or option not in options_of_files().with_value)


def parse_requirement(
    text: str,
    *,
    working_directory: str,
    origin: Origin = "the command line",
    editable: bool = False,
) -> UserRequirement:
    """Parse a requirement as on pip's command line: a specifier, a URL, a path or a repository.

    `origin` says in messages where the user wrote it, such as "requirements.txt, line 3".
    """
    return _parse_given(text.strip(), working_directory, {}, origin, editable=editable)


def parse_hash(value: str) -> str:
    """Return the value of `--hash`, such as "sha256:2cf24d…", in lower case. Raises InvalidHash."""
    algorithm, _, digest = value.lower().partition(":")
    return f"{algorithm}:{checked_digest(algorithm, digest)}"


def requirement_in(line: str, environ: Mapping[str, str]) -> UserRequirement | None:
    """Parse one line of a requirements file; None if it has only options. Raises UsageError.

    The line is from `logical_lines`. A file that it includes is not read.
    """
    name = "<line>"
    reader = RequirementsReader(lambda location: line if location == name else "", ".", environ)
    return next(iter(reader.read(name).requirements), None)


class _OpenFile(NamedTuple):
    """A file that is being read."""

    location: str
    shown: str
    """The location for messages and comments. A URL keeps its variables, and shows no secret."""


class RequirementsReader(msgspec.Struct):
    """Adds requirements files to `inputs`.

    `text_of(location)` returns the text of a path or a URL, or raises a DpipError. `is_there(path)`
    returns whether a relative --find-links exists next to the file that contains it.
    """

    text_of: Callable[[str], str]
    working_directory: str
    """The folder at which the relative paths of requirements start."""
    environ: Mapping[str, str]
    """The environment variables, for references such as `${TOKEN}`."""
    inputs: Inputs = msgspec.field(default_factory=Inputs)
    is_there: Callable[[str], bool] = lambda _: False
    keep_going: bool = False
    """Whether an invalid line is added to `inputs.problems` instead of raising an error."""
    names_lines: bool = True
    """Whether messages have line numbers. They would mislead if the text was generated."""
    _open_files: list[_OpenFile] = []
    """The files that are being read, each included by the one before."""

    def __post_init__(self) -> None:
        # uv defines this variable.
        self.environ = {"PROJECT_ROOT": self.working_directory, **self.environ}

    def read(self, location: str, *, constraints: bool = False) -> Inputs:
        """Read a requirements file, or with `constraints` a constraints file, and its includes.

        Raises BadLine and InvalidRequirement with file and line, or with `keep_going` adds them to
        `problems`.
        """
        return self._read(_OpenFile(location, bare_url(location)), constraints=constraints)

    def _read(self, file: _OpenFile, *, constraints: bool) -> Inputs:
        open_paths = [os.path.normpath(outer.location) for outer in self._open_files]
        if os.path.normpath(file.location) in open_paths:
            chain = " → ".join(outer.shown for outer in self._open_files)
            raise BadLine(f"{file.shown} includes itself: {chain}")
        if len(self._open_files) == MAX_DEPTH:
            raise BadLine(f"files are included too deeply: the limit is {MAX_DEPTH} levels")
        text = self.text_of(file.location)
        if text.lstrip().startswith("{"):
            raise BadLine(
                f"{file.shown} is JSON, which is no input; write a pylock.toml, and name that"
            )
        self._open_files.append(file)
        for number, line in logical_lines(text):
            origin = RequirementPlace(file.shown, number) if self.names_lines else file.shown
            try:
                self._read_line(line, origin, constraints=constraints)
            except (UsageError, ValueError) as error:
                located = _with_origin(error, origin)
                if not self.keep_going:
                    raise located from None
                self.inputs.problems.append(located.message)
        self._open_files.pop()
        return self.inputs

    def _read_line(self, line: str, origin: Origin, *, constraints: bool) -> None:
        """Add the requirement of a logical line to `inputs`, or obey its options."""
        line = self._with_options_of_variable(line)
        if editable := _EDITABLE.match(line):
            # The value is not split like options, because it may have spaces without any quotes:
            # `-e name @ URL ; marker`.
            line = line[editable.end() :]
        if editable or not line.startswith("-"):
            text, *rest = _OPTIONS_START.split(line, maxsplit=1)
            own_options = parse_options("".join(rest))
            given = self._requirement(text.strip(), own_options, origin, editable=bool(editable))
        else:
            options = list(parse_options(line))
            first_option, first_value = options[0]
            if first_option != "--editable":
                self._obey_all(options, origin)
                return
            given = self._requirement(first_value, options[1:], origin, editable=True)
        if constraints:
            self.inputs.constraints.append(given)
        else:
            self.inputs.requirements.append(given)

    def _with_options_of_variable(self, line: str) -> str:
        """Expand a line such as `${OPTIONS}` if its value is options; return others unchanged.

        The URLs among those options are noted in `inputs.variable_lines`.
        """
        if not VARIABLE.fullmatch(line):
            return line
        expanded = self._expand(line)
        if not expanded.startswith("-"):
            return line
        urls = [value for _, value in parse_options(expanded) if "://" in value]
        self.inputs.variable_lines |= dict.fromkeys(urls, line)
        return expanded

    def _requirement(
        self, text: str, options: Iterable[tuple[str, str]], origin: Origin, *, editable: bool
    ) -> UserRequirement:
        """Parse a requirement, with the hashes and settings among the options of its line."""
        given = _parse_given(text, self.working_directory, self.environ, origin, editable=editable)
        hashes = []
        settings = []
        for option, value in options:
            if option == "--hash":
                hashes.append(parse_hash(self._expand(value)))
            elif option == "--config-settings":
                settings.append(value)
            else:
                where = "" if option in REQUIREMENT_OPTIONS else " after a requirement"
                self.inputs.warnings.append(f"{origin}: {option} is ignored{where}")
        # Settings such as `editable_mode` do not change a project's metadata.
        if any(not setting.startswith("editable") for setting in settings):
            self.inputs.warnings.append(
                f"{origin}: --config-settings is written out, but not used in builds"
            )
        return msgspec.structs.replace(given, hashes=tuple(hashes), config_settings=tuple(settings))

    def _expand(self, text: str) -> str:
        return expand_variables(text, self.environ)

    def _obey_all(self, options: Iterable[tuple[str, str]], origin: Origin) -> None:
        """Obey the options of one line."""
        # pip applies `--index-url` first, so it turns off no extra index of the same line.
        for option, written in sorted(options, key=lambda pair: pair[0] != "--index-url"):
            self._obey(option, written, origin)

    def _obey(self, option: str, written: str, origin: Origin) -> None:
        """Obey one option. `written` is its value before variables are expanded."""
        value, current = self._expand(written), self._open_files[-1]
        if option in {"--requirement", "--constraint"}:
            included = _included(current, value, written)
            if is_on_web(current.location) and not is_on_web(included.location):
                # It could name a secret file, whose lines would be sent to an index as packages.
                raise BadLine(f"a file on the web cannot include {written}")
            # As in pip, `-r` gives requirements even in a constraints file.
            self._read(included, constraints=option == "--constraint")
        elif option in REQUIREMENT_OPTIONS | {"--editable"}:
            self.inputs.warnings.append(f"{origin}: {option} is ignored here")
        elif option == "--find-links":
            beside_file = value if "://" in value else _relative_to(current.location, value)
            self.inputs.find_links.append(beside_file if self.is_there(beside_file) else value)
            self.inputs.written[value] = written
        else:
            self.inputs.apply(option, value)
            if _is_choice(option, value):
                self.inputs.choices_in_lines.append((option, value))
            self.inputs.written[value] = written


def _with_origin(error: UsageError | ValueError, origin: Origin) -> UsageError:
    """Return an error that names its file and line. One from an included file does so already."""
    if not isinstance(error, UsageError):
        return BadLine(f"{origin}: {error}", origin=str(origin))
    if error.context.get("origin"):
        return error
    return type(error)(f"{origin}: {error.message}", origin=str(origin))


def apply_names(value: str, names: list[str], opposite: list[str]) -> None:
    """Apply a value of `--no-binary`: add names to one list and remove them from the opposite one.

    The value is a comma-separated list. ":all:" replaces everything given before, in both lists,
    and ":none:" empties the list. So the last option for a name wins.

    Both lists are changed in place.
    """
    for part in filter(None, map(str.strip, value.split(","))):
        if part == ALL:
            names[:] = [ALL]
            opposite.clear()
        elif part == ":none:":
            names.clear()
        else:
            name = normalize(part)
            names.append(name)
            opposite[:] = [other for other in opposite if other != name]


def logical_lines(text: str) -> Iterator[tuple[int, str]]:
    """Yield each line with its number from 1. Continued lines are joined, and comments removed."""
    lines = text.removeprefix("\ufeff").splitlines()
    first_number = 0
    continued: list[str] = []
    # The added empty line ends a continuation at the end of the text.
    for number, line in enumerate([*lines, ""], 1):
        if not continued:
            first_number = number
        if line.endswith("\\") and not line.lstrip().startswith("#"):
            continued.append(line.strip("\\"))
            continue
        # A comment line ends a continued line. Only after a space does `#` begin a comment.
        last_part = f" {line}" if line.startswith("#") else line
        joined = _COMMENT.sub("", "".join([*continued, last_part])).strip()
        continued = []
        if joined:
            yield first_number, joined


def split_argv(text: str) -> list[str]:
    """Split options as a shell does. Raises ValueError."""
    # A file with hashes has thousands of options, and shlex is slow.
    return shlex.split(text) if re.search(r"['\"\\]", text) else text.split()


def parse_options(line: str) -> Iterator[tuple[str, str]]:
    """Yield options by their long names, each with its value. Raises BadLine and ValueError.

    `line` is from `logical_lines`, or the part of such a line that has only options.
    """
    table = options_of_files()
    for argument in table.parse(split_argv(line)):
        option = f"--{argument.name}"
        if option not in table.names:
            spelling = argument.spelling or argument.value.partition("=")[0]
            raise BadLine(f"unknown option {spelling!r}")
        if option in table.with_value and not argument.value:
            raise BadLine(f"{option} requires a value")
        if argument.fault:
            raise BadLine(f"{option} {argument.fault}")
        yield option, argument.value


def _included(parent: _OpenFile, value: str, written: str) -> _OpenFile:
    """Return the file of a `-r` or `-c`. `written` is its value before variables are expanded."""
    location = _relative_to(parent.location, value)
    if "://" not in location:
        # Like pip, resolve `..` in the text. The system would first follow a symbolic link.
        return _OpenFile(PurePath(os.path.normpath(location)).as_posix(), location)
    # Messages show the URL as written, because a variable may put a secret anywhere in it.
    shown = bare_url(written).partition("?")[0]
    if "://" in value:
        return _OpenFile(location, shown)
    return _OpenFile(location, _relative_to(parent.shown, shown))


def _relative_to(location: str, nested: str) -> str:
    """Return the path or URL that `nested` means when the file at `location` names it."""
    if "://" in location:
        return urljoin(location, nested)
    return nested if _SCHEME.match(nested) else (PurePath(location).parent / nested).as_posix()


def _parse_given(
    text: str, working_directory: str, environ: Mapping[str, str], origin: Origin, *, editable: bool
) -> UserRequirement:
    """Parse a requirement without its options: a specifier, a URL, a path or a repository."""
    expanded = expand_variables(text, environ)
    reference = _direct_reference(expanded, is_path=editable)
    if reference is None:
        return UserRequirement(requirement_line.parse(expanded.removesuffix(";")), origin)
    url = _absolute_url(reference.location, working_directory)
    check_fragment(url)
    wanted = _requirement_at(url, reference)
    written = _location_as_written(text, reference.location, environ)
    return UserRequirement(wanted, origin, editable=editable, written=written)


class _DirectReference(NamedTuple):
    """The pieces of a requirement on a URL or a path. Those that it lacks are empty."""

    name_and_extras: str
    """`lamp[led]`, `lamp`, or only `[led]`."""
    location: str
    marker: str


def _direct_reference(text: str, *, is_path: bool) -> _DirectReference | None:
    """Split a requirement on a URL or a path; return None for one such as `lamp>=2`.

    With `is_path`, a string that may be a name or a path is a path.
    """
    name_and_extras = ""
    if named := _NAMED.fullmatch(text):
        name_and_extras, text = named["name"], named["location"]
    # A URL may contain a semicolon, so there the one before a marker needs a space beside it.
    separator = r"\s+;|;\s" if named or _SCHEME.match(text) else ";"
    location, *after = re.split(separator, text, maxsplit=1)
    location, marker = location.strip(), "".join(after).strip()
    with_extras = None if named else _TRAILING_EXTRAS.fullmatch(location)
    if with_extras:
        location, name_and_extras = with_extras["location"], with_extras["extras"]
    # After `name @`, any text without a space is a location, even if it looks like no path or URL.
    is_word_after_name = named and " " not in location
    is_direct = is_word_after_name or is_path or _SCHEME.match(location) or _is_path(location)
    return _DirectReference(name_and_extras, location, marker) if location and is_direct else None


def _requirement_at(url: str, reference: _DirectReference) -> Requirement:
    """Return the requirement on a URL. Its name may be from `#egg=`, or else is empty."""
    name_and_extras = reference.name_and_extras
    has_name = name_and_extras[:1].isalnum()
    egg = None if has_name else fragment(url).get("egg")
    if egg:
        of_egg = requirement_line.parse(egg)
        extras = name_and_extras or f"[{','.join(of_egg.extras)}]"
        name_and_extras, has_name = of_egg.name + extras, True
    if not has_name:
        name_and_extras = f"x{name_and_extras}"  # The parser of extras and markers needs a name.
    parsed = requirement_line.parse(f"{name_and_extras};{reference.marker}".removesuffix(";"))
    name = parsed.name if has_name else ""
    return Requirement(name, extras=parsed.extras, marker=parsed.marker, url=url)


def _location_as_written(text: str, location: str, environ: Mapping[str, str]) -> str:
    """Return the expanded `location` of the requirement `text` with the user's variables again."""
    reference = _direct_reference(text, is_path=True)
    if reference and expand_variables(reference.location, environ) == location:
        return reference.location
    # A variable holds more than the location, such as the name too. Put back only the variables
    # whose values lie within the location, and only if they expand to the same text again.
    used = {name: environ[name] for name in VARIABLE.findall(text) if name in environ}
    written = with_variables(location, used)
    return written if expand_variables(written, environ) == location else location


def _is_path(text: str) -> bool:
    """Return whether pip takes a requirement for a path, and not for a name."""
    before_operator = re.split(r"[<>=!~;@]", text, maxsplit=1)[0]
    has_folder = "/" in before_operator or os.sep in before_operator
    is_archive = text.lower().endswith(ARCHIVE_SUFFIXES)
    return text.startswith(".") or has_folder or is_archive


def _absolute_url(location: str, working_directory: str) -> str:
    """Return the URL for a path, or for a URL as a requirements file may write it."""
    if "://" in location and not location.lower().startswith("file:"):
        return re.sub(r"^git://", "git+git://", location)
    path, mark, after_mark = location.partition("#")
    if absolute := re.fullmatch(r"(?i)file:(?://localhost|/{2,3})(/.*)", path):
        return f"file://{absolute[1]}{mark}{after_mark}"
    if re.match(r"(?i)file://[^.]", path):
        return location  # A drive or a share of Windows.
    if path.lower().startswith("file:"):
        # Such as `file:lib` and `file://./lib`, which are relative.
        path = unquote(path[len("file:") :].removeprefix("//"))
    return file_url(str(PurePath(working_directory, path))) + mark + after_mark
