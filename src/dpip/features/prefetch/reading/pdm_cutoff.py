"""Reads pdm's `exclude-newer`, which also applies to locked packages and to builds."""

from __future__ import annotations

import math
import re
import time
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from dpip.resolver.inputs import PROJECT_FILE
from dpip.simple.names import normalize
from dpip.tools.files import read_toml, table
from dpip.tools.pdm import pdm_documents

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from dpip.resolver.formats.requirements_txt import Inputs

_SECONDS = {"h": 3600, "d": 86400, "w": 7 * 86400}


def apply_pdm_cutoff(folder: Path, environ: Mapping[str, str], inputs: Inputs) -> None:
    """Set in `inputs` the limits on upload times that pdm has in a folder. Raises ValueError."""
    of_project = table(read_toml(folder / PROJECT_FILE), "tool", "pdm", "resolution")
    own = (table(document, "strategy") for document in pdm_documents(folder, environ))
    for settings in (*own, of_project):
        if value := settings.get("exclude-newer"):
            inputs.exclude_newer = _moment(str(value))
    for name, value in table(of_project, "exclude-newer-override").items():
        limit = math.inf if value is False else _moment(str(value))
        inputs.exclude_newer_packages[normalize(name)] = limit


def _moment(text: str) -> float:
    """Return seconds since the epoch. Unlike for uv, a date means the start of that day in UTC."""
    if age := re.fullmatch(r"(\d{1,9})([hdw])", text):
        return time.time() - int(age[1]) * _SECONDS[age[2]]
    moment = datetime.fromisoformat(text.upper())
    return moment.replace(tzinfo=moment.tzinfo or UTC).timestamp()
