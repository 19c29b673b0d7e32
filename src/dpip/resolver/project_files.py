"""A quick look at the files of a project. Part of the resolver's interface.

Before a package tool starts, dpip must know which indexes its files name. Each install waits for
that. So nothing here parses a requirement, or imports the solver or `packaging`;
`inputs.py` has the readers that do.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.resolver.formats.toml_document import BadProject, TomlDocument, script_metadata
from dpip.resolver.project.files import (
    MAX_SIZE,
    ProjectFiles,
    decode,
    folder_for_includes,
    repository_of,
    with_workspace,
)
from dpip.resolver.project.indexes import credentials_of, declared_indexes, name_in_variables

if TYPE_CHECKING:
    from dpip.resolver.formats.lock_parser import LockedPackage

__all__ = [
    "MAX_SIZE",
    "BadProject",
    "ProjectFiles",
    "TomlDocument",
    "credentials_of",
    "declared_indexes",
    "decode",
    "folder_for_includes",
    "locked_packages",
    "name_in_variables",
    "repository_of",
    "script_metadata",
    "with_workspace",
]


def locked_packages(filename: str, text: str) -> list[LockedPackage]:
    """Return every package of a lock file, for all environments and with local projects.

    Args:
        filename: The name of the file without its folder, which decides the format.
        text: Its contents. The caller limits their size, as `ProjectFiles` does.

    Raises:
        BadLockFile: The text is not valid in that format.
    """
    # A command that has cached the result does not wait for this import.
    from dpip.resolver.formats.lock_parser import parse  # noqa: PLC0415

    return [package.locked() for package in parse(filename, text).packages]
