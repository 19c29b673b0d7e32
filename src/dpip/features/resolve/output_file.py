"""The output file as it was before a resolve: whether it may be replaced, and what changes."""

from __future__ import annotations

import os
import re
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from packaging.specifiers import SpecifierSet

from dpip.base.archive_suffixes import ARCHIVE_SUFFIXES
from dpip.base.errors import UsageError
from dpip.base.files.output import is_stream
from dpip.base.files.text import decode
from dpip.base.http.own_urls import is_of_any_setup
from dpip.base.http.urls import without_credentials
from dpip.base.pip.indexes import is_public_index
from dpip.base.secrets.url_secrets import bare_url
from dpip.features.resolve.option_lines import how_to_drop, how_to_keep, is_turned_off
from dpip.projects.files import ProjectFiles
from dpip.projects.reader import is_project
from dpip.projects.uv import is_script
from dpip.resolver.inputs import PROJECT_FILE
from dpip.resolver.locking import EarlierLock, moved_pins, read_earlier_lock
from dpip.tools import TOOLS

if TYPE_CHECKING:
    import argparse
    from collections.abc import Iterable, Iterator

    from dpip.features.resolve.inputs import CommandInputs
    from dpip.resolver import ResolveRequest, Solution

EXCLUDED = "Excluded: "
"""The start of the only comment that dpip itself writes at the top. Each run writes it anew."""
_PROJECT_LOCKS = {tool.lock_name for tool in TOOLS if tool.lock_name and tool.project_file}
_PLACE_OPTIONS = {"--index-url", "--extra-index-url", "--find-links"}
_OTHER_ENCODING = re.compile(r"coding[:=]\s*(?!utf-?8)[-\w.]", re.IGNORECASE)


def read_output(path: str | None, form: str, *, upgrade: bool) -> EarlierLock | None:
    """Return what the output file has; None if there is none. Raises UsageError.

    With `upgrade`, an invalid file counts as none.
    """
    if not path or is_stream(path):
        return None
    try:
        return read_earlier_lock(decode(Path(path).read_bytes()), form, os.environ)
    except FileNotFoundError:
        return None
    except (OSError, ValueError, LookupError) as error:
        if upgrade:
            return None
        raise UsageError(
            f"cannot read the versions in {path}: {getattr(error, 'strerror', error)}",
            hint="repair the file, or replace it with --upgrade",
        ) from None


def read_header(path: str | None, form: str) -> str:
    """Return the comments at the top of the output file, with the empty lines among and after them.

    Renovate and Dependabot read the command there with which they update the file.
    """
    if not path or is_stream(path) or form == "json":
        return ""
    try:
        lines = decode(Path(path).read_bytes()).splitlines()
    except (OSError, ValueError, LookupError):
        return ""  # `read_output` reports this, unless the file is missing or may be replaced.
    kept: list[str] = []
    for line in lines:
        if line.strip() and not line.lstrip().startswith("#"):
            break
        # The new file is in UTF-8, whatever the old one has declared. Two lines can do so.
        declares_encoding = len(kept) < 2 and _OTHER_ENCODING.search(line)
        if not (line.startswith(f"# {EXCLUDED}") or declares_encoding):
            kept.append(f"{line}\n")
    header = "".join(kept)
    return header if header.strip() else ""


def has_text(path: str, text: str) -> bool:
    """Return whether writing a text would leave the output file as it is."""
    try:
        return Path(path).read_bytes().replace(b"\r\n", b"\n") == text.encode()
    except OSError:
        return False


def check_is_no_input(path: str, before: EarlierLock | None, given: CommandInputs) -> None:
    """Raise UsageError if the output would replace an input, unless that is a lock file."""
    if Path(path).is_file() and _must_stay(path, before, given):
        raise UsageError(
            f"{path} is an input, and would be overwritten", hint="name another file with -o"
        )


def _must_stay(path: str, before: EarlierLock | None, given: CommandInputs) -> bool:
    options, real = given.options, Path(path).resolve()
    # A build backend reads the files of a project, even those that dpip has not opened.
    if is_project(path) or is_project(real):
        return True
    # A package may come from a path, a URL or --find-links.
    if real.name.endswith(ARCHIVE_SUFFIXES) and real.stat().st_size > 0:
        return True
    # These belong to a project, unless an earlier run has written its pins there.
    if (real.suffix == ".py" or real.name in _PROJECT_LOCKS) and not (before and before.pins):
        return True
    if _is_among(path, (*options.override, *options.excludes, *options.build_constraint)):
        return True
    if _is_among(path, given.files.texts):
        return real.suffix == ".in" or is_script(real) or before is None or not before.has_only_pins
    if before is not None and before.unpinned:
        return real.suffix == ".in" or _is_named_by_project(Path(path).name, options.requirements)
    return False


def _is_among(path: str, others: Iterable[str | Path]) -> bool:
    return any(Path(path).samefile(each) for each in filter(os.path.isfile, others))


def _is_named_by_project(name: str, inputs: Iterable[str]) -> bool:
    """Return whether a build may read dependencies from a file, as many a setup.py does."""
    files = ProjectFiles()
    for project in filter(is_project, inputs):
        for each in (PROJECT_FILE, "setup.cfg", "setup.py"):
            with suppress(UsageError):
                if name in files.text(Path(project).with_name(each)):
                    return True
    return False


def check_input_loses_no_pin(
    path: str, before: EarlierLock, after: EarlierLock, given: CommandInputs
) -> None:
    """Raise UsageError if an input would lose pins, such as constraints that are not needed now."""
    old, new = _releases(before), _releases(after)
    # A name may have a pin for each platform.
    lost = {name for name in old if len(new.get(name, ())) < len(old[name])}
    # A repository without a name gets one, so it is recognized by its commit.
    commits = {pin.commit[:12] for pin in after.pins}
    names = {pin.name for pin in before.pins}
    lost = {name for name in lost if name in names or not old[name] <= commits | {""}}
    if lost and _is_among(path, given.files.texts):
        raise UsageError(
            f"{path} is an input, and would lose its lines for {', '.join(sorted(lost))}",
            hint="name another file with -o, or remove those lines",
        )


def list_changes(before: EarlierLock, after: EarlierLock) -> Iterator[str]:
    """Yield a line for each package that was added, removed or moved."""
    old, new = (
        {name: ", ".join(sorted(versions)) for name, versions in _releases(lock).items()}
        for lock in (before, after)
    )
    for name in sorted(old.keys() | new.keys()):
        if name not in old:
            yield f"Added {name} {new[name]}".rstrip()
        elif name not in new:
            yield f"Removed {name} {old[name]}".rstrip()
        elif old[name] != new[name]:
            yield f"Updated {name} {old[name]} -> {new[name]}"


def _releases(lock: EarlierLock) -> dict[str, set[str]]:
    """Return the versions of each package, or what it has in their place."""
    releases: dict[str, set[str]] = {}
    for pin in lock.pins:
        # Only the end of a location is shown. The rest may have the values of secret variables.
        location = bare_url(pin.url).partition("#")[0]
        last_part = location.rstrip("/").rpartition("/")[2]
        if pin.name:
            releases.setdefault(pin.name, set()).add(pin.commit[:12] or pin.version or last_part)
        else:
            releases.setdefault(last_part, set()).add(pin.commit[:12])
    return releases


def about_moved_pins(
    solution: Solution, kept: EarlierLock, request: ResolveRequest
) -> Iterator[str]:
    """Yield a warning for each pin that has moved, unless the user requires another version."""
    required = [each.requirement for each in request.requirements]
    if not request.universal:
        required = [each for each in required if request.target.matches(each.marker)]
    for old, new in moved_pins(solution, kept, request).items():
        bounds = [SpecifierSet(each.specifier) for each in required if each.name == old.name]
        if all(each.contains(old.version, prereleases=True) for each in bounds):
            yield (
                f"{old.name} moves from {old.version} to {new.version};"
                f" to see what keeping it would take, add `-P {old.name}=={old.version} -o -`"
            )


def check_loses_no_index(before: EarlierLock, after: EarlierLock, args: argparse.Namespace) -> None:
    """Raise UsageError if the output would lose a line that says where its packages come from.

    Without that line, an installer asks PyPI, where a stranger may have the same names.
    """
    for option, value in _lost_options(before, after, args):
        if option not in _PLACE_OPTIONS:
            continue
        is_kept = any(option == name and _is_same_place(value, url) for name, url in after.options)
        # These two stand for the default index, which needs no line.
        if not (is_kept or is_public_index(value) or is_of_any_setup(value)):
            raise UsageError(
                f"{args.output} would lose the line `{_shown_line(option, value)}`, so its"
                " packages could come from elsewhere",
                hint=f"to keep it, {_advice(option, value)}; {how_to_drop(option)}",
            )


def _is_same_place(first: str, second: str) -> bool:
    """Return whether two URLs or paths differ only in their spelling or their credentials."""
    first, second = (os.path.normpath(without_credentials(place)) for place in (first, second))
    return first == second


def _lost_options(
    before: EarlierLock, after: EarlierLock, args: argparse.Namespace
) -> Iterator[tuple[str, str]]:
    for option, value in before.options:
        if (option, value) not in after.options and not is_turned_off(option, args):
            yield option, value


def _shown_line(option: str, value: str) -> str:
    return f"{option} {without_credentials(value)}".rstrip()


def _advice(option: str, value: str) -> str:
    if without_credentials(value) != value:
        return "add it to an input file, with a ${VARIABLE} for its password"
    return how_to_keep(option)


def about_losses(
    before: EarlierLock, after: EarlierLock, args: argparse.Namespace
) -> Iterator[str]:
    """Yield a warning for what the earlier file had besides versions, and the new one lacks."""
    path = args.output
    for option, value in _lost_options(before, after, args):
        line, advice = _shown_line(option, value), _advice(option, value)
        yield f"{path} loses the line `{line}`; to keep it, {advice}"
    pinned = {pin.name for pin in after.pins}
    for name in before.unpinned:
        if name not in pinned:
            yield f"{path} loses its line for {name}; to keep it, add it to an input file"
    staying = [pin for pin in before.pins if pin.name in pinned]
    keeps_markers = args.universal or any(pin.marker for pin in after.pins)
    if any(pin.marker for pin in staying) and not keeps_markers:
        yield f"{path} loses its markers; --no-strip-markers or --universal keeps them"
    if any(pin.has_hashes for pin in staying) and not any(pin.has_hashes for pin in after.pins):
        yield f"{path} loses its hashes; --generate-hashes keeps them"


def refuse_links(path: str) -> None:
    """Raise UsageError if a path to write has a symbolic link that may be part of a clone.

    A clone can have `requirements.txt` as a link to `~/.bashrc` or to its own `.git/config`, and
    chooses much of the output. Nothing says where a clone begins, so every link counts as part of
    one, except those that `_is_users_link` knows.
    """
    given = Path(path)
    for link in (*reversed(given.parents), given):
        # The folder is resolved as for writing, which finds `missing/../link` too.
        place = Path(os.path.realpath(link.parent), link.name)
        if os.path.islink(place) and not _is_users_link(link):  # noqa: PTH114 - raises no error
            raise UsageError(
                f"{link} is a link to {os.path.realpath(link)}, and --no-build writes through no"
                " link",
                hint="delete the link, or name its target instead",
            )


def _is_users_link(link: Path) -> bool:
    """Return whether a link is the system's, or is on the way to the user's home or this folder."""
    # These folders have links such as /tmp on macOS, /dev/stdout and /dev/fd/3.
    if re.fullmatch(r"/|/dev|/proc|/proc/\d+/fd", os.path.realpath(link.parent)):
        return True
    folders = os.environ.get("HOME", ""), os.environ.get("PWD", "")
    return link.is_absolute() and any(Path(folder).is_relative_to(link) for folder in folders)
