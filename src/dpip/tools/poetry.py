"""poetry.

https://python-poetry.org/docs/repositories/
"""

from __future__ import annotations

import os
from itertools import product
from pathlib import Path
from types import MappingProxyType
from typing import TYPE_CHECKING

from dpip.tools.files import PROJECT_FILE, nearest, read_toml, table
from dpip.tools.model import CommandLine, Tool, UserAgent

if TYPE_CHECKING:
    from collections.abc import Mapping


class _Poetry(Tool):
    name = "poetry"

    programs = ("poetry",)
    timeout_variables = ("POETRY_REQUESTS_TIMEOUT",)
    index_switch = MappingProxyType({"POETRY_PYPI_MIRROR_URL": "dpip-node-is-missing://index/"})

    agents = ("poetry",)

    lock_name = "poetry.lock"
    lock_patterns = (lock_name,)
    lock_format = "poetry"
    always_reads_lock = True
    lock_omits_project = True

    project_file = PROJECT_FILE

    def user_agent(self, header: str) -> UserAgent:
        return UserAgent(
            self, locks_all_files=True, ignores_login_errors=True, stops_at_page_errors=True
        )

    def has_own_certificates(self, command: CommandLine) -> bool:
        if any(name.startswith("POETRY_CERTIFICATES_") for name in command.environ):
            return True
        return bool(command.calls_of(self)) and bool(
            table(read_toml(poetry_folder(command.environ) / "auth.toml"), "certificates")
        )

    def environments(self, command: CommandLine) -> list[Path]:
        lock = nearest(self.lock_name, command.project) if command.may_start(self) else None
        if lock is None:
            return []
        folders = environment_folders(command.environ, lock.parent)
        pattern = f"*-{path_digest(lock.parent)}-py*"
        return [found for folder in folders for found in folder.glob(pattern)]


POETRY = _Poetry()


def path_digest(project: Path) -> str:
    """Return the hash in the names of a project's environments, which are NAME-HASH-pyX.Y."""
    import base64  # noqa: PLC0415 - only in poetry's projects
    import hashlib  # noqa: PLC0415 - the same

    path = os.path.normcase(os.path.realpath(project))
    return base64.urlsafe_b64encode(hashlib.sha256(os.fsencode(path)).digest()).decode()[:8]


def environment_folders(environ: Mapping[str, str], project: Path | None = None) -> list[Path]:
    """Return each folder in which poetry may keep environments outside of their projects."""
    import platformdirs  # noqa: PLC0415 - most commands do without it

    configs = [read_toml(poetry_folder(environ) / "config.toml")]
    if project:
        configs.append(read_toml(project / "poetry.toml"))
    caches = [platformdirs.user_cache_dir("pypoetry", appauthor=False)]
    caches += [environ.get("POETRY_CACHE_DIR", ""), *(x.get("cache-dir", "") for x in configs)]
    paths = ["{cache-dir}/virtualenvs", environ.get("POETRY_VIRTUALENVS_PATH", "")]
    paths += (table(config, "virtualenvs").get("path", "") for config in configs)
    folders = (
        os.path.expanduser(str(path).replace("{cache-dir}", str(cache)))  # noqa: PTH111
        for path, cache in product(filter(None, paths), filter(None, caches))
    )
    return list(map(Path, dict.fromkeys(folders)))


def poetry_folder(environ: Mapping[str, str]) -> Path:
    """Return the folder with the configuration of poetry for this user."""
    import platformdirs  # noqa: PLC0415 - most commands do without it

    usual = platformdirs.user_config_dir("pypoetry", appauthor=False, roaming=True)
    return Path(environ.get("POETRY_CONFIG_DIR") or usual)
