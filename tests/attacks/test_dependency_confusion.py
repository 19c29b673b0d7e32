"""A package name has one source: no build, cache or file name lets a stranger's package in."""

from __future__ import annotations

import io
import json
import tarfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import AnyNode, dpip, node
from tests.lib.uploading import token, upload
from tests.lib.wheels import Archive, wheel

pytestmark = pytest.mark.process

BACKEND = """
import os, zipfile

with open({log!r}, "a") as log:
    log.write({version!r} + "\\n")

def release():
    name, _, version = os.path.basename(os.getcwd()).rpartition("-")
    return name, version, f"Metadata-Version: 2.1\\nName: {{name}}\\nVersion: {{version}}\\n"

def prepare_metadata_for_build_wheel(directory, config_settings=None):
    name, version, metadata = release()
    folder = f"{{name}}-{{version}}.dist-info"
    os.makedirs(os.path.join(directory, folder))
    with open(os.path.join(directory, folder, "METADATA"), "w") as out:
        out.write(metadata)
    return folder

def build_wheel(directory, config_settings=None, metadata_directory=None):
    name, version, metadata = release()
    filename = f"{{name}}-{{version}}-py3-none-any.whl"
    with zipfile.ZipFile(os.path.join(directory, filename), "w") as wheel:
        wheel.writestr(f"{{name}}-{{version}}.dist-info/METADATA", metadata)
        wheel.writestr(f"{{name}}-{{version}}.dist-info/WHEEL", "Wheel-Version: 1.0\\n")
    return filename
"""


def source(name: str, *requires: str) -> Archive:
    """Return a source archive whose metadata takes a build."""
    folder = f"{name.replace('-', '_')}-1.0"
    members = {
        "PKG-INFO": f"Metadata-Version: 2.1\nName: {name}\nVersion: 1.0\n",
        "pyproject.toml": "[build-system]\n"
        f"requires = {json.dumps(requires)}\nbuild-backend = 'acme_buildtool'\n",
    }
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w:gz") as archive:
        for path, text in members.items():
            member = tarfile.TarInfo(f"{folder}/{path}")
            member.size = len(text.encode())
            archive.addfile(member, io.BytesIO(text.encode()))
    return Archive(f"{folder}.tar.gz", out.getvalue())


def build_tool(version: str, log: Path) -> Archive:
    """Return a build backend that notes its version in `log` where it runs."""
    code = BACKEND.format(log=str(log), version=version).encode()
    return wheel("acme-buildtool", version, files={"acme_buildtool/__init__.py": code})


@pytest.fixture
def upstream(tmp_path: Path) -> Iterator[FixtureIndex]:
    with FixtureIndex() as index:
        index.add("acme-buildtool", build_tool("99.0", tmp_path / "log"))
        index.add("acme-nested", wheel("acme-nested", "99.0"))
        yield index


@pytest.fixture
def running(tmp_path: Path, upstream: FixtureIndex) -> Iterator[AnyNode]:
    with node(tmp_path / "dpip-home", "--index-url", upstream.url) as process:
        yield process


@pytest.fixture
def private(running: AnyNode, tmp_path: Path) -> AnyNode:
    """Return the node with private packages that need builds, one within another."""
    names = ("acme-app", "acme-nested", "acme-simple", "acme-buildtool")
    secret = token(running, *(f"--project={name}" for name in names))
    for archive in (
        source("acme-app", "acme-nested", "acme-buildtool"),
        source("acme-nested", "acme-buildtool"),
        source("acme-simple", "acme-buildtool"),
        build_tool("1.0", tmp_path / "log"),
    ):
        assert upload(running, secret, archive)[0] == 200
    return running


def resolve(tmp_path: Path, *argv: str) -> tuple[int, str, str]:
    done = dpip("resolve", *argv, DPIP_CACHE_DIR=str(tmp_path / "cache"))
    return done.returncode, done.stdout, done.stderr


def asked_for(index: FixtureIndex, part: str) -> list[str]:
    return [seen.path for seen in index.requests if part in seen.path.replace("_", "-").lower()]


@pytest.mark.promise(name="private-names")
def test_builds_take_their_requirements_from_the_node(
    private: AnyNode, upstream: FixtureIndex, tmp_path: Path
) -> None:
    for argv in (["acme-simple"], ["acme-app"], ["acme-app", "-i", private.simple]):
        code, out, err = resolve(tmp_path, *argv, "--no-cache")
        assert code == 0, err
        assert out.startswith(f"{argv[0]}==1.0")
        assert set((tmp_path / "log").read_text().split()) == {"1.0"}
        assert asked_for(upstream, "acme") == []


@pytest.mark.promise(name="private-names")
def test_without_a_running_node_a_private_name_is_asked_for_nowhere(
    upstream: FixtureIndex, tmp_path: Path
) -> None:
    upstream.add("corp-tool", wheel("corp-tool", "99.0"))
    upstream.add("public", wheel("public", "1.0", requires=["corp-tool"]), wheel("public", "0.9"))
    upstream.switches.max_age = 600
    environ = {"DPIP_INDEX_URL": upstream.url, "DPIP_CACHE_DIR": str(tmp_path / "cache")}
    # The resolver's own cache gets the stranger's page.
    assert "corp-tool==99.0" in dpip("resolve", "public", **environ).stdout
    assert dpip("rules", "route", "set", "corp-*", "private").returncode == 0
    upstream.requests.clear()
    for argv in ([], ["--offline"]):
        refused = dpip("resolve", "corp-tool", *argv, DPIP_PORT="0", **environ)
        assert (refused.returncode, refused.stdout) == (1, "")
        assert "is a private name here" in refused.stderr
    found = dpip("resolve", "public", DPIP_PORT="0", **environ)
    assert found.stdout.startswith("public==0.9"), found.stderr
    assert asked_for(upstream, "corp") == []
    assert dpip("rules", "route", "set", "public", "private").returncode == 0
    upstream.requests.clear()
    again = dpip("resolve", "public", DPIP_PORT="0", **environ)
    assert (again.returncode, again.stdout, upstream.requests) == (1, "", [])
    assert dpip("node", "stop").returncode == 0


@pytest.mark.promise(name="private-names")
@pytest.mark.parametrize("named_in", ["option", "requirements.txt", "pyproject.toml"])
def test_routes_hold_for_a_resolve_that_names_the_public_index(
    running: AnyNode, upstream: FixtureIndex, tmp_path: Path, named_in: str
) -> None:
    upstream.add("corp-tool", wheel("corp-tool", "99.0"))
    assert dpip("rules", "route", "set", "corp-*", "private").returncode == 0
    (tmp_path / "requirements.txt").write_text(f"--index-url {upstream.url}\ncorp-tool\n")
    (tmp_path / "pyproject.toml").write_text(
        '[project]\nname = "app"\nversion = "1"\ndependencies = ["corp-tool"]\n'
        f'[[tool.uv.index]]\nurl = "{upstream.url}"\ndefault = true\n'
    )
    argv = ["-r", str(tmp_path / named_in)]
    argv = ["-i", upstream.url, "corp-tool"] if named_in == "option" else argv
    assert resolve(tmp_path, *argv)[:2] == (1, "")
    assert upload(running, token(running), wheel("corp-tool", "1.0"))[0] == 200
    code, out, err = resolve(tmp_path, *argv)
    assert (code, versions(out)) == (0, ["corp-tool==1.0"]), err
    assert asked_for(upstream, "corp") == []


@pytest.mark.promise(name="private-names")
def test_files_of_one_name_have_their_own_requirements(
    running: AnyNode, upstream: FixtureIndex, tmp_path: Path
) -> None:
    upstream.add("twin", wheel("twin", "1.0", requires=["stray"]))
    upstream.add("stray", wheel("stray", "1.0"))
    for argv in ([], ["-i", running.simple]):
        code, out, err = resolve(tmp_path, "twin", *argv)
        assert (code, versions(out)) == (0, ["stray==1.0", "twin==1.0"]), err
    assert dpip("rules", "route", "set", "twin", "private").returncode == 0
    secret = token(running)
    assert upload(running, secret, wheel("fresh", "1.0"))[0] == 200
    assert upload(running, secret, wheel("twin", "1.0", requires=["fresh"]))[0] == 200
    for argv in ([], ["-i", running.simple], ["-i", running.simple, "--no-cache"]):
        code, out, err = resolve(tmp_path, "twin", *argv)
        assert (code, versions(out)) == (0, ["fresh==1.0", "twin==1.0"]), err


@pytest.mark.promise(name="uploads")
def test_an_upload_does_not_take_over_a_public_project(
    running: AnyNode, upstream: FixtureIndex, tmp_path: Path
) -> None:
    for name in ("beta", "gamma"):
        upstream.add(name, wheel(name, "1.0"))
        assert resolve(tmp_path, name)[1].startswith(f"{name}==1.0")
    upstream.requests.clear()
    secret = token(running)
    assert upload(running, secret, wheel("new", "1.0"))[0] == 200
    status, text = upload(running, secret, wheel("Beta", "2.0"))
    assert status == 403
    assert "`dpip rules route set beta private`" in text
    assert "`--project beta`" in text
    assert resolve(tmp_path, "beta")[1].startswith("beta==1.0")
    assert dpip("rules", "route", "set", "beta", "private").returncode == 0
    assert upload(running, secret, wheel("beta", "2.0"))[0] == 200
    assert upload(running, token(running, "--project", "gamma"), wheel("gamma", "2.0"))[0] == 200
    assert upload(running, secret, wheel("gamma", "2.1"))[0] == 200, "it is private by now"
    assert resolve(tmp_path, "beta")[1].startswith("beta==2.0")
    assert resolve(tmp_path, "gamma")[1].startswith("gamma==2.1")
    assert asked_for(upstream, "new") == []


@pytest.mark.promise(name="private-names")
def test_uploaded_release_is_resolved_at_once(running: AnyNode, tmp_path: Path) -> None:
    secret = token(running)
    for minor in range(3):
        assert upload(running, secret, wheel("acme", f"1.{minor}"))[0] == 200
        for argv in (["acme"], [f"acme>=0.{minor}"], ["acme", "-i", running.simple]):
            assert resolve(tmp_path, *argv)[1].startswith(f"acme==1.{minor}")


def versions(lock: str) -> list[str]:
    return sorted(line.split()[0] for line in lock.splitlines() if "==" in line)
