"""poetry."""

from __future__ import annotations

from pathlib import Path
from types import MappingProxyType
from typing import TYPE_CHECKING

from dpip.tools.files import PROJECT_FILE, read_toml, table
from dpip.tools.model import CommandLine, Tool, UserAgent

if TYPE_CHECKING:
    from collections.abc import Mapping


class _Poetry(Tool):
    name = "poetry"
    manual = "https://python-poetry.org/docs/repositories/"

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
        return UserAgent(self, locks_all_files=True, ignores_login_errors=True)

    def has_own_certificates(self, command: CommandLine) -> bool:
        if any(name.startswith("POETRY_CERTIFICATES_") for name in command.environ):
            return True
        return bool(command.calls_of(self)) and bool(
            table(read_toml(poetry_folder(command.environ) / "auth.toml"), "certificates")
        )


POETRY = _Poetry()


def poetry_folder(environ: Mapping[str, str]) -> Path:
    """Return the folder with the configuration of poetry for this user."""
    import platformdirs  # noqa: PLC0415 - most commands do without it

    usual = platformdirs.user_config_dir("pypoetry", appauthor=False, roaming=True)
    return Path(environ.get("POETRY_CONFIG_DIR") or usual)
