"""A quick look at the files of a project. Part of the resolver's interface.

Before a package tool starts, dpip must know which indexes its files name, and which of them are
lock files. Each install waits for that. So nothing here parses a requirement, or imports the solver
or `packaging`; `inputs.py` has the readers that do.
"""

from dpip.resolver.formats.lock_names import format_of, is_lock
from dpip.resolver.formats.toml_document import TomlDocument, script_metadata
from dpip.resolver.project.files import ProjectFiles, decode, repository_of
from dpip.resolver.project.indexes import TABLES, credentials_of, declared_indexes

__all__ = [
    "TABLES",
    "ProjectFiles",
    "TomlDocument",
    "credentials_of",
    "declared_indexes",
    "decode",
    "format_of",
    "is_lock",
    "repository_of",
    "script_metadata",
]
