"""Runs `dpip resolve` in the test's process, and makes source archives that show their builds."""

from __future__ import annotations

import re
import shlex
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import NamedTuple

import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.wheels import Archive, tar_bytes

from dpip.__main__ import main

BACKEND = """
import shutil

def build_wheel(directory, config_settings=None, metadata_directory=None):
    with open({log!r}, "a") as log:
        print({source!r}, file=log)
    shutil.copy({wheel!r}, directory)
    return {wheel!r}
"""


def built_sdist(result: Archive, log: Path, build_requires: Sequence[str] = ()) -> Archive:
    """Return a source archive without metadata. Each build adds its file name to `log`."""
    base = "-".join(result.filename.split("-")[:2])
    source, wheel = f"{base}.tar.gz", f"{base}-py3-none-any.whl"
    system = f'requires = {list(build_requires)}\nbuild-backend = "backend"\nbackend-path = ["."]'
    members = {
        f"{base}/pyproject.toml": f"[build-system]\n{system}\n".encode(),
        f"{base}/backend.py": BACKEND.format(log=str(log), source=source, wheel=wheel).encode(),
        f"{base}/{wheel}": result.content,
    }
    return replace(result, filename=source, content=tar_bytes(members), metadata=None)


def pins_in(text: str) -> dict[str, str]:
    """Return the versions in a requirements file by name."""
    return dict(re.findall(r"(?m)^([\w.-]+)(?:\[.*\])?==(\S+)", text))


class Printed(NamedTuple):
    out: str
    err: str

    @property
    def pins(self) -> dict[str, str]:
        return pins_in(self.out)


@dataclass
class Resolve:
    """The fixture `resolve`. pip is configured with its `index`."""

    index: FixtureIndex
    capsys: pytest.CaptureFixture[str]

    def __call__(self, arguments: str, *, code: int = 0, command: str = "resolve") -> Printed:
        actual = main([command, *shlex.split(arguments)])
        printed = Printed(*self.capsys.readouterr())
        assert actual == code, printed.err
        return printed

    def add_to_folder(self, folder: str, archive: Archive) -> None:
        Path(folder).mkdir(exist_ok=True)
        Path(folder, archive.filename).write_bytes(archive.content)
