"""The list of uv's settings is closed: the installed uv knows no key that it lacks."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest
from tests.lib import programs

from dpip.projects.keys import INDEX_KEYS, UV_KEYS
from dpip.tools.uv_options import options_of

pytestmark = pytest.mark.process


def shown_by_uv(folder: Path, settings: str) -> subprocess.CompletedProcess[str]:
    (folder / "pyproject.toml").write_text(settings)
    command = [programs.require("uv"), "pip", "compile", "-", "-p", sys.executable]
    return subprocess.run(
        [*command, "--show-settings"], cwd=folder, capture_output=True, text=True, check=True
    )


def fields_in(text: str) -> set[str]:
    return {name.replace("_", "-") for name in re.findall(r"(?m)^ +([a-z_]+): ", text)}


def words_in_program() -> set[str]:
    """Return what may be a key. uv lists none, but its program has them without separators."""
    program = programs.require("uv").read_bytes()
    words = set()
    for known in (b"required-environments", b"concurrent-downloads", b"emit-index-annotation"):
        for found in re.finditer(known, program):
            near = program[found.start() - 600 : found.end() + 600].decode("latin-1")
            for run in re.findall(r"[a-z-]{100,}", near):
                words |= {run[at : at + size] for at in range(len(run)) for size in range(3, 33)}
    return words


@pytest.mark.parametrize("table", ["tool.uv", "tool.uv.pip"])
def test_uv_knows_no_other_key(tmp_path: Path, table: str) -> None:
    words = words_in_program()
    assert {"required-environments", "concurrent-downloads"} <= words
    words |= fields_in(shown_by_uv(tmp_path, "").stdout) | set(options_of("").names.values())
    others = sorted(words - UV_KEYS.keys())
    said = shown_by_uv(tmp_path, f"[{table}]\n" + "".join(f"{key} = true\n" for key in others))
    unknown = set(re.findall(r"Ignoring unknown setting `(?:[a-z]+\.)*([\w-]+)`", said.stderr))
    # For a key that it knows, uv may also complain of the type.
    assert unknown, said.stderr[:1000]
    assert not set(others) - unknown


def test_uv_knows_no_other_key_of_an_index(tmp_path: Path) -> None:
    shown = shown_by_uv(tmp_path, '[[tool.uv.index]]\nurl = "https://index.example/"').stdout
    index = re.search(r"(?ms)^( +)Index \{\n(.*?)^\1\}", shown)
    assert index
    keys = fields_in("\n".join(re.findall(rf"(?m)^{index[1]}    \w.*", index[2])))
    assert keys - {"origin"} == INDEX_KEYS["uv"].keys()
