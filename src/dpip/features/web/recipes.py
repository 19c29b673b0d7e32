"""The commands that the web page offers, as they have to be typed on the visitor's machine."""

from __future__ import annotations

import os
import re
import shlex
from typing import TYPE_CHECKING

from dpip.base.system.places import default_home

if TYPE_CHECKING:
    from pathlib import Path

    from dpip.features.web.visitors import Visitor

_OF_DPIP = re.compile(r"(?:^|(?<=&& ))(?=dpip )(?!.* --home\b)", re.MULTILINE)


def command_for(visitor: Visitor, home: Path, lines: str) -> str:
    """Return commands for a visitor of the node with the data directory `home`.

    For its owner, dpip's commands name the directory. They would otherwise act on the default one,
    which is another node. Not all of them have `--home`, so a variable says it.
    """
    if not visitor.is_owner or home == default_home():
        return lines
    if os.name == "nt":
        quoted = str(home).replace("'", "''")
        variable = f"$env:DPIP_HOME = '{quoted}'; "
    else:
        variable = f"DPIP_HOME={shlex.quote(str(home))} "
    return _OF_DPIP.sub(lambda _: variable, lines)
