"""Opens the files of projects. They may be hostile, so their kind, size and number are limited."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.errors import UsageError
from dpip.base.files.text import MAX_SIZE, decode, read_text
from dpip.base.files.upwards import upwards
from dpip.base.http.urls import is_on_web, path_of
from dpip.base.units import format_limit
from dpip.resolver.formats.toml_document import TomlDocument
from dpip.tools.files import PROJECT_FILE
from dpip.tools.uv_workspace import workspace_root

if TYPE_CHECKING:
    from collections.abc import Callable

    from dpip.resolver.formats.lock_parser import LockedPackage

INCLUDE_COST = 2**14
"""What each included file counts besides its size: few small ones can include each other so often
that reading them never ends."""
_TOO_LARGE = f"it is larger than the limit of {format_limit(MAX_SIZE)}; use several smaller files"


class ProjectFiles:
    """Reads the files of projects, and remembers which it has read.

    By default these are regular files of this machine. `read_other` returns the bytes of anything
    else, such as a URL or a pipe. With `inside`, all files must be below that folder: any line of
    any file could pass for the name of a package and be sent to an index, or be quoted in an error.
    `read_url` returns the bytes of files on the web, for a caller that allows nothing else. With
    `confines_includes`, no file may be a link out of its own repository, and a requirements file
    may include only files of that repository.
    """

    def __init__(
        self,
        *,
        inside: Path | None = None,
        read_other: Callable[[str], bytes] | None = None,
        read_url: Callable[[str], bytes] | None = None,
        confines_includes: bool = False,
    ) -> None:
        self.confines_includes = confines_includes
        self.texts: dict[Path, str] = {}
        """The texts of all regular files that were read, by path."""
        self.remote_texts: dict[str, str] = {}
        """The texts that `read_url` has returned, by URL."""
        self.has_read_other = False
        self._read_url = read_url
        self._inside = inside and inside.resolve()
        self._read_other = read_other
        self._documents: dict[Path, TomlDocument] = {}

    def text(self, location: str | Path) -> str:
        """Return the text of a path or a `file:` URL. Raises UsageError.

        Other URLs need `read_url` or `read_other`; pipes and "-" need `read_other`.
        """
        name = str(location)
        try:
            if self._read_url is not None and is_on_web(name):
                self.remote_texts[name] = decode(self._read_url(name))
                return self.remote_texts[name]
            path = path_of(name) if name.startswith("file:") else Path(name)
            # A clone may have a folder `https:`, and URLs are exempt from `inside`.
            is_path = name != "-" and not is_on_web(name)
            if is_path and (folder := self._folder_left_by(path)):
                raise UsageError(f"{name} is not read: it is outside of {folder}")
            if is_path and path.is_file() and path.stat().st_size <= MAX_SIZE:
                self.texts[path] = read_text(path)
                return self.texts[path]
            if self._read_other is not None:
                self.has_read_other = True
                return decode(self._read_other(str(path) if name.startswith("file:") else name))
            if "://" not in name:
                path.stat()
            reason = _TOO_LARGE if is_path and path.is_file() else "it is no regular file"
        except (OSError, ValueError) as error:
            reason = getattr(error, "strerror", None) or str(error)
        raise UsageError(f"cannot read {name}: {reason}")

    def may_read(self, path: Path) -> bool:
        """Return whether a file is within the limits on its place."""
        return self._folder_left_by(path) is None

    def check_uv_settings(self, folder: Path) -> None:
        """Raise UsageError if a clone's file with settings of uv is a link out of it.

        `tools/uv_settings.py` would follow that link, because it has to agree with uv.
        """
        folder = folder.resolve()
        top = self._inside or repository_of(folder, folder)
        for path in upwards(folder, "uv.toml", PROJECT_FILE):
            if not path.is_relative_to(top):
                top = repository_of(path.parent, top)  # A clone can have `.hg` in any folder.
            if path.is_relative_to(top) and not _is_inside(path, top):
                raise UsageError(f"{path} is not read: it is outside of {top}")

    def _folder_left_by(self, path: Path) -> Path | None:
        """Return the folder in which a file has to be, if it is not in there."""
        folder = self._inside
        if folder is None and self.confines_includes and not _is_stream(str(path)):
            folder = folder_for_includes(str(path))
        return None if folder is None or _is_inside(path, folder) else folder

    def includes(self) -> Callable[[str], str]:
        """Return a function like `text`, for one requirements file and those that it includes."""
        size = 0
        inside: Path | None = None

        def text(location: str) -> str:
            nonlocal size, inside
            if inside and not is_on_web(location):
                path = path_of(location) if location.startswith("file:") else Path(location)
                if not _is_inside(path, inside):
                    raise UsageError(f"{location} is not read: it is outside of {inside}")
            elif self.confines_includes and not inside:
                # The user has named the first file, which may be a pipe.
                inside = folder_for_includes(location)
            if size <= MAX_SIZE:
                content = self.text(location)
                if len(content) > MAX_SIZE:
                    raise UsageError(f"cannot read {location}: {_TOO_LARGE}")
                is_first = size == 0
                size += len(content) + INCLUDE_COST
                if is_first or size <= MAX_SIZE:
                    return content
            raise UsageError(
                f"too many files are included: the limit is {format_limit(MAX_SIZE)} together, and"
                f" {MAX_SIZE // INCLUDE_COST:,} files; include each one only once"
            )

        return text

    def document(self, path: Path) -> TomlDocument:
        """Return a TOML file, which is empty if it does not exist. Raises UsageError."""
        if path not in self._documents:
            text = self.text(path) if os.path.lexists(path) else ""
            self._documents[path] = TomlDocument(text, _shown(path))
        return self._documents[path]


def _is_inside(path: Path, folder: Path) -> bool:
    return Path(os.path.realpath(path)).is_relative_to(folder)


def _is_stream(location: str) -> bool:
    """Return whether a location is standard input or a pipe of the shell, as for `<(…)`."""
    return re.fullmatch(r"/dev/stdin|(/dev|/proc/(self|\d+))/fd/\d+", location) is not None


def folder_for_includes(location: str) -> Path:
    """Return the repository of a file, or else the working folder or its own."""
    working = Path.cwd().resolve()
    folder = working
    if not (is_on_web(location) or _is_stream(location)):
        path = path_of(location) if location.startswith("file:") else Path(location)
        folder = path.parent.resolve()
    has_home = Path.home().resolve().is_relative_to(working)
    is_in_project = folder.is_relative_to(working) and not has_home
    return repository_of(folder, working if is_in_project else folder)


def with_workspace(limit: Path, project: Path) -> Path:
    """Return `limit`, or the root of a workspace above it that lists a project as its member.

    The user may have named only the member, which needs the other members too. The folder `project`
    need not have a project.
    """
    has_project = os.path.isfile(project / PROJECT_FILE)  # noqa: PTH113 - it raises no error
    root = workspace_root(project.resolve()) if has_project else None
    return root if root is not None and limit.resolve().is_relative_to(root) else limit


def _shown(path: Path) -> str:
    """Return a path for messages and comments: from the working directory, if that is shorter."""
    try:
        return min(os.path.relpath(path), str(path), key=len)
    except (ValueError, OSError):
        return str(path)


def repository_of(folder: Path, default: Path) -> Path:
    """Return the root of a folder's repository, or `default`. The user's home counts as none."""
    marker = next(upwards(folder.resolve(), ".git", ".hg"), None)
    if marker is None or Path.home().resolve().is_relative_to(marker.parent):
        return default
    return marker.parent


def locked_packages(filename: str, text: str) -> list[LockedPackage]:
    """Return every package of a lock file, for all environments. Raises BadLockFile."""
    # A command that has cached the result does not wait for this import.
    from dpip.resolver.formats.lock_parser import parse  # noqa: PLC0415

    return [package.locked() for package in parse(filename, text).packages]
