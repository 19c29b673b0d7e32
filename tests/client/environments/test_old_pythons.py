"""`--python` for an environment that is too old for the pip beside dpip."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.interpreters import VERSIONS
from tests.lib.nodes import dpip_process, node
from tests.lib.programs import require
from tests.lib.wheels import wheel

from dpip.base.pip.program import PipMissing, pip_of
from dpip.client.environments.target_environment import NoEnvironment, pip_command

pytestmark = pytest.mark.process


def environment(folder: Path, version: str, *options: str) -> str:
    """Make a virtual environment, and return its Python."""
    python = require("pythons", f"python-{version}/bin/python")
    subprocess.run([python, "-m", "venv", *options, folder], check=True)
    return str(folder / "bin/python")


@pytest.fixture
def newest_pip(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> dict[str, str]:
    """Put the newest pip beside dpip; return the variables that do so for a process."""
    pip = pip_of(require("pip").with_name("python"))
    assert pip is not None
    beside = tmp_path / "beside"
    beside.mkdir()
    for path in (pip, *pip.parent.glob("pip-*.dist-info")):
        (beside / path.name).symlink_to(path)
    monkeypatch.syspath_prepend(beside)
    monkeypatch.delitem(sys.modules, "pip", raising=False)
    # PYTHONPATH reaches the old Python too, which has to keep its own pip.
    code = f"import sys; sys.version_info >= (3, 11) and sys.path.insert(0, {str(beside)!r})"
    (tmp_path / "sitecustomize.py").write_text(code)
    return {"PYTHONPATH": str(tmp_path)}


@pytest.mark.full_except("3.9")
@pytest.mark.parametrize("version", VERSIONS["TARGET_PYTHONS"])
def test_its_own_pip_does_the_job(version: str, tmp_path: Path, newest_pip: dict[str, str]) -> None:
    python, lamp = environment(tmp_path / "old one", version), wheel("lamp", "1.0")
    with FixtureIndex() as index:
        index.add("lamp", lamp)
        with node(Path(os.environ["DPIP_HOME"]), "--index-url", index.url) as running:
            done = dpip_process(
                "--python", python, "install", "lamp", PIP_INDEX_URL=index.url, **newest_pip
            )
            assert done.returncode == 0, done.stderr
            assert running.node.stored.catalog.is_stored(lamp.sha256)
    assert "lamp==1.0" in dpip_process("--python", python, "freeze", **newest_pip).stdout
    own = [python, "-m", "pip", "-q", "list"]
    assert pip_command("list", ["-q", f"--python={tmp_path / 'old one'}", "list"], {}) == own
    assert pip_command("list", ["-q", "list"], {"PIP_PYTHON": python}) == own
    with pytest.raises(PipMissing, match="has no command `lock`"):
        pip_command("lock", ["--python", python, "lock"], {})


@pytest.mark.usefixtures("newest_pip")
def test_without_a_pip_of_its_own(tmp_path: Path) -> None:
    python = environment(tmp_path / "old", "3.8", "--without-pip")
    with pytest.raises(PipMissing, match=r"has no pip, .* does not support Python 3\.8") as caught:
        pip_command("install", ["--python", python, "install", "lamp"], {})
    assert f"{python} -m ensurepip" in caught.value.hint


def test_python_2_is_refused(tmp_path: Path) -> None:
    python = tmp_path / "old/bin/python"
    python.parent.mkdir(parents=True)
    python.touch()
    (tmp_path / "old/pyvenv.cfg").write_text("version_info = 2.7.18.final.0\n")
    active = {"VIRTUAL_ENV": str(tmp_path / "old")}
    for arguments, environ in ((["--python", str(python), "list"], {}), (["list"], active)):
        with pytest.raises(NoEnvironment, match="is Python 2"):
            pip_command("list", arguments, environ)
