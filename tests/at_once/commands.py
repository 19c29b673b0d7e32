"""Everyday commands for one data directory, each with a check of what it must have left behind."""

from __future__ import annotations

import subprocess
import sys
import zipfile
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from tests.lib import programs
from tests.lib.machine import Machine
from tests.lib.wheels import wheel

SMALL = wheel("lamp", "1.0")
LARGE = wheel("desk", "1.0", size=3 * 2**20)
Outcome = subprocess.CompletedProcess[str]


class Command(NamedTuple):
    """In `arguments`, OUT is a path for the result, and NEEDS a file with both packages.

    `check` has the arguments of a command that succeeds only if this one has done its whole job.
    """

    arguments: str
    is_right: Callable[[Path, Outcome], bool] = lambda _out, _done: True
    installs: bool = False
    check: str | None = None

    def run(self, machine: Machine, out: Path, needs: str = "requirements.txt") -> Outcome:
        words = {"OUT": out, "NEEDS": needs, "PYTHON": sys.executable}
        if "UV" in self.arguments:
            words["UV"] = programs.require("uv")
        return machine.dpip(*(words.get(word, word) for word in self.arguments.split()), code=None)


def _is_installed(out: Path, _done: Outcome) -> bool:
    return len(list(out.glob("*.dist-info/RECORD"))) == 2


def _has_wheels(out: Path, _done: Outcome) -> bool:
    wheels = [zipfile.ZipFile(path).testzip() for path in out.rglob("*.whl")]
    return wheels == [None, None] and not list(out.rglob("*.part"))


def _has_pins(_out: Path, done: Outcome) -> bool:
    return done.stdout.count("==1.0") == 2


def _is_file(out: Path, _done: Outcome) -> bool:
    return out.stat().st_size > 0


LONG = {
    "install": Command("install --target OUT -r NEEDS", _is_installed, installs=True),
    "pip": Command("install --use-pip --target OUT -r NEEDS", _is_installed, installs=True),
    "uv": Command(
        "run -- UV pip install --no-cache --python PYTHON --target OUT -r NEEDS",
        _is_installed,
        installs=True,
    ),
    "download": Command("download -d OUT -r NEEDS", _has_wheels, installs=True),
    "resolve": Command("resolve --refresh -r NEEDS", _has_pins),
    "resolve-download": Command("resolve --download OUT -r NEEDS", _has_wheels),
    "prefetch": Command("prefetch NEEDS", check="prefetch --check NEEDS"),
    "snapshot": Command("snapshot create NEEDS -o OUT", _is_file, check="snapshot show OUT"),
    "wheelhouse": Command("snapshot create NEEDS --format wheelhouse -o OUT", _has_wheels),
    "pack": Command("pack -r NEEDS -m this -o OUT", _is_file),
}
DISTURBING = {
    "gc": Command("store gc --cache --grace 0"),
    "stop": Command("node stop"),
    "restart": Command("node restart"),
}


def prepare(machine: Machine, index_url: str) -> None:
    """Let pip, uv and the node use an index, and let the node stop without a long wait."""
    machine.environ |= {"UV_DEFAULT_INDEX": index_url, "DPIP_STOP_TIMEOUT": "1"}
    machine.environ.pop("PIP_INDEX_URL", None)
    settings = machine.home / ".pip" / "pip.conf"
    settings.parent.mkdir()
    settings.write_text(f"[global]\nindex-url = {index_url}\n")
    machine.environ["PIP_CONFIG_FILE"] = str(settings)
    machine.write({"requirements.txt": "lamp==1.0\ndesk==1.0\n"})
