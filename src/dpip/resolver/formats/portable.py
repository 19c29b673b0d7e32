"""Puts the locations in a solution into the form that works on other machines.

The resolver works with absolute URLs that have the values of variables. What is written to a file
has the user's own text instead, with the commit of a repository, and without literal passwords.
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
    written = {*inputs.written.values(), *(pin.written for pin in solution.pins if not pin.url)}
    indexes = sorted(each for each in written if "${" in each)
    relative = [
        each for each in inputs.find_links if not _is_absolute(inputs.written.get(each, "."))
    ]
    here = Path.cwd()
    roots = [here, *(Path(os.path.normpath(here / each)) for each in relative)]

    def listed(file: CandidateFile) -> CandidateFile:
        is_local = file.url.startswith("file:")
        if lock_folder is not None and not (is_local or is_on_web(file.url)):
            # In a pylock.toml, a link such as `x:/../etc/…` would become a path.
            raise BadAnswer(f"the index's link to {file.filename} is no HTTP address")
        values = _variables_for(file, indexes, environ)
        url = (
            _unwritten(file.url, roots, lock_folder)
            if is_local
            else with_variables(file.url, values)
        )
        return replace(file, url=url, index=with_variables(file.index, values))

    def changed(pin: Pin) -> Pin:
        if pin.url:
            file = replace(pin.file, url=_direct(pin, lock_folder))
            return replace(pin, file=file, files=(file,))
        return replace(pin, file=listed(pin.file), files=tuple(map(listed, pin.files)))

    warnings = (
        f"{pin.name} is not pinned to a commit, because a variable names its revision"
        for pin in filter(_hides_revision, solution.pins)
    )
    pins = tuple(map(changed, solution.pins))
    return replace(solution, pins=pins, warnings=(*solution.warnings, *warnings))


def _variables_for(
    file: CandidateFile, indexes: Sequence[str], environ: Mapping[str, str]
) -> dict[str, str]:
    """Return the variables of `indexes`, as they are written, that a file's URLs may repeat."""
    found = {}
    for written in indexes:
        host = _host(expand_variables(written, environ))
        may_be_source = file.is_from_find_links or host in {_host(file.url), _host(file.index)}
        # Credentials are not part of the URLs of files, and a user name may be any short word.
        for name in VARIABLE.findall(re.sub("//[^/]*@", "//", written)):
            value = environ.get(name, "")
            # A short value such as "42" is in the URLs of other hosts by chance.
            if may_be_source or len(value) >= SHORTEST_TOKEN:
                found[name] = value
    return found


def _host(url: str) -> str:
    return bare_url(url).partition("://")[2].partition("/")[0].partition(":")[0].lower()


def _is_absolute(written: str) -> bool:
    return Path(written).is_absolute() or ("${" not in written and ":/" in written)


def _unwritten(url: str, roots: Sequence[Path], lock_folder: Path | None) -> str:
    """Return the location of a local file that the user has not named: relative below `roots`."""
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


def _direct(pin: Pin, lock_folder: Path | None) -> str:
    written = without_password(pin.written or pin.url)
    _, mark, fragment = pin.url.partition("#")
    if pin.url.startswith("git+"):
        if _hides_revision(pin):
            return written
        before, mark, fragment = written.partition("#")
        repository = before.rpartition("@")[0] if split_revision(before)[1] else before
        return f"{repository}@{pin.file.filename}{mark}{fragment}"
    if not pin.url.startswith("file:"):
        return written
    if not pin.written:
        location = _unwritten(pin.url, [Path.cwd()], lock_folder)
        return location if location == pin.url else location + mark + fragment
    if lock_folder is None:
        return written
    path = path_of(pin.url)
    return path.as_posix() if _is_absolute(written) else relative_path(path, lock_folder)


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
    for option, value in reversed(dict.fromkeys(reversed(inputs.choices))):
        options.append((option, value.replace(" ", "")))
    # Variables are the user's own here, because the sources of a repository may have none.
    hidden = {without_password(url): line for url, line in inputs.variable_lines.items()}
    lines = [hidden.get(x[1]) or format_line(options=[x], written_by_user=x[1]) for x in options]
    return list(dict.fromkeys(lines))


def _index_options(solution: Solution, inputs: Inputs) -> Iterator[tuple[str, str]]:
    def written(url: str) -> str:
        return without_password(inputs.written.get(url, url))

    main, extra = inputs.index_url or "", inputs.extra_index_urls
    if inputs.no_index:
        yield "--no-index", ""
    else:
        yield from [("--index-url", written(main))] if main else []
        yield from (("--extra-index-url", written(url)) for url in extra)
        listed = [written(url) for url in (*extra, main)]
        yield from (("--extra-index-url", url) for url in _indexes_of_sources(solution, listed))
    for each in inputs.find_links:
        is_known = each in inputs.written or "://" in each
        yield "--find-links", written(each) if is_known else relative_path(Path(each), Path.cwd())
    yield from (("--trusted-host", written(host)) for host in inputs.trusted_hosts)


def _indexes_of_sources(solution: Solution, listed: Sequence[str]) -> list[str]:
    """Return the indexes that packages are tied to, apart from those that are `listed`."""
    sourced = [pin for pin in solution.pins if pin.written and not pin.url]
    unlisted = [pin for pin in sourced if not any(same_place(url, pin.written) for url in listed)]
    own = [pin.written for pin in unlisted if not pin.has_foreign_index]
    for pin in unlisted:
        if pin.has_foreign_index and not any(same_place(url, pin.written) for url in own):
            raise UsageError(
                f"a git dependency takes {pin.name} from {pin.written!a}, and with"
                " that index in a requirements file, pip could take any package from there",
                hint="write a pylock.toml, or use --no-sources; if you trust the index, name it in"
                " one of your input files",
            )
    return list(map(without_password, own))
