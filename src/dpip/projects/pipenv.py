"""pipenv looks for a package on one source: the one that it names, or else the first."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.base.pip.indexes import is_public_index
from dpip.projects.model import (
    Indexes,
    NamedIndex,
    ProjectTool,
)
from dpip.projects.pip import PIP_PROJECTS, PIP_RULE
from dpip.tools.files import (
    Table,
    read_toml,
    table,
)
from dpip.tools.pipenv import PIPENV

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path


class _Pipenv(ProjectTool):
    tool = PIPENV
    index_tables: Mapping[str, tuple[str, ...]] = {PIPENV.project_file: ("source",)}
    index_variables = ("PIPENV_PYPI_MIRROR",)
    own_files = (PIPENV.project_file,)
    upgrade_command = "pipenv update"

    def declared(self, path: Path, document: Table) -> list[NamedIndex]:
        sources = super().declared(path, document)
        return [*sources[:1], *(source._replace(is_explicit=True) for source in sources[1:])]

    def indexes(self, path: Path, environ: Mapping[str, str]) -> Indexes:
        path = path.with_name(PIPENV.project_file)
        document = read_toml(path)
        sources = self.declared(path, document)
        if sources and table(document, "pipenv").get("install_search_all_sources"):
            others = (source._replace(is_explicit=False) for source in reversed(sources[1:]))
            declared = (*others, sources[0]._replace(is_default=True))
            return PIP_RULE._replace(declared=declared, is_for_locked=True)
        first = sources[0] if sources else NamedIndex("")
        if not first.url or is_public_index(first.url):
            # The mirror stands in for PyPI alone, and must not hear of a private source's names.
            first = next(iter(self.configured(path.parent, environ)), first)
        default = first._replace(is_default=True)
        # Builds get their requirements from pip, with its settings.
        return PIP_RULE.adding((*PIP_PROJECTS.configured(path.parent, environ), default))

    def install_commands(self, path: Path) -> list[tuple[str, ...]]:
        command = "pipenv", "sync" if path.name == PIPENV.lock_name else "install"
        return [(*command, "--dev"), command]


PIPENV_PROJECTS = _Pipenv()
