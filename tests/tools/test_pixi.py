"""Under `dpip run`, pixi's packages from PyPI are cached and obey blocks."""

from __future__ import annotations

import hashlib
import io
import json
import os
import platform
import shutil
import sys
import tarfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from tests.lib.fixture_index import FixtureIndex, IndexHandler
from tests.lib.machine import Machine
from tests.lib.nodes import Done, dpip, node
from tests.lib.programs import require
from tests.lib.public_index import PublicIndex
from tests.lib.uploading import token, upload
from tests.lib.wheels import wheel

from dpip.projects.pixi import PIXI_PROJECTS
from dpip.tools import command_line

CHANNEL = "conda.invalid"
MAPPING = "conda-mapping.prefix.dev"
"""pixi asks it what a conda package is called on PyPI. The fixture answers for it, with 404."""
SUBDIR = "linux-64" if platform.machine() == "x86_64" else f"linux-{platform.machine()}"
MANIFEST = f"""
[workspace]
channels = ["https://{CHANNEL}/channel"]
platforms = ["{SUBDIR}"]
[dependencies]
python = "*"
[pypi-dependencies]
demo = "*"
"""


def channel() -> dict[str, bytes]:
    """Return the files of a conda channel by their paths. Its one package runs this Python."""
    python, version = Path(sys.executable).resolve(), platform.python_version()
    start = f'#!/bin/bash\nexec -a "$0" "{python}" "$@"\n'
    files = dict.fromkeys(("bin/python", f"bin/python{version.rpartition('.')[0]}"), start)
    files["pyvenv.cfg"] = f"home = {python.parent}\n"
    record = {"name": "python", "version": version, "build": "0", "build_number": 0}
    paths = [{"_path": name, "path_type": "hardlink"} for name in files]
    files["info/paths.json"] = json.dumps({"paths_version": 1, "paths": paths})
    files["info/index.json"] = json.dumps(record)
    with tarfile.open(fileobj=(package := io.BytesIO()), mode="w:bz2") as archive:
        for name, text in files.items():
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode = len(text.encode()), 0o755
            archive.addfile(entry, io.BytesIO(text.encode()))
    filename, content = f"python-{version}-0.tar.bz2", package.getvalue()
    record |= {"subdir": SUBDIR, "sha256": hashlib.sha256(content).hexdigest()}
    return {
        f"/channel/{SUBDIR}/{filename}": content,
        f"/channel/{SUBDIR}/repodata.json": json.dumps({"packages": {filename: record}}).encode(),
        "/channel/noarch/repodata.json": b'{"packages": {}}',
    }


class WithChannel(PublicIndex):
    """The public index, and a conda channel on a host of its own."""

    def handler(self) -> type[IndexHandler]:
        files = channel()

        class Handler(super().handler()):  # type: ignore[misc]
            def answer(self) -> None:
                if self.path in files and not self.fixture.is_stopped:
                    self.send(200, "application/octet-stream", files[self.path])
                else:
                    super().answer()

        return Handler


@dataclass
class Workspace:
    machine: Machine
    index: PublicIndex

    @property
    def folder(self) -> Path:
        return self.machine.project

    def run(self, *arguments: str, code: int | None = None) -> Done:
        return self.machine.dpip("run", "--", require("pixi"), *arguments, code=code)

    def installs(self, *arguments: str) -> set[str]:
        self.run("install", *arguments, code=0)
        infos = self.folder.glob(".pixi/envs/default/lib/*/site-packages/*.dist-info")
        return {path.stem for path in infos}

    def forget(self) -> None:
        """Remove the environment, and what pixi has cached from PyPI. Conda's packages stay."""
        shutil.rmtree(self.folder / ".pixi", ignore_errors=True)
        shutil.rmtree(self.folder.parent / "cache/uv-cache")


@pytest.fixture
def workspace(tmp_path: Path) -> Iterator[Workspace]:
    with WithChannel(folder=tmp_path, hosts=(*PublicIndex.hosts, CHANNEL, MAPPING)) as index:
        index.add("demo", wheel("demo", "1.0"), wheel("demo", "2.0"))
        machine = Machine.create(tmp_path, **index.variables, PIXI_CACHE_DIR=f"{tmp_path}/cache")
        machine.write({"pixi.toml": MANIFEST})
        yield Workspace(machine, index)
    machine.stop_node()


@pytest.mark.full
def test_the_lock_stays_as_it_is_and_installs_offline(workspace: Workspace) -> None:
    lock = workspace.folder / "pixi.lock"
    with FixtureIndex() as company:
        company.add("lamp", wheel("lamp", "1.0"))
        extra = f'lamp = {{ version = "*", index = "{company.url}" }}\n'
        (workspace.folder / "pixi.toml").write_text(MANIFEST + extra)
        workspace.machine.call(require("pixi"), "lock")
        expected = lock.read_text()
        # As for a colleague's lock, the node has seen no page before the files are requested.
        workspace.forget()
        assert workspace.installs("--locked") == {"demo-2.0", "lamp-1.0"}
        workspace.forget()
        lock.unlink()
        assert workspace.run("lock").returncode == 0
        assert lock.read_text() == expected
    workspace.index.stop()
    workspace.forget()
    assert workspace.installs() == {"demo-2.0", "lamp-1.0"}
    assert lock.read_text() == expected


@pytest.mark.full
def test_blocks_are_obeyed(workspace: Workspace) -> None:
    assert workspace.installs() == {"demo-2.0"}
    assert dpip("block", "demo==2.0", "--why", "steals").returncode == 0
    shutil.rmtree(workspace.folder / ".pixi")
    from_own_cache = workspace.run("install")
    assert from_own_cache.returncode != 0
    assert "has got a blocked release of demo" in from_own_cache.stderr

    workspace.forget()
    locked = workspace.run("install")
    assert locked.returncode != 0
    assert "steals" in locked.stderr
    # With rules, the requests for conda's packages end at the proxy too.
    shutil.rmtree(workspace.folder.parent / "cache")
    (workspace.folder / "pixi.lock").unlink()
    assert workspace.installs() == {"demo-1.0"}


@pytest.mark.full
def test_a_private_name_gets_into_no_lock_as_a_public_one(workspace: Workspace) -> None:
    with node(Path(os.environ["DPIP_HOME"]), port=0, **workspace.index.variables) as running:
        assert upload(running, token(running), wheel("acme", "1.0"))[0] == 200
        assert "'acme' is private" in workspace.run("add", "--pypi", "acme").stderr
        extra = f'acme = {{ version = "*", index = "{running.url}/private/" }}\n'
        (workspace.folder / "pixi.toml").write_text(MANIFEST + extra)
        assert workspace.installs() == {"acme-1.0", "demo-2.0"}
    assert workspace.index.count("/simple/acme") == 0


@pytest.mark.parametrize(
    ("command", "is_found"),
    [("pixi install -m app", True), ("pixi run python -m app.x", False), ("uv sync -m app", False)],
)
def test_the_indexes_of_a_manifest(tmp_path: Path, command: str, is_found: bool) -> None:
    (tmp_path / "app").mkdir()
    (tmp_path / "app/pyproject.toml").write_text("""
        [tool.pixi]
        workspace.pypi-options.index-url = "a"
        feature.gpu.pypi-options.extra-index-urls = ["b"]
        feature.gpu.target.linux-64.pypi-dependencies = { six = "*", lamp = { index = "c" } }
    """)
    indexes = PIXI_PROJECTS.possible(command_line(command.split(), tmp_path, {}))
    expected = {"a": True, "b": True, "c": False} if is_found else {}
    assert {index.url: index.for_all_names for index in indexes} == expected
