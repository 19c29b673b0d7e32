"""Python itself crosses the gap.

uv and the interpreter are real, but the host is an imitation. It serves a Python of the peers under
the URL that uv has for the real archive. Its hash differs, so uv gets a list of downloads with it.
"""

from __future__ import annotations

import hashlib
import json
import re
import subprocess
import tarfile
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import unquote

import pytest
from tests.air_gap.projects import SOURCES, project
from tests.air_gap.world import AirGap, AirGapMachine, follow_advice
from tests.lib import programs
from tests.lib.network import FORGE, PYTHONS, Request, Response
from tests.lib.wheels import tar_bytes
from tests.parity.tools import program_of

pytestmark = [pytest.mark.process, pytest.mark.timeout(600)]
_NOT_NEEDED = {"__pycache__", "test", "site-packages", "idlelib", "ensurepip"}


@dataclass
class Download:
    """An archive of Python 3.13, and the row for it in the list of uv."""

    content: bytes
    row: dict[str, Any]


@pytest.fixture(scope="module")
def download(tmp_path_factory: pytest.TempPathFactory) -> Download:
    prefix = programs.require("python-3.13", "python-3.13/bin/python3.13").parents[1]
    path = tmp_path_factory.mktemp("python") / "python.tar.gz"

    def needed(entry: tarfile.TarInfo) -> tarfile.TarInfo | None:
        return None if Path(entry.name).name in _NOT_NEEDED or entry.name.endswith(".a") else entry

    with tarfile.open(path, "w:gz", compresslevel=0) as archive:
        for pattern in (
            "bin/python",
            "bin/python3",
            "bin/python3.13",
            "lib/python3.13",
            "lib/libz.*",
        ):
            for each in prefix.glob(pattern):
                archive.add(each, "python" / each.relative_to(prefix), filter=needed)
    command = [str(program_of("uv")), "python", "list", "--only-downloads", "--output-format=json"]
    listed = json.loads(subprocess.check_output([*command, "--no-cache", "cpython@3.13"]))[0]
    content = path.read_bytes()
    row = {key: listed[key] for key in ("os", "libc")} | listed["version_parts"]
    # uv's list has the URLs of GitHub, which it replaces by those of its own host or of a mirror.
    row["url"] = listed["url"].replace(f"{PYTHONS}/github", f"{FORGE}/astral-sh")
    row |= {"name": "cpython", "arch": {"family": listed["arch"], "variant": None}}
    return Download(content, row | {"sha256": hashlib.sha256(content).hexdigest()})


def any_archive(request: Request) -> Response:
    return Response(200, tar_bytes({"python/URL": request.path.encode()}))


def serve(world: AirGap, download: Download, *machines: AirGapMachine) -> None:
    end = unquote(download.row["url"]).partition("/astral-sh")[2]
    world.network.hosts[PYTHONS] = lambda request: (
        Response(200, download.content) if unquote(request.path).endswith(end) else Response(404)
    )
    (listing := world.folder / "downloads.json").write_text(json.dumps({"only": download.row}))
    for machine in machines:
        machine.environ["UV_PYTHON_DOWNLOADS_JSON_URL"] = str(listing)
        # The machine that runs the tests may have a Python 3.13 of its own.
        machine.environ["UV_MANAGED_PYTHON"] = "1"


@pytest.mark.full
def test_a_missing_python_comes_with_the_advised_snapshot(
    world: AirGap, download: Download
) -> None:
    connected, closed = world.connected("connected"), world.closed("closed")
    connected.write(project("uv", SOURCES["PyPI"]))
    connected.run("uv lock; echo 3.13 > .python-version")
    serve(world, download, connected, closed)
    assert "add --with-python" in connected.run("dpip snapshot create -o ../../a.car")
    closed.write(connected.files() | {".python-version": "3.13"})
    closed.run("dpip snapshot use ../../a.car")
    output = closed.run("dpip run -- uv sync --locked", fails=True)
    assert re.search(r"not available offline: Python 3\.13\.\d+ itself", output)
    follow_advice(output, connected, closed)
    closed.run("dpip run -- uv sync --locked")
    prefix = closed.run("python -c 'import desk, sys; print(sys.base_prefix)'")
    assert prefix.startswith(f"{closed.home}/.local/share/uv/python/cpython-3.13")
    assert "warning" not in connected.run("dpip snapshot show ../../advised.car")


@pytest.mark.full
def test_uv_installs_it_from_a_wheelhouse(world: AirGap, download: Download) -> None:
    connected, closed = world.connected("connected"), world.without_dpip("closed")
    serve(world, download, connected, closed)
    connected.write({"requirements.txt": "desk"})
    create = "dpip snapshot create --format wheelhouse -o '../../a house' --with-python"
    [made] = re.findall("(?m)^{.*", connected.run(f"{create} --python 3.13 --json"))
    (closed.home / "bin").mkdir()
    (closed.home / "bin/uv").symlink_to(program_of("uv"))
    closed.environ["PATH"] += f":{closed.home}/bin"
    closed.run(json.loads(made)["python_command"])
    closed.run(
        f"uv venv --clear --python 3.13; {json.loads(made)['requirements'][0]['uv_command']}"
    )
    assert "3.13" in closed.run("python -c 'import desk, sys; print(sys.version)'")
    assert "uv has no download of Python 3.13 for Windows" in connected.run(
        f"{create} --python 3.13 --platform windows", fails=True
    )


@pytest.mark.full
def test_uv_refuses_a_forged_one(world: AirGap, download: Download) -> None:
    connected, closed = world.connected("connected"), world.closed("closed")
    serve(world, Download(download.content + b"\0", download.row), connected, closed)
    connected.run("dpip snapshot create --with-python --python 3.13 -o ../../a.car")
    [install] = re.findall("`(dpip run .*)`", closed.run("dpip snapshot use ../../a.car"))
    assert "Hash mismatch" in closed.run(install, fails=True)


@pytest.mark.full
def test_a_python_that_cannot_be_downloaded_is_no_package_to_exclude(world: AirGap) -> None:
    world.network.hosts[PYTHONS] = lambda _request: Response(404)
    connected = world.connected("connected")
    connected.write({"requirements.txt": "desk"})
    output = connected.run("dpip snapshot create --with-python --python 3.13 -o a.car", fails=True)
    assert "without --with-python" in output
    assert "--exclude" not in output


@pytest.mark.full
def test_each_version_and_platform_gets_the_archive_that_uv_names(world: AirGap) -> None:
    world.network.hosts[PYTHONS] = any_archive
    connected = world.connected("connected")
    triples = ["aarch64-apple-darwin", "x86_64-pc-windows-msvc"]
    triples += ["aarch64-unknown-linux-gnu", "x86_64-unknown-linux-musl"]
    connected.write({"requirements.txt": "desk", ".python-version": "3.12.11"})
    options = "--python 3.12 --python 3.13.5" + "".join(f" --platform {x}" for x in triples)
    connected.run(f"dpip snapshot create --format wheelhouse -o house --with-python {options}")
    found = re.findall(r"cpython-([\d.]+)\+\d+-(.*)-install", connected.run("ls house/python/*"))
    assert set(found) == {(version, x) for version in ("3.12.11", "3.13.5") for x in triples}


@pytest.mark.full
@pytest.mark.parametrize(
    ("allowed", "variables"),
    [("==3.12.4", ""), (">=3.12,<3.12.5", ""), (">=3", "UV_PYTHON=3.12.4")],
)
def test_it_is_a_release_that_the_project_accepts(
    world: AirGap, allowed: str, variables: str
) -> None:
    world.network.hosts[PYTHONS] = any_archive
    connected = world.connected("connected")
    text = f"[project]\nname = 'a'\nversion = '1'\nrequires-python = '{allowed}'\n"
    connected.write({"pyproject.toml": f"{text}dependencies = ['desk']\n[tool.uv]\n"})
    connected.run("rm -r .venv")
    connected.run(f"{variables} dpip snapshot create --format wheelhouse -o house --with-python")
    assert re.findall(r"cpython-([\d.]+)", connected.run("ls house/python/*")) == ["3.12.4"]
