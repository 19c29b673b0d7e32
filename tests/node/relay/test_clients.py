"""Lock files just work: package tools get everything from the node, and locks do not notice."""

from __future__ import annotations

import os
import sys
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest
from pip._internal.models.index import PyPI
from tests.lib import programs
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node
from tests.lib.uploading import token, upload
from tests.lib.warm_start import DPIP
from tests.lib.wheels import sdist, wheel
from tests.node.relay.locking_tools import PYPROJECT, TOOLS, GitProject

from dpip.client.setup.setup import uv_values
from dpip.store.catalog.catalog import Catalog

pytestmark = pytest.mark.process

PIP = (sys.executable, "-m", "pip")


@pytest.mark.full_except("uv")
@pytest.mark.timeout(600)
@pytest.mark.parametrize("name", TOOLS)
def test_a_lock_stays_as_it_is_and_installs_without_the_index(name: str, place: GitProject) -> None:
    tool = TOOLS[name]
    program = PIP if name == "pip" else (str(programs.require(name)),)
    # The public index sorts this, and removes the spaces.
    newest = wheel("demo", "1.1", requires=["needed>=2"], requires_python=">=2.7, <4")
    place.index.projects["demo"][-1] = replace(newest, requires_python="<4,>=2.7")
    if name == "pipenv":
        (place.folder / "Pipfile").write_text('[packages]\ndemo = "*"\n')
    place.run(*program, *tool.lock)
    expected = (place.folder / tool.file).read_text()
    assert place.changes()

    through_node = (*DPIP, "run", "--", *program)
    (place.folder / tool.file).unlink()
    place.run(*through_node, *tool.lock, cache="other")
    assert (place.folder / tool.file).read_text() == expected
    place.run(*through_node, *tool.installs[0], cache="other")
    assert not place.changes()

    with closing(Catalog(Path(os.environ["DPIP_HOME"], "cache.db"))) as catalog:
        stored = {archive.filename for archive in catalog.archives()}
    assert {"demo-1.1-py3-none-any.whl", "needed-2.0-py3-none-any.whl"} <= stored
    place.index.stop()
    for number, argv in enumerate(tool.installs):
        place.run("rm", "-rf", ".venv", "out")
        place.run(*through_node, *argv, cache=f"empty{number}")
    assert not place.changes()


@pytest.mark.promise(name="private-names")
def test_a_private_name_gets_into_no_lock(place: GitProject) -> None:
    uv = str(programs.require("uv"))
    lock = (*DPIP, "run", "--", uv, "lock")
    private = wheel("demo", "0.1")
    with node(Path(os.environ["DPIP_HOME"]), port=0, **place.index.variables) as running:
        assert upload(running, token(running, "--project", "demo"), private)[0] == 200
        with pytest.raises(AssertionError, match="403 Forbidden"):
            place.run(*lock)
        download = (*DPIP, "download", "demo", "-d", "out")
        with pytest.raises(AssertionError, match="No matching distribution"):
            place.run(*download, PIP_USER_AGENT_USER_DATA="pipenv")
        place.run(*download)
        assert [path.name for path in (place.folder / "out").iterdir()] == [private.filename]
        with (place.folder / "pyproject.toml").open("a") as project:
            project.write(
                f'[[tool.uv.index]]\nname = "node"\nurl = "{running.simple}"\nexplicit = true\n'
                '[tool.uv.sources]\ndemo = { index = "node" }\n'
            )
        place.run(*lock)
    assert f'registry = "{running.simple}"' in (place.folder / "uv.lock").read_text()
    assert place.index.count("/simple/demo") == 0


def test_uv_uses_a_node_as_proxy_index(place: GitProject) -> None:
    uv = str(programs.require("uv"))
    place.run(uv, "lock")
    expected = (place.folder / "uv.lock").read_text()
    with node(Path(os.environ["DPIP_HOME"]), port=0, **place.index.variables) as running:
        place.index.requests.clear()
        base = f"{running.url}/upstream"
        variables = {
            "UV_PREVIEW_FEATURES": "proxy-index",
            "UV_PROXY_INDEX": f"node={base}/{PyPI.netloc}/simple/",
            "UV_PROXY_INDEX_NODE_PROXY_FOR": PyPI.simple_url,
            "UV_PROXY_INDEX_NODE_ARTIFACT_BASE_URL": f"{base}/{PyPI.file_storage_domain}/packages/",
            "HTTPS_PROXY": "http://127.0.0.1:9",
            "https_proxy": "http://127.0.0.1:9",
        }
        (place.folder / "uv.lock").unlink()
        place.run(uv, "lock", cache="other", **variables)
        assert (place.folder / "uv.lock").read_text() == expected
        place.run(uv, "sync", "--frozen", cache="third", **variables)
        assert place.index.requests


def test_plain_uv_and_a_mirror_with_paths_of_its_own(place: GitProject) -> None:
    uv = str(programs.require("uv"))
    with FixtureIndex() as mirror:
        mirror.add("mirrored", wheel("mirrored", "1.0+own"))
        with node(Path(os.environ["DPIP_HOME"]), "--index-url", mirror.url, port=0) as running:
            values = uv_values(running.url, "user", {})
            settings = "".join(f"{name} = {value}\n" for name, value in values.items())
            (place.folder / "uv.toml").write_text(settings)
            said = place.run(uv, "pip", "install", "--target", "out", "mirrored")
            assert "mirrored==1.0+own" in said

            project = PYPROJECT.replace("demo", "mirrored")
            (place.folder / "pyproject.toml").write_text(project)
            with pytest.raises(AssertionError, match=r"has other paths; .* name upstream as"):
                place.run(uv, "lock", UV_NO_WRAP="1")
            assert not (place.folder / "uv.lock").exists()
            # The settings of `dpip setup` are in the user's file.
            (folder := place.folder.parent / "config" / "uv").mkdir(parents=True)
            (place.folder / "uv.toml").rename(folder / "uv.toml")
            index = f'[[tool.uv.index]]\nurl = "{mirror.url}"\ndefault = true\n'
            (place.folder / "pyproject.toml").write_text(project + index)
            through_node = (*DPIP, "run", "--", uv)
            place.run(*through_node, "lock", XDG_CONFIG_HOME=str(folder.parent))
            assert f'registry = "{mirror.url}"' in (place.folder / "uv.lock").read_text()


@pytest.mark.full
@pytest.mark.timeout(300)
def test_hatch_creates_its_environment_without_the_index(place: GitProject) -> None:
    (place.folder / "hatch.toml").write_text(
        '[envs.default]\npath = ".venv"\ninstaller = "uv"\ndetached = true\n'
        'dependencies = ["demo"]\n'
    )
    hatch = (*DPIP, "run", "--", str(programs.require("hatch")))
    place.run(*hatch, "run", "python", "-c", "import demo, needed", UV_PYTHON="")
    place.index.stop()
    place.run("rm", "-rf", ".venv", ".local")
    place.run(*hatch, "run", "python", "-c", "import demo, needed", cache="empty", UV_PYTHON="")


@pytest.mark.full_except("uv")
@pytest.mark.timeout(600)
@pytest.mark.parametrize("name", ["uv", "poetry", "pdm"])
def test_a_lock_made_during_an_outage_has_the_files_of_all_platforms(
    name: str, place: GitProject
) -> None:
    tool, program = TOOLS[name], str(programs.require(name))
    for position, platform in ((0, "win32"), (9, "win_amd64")):
        other = wheel("needed", "2.0", files={platform: b""})
        other = replace(other, filename=f"needed-2.0-py3-none-{platform}.whl")
        place.index.projects["needed"].insert(position, other)
    place.index.add("demo", wheel("demo", "1.2", requires=["needed", "winonly; os_name == 'nt'"]))
    for number, platform in enumerate(("win32", "win_amd64", "win_arm64")):
        # The metadata of one release may differ in details.
        other = wheel("winonly", "1.0", requires_python=">=" + " " * number + "2")
        other = replace(other, requires_python=">=2")
        place.index.add("winonly", replace(other, filename=f"winonly-1.0-py3-none-{platform}.whl"))
    place.run(program, *tool.lock)
    expected = (place.folder / tool.file).read_text()
    assert "winonly" in expected
    place.index.add("needed", wheel("needed", "3.0"))
    place.index.add("winonly", wheel("winonly", "2.0"))
    assert "Downloaded 2 files" in place.run(*DPIP, "prefetch")
    dpip("node", "stop")
    (place.folder / tool.file).unlink()
    through_node = (*DPIP, "run", "--", program)
    place.run(*through_node, *tool.lock, cache="empty", DPIP_OFFLINE="1")
    assert (place.folder / tool.file).read_text() == expected


@pytest.mark.full
def test_an_upgrade_during_an_outage_keeps_the_releases_for_older_pythons(
    place: GitProject,
) -> None:
    uv = str(programs.require("uv"))
    place.index.add("needed", wheel("needed", "3.0", requires_python=">=3.11"))
    place.run(uv, "lock")
    expected = (place.folder / "uv.lock").read_text()
    assert expected.count('\nname = "needed"') == 2
    place.run(*DPIP, "prefetch")
    dpip("node", "stop")
    place.run(*DPIP, "run", uv, "lock", "--upgrade", DPIP_OFFLINE="1")
    assert (place.folder / "uv.lock").read_text() == expected


def test_uv_takes_the_stored_release_right_after_the_network_is_gone(place: GitProject) -> None:
    uv = (*DPIP, "run", str(programs.require("uv")))
    place.run(*uv, "pip", "install", "--target", "before", "needed==1.0")
    place.index.stop()
    assert "needed==1.0" in place.run(*uv, "pip", "install", "--target", "after", "needed")


@pytest.mark.full
def test_pip_keeps_no_page_that_an_offline_node_cannot_serve(place: GitProject) -> None:
    download = (*DPIP, "download", "--use-pip", "-d", "out")
    place.run(*download, "needed==1.0")
    dpip("node", "stop")
    assert "needed-1.0" in place.run(*download, "needed", DPIP_OFFLINE="1")


def test_pip_does_not_take_a_private_name_from_its_cache(place: GitProject) -> None:
    place.index.switches.max_age = 600
    place.run(*PIP, "download", "needed", "-d", "out")
    assert dpip("rules", "route", "set", "needed", "private").returncode == 0
    with pytest.raises(AssertionError, match="No matching distribution"):
        place.run(*DPIP, "download", "--use-pip", "needed", "-d", "out")


def test_uv_does_not_take_a_private_name_from_its_cache(place: GitProject) -> None:
    place.index.switches.max_age = 600
    install = (str(programs.require("uv")), "pip", "install", "needed", "--target")
    place.run(*install, "before")
    assert dpip("rules", "route", "set", "needed", "private").returncode == 0
    with pytest.raises(AssertionError, match="is a private name"):
        place.run(*DPIP, "run", *install, "after")


def test_prefetch_includes_the_builds_of_a_lock(place: GitProject) -> None:
    place.index.add("old", sdist("old", "1.0"))
    for name in ("setuptools", "wheel", "poetry-core"):
        place.index.add(name, wheel(name, "99"))
    (place.folder / "poetry.lock").write_text('[[package]]\nname = "old"\nversion = "1.0"\n')
    prefetch = (*DPIP, "prefetch", "--json")
    assert "setuptools-99" in place.run(*prefetch)
    build = (
        '[build-system]\nrequires = ["poetry-core"]\nbuild-backend = "poetry.core.masonry.api"\n'
    )
    (place.folder / "pyproject.toml").write_text(PYPROJECT.partition("[tool")[0] + build)
    assert "poetry_core-99" in place.run(*prefetch)


@pytest.mark.full
def test_prefetch_for_uv_uses_the_public_index_beside_the_mirror_of_pip(place: GitProject) -> None:
    uv, command = str(programs.require("uv")), DPIP
    (place.folder / "pyproject.toml").write_text(
        '[project]\nname = "a"\nversion = "0"\ndependencies = ["needed"]\n'
    )
    with FixtureIndex() as mirror:
        mirror.add("needed", wheel("needed", "2.0"))
        (place.folder / "pip.conf").write_text(f"[global]\nindex-url = {mirror.url}\n")
        more = {"PIP_CONFIG_FILE": str(place.folder / "pip.conf")}
        place.run(*command, "download", "needed", "-d", "out", **more)
        with pytest.raises(AssertionError, match="needed is not stored"):
            place.run(*command, "prefetch", "--check", **more)
        assert "1 project: 1 stored" in place.run(*command, "prefetch", **more)
    place.index.stop()
    assert "needed==2.0" in place.run(*command, "run", uv, "sync", cache="empty", **more)


def test_the_second_run_of_prefetch_build_reaches_no_host(place: GitProject) -> None:
    path = f"{programs.require('uv').parent}{os.pathsep}{os.environ['PATH']}"
    (place.folder / "pyproject.toml").write_text(PYPROJECT.partition("[tool")[0])
    printed = place.run(*DPIP, "prefetch", "--build", PATH=path)
    assert "it installs offline with `uv sync --all-packages" in printed
    assert {each.name for each in place.folder.iterdir()} == {
        ".git",
        ".gitignore",
        "pyproject.toml",
    }
    asked = [each for each in place.index.requests if each.path.endswith("/simple/demo/")]
    assert sum(each.headers.get("user-agent", "").startswith("uv/") for each in asked) == 1
