"""What tools that write lock files get during an outage.

Installers get a page with only the files that can be served (`index/pages/available.py`). A tool
that locks copies the files of a release from the page, so it would remove those of all other
platforms from the lock, and replace locked versions that are not stored. It therefore gets all
files, and releases without an available file are marked as yanked: tools do not choose these, but
keep them if they are locked already.

A lock may also need older releases, for older versions of Python. Their metadata is enough for
that, so they are not marked if it is stored. Tools prefer the newer releases, which install.
"""

from __future__ import annotations

import re
from dataclasses import replace
from typing import TYPE_CHECKING

import msgspec

from dpip.simple.filenames import release_of
from dpip.simple.json_codec import decode_project
from dpip.simple.model import version_in
from dpip.simple.render import encode_page
from dpip.simple.server.requests import header

if TYPE_CHECKING:
    from collections.abc import Callable

    from starlette.requests import Request

    from dpip.simple.model import File
    from dpip.simple.repository import StoredPage

    StoredMetadata = Callable[[str], bytes | None]
    """Returns the metadata of a file by its key, if that needs no download."""

YANK_REASON = "not available offline"
_USER_AGENTS = re.compile(
    r'poetry/|pdm/|pip/.*"pipenv"|uv/.*"subcommand":\[(?!"tool"|"pip","(?:install|sync)")'
)


def locks_all_files(request: Request) -> bool:
    """Return whether the client of a request may write all files of a release into a lock file."""
    return _USER_AGENTS.match(header(request, b"user-agent") or "") is not None


def with_all_files(page: StoredPage, stored_metadata: StoredMetadata) -> StoredPage:
    """Return an outage page with the files that were left out."""
    if page.complete is None:
        return page
    project = decode_project(page.complete.json)
    available = {file.filename for file in decode_project(page.json).files}
    described = {file.filename for file in project.files if stored_metadata(_key(file))}
    oldest = min(filter(None, map(release_of, available)), default=None)
    older = {name for name in described if oldest and (release_of(name) or oldest) < oldest}
    versions = set(map(version_in, available | older))

    def marked(file: File) -> File:
        if version_in(file.filename) not in versions:
            file = msgspec.structs.replace(file, yanked=file.yanked or YANK_REASON)
        if file.core_metadata and file.filename not in described:
            # No hash, because the metadata may be that of another wheel.
            file = msgspec.structs.replace(file, core_metadata={})
        return file

    files = tuple(map(marked, project.files))
    return replace(encode_page(replace(project, files=files)), stale=True)


def same_release(page: StoredPage, filename: str) -> list[tuple[str, str]]:
    """Return key and name of the wheels of a file's release. Tools read the metadata of any."""
    version = version_in(filename)
    return [
        (_key(file), file.filename)
        for file in decode_project(page.json).files
        if file.is_wheel and version_in(file.filename) == version
    ]


def _key(file: File) -> str:
    return file.url.rsplit("/", 2)[-2]
