"""What dpip says and does if its own installation is incomplete, gone or faulty."""

from __future__ import annotations

import os
import shutil
import site
import subprocess
import sys
import venv
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from tests.lib.nodes import dpip, dpip_process
from tests.lib.programs import ROOT
from tests.lib.systems import not_on_windows

from dpip import __main__, __version__, command_table, settings
from dpip.client.node import control, on_demand, queries
from dpip.client.node.outdated import is_outdated, outdated_warning
from dpip.ipc.process import RunningNode


@pytest.mark.process
@not_on_windows("a program cannot be deleted while it runs")
@pytest.mark.full_except("run -- true")
@pytest.mark.parametrize(
    "command", ["run -- true", "block lamp --why steals", "node start --offline --port {port}"]
)
def test_a_node_whose_python_is_gone_is_replaced(tmp_path: Path, command: str) -> None:
    home, earlier = Path(os.environ["DPIP_HOME"]), tmp_path / "earlier"
    venv.create(earlier, symlinks=True)
    (packages,) = earlier.glob("lib/*/site-packages")
    (packages / "tests.pth").write_text(
        f"import site; site.addsitedir({site.getsitepackages()[0]!r})"
    )
    start = ["-m", "dpip", "node", "start", "--port", "0", "--offline"]
    subprocess.run([earlier / "bin/python", *start], check=True)
    try:
        first = queries.running(home)
        assert on_demand.ensure_running(settings.load()) == first, "it has the same code"

        shutil.rmtree(earlier)
        assert "no longer installed" in outdated_warning(first)
        # This process still counts as a user of the node, as a notebook under `dpip run` would.
        done = dpip_process(*command.format(port=urlsplit(first.url).port).split())
        assert done.returncode == 0, done.stderr
        second = queries.running(home)
        assert (second.pid != first.pid, second.url) == (True, first.url)
        assert queries.health(second.url)["offline"]
    finally:
        control.stop(home)


def test_a_later_version_is_outdated_only_once_it_is_uninstalled(tmp_path: Path) -> None:
    info = tmp_path / "dpip-99.dist-info"
    info.mkdir()
    node = RunningNode(pid=1, started="", url="", version="99", installation=[str(info)])
    assert not is_outdated(node)
    info.rmdir()
    assert is_outdated(node)


@pytest.mark.parametrize(
    ("extra", "module", "variables"),
    [
        ("object-store", "obstore.exceptions", {}),
        ("postgres", "psycopg", {"DPIP_DATABASE_URL": "postgresql://127.0.0.1:9/dpip"}),
    ],
)
def test_a_missing_extra_is_named(
    monkeypatch: pytest.MonkeyPatch, extra: str, module: str, variables: dict[str, str]
) -> None:
    monkeypatch.setitem(sys.modules, module, None)
    monkeypatch.delitem(sys.modules, "dpip.store.bucket", raising=False)
    done = dpip("store", "gc", DPIP_ARCHIVE_URL="s3://packages", **variables)
    assert done.returncode == 2
    assert f"needs dpip's extra `{extra}`, which is not installed\n" in done.stderr


def test_a_traceback_is_followed_by_how_to_report_it(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(command_table, "import_command", {}.__getitem__)
    monkeypatch.setattr(sys, "argv", ["dpip", "status"])
    with pytest.raises(SystemExit, match="1"):
        __main__.entry()
    first, *_, exception, notice = capsys.readouterr().err.splitlines()
    assert (first, exception) == ("Traceback (most recent call last):", "KeyError: 'status'")
    assert notice.startswith(f"This is a fault of dpip {__version__}.")
    (page,) = (word for word in notice.split() if word.endswith(".md"))
    assert "## Report a fault" in (ROOT / page).read_text("utf-8")
