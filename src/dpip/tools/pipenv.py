"""pipenv. It asks through pip, and so has pip's User-Agent.

https://pipenv.pypa.io/en/latest/indexes.html
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from dpip.base.files.text import text_of
from dpip.tools.files import Table, nearest
from dpip.tools.model import CommandLine, Tool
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

    programs = ("pipenv",)
    # Unlike pip, it writes a lock file, which must not get the node's own links.
    variables: Mapping[str, str] = {"PIP_USER_AGENT_USER_DATA": LOCKING_MARK}
    needs_dpip_run = True
    reads_pip_settings = True
    copies_pip_settings = True

    lock_name = "Pipfile.lock"
    lock_patterns = (lock_name,)
    lock_format = "pipenv"
    always_reads_lock = True

    project_file = "Pipfile"
    may_omit_locked_groups = True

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


PIPENV = _Pipenv()
