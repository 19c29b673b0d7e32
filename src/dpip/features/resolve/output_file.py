"""The output file as it was before a resolve: whether it may be replaced, and what changes."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import TYPE_CHECKING

from packaging.specifiers import SpecifierSet

from dpip.base.errors import UsageError
from dpip.base.http.urls import without_credentials
from dpip.base.output import is_stream
from dpip.resolver.inputs import is_project, is_script
from dpip.resolver.locking import EarlierLock, moved_pins, read_earlier_lock
from dpip.resolver.project_files import decode

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from dpip.resolver import ResolveRequest, Solution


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


def check_is_no_input(path: str | None, before: EarlierLock | None, read: Iterable[Path]) -> None:
    """Raise UsageError if the output would replace an input, unless that is a lock file."""
    if not path or not Path(path).is_file():
        return
    # A build backend reads the files of a project, even those that dpip has not opened.
    if not is_project(path) and not any(each.samefile(path) for each in read):
        return
    real = Path(path).resolve()
    is_written_by_hand = real.suffix == ".in" or is_project(real) or is_script(real)
    if is_written_by_hand or before is None or not before.has_only_pins:
        raise UsageError(
            f"{path} is an input, and would be overwritten", hint="name another file with -o"
        )


def list_changes(before: EarlierLock, after: EarlierLock) -> Iterator[str]:
    """Yield a line for each package that was added, removed or moved."""
    old, new = _releases(before), _releases(after)
    for name in sorted(old.keys() | new.keys()):
        if name not in old:
            yield f"Added {name} {new[name]}".rstrip()
        elif name not in new:
            yield f"Removed {name} {old[name]}".rstrip()
        elif old[name] != new[name]:
            yield f"Updated {name} {old[name]} -> {new[name]}"


def _releases(lock: EarlierLock) -> dict[str, str]:
    """Return the versions of each package as a text, or what it has in their place."""
    releases: dict[str, set[str]] = {}
    for pin in lock.pins:
        # Only the end of a location is shown. The rest may have the values of secret variables.
        location = re.split("[?#]", without_credentials(pin.url))[0]
        last_part = location.rstrip("/").rpartition("/")[2]
        if pin.name:
            releases.setdefault(pin.name, set()).add(pin.commit[:12] or pin.version or last_part)
        else:
            releases.setdefault(last_part, set()).add(pin.commit[:12])
    return {name: ", ".join(sorted(each)) for name, each in releases.items()}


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
                f"{old.name} cannot stay at {old.version}, and moves to {new.version};"
                f" to see why, add `--upgrade-package {old.name}=={old.version}`"
            )


def about_losses(path: str, before: EarlierLock, after: EarlierLock) -> Iterator[str]:
    """Yield a warning for what the earlier file had besides versions, and the new one lacks."""
    for option, value in before.options:
        if (option, value) not in after.options:
            line = f"{option} {without_credentials(value)}".rstrip()
            advice = "add it to an input file"
            if without_credentials(value) != value:
                advice += ", with a ${VARIABLE} for its password"
            yield f"{path} loses the line `{line}`; to keep it, {advice}"
    pinned = {pin.name for pin in after.pins}
    for name in before.unpinned:
        if name not in pinned:
            yield f"{path} loses its line for {name}; to keep it, add it to an input file"
    staying = [pin for pin in before.pins if pin.name in pinned]
    if any(pin.marker for pin in staying) and not any(pin.marker for pin in after.pins):
        yield f"{path} loses its markers; --no-strip-markers or --universal keeps them"
    if any(pin.has_hashes for pin in staying) and not any(pin.has_hashes for pin in after.pins):
        yield f"{path} loses its hashes; --generate-hashes keeps them"
