"""The files in `dist/` work in empty environments: the second half of `make release`."""

from __future__ import annotations

import os
import subprocess
import sys
import venv
import zipfile
from pathlib import Path

import pytest
from tests.contract.interface import OPENER
from tests.docs.tutorial import STEP, follow
from tests.lib import interpreters, programs
from tests.lib.fixture_index import FixtureIndex
from tests.lib.programs import ROOT
from tests.lib.wheels import wheel

from dpip import __version__
from dpip.base.pip.indexes import pip_indexes

DIST = ROOT / "dist"
TOOLS = programs.directory() / "release" / "bin"
WHEELS = {"pure": "dpip-*-py3-none-any.whl", "compiled": "dpip-*-abi3-*.whl"}
MANUAL = ROOT / "docs" / "manual"
HOW_TO_INSTALL = (MANUAL / "installation.md").read_text("utf-8").partition("\n## Upgrade\n")[0]
INSTALLS = [
    line
    for commands, _ in STEP.findall(HOW_TO_INSTALL)
    for line in commands.splitlines()
    if line.startswith(("uv", "pipx"))
]

pytestmark = [
    pytest.mark.outside,
    pytest.mark.timeout(900),
    pytest.mark.skipif(not DIST.is_dir(), reason="run `make release`"),
]


@pytest.fixture(scope="module")
def upstream() -> str:
    """The developer's index, read before their variables are hidden."""
    return pip_indexes("http://127.0.0.1:0").index_url


@pytest.fixture(autouse=True)
def machine(
    private_environment: None, upstream: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("VIRTUAL_ENV", "CONDA_PREFIX", "PYTHONPATH", "PYTHONDONTWRITEBYTECODE"):
        monkeypatch.delenv(name, raising=False)
    environ = {
        "PATH": f"{TOOLS}:{os.environ['PATH']}",
        "DPIP_PORT": 0,
        "PIP_INDEX_URL": upstream,
        "UV_DEFAULT_INDEX": upstream,
        "UV_TOOL_DIR": tmp_path / "tools",
        "UV_TOOL_BIN_DIR": tmp_path / "commands",
        "PIPX_HOME": tmp_path / "tools",
        "PIPX_BIN_DIR": tmp_path / "commands",
        "PIPX_MAN_DIR": tmp_path / "man",
    }
    for name, value in environ.items():
        monkeypatch.setenv(name, str(value))
    monkeypatch.chdir(tmp_path)


def run(*command: str | Path, code: int = 0, **environ: str) -> str:
    done = subprocess.run(
        command, env=os.environ | environ, capture_output=True, text=True, check=False
    )
    assert done.returncode == code, done.stdout + done.stderr
    return done.stderr if code else done.stdout.strip()


def install(kind: str, python: str) -> Path:
    """Install a wheel into an empty environment; returns the folder of its programs."""
    (file,) = DIST.glob(WHEELS[kind])
    run(
        "uv", "venv", "--python", interpreters.find(python) or python, "empty", PYENV_VERSION=python
    )
    run("uv", "pip", "install", "--python", "empty", file)
    return Path.cwd() / "empty" / "bin"


def check_that_it_works(*dpip: str | Path) -> None:
    assert run(*dpip, "--version") == f"dpip {__version__}"
    venv.create(".venv", symlinks=True)
    with FixtureIndex() as index:
        index.add("six", wheel("six", "1.0"))
        # A default index of the release need not be reachable from here.
        url = run(
            *dpip, "node", "start", PIP_INDEX_URL=index.url, DPIP_FOLLOWED_INDEXES=""
        ).split()[-1]
        try:
            run(*dpip, "install", "six", PIP_INDEX_URL=index.url)
            with OPENER.open(url, timeout=60) as response:
                assert b"<title>" in response.read()
        finally:
            run(*dpip, "node", "stop")
    assert [path.parts[0] for path in Path().rglob("six-1.0.dist-info")] == [".venv"]
    assert list(Path("dpip-home").rglob("six-1.0-*.whl"))


def test_an_index_would_accept_the_metadata() -> None:
    run("twine", "check", "--strict", *DIST.glob("*-*"))


@pytest.mark.parametrize("kind", WHEELS)
def test_contents(kind: str) -> None:
    tracked = run("git", "-C", ROOT / "src", "ls-files").splitlines()
    tracked += run("git", "-C", ROOT / "koinode" / "src", "ls-files").splitlines()
    (file,) = DIST.glob(WHEELS[kind])
    with zipfile.ZipFile(file) as archive:
        names = set(archive.namelist())
        assert b"file://" not in archive.read(f"dpip-{__version__}.dist-info/METADATA")
    assert not {name for name in tracked if not name.endswith(".c")} - names
    assert ("dpip/default-index.txt" in names) == bool(os.environ.get("INDEX"))


@pytest.mark.parametrize("kind", WHEELS)
@pytest.mark.parametrize("python", interpreters.SUPPORTED)
def test_in_an_empty_environment(kind: str, python: str) -> None:
    folder = install(kind, python)
    run(folder / "python", "-c", "import dpip.ipfs._rolling", code=int(kind == "pure"))
    check_that_it_works(folder / "dpip")


@pytest.mark.parametrize("line", INSTALLS)
def test_installation_as_a_tool(line: str) -> None:
    run("git", "-C", ROOT, "checkout-index", "--all", f"--prefix={Path.cwd()}/")
    Path("dist").symlink_to(DIST)
    run("sh", "-c", line)
    dpip = ["commands/dpip"]
    if line.startswith("uvx"):
        dpip = ["sh", "-c", line.replace("--version", '"$@"'), "sh"]
    # Not the tool's own environment, but that of the pip on PATH.
    assert f"Location: {TOOLS.parent}" in run(*dpip, "show", "pip")
    assert run(*dpip, "run", "--no-node", "sh", "-c", "command -v pip") == str(TOOLS / "pip")
    check_that_it_works(*dpip)


def test_the_team_tutorial(tmp_path: Path) -> None:
    folder = install("compiled", "{}.{}".format(*sys.version_info))
    done = follow([MANUAL / "teams.md"], tmp_path, folder / "dpip", TOOLS / "uv")
    assert done.returncode == 0, done.stdout
