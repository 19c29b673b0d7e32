"""pipenv. It asks through pip, and so has pip's User-Agent."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any

from dpip.tools.files import Table, nearest, read_toml, rows, text_of
from dpip.tools.model import CommandLine, IndexChoice, Tool
from dpip.tools.pip import LOCKING_MARK

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

_PROXY_VARIABLE = (
    r"(?im)^[ \t]*(?:export\s+)?'?"
    r"(?:(?:https?|no|pip)_proxy|pip_no_proxy_env|pip_isolated|pip_config_file)'?\s*="
)
"""A line of `.env` that replaces dpip's proxy, or makes pip take its proxy from elsewhere."""


class _Pipenv(Tool):
    name = "pipenv"
    manual = "https://pipenv.pypa.io/en/latest/indexes.html"

    programs = ("pipenv",)
    # Unlike pip, it writes a lock file, which must not get the node's own links.
    variables: Mapping[str, str] = {"PIP_USER_AGENT_USER_DATA": LOCKING_MARK}
    index_variables = ("PIPENV_PYPI_MIRROR",)
    needs_dpip_run = True
    reads_pip_settings = True
    copies_pip_settings = True

    lock_name = "Pipfile.lock"
    lock_patterns = (lock_name,)
    lock_format = "pipenv"
    always_reads_lock = True
    are_lock_indexes_known = False

    project_file = "Pipfile"
    index_tables = ((project_file, ("source",)),)
    index_choice = IndexChoice.ONE_SOURCE
    install_command = "install"
    install_command_for_lock = "sync"
    options_for_everything = ("--dev",)
    may_omit_locked_groups = True
    names_python_in_project = True

    def index_role(self, row: Table, position: int) -> tuple[bool, bool]:
        # Packages that name no source come from the first one.
        return position > 0, False

    def own_proxy(self, command: CommandLine, scripts: Mapping[Path, Table]) -> Path | None:
        environ = command.environ
        if environ.get("PIPENV_DONT_LOAD_ENV", "").lower() in {"1", "true", "yes", "on"}:
            return None
        named = environ.get("PIPENV_PIPFILE")
        pipfile = command.folder / named if named else nearest(self.project_file, command.folder)
        # Many programs have a `.env`. A script is expected to run pipenv only in its projects.
        if command.tool is not self and not (pipfile and command.may_start(self)):
            return None
        if location := environ.get("PIPENV_DOTENV_LOCATION"):
            paths = [command.folder / location]
        else:
            # pipenv reads the one beside the Pipfile. If that is too far up for it to find, it
            # reads the one in the working folder.
            paths = [command.folder / ".env", *([pipfile.with_name(".env")] if pipfile else [])]
        return next((path for path in paths if re.search(_PROXY_VARIABLE, text_of(path))), None)

    def default_indexes(self, folder: Path, environ: Mapping[str, str]) -> list[Any]:
        sources = rows(read_toml(folder / self.project_file), "source")
        return [environ.get("PIPENV_PYPI_MIRROR"), *(row.get("url") for row in sources[:1])]


PIPENV = _Pipenv()
