"""pdm.

https://pdm-project.org/latest/usage/config/
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.files.text import text_of
from dpip.tools.files import PROJECT_FILE, nearest
from dpip.tools.model import CommandLine, Tool, UserAgent

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping


class _Pdm(Tool):
    name = "pdm"

    programs = ("pdm",)
    timeout_variables = ("PDM_REQUEST_TIMEOUT",)
    needs_dpip_run = True

    agents = ("pdm", "unearth")

    lock_name = "pdm.lock"
    lock_patterns = (lock_name,)
    lock_format = "pdm"
    always_reads_lock = True
    lock_omits_project = True
    locks_again = True

    project_file = PROJECT_FILE

    def user_agent(self, header: str) -> UserAgent:
        # unearth is its library for finding files, which other programs use too.
        return UserAgent(self, locks_all_files=header.startswith("pdm/"))

    def lock_files(self, command: CommandLine) -> list[Path] | None:
        if command.call.subcommand == "sync":
            return []
        if named_locks(command) or command.environ.get("PDM_LOCKFILE"):
            return None
        return super().lock_files(command)

    def settings_files(self, command: CommandLine) -> Iterator[Path]:
        yield from super().settings_files(command)
        yield from configuration_files(root_of(command), command.environ)

    def has_own_certificates(self, command: CommandLine) -> bool:
        if not command.calls_of(self):
            return False
        # Wherever it is written, an index has one of these keys then.
        texts = map(text_of, self.settings_files(command))
        return any(re.search(r"(?m)^[^#\n]*\b(client_cert|ca_certs)\b", text) for text in texts)


PDM = _Pdm()


def named_locks(command: CommandLine) -> list[str]:
    """Return the paths that a command gives to pdm in the place of pdm.lock."""
    return command.possible_values(PDM, "lockfile")


def root_of(command: CommandLine) -> Path:
    """Return the folder of the project, for which pdm looks upwards."""
    path = nearest(PROJECT_FILE, command.project)
    return path.parent if path else command.project


def configuration_files(folder: Path, environ: Mapping[str, str]) -> list[Path]:
    """Return pdm's files with settings by priority: those of a project, the user and the site."""
    import platformdirs  # noqa: PLC0415 - most commands do without it

    of_user = environ.get("PDM_CONFIG_FILE") or platformdirs.user_config_path("pdm") / "config.toml"
    of_site = platformdirs.site_config_path("pdm") / "config.toml"
    return [folder / ".pdm.toml", folder / "pdm.toml", Path(of_user), of_site]
