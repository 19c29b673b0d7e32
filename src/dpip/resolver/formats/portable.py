"""Puts the locations in a solution into the form that works on other machines.

The resolver works with absolute URLs that have the values of variables. What is written to a file
has the user's own text instead, with the commit of a repository, and without literal passwords.

Of a `Pin`, `url` is the real URL of a direct reference, and empty for a package from an index.
`written` is the user's text for that URL or that index, if it is known.
"""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import quote

from msgspec.structs import replace

from dpip.base.errors import UsageError
from dpip.base.http.errors import BadAnswer
from dpip.base.http.urls import is_on_web, path_of
from dpip.base.packages.requirement_lines import format_line
from dpip.base.secrets.token_shapes import SHORTEST_TOKEN, VARIABLE
from dpip.base.secrets.url_secrets import (
    bare_url,
    expand_variables,
    with_variables,
    without_password,
)
from dpip.resolver.locations import relative_path, same_place, split_revision

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from dpip.resolver.formats.requirements_txt import Inputs
    from dpip.resolver.search.facts import CandidateFile
    from dpip.resolver.search.result import Pin, Solution


def portable(
    solution: Solution, inputs: Inputs, environ: Mapping[str, str], lock_folder: Path | None
) -> Solution:
    """Return a solution whose files have the URL or path to write, in place of their real URL.

    `environ` has the variables whose values in URLs are written as `${NAME}` again. Paths start at
    the working directory, or at the `lock_folder` of a pylock.toml, where they are never URLs.
    """
    if lock_folder is not None and inputs.variable_lines:
        raise UsageError(
            f"the value of {min(inputs.variable_lines.values())} would be written to the output",
            hint="put only the URL into the variable, as in `--extra-index-url ${URL}`",
        )
    locations = _Locations(solution, inputs, environ, lock_folder)
    pins = tuple(locations.rewrite(pin) for pin in solution.pins)
    warnings = (
        f"{pin.name} is not pinned to a commit, because a variable names its revision"
        for pin in solution.pins
        if _hides_revision(pin)
    )
    return replace(solution, pins=pins, warnings=(*solution.warnings, *warnings))


class _Locations:
    """Rewrites the locations of the files of one solution. The arguments are as for `portable`."""

    def __init__(
        self,
        solution: Solution,
        inputs: Inputs,
        environ: Mapping[str, str],
        lock_folder: Path | None,
    ) -> None:
        self._environ = environ
        self._lock_folder = lock_folder
        indexes = {*inputs.written.values(), *(pin.written for pin in solution.pins if not pin.url)}
        self._indexes_with_variables = sorted(index for index in indexes if "${" in index)
        self._relative_roots = [Path.cwd()]
        """The folders whose files are written with relative paths."""
        for link in inputs.find_links:
            if link not in inputs.written or not _is_absolute(inputs.written[link]):
                self._relative_roots.append(Path(os.path.normpath(Path.cwd() / link)))

    def rewrite(self, pin: Pin) -> Pin:
        """Return a pin whose files have the locations to write."""
        if pin.url:
            file = replace(pin.file, url=_direct_location(pin, self._lock_folder))
            return replace(pin, file=file, files=(file,))
        return replace(
            pin,
            file=self._rewrite_file(pin.file),
            files=tuple(self._rewrite_file(file) for file in pin.files),
        )

    def _rewrite_file(self, file: CandidateFile) -> CandidateFile:
        """Return a file of an index, or of --find-links, with the locations to write."""
        variables = _variables_for(file, self._indexes_with_variables, self._environ)
        if file.url.startswith("file:"):
            url = _local_location(file.url, self._relative_roots, self._lock_folder)
        elif self._lock_folder is None or is_on_web(file.url):
            url = with_variables(file.url, variables)
        else:
            # In a pylock.toml, a link such as `x:/../etc/…` would become a path.
            raise BadAnswer(f"the index's link to {file.filename} is no HTTP address")
        return replace(file, url=url, index=with_variables(file.index, variables))


def _variables_for(
    file: CandidateFile, indexes: Sequence[str], environ: Mapping[str, str]
) -> dict[str, str]:
    """Return the variables whose values a file's URLs may contain, each with its value.

    Only those count that occur in `indexes`, which are URLs as the user wrote them.
    """
    variables = {}
    for written in indexes:
        host = _host(expand_variables(written, environ))
        may_be_source = file.is_from_find_links or host in {_host(file.url), _host(file.index)}
        # Credentials are not part of the URLs of files, and a user name may be any short word.
        without_login = re.sub("//[^/]*@", "//", written)
        for name in VARIABLE.findall(without_login):
            value = environ.get(name, "")
            # A short value such as "42" is in the URLs of other hosts by chance.
            if may_be_source or len(value) >= SHORTEST_TOKEN:
                variables[name] = value
    return variables


def _host(url: str) -> str:
    """Return the host of a URL, without its port."""
    address = bare_url(url).partition("://")[2]
    host_and_port = address.partition("/")[0]
    return host_and_port.partition(":")[0].lower()


def _is_absolute(written: str) -> bool:
    """Return whether the user wrote an absolute path, or a URL without variables."""
    return Path(written).is_absolute() or ("${" not in written and ":/" in written)


def _local_location(url: str, roots: Sequence[Path], lock_folder: Path | None) -> str:
    """Return a `file:` URL as a relative path if it is below one of `roots`, and else as it is."""
    path = path_of(url)
    if not any(map(path.is_relative_to, roots)):
        return url
    return relative_path(path, lock_folder or Path.cwd())


def requested_revision(pin: Pin) -> str | None:
    """Return the branch, tag or commit that a pin from a repository was asked for, if any."""
    revision = split_revision(pin.url)[1] if pin.url.startswith("git+") else None
    if not revision:
        return None
    return split_revision(pin.written)[1] or revision


def _hides_revision(pin: Pin) -> bool:
    """Return whether one variable has both the repository and its revision."""
    has_revision = pin.url.startswith("git+") and split_revision(pin.url)[1]
    return bool(has_revision) and not split_revision(pin.written or pin.url)[1]


def _direct_location(pin: Pin, lock_folder: Path | None) -> str:
    """Return the URL or the path to write for a direct reference."""
    written = without_password(pin.written or pin.url)
    if pin.url.startswith("git+"):
        commit = pin.file.filename  # A repository has its commit in place of a file's name.
        return written if _hides_revision(pin) else _at_commit(written, commit)
    if not pin.url.startswith("file:"):
        return written
    if not pin.written:
        # The user has not named this file, so there is no text of theirs to keep.
        location = _local_location(pin.url, [Path.cwd()], lock_folder)
        _, mark, fragment = pin.url.partition("#")
        if location == pin.url:
            return location
        return location + mark + fragment  # The relative path has lost the URL's fragment.
    if lock_folder is None:
        return written
    path = path_of(pin.url)
    return path.as_posix() if _is_absolute(written) else relative_path(path, lock_folder)


def _at_commit(url: str, commit: str) -> str:
    """Return the URL of a repository with a commit in place of its revision."""
    address, mark, fragment = url.partition("#")
    has_revision = split_revision(address)[1]
    repository = address.rpartition("@")[0] if has_revision else address
    return f"{repository}@{commit}{mark}{fragment}"


def requirement_text(pin: Pin, extras: Sequence[str] = ()) -> str:
    """Return a direct reference of a `portable` solution as pip and uv read it, without `-e`."""
    location = pin.file.url
    brackets = f"[{','.join(extras)}]" if extras else ""
    is_path = pin.url.startswith("file:") and not location.startswith("file:/")
    if pin.editable:
        if is_path and " " in location:
            # pip needs quotes around a space, and uv takes none.
            location = f"file:{quote(location, safe='/${}')}"
        if pin.url.startswith("git+") and "egg=" not in location:
            separator = "&" if "#" in location else "#"
            location += f"{separator}egg={pin.name}"
    elif not is_path:
        return f"{pin.name}{brackets} @ {location}"
    elif re.fullmatch(r"[\w-][^/\\:]*", location) and not pin.file.sha256:
        # A bare word would be the name of a package.
        location = f"./{location}"
    if ":" in location or "#" in location:
        return location  # At the end of a URL, the extras would be a part of it.
    return location + brackets


def option_lines(solution: Solution, inputs: Inputs) -> list[str]:
    """Return the lines of a requirements file that say which files pip is to take.

    These are the options in the input files, and the indexes of sources. Raises UsageError for an
    index that only a git dependency has named.
    """
    options = list(dict.fromkeys(_index_options(solution, inputs)))
    # A later choice may undo an earlier one, so of a repeated line it is the last that counts.
    last_first = dict.fromkeys(reversed(inputs.choices))
    options += ((option, value.replace(" ", "")) for option, value in reversed(last_first))
    # These lines can be written unchecked. Their variables are the user's own, because the sources
    # in a git repository are not allowed to have any.
    variable_lines = {without_password(url): line for url, line in inputs.variable_lines.items()}
    lines = []
    for option, value in options:
        if value in variable_lines:
            lines.append(variable_lines[value])
        else:
            lines.append(format_line(options=[(option, value)], written_by_user=value))
    return list(dict.fromkeys(lines))


def _index_options(solution: Solution, inputs: Inputs) -> Iterator[tuple[str, str]]:
    """Yield the options that say where packages come from, with values as the user wrote them."""

    def as_written(value: str) -> str:
        return without_password(inputs.written.get(value, value))

    if inputs.no_index:
        yield "--no-index", ""
    else:
        main_index = as_written(inputs.index_url or "")
        extra_indexes = [as_written(url) for url in inputs.extra_index_urls]
        if inputs.index_url:
            yield "--index-url", main_index
        of_sources = _indexes_of_sources(solution, [*extra_indexes, main_index])
        for url in (*extra_indexes, *of_sources):
            yield "--extra-index-url", url
    for link in inputs.find_links:
        if link in inputs.written or "://" in link:
            yield "--find-links", as_written(link)
        else:
            yield "--find-links", relative_path(Path(link), Path.cwd())
    for host in inputs.trusted_hosts:
        yield "--trusted-host", as_written(host)


def _indexes_of_sources(solution: Solution, listed: Sequence[str]) -> list[str]:
    """Return the indexes that packages are tied to, apart from those that are `listed`."""
    with_index = [pin for pin in solution.pins if pin.written and not pin.url]
    unlisted = [pin for pin in with_index if not _is_among(pin.written, listed)]
    named_by_user = [pin.written for pin in unlisted if not pin.has_foreign_index]
    for pin in unlisted:
        if pin.has_foreign_index and not _is_among(pin.written, named_by_user):
            raise UsageError(
                f"a git dependency takes {pin.name} from {pin.written!a}, and with"
                " that index in a requirements file, pip could take any package from there",
                hint="write a pylock.toml, or use --no-sources; if you trust the index, name it in"
                " one of your input files",
            )
    return [without_password(url) for url in named_by_user]


def _is_among(index: str, urls: Sequence[str]) -> bool:
    return any(same_place(url, index) for url in urls)
