"""Opens the files of a project, and those that they include by URL.

A search of a folder also finds the files of strangers, such as examples and vendored code. Those
must not make dpip send requests, so only a file that the user has named may include a URL.
"""

from __future__ import annotations

from contextlib import closing
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError, UsageError
from dpip.base.files.text import MAX_SIZE
from dpip.base.http.transport import Transport, get
from dpip.base.pip.config import connection_settings
from dpip.projects import conda
from dpip.projects.files import ProjectFiles, repository_of, with_workspace

if TYPE_CHECKING:
    from dpip.features.prefetch.reading.needs import LocalProject

MAX_REMOTE_FILES = 50


class RemoteIncludes:
    """The requirements files on the web. Each is requested once, for all Pythons and platforms."""

    def __init__(self, *, offline: bool = False) -> None:
        self._offline = offline
        self._answers: dict[str, bytes | str] = {}
        """The contents of each URL, or the reason why it cannot be read."""

    def read(self, url: str) -> bytes:
        """Return the contents of a file. Raises UsageError."""
        if url not in self._answers:
            self._answers[url] = self._download(url)
        answer = self._answers[url]
        if isinstance(answer, str):
            raise UsageError(f"cannot read {url}: {answer}")
        return answer

    def _download(self, url: str) -> bytes | str:
        """Return the contents of a file, or why it cannot be had."""
        if self._offline:
            return "dpip is set to work offline"
        if len(self._answers) >= MAX_REMOTE_FILES:
            return f"more than {MAX_REMOTE_FILES} files are included by URL"
        try:
            with closing(Transport(settings=connection_settings())) as transport:
                return get(transport, url, {"Accept-Encoding": "gzip"}, MAX_SIZE)
        except DpipError as error:
            return error.message


def files_of(project: LocalProject, remote: RemoteIncludes) -> ProjectFiles:
    """Return the reader for a project's files, which must be in its repository or workspace.

    A value of `--with` has no such limit. Its reader presents the value as a file with one line.
    """
    if project.requirement:
        return ProjectFiles(read_other=partial(_requirement_as_file, project, project.requirement))
    inside = repository_of(project.folder, _limit_without_repository(project))
    inside = with_workspace(inside, project.folder)
    read_url = partial(_read_if_named, project, remote)
    if conda.is_environment_file(project.path):
        return conda.EnvironmentFiles(project.path, inside=inside, read_url=read_url)
    return ProjectFiles(inside=inside, read_url=read_url)


def _limit_without_repository(project: LocalProject) -> Path:
    """Return the folder in which included files must be, for a project outside any repository.

    That is the searched folder, or without one the file's own. A searched folder that contains the
    user's home would expose all private files, so a narrower one is taken in its place.
    """
    home, folder = Path.home().resolve(), project.folder.resolve()
    if project.place is None:
        return project.folder
    if not home.is_relative_to(project.place.resolve()):
        return project.place
    # The files in requirements/ belong to the project above that folder.
    if folder.name.lower() == "requirements" and not home.is_relative_to(folder.parent):
        return folder.parent
    return folder


def _read_if_named(project: LocalProject, remote: RemoteIncludes, url: str) -> bytes:
    """Return a file that is included by URL. Raises UsageError unless the project was named."""
    if not project.is_named:
        raise UsageError(
            f"{url} is read only for a file that you name; give {project.path} as an argument"
        )
    return remote.read(url)


def _requirement_as_file(project: LocalProject, requirement: str, location: str) -> bytes:
    """Return the value of `--with` as the contents of the made-up file `project.path`.

    The reader calls this for every location that is no regular file. If the value names a local
    project, that may be a file which this project lacks, and then UsageError is raised.
    """
    if Path(location).name != project.path.name:
        raise UsageError(f"cannot read {location}")
    return requirement.encode()
