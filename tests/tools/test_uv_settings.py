"""dpip finds the configuration files that the real uv uses."""

from __future__ import annotations

import os
import re
import subprocess
from pathlib import Path

import pytest
from tests.lib.programs import require

from dpip.tools.uv_settings import possible_settings, settings_of_uv

PROJECT = "[project]\nname = '{name}'\nversion = '1'\n"
MARK = "find-links = ['https://{name}.invalid/']\n"
"""uv joins this array from all files that it uses, so it shows which they are, and their order."""
TABLE = f"[tool.uv]\n{MARK}"
WORKSPACE = (
    "[tool.uv.workspace]\nmembers = ['./app', 'libs/*', 'deep/**/x*']\nexclude = ['*/out']\n"
)
FILES = {
    "uv.toml": MARK,
    "user/uv/uv.toml": MARK,
    "system/uv/uv.toml": MARK,
    "named.toml": MARK,
    "root/named.toml": MARK,
    "root/pyproject.toml": PROJECT + TABLE + WORKSPACE,
    "root/app/pyproject.toml": PROJECT + TABLE,
    "root/app/src/script.py": "",
    "root/app/example/pyproject.toml": PROJECT + TABLE,
    "root/libs/own/pyproject.toml": PROJECT,
    "root/libs/own/uv.toml": MARK,
    "root/libs/out/pyproject.toml": PROJECT + TABLE,
    "root/libs/unmanaged/pyproject.toml": PROJECT + TABLE + "managed = false\n",
    "root/deep/x1/pyproject.toml": PROJECT + TABLE,
    "root/deep/a/b/x2/pyproject.toml": PROJECT + TABLE,
    "root/tables/pyproject.toml": TABLE,
    "root/stranger/pyproject.toml": PROJECT + TABLE,
    "both/pyproject.toml": PROJECT + TABLE,
    "both/uv.toml": MARK,
    "plain/pyproject.toml": PROJECT,
    "plain/inner/script.py": "",
    "empty/pyproject.toml": PROJECT + "[tool.uv]\n",
}
CASES = [
    *(f"cd {folder}; uv lock" for folder in ("root", "root/app", "root/app/src", "root/stranger")),
    *(f"cd root/libs/{folder}; uv pip list" for folder in ("own", "out", "unmanaged")),
    *(f"cd root/{folder}; uv lock" for folder in ("app/example", "deep/x1", "deep/a/b/x2")),
    *(f"cd {folder}; uv lock" for folder in ("both", "plain/inner", "empty")),
    "cd root/tables; uv pip list",
    "cd both; uv --directory ../root/app sync",
    "cd both; uv sync --project=../root/app",
    "cd both; uv sync --project ../root/app/pyproject.toml",
    "cd both; uv sync --directory ../root --project stranger",
    "cd both; UV_PROJECT=../root/app uv sync",
    "cd both; UV_WORKING_DIR=../root uv sync",
    "cd both; uv run ../root/app/src/script.py",
    "cd both; uv run --with lamp --project ../root python",
    "cd root; uv run python --no-config --project ../both",
    "cd root/app; uv sync --no-config",
    "cd root/app; UV_NO_CONFIG=yes uv sync",
    "cd root/app; UV_NO_SYSTEM_CONFIG=1 uv sync",
    "cd root/app; uv sync --config-file ../named.toml",
    "cd .; uv sync --directory root --config-file named.toml",
    "cd .; UV_CONFIG_FILE=named.toml uv sync --no-config",
    "cd root; uvx lamp",
    "cd root; uv tool install lamp",
]


@pytest.fixture(scope="module")
def top(tmp_path_factory: pytest.TempPathFactory) -> Path:
    top = tmp_path_factory.mktemp("settings").resolve()
    for name, text in FILES.items():
        (top / name).parent.mkdir(parents=True, exist_ok=True)
        (top / name).write_text(text.format(name=re.sub(r"\W", "-", name)))
    return top


def variables(top: Path) -> dict[str, str]:
    places = {"XDG_CONFIG_HOME": "user", "XDG_CONFIG_DIRS": "system", "HOME": "home"}
    return {"PATH": os.defpath} | {name: str(top / folder) for name, folder in places.items()}


@pytest.mark.process
@pytest.mark.parametrize("case", CASES)
def test_the_files_are_those_of_the_real_uv(top: Path, case: str) -> None:
    _, name, *words = case.replace(";", "").split()
    folder, environ = top / name, variables(top)
    if "=" in words[0]:
        variable, value = words.pop(0).split("=")
        environ[variable] = value
    real = [str(require("uv").with_name(words[0])), "--show-settings", *words[1:]]
    shown = subprocess.run(
        real, cwd=folder, env=environ, capture_output=True, text=True, check=True
    )
    expected = list(dict.fromkeys(re.findall(r"https://[\w-]+\.invalid/", shown.stdout)))
    assert expected or "no-config" in case.lower().replace("_", "-")
    assert settings_of_uv(words, folder, environ).joined("find-links") == expected
    assert {*possible_settings(words, folder, environ).joined("find-links")} >= {*expected}


def test_a_script_may_use_any_of_several_files(top: Path) -> None:
    argv = ["sh", "-c", "uv sync; uv sync --project ../root/app"]
    files = possible_settings(argv, top / "both", variables(top)).files
    expected = ("both/uv.toml", "root/pyproject.toml", "root/app/pyproject.toml")
    assert files.keys() >= {top / name for name in expected}
