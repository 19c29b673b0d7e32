"""Reads and writes *records*: small files that are stored beside the archive of a git commit.

An archive (`archives.py`) lets dpip install a git dependency without its host, but it is found only
by the id of its commit. Two kinds of records fill the gaps:

    git_lamp_…_ref-….zip         the commit that a branch, a tag or the default branch had
    git_lamp_…_indirect-….zip    a git dependency that a command's own files do not show

A command finds a ref record by the URL and the revision in its requirements. An indirect record is
for a dependency that dpip cannot see in advance, such as one in a tox.ini or in the metadata of a
wheel. The node lists all of these, and each gives a URL and a revision.

Records are zip files with one member in JSON, so that they can be stored and exported like any
package file. They contain no time, so the same commit always gives the same bytes. A record may
come from an attacker. All functions raise RepositoryUnusable, and OSError for the local disk.
"""

from __future__ import annotations

import json
import re
import zipfile
from typing import IO, TYPE_CHECKING, NamedTuple

from dpip.base.git.program import RepositoryUnusable
from dpip.base.git.sources import OBJECT_ID, GitSource
from dpip.client.git.archives import new_member

if TYPE_CHECKING:
    from pathlib import Path

MAX_RECORD = 2**14
"""The most bytes that are read of a record."""
_MEMBER = "repository/record.json"


class RecordedRef(NamedTuple):
    """A ref and its commit.

    `name` is a full name such as "refs/heads/main", or "HEAD" for the default branch. It is "" if
    the revision is no ref, but the short id of a commit.
    """

    name: str
    commit: str


def write_ref(path: Path, source: GitSource, ref: RecordedRef) -> None:
    """Write the record of a revision that is no full commit id."""
    _write(path, repository=source.location, revision=source.ref, ref=ref.name, commit=ref.commit)


def read_ref(file: IO[bytes], source: GitSource) -> RecordedRef:
    """Read the record of a revision, and check that it is about that very branch or tag."""
    ref = RecordedRef(*_read(file, "ref", "commit"))
    is_short_id = source.is_short_id and not ref.name and ref.commit.startswith(source.ref.lower())
    is_for_source = ref.name in source.ref_names or is_short_id
    if not (re.fullmatch(OBJECT_ID, ref.commit) and is_for_source):
        raise RepositoryUnusable("its record is for another branch or tag")
    return ref


def write_indirect(path: Path, source: GitSource) -> None:
    """Write the record of an indirect dependency, without credentials."""
    _write(path, url=source.plain_url, revision=source.revision)


def read_indirect(file: IO[bytes], project: str) -> GitSource:
    """Read the record of an indirect dependency, which the node lists under `project`.

    That name is made from the dependency's URL and revision, so the record must agree with it.
    """
    source = GitSource(*_read(file, "url", "revision"))
    # A URL that git must not be given has no `location`. And a "$" would get the value of one of
    # the user's variables into the URL.
    is_safe_url = bool(source.location) and "$" not in source.url
    if not is_safe_url or source.indirect_project != project:
        raise RepositoryUnusable("its record is for another repository")
    return source


def _write(path: Path, **fields: str) -> None:
    with zipfile.ZipFile(path, "w") as file:
        file.writestr(new_member(_MEMBER), json.dumps(fields, indent=2) + "\n")


def _read(file: IO[bytes], *keys: str) -> list[str]:
    try:
        with zipfile.ZipFile(file) as archive:
            if archive.getinfo(_MEMBER).compress_type != zipfile.ZIP_STORED:
                raise RepositoryUnusable("its record is invalid: it is compressed")
            with archive.open(_MEMBER) as member:
                fields = json.loads(member.read(MAX_RECORD))
        return [str(fields[key]) for key in keys]
    except (zipfile.BadZipFile, LookupError, EOFError, RuntimeError, ValueError, TypeError):
        raise RepositoryUnusable("its record is invalid") from None
