"""Which options of pip may take it past the proxy."""

from __future__ import annotations

import os
import re
import shlex
import sys
from pathlib import Path

import pytest

from dpip.base.pip.program import run_pip
from dpip.base.system.places import PIP_FILE
from dpip.client.command import pip_bypasses
from dpip.client.command.command_files import ToolCommand
from dpip.client.command.pip_bypasses import (
    BYPASSES,
    first_real_pip_option,
    is_safe,
    unsafe_options,
)


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("env").mkdir()
    Path("env", PIP_FILE).write_text("[global]\nproxy = http://p.invalid\n")
    Path("proxy.conf").write_text("[global]\nproxy = http://p.invalid\ntimeout = 5\n")
    Path("direct.conf").write_text("[install]\nno_proxy_env = yes\n")
    Path("sections.conf").write_text("[global]\nno-proxy-env = no\n[install]\nno-proxy-env = 1\n")
    Path("empty.conf").touch()
    Path("app").mkdir()
    Path("app/requirements.in").touch()
    Path("app/pyproject.toml").write_text("[tool.pip-tools]\npip-args = '--proxy http://p.invalid'")
    Path("other.toml").write_text("[tool.pip-tools.sync]\nPIP_ARGS_STR = '--no-proxy-env'")
    Path("outer.txt").write_text("-r inner.txt  # not --proxy\nsix \\\n  --hash=sha256:00\n")
    Path("inner.txt").write_text("--pre --direct\n")


def found(line: str) -> list[str]:
    """Return the unsafe options of a command line, which may begin with variables."""
    argv, environ = shlex.split(line), {"PIP_CONFIG_FILE": "empty.conf"}
    while re.match(r"\w+=", argv[0]):
        name, _, environ[name] = argv.pop(0).partition("=")
    return [option.name for option in unsafe_options(ToolCommand(argv, Path.cwd(), environ))]


@pytest.mark.promise(name="no-bypass")
@pytest.mark.parametrize(
    ("line", "name"),
    [
        ("pip install six --no-proxy-env", "no-proxy-env"),
        ("pip --no-prox install six", "no-proxy-env"),
        ("python -I -m pip install --prox= six", "proxy"),
        ("pip3.12 index versions six --pro http://p.invalid", "proxy"),
        ("pip install --direct six", "direct"),
        ("pip install -qD six", "-qD"),
        ("pip --log show install --direct six", "direct"),
        ("pip install -r outer.txt", "direct"),
        ("uv run --with pip --no-project pip install --no-proxy-env six", "no-proxy-env"),
        ("sh -c '(pip install $(cat names) --no-proxy-env); ls --all'", "no-proxy-env"),
        ("sh -c 'echo $(pip download --no-proxy-env six)'", "no-proxy-env"),
        ("pip download six --log -C --proxy=http://p.invalid", "proxy"),
        ("uvx --from pip --quiet --offline pip install --direct six", "direct"),
        ("PIP_CONFIG_FILE=direct.conf PIP_NO_PROXY_ENV= pip install six", "no-proxy-env"),
        ("PIP_CONFIG_FILE=sections.conf pip install six", "no-proxy-env"),
        ("conda run -n uv pip install --proxy=x six", "proxy"),
        ("xargs -n 1 uv run --tomorrow value pip install --proxy=x", "proxy"),
        ("bash -c 'pip install -r <(cat a) --retries $((1+2)) --proxy=x'", "proxy"),
        ("""sh -c 'pip install $OPTIONS --log --proxy=x'""", "proxy"),
        ("""sh -c 'exec "$@"' sh pip install --proxy=x six""", "proxy"),
        ("""sh -c "sh -c 'pip install --proxy=x six'" """, "proxy"),
        ("uvx pip download --no-proxy-env six", "no-proxy-env"),
        ("timeout 60 pip install --proxy '' six", "proxy"),
        ("""sh -c 'cd a&&python -m pip install "--no-proxy-env" six; ls --all'""", "no-proxy-env"),
        ("pip-compile --pip-args '--retries 1 --no-proxy-env'", "no-proxy-env"),
        ("pipenv sync --extra-pip-args=--no-proxy-env", "no-proxy-env"),
        ("""pip-compile --pip-args "'--no-proxy-env'" """, "no-proxy-env"),
        ("pip-compile --pip-args '--log show --no-proxy-env'", "no-proxy-env"),
        ("pip-compile app/requirements.in", "proxy"),
        ("pip-sync --config other.toml", "no-proxy-env"),
        ("sh -c 'python -m piptools compile app/requirements.in'", "proxy"),
        ("PIP_NO_PROXY_ENV=1 make", "no-proxy-env"),
        ("PIP_no_proxy_env=1 uv run make", "no-proxy-env"),
        ("PIP_USE_PROXY=0 pip install six", "use-proxy"),
        ("PIP_CONFIG_FILE=direct.conf pip install six", "no-proxy-env"),
        ("PIP_CONFIG_FILE=direct.conf PIP_NO_PROXY_ENV=0 pip install --isolated a", "no-proxy-env"),
        ("PIP_CONFIG_FILE=proxy.conf pip install --isolated six", "proxy"),
        ("pip --python env install six", "proxy"),
        ("env PIP_NO_PROXY_ENV=1 pip install six", "no-proxy-env"),
        ("env HTTPS_PROXY=http://p.invalid pip install six", "proxy"),
        ("""sh -c 'nice -n1 sh -c "pip install --proxy=x six"'""", "proxy"),
        ("""sh -c 'eval "pip install --proxy=x six"'""", "proxy"),
    ],
)
def test_bypasses_are_found_wherever_pip_reads_options(line: str, name: str) -> None:
    assert found(line) == [name]


@pytest.mark.process
def test_the_proxy_of_the_active_environment_is_replaced() -> None:
    assert found("VIRTUAL_ENV=env pip --python env install six") == []


@pytest.mark.parametrize(
    "line",
    [
        "python -X dev -m pip install -qUr /dev/null --pre --no-cache --upgrade-s eager -- six",
        "pip install -C --build-option=--proxy --config-settings=--proxy=1 .",
        "uv --quiet pip install --system six",
        "sh -c 'X=1 uv pip install --system six && curl --proxy p.invalid a.invalid'",
        "npm install pip --save",
        "hatch run uv pip install --reinstall six",
        "sh -c 'python -m pip install -C --jobs=2 $PROJECT'",
        """sh -c 'echo "do not use pip install --proxy"'""",
        "pip install -C --jobs=2 --config-settings --fast=1 .",
        "PIP_NO_PROXY_ENV=False pip install six",
        "PIP_PROXY=http://p.invalid pip --python env install six",
        "pip uninstall -y six",
        """sh -c 'pip install $(find dist -name "*.whl") `ls --all`'""",
        "python -m pip show --files six",
        "PIP_NO_PROXY_ENV=1 uv sync",
        "PIP_PROXY=http://p.invalid pip install six",
        "PIP_CONFIG_FILE=proxy.conf pip install six",
        "PIP_CONFIG_FILE=direct.conf PIP_NO_PROXY_ENV=0 pip install six",
    ],
)
def test_what_is_safe_or_not_for_pip_is_no_bypass(line: str) -> None:
    assert found(line) == []


@pytest.mark.process
def test_an_unknown_variable_counts_only_if_pip_has_such_an_option(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    command = [sys.executable, "-m", "pip", "install", "six"]
    environ = {**os.environ, "PIP_AUDIT_FORMAT": "json", "PIP_RETRIES": "1"}

    def unknown() -> str | None:
        pip = ToolCommand(command, Path.cwd(), environ)
        option = first_real_pip_option(unsafe_options(pip), pip)
        return option and option.shown

    assert unknown() is None
    # As if pip had gained this option.
    monkeypatch.setattr(pip_bypasses, "is_safe", lambda name: name != "retries")
    assert unknown() == "PIP_RETRIES"


@pytest.mark.process
@pytest.mark.parametrize("command", ["install", "download", "wheel", "lock", "index", "list"])
def test_each_option_of_the_current_pip_has_been_judged(command: str) -> None:
    text = run_pip(Path(sys.executable), command, "--help")
    names = set(re.findall(r"(?m)^  (?:-\w, )?--([\w-]+)", text))
    assert {name for name in names if not is_safe(name)} == set(BYPASSES)


@pytest.mark.parametrize(
    "command", ["download", "index", "install", "list", "lock", "search", "wheel"]
)
def test_each_command_that_asks_an_index_is_examined(command: str) -> None:
    assert found(f"timeout 60 pip {command} show --no-proxy-env") == ["no-proxy-env"]


@pytest.mark.parametrize(
    "line",
    [
        "pipenv sync --extra-pip-args --proxy=x",
        "pip-compile --pip-args=--proxy=x",
        "PIP_PYTHON=env pip install six",
    ],
)
def test_a_proxy_that_reaches_pip_indirectly(line: str) -> None:
    assert found(line) == ["proxy"]


def test_an_unknown_argument_counts_without_asking_pip() -> None:
    pip = ToolCommand(["pip", "install", "--direct", "six"], Path.cwd(), {"PIP_VERSION": "1"})
    option = first_real_pip_option(unsafe_options(pip), pip)
    assert option
    assert option.shown == "--direct"
