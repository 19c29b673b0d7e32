"""The Python API: its names, its results, and the examples of its reference page."""

from __future__ import annotations

import ast
import hashlib
import json
import re
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.programs import ROOT
from tests.lib.wheels import wheel

import dpip
from dpip import api, settings
from dpip.__main__ import main
from dpip.base.system.processes import start_time
from dpip.client.node import on_demand, queries
from dpip.home import Home
from dpip.ipc.process import read_record

FLASK = wheel("flask", "3.0", requires=["click>=7", 'colorama ; sys_platform == "win32"'])
PAGE = (ROOT / "docs" / "reference" / "python-api.md").read_text("utf-8")
EXAMPLES = re.findall(r"```python\n(.*?)```", PAGE.partition("## Reference")[0], re.DOTALL)


@pytest.fixture
def index(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[FixtureIndex]:
    with FixtureIndex() as index:
        index.add("flask", FLASK)
        index.add("click", *(wheel("click", version) for version in ("7.0", "8.0", "9.0a1")))
        index.add("colorama", wheel("colorama", "0.4"))
        monkeypatch.chdir(tmp_path)
        monkeypatch.delenv("VIRTUAL_ENV", raising=False)
        monkeypatch.delenv("CONDA_PREFIX", raising=False)
        monkeypatch.setenv("DPIP_CACHE_DIR", str(tmp_path / "cache"))
        monkeypatch.setenv("DPIP_INDEX_URL", index.url)
        monkeypatch.setenv("DPIP_PORT", "0")
        yield index


def pins(resolution: dpip.Resolution) -> list[str]:
    return list(map(str, resolution))


def test_the_names_are_the_same_for_python_and_for_type_checkers() -> None:
    stub = ast.parse((ROOT / "src/dpip/__init__.pyi").read_text("utf-8")).body
    imported = [
        each.name for node in stub if isinstance(node, ast.ImportFrom) for each in node.names
    ]
    (listed,) = (node.value for node in stub if isinstance(node, ast.Assign))
    assert sorted(imported) == ast.literal_eval(listed) == dpip.__all__
    assert set(dpip.__all__) <= set(dir(dpip))
    assert all(getattr(dpip, name) is getattr(api, name) for name in dpip.__all__)


@pytest.mark.process
def test_importing_dpip_imports_nothing_else() -> None:
    code = "import sys; before = {*sys.modules}; import dpip; print({*sys.modules} - before)"
    assert subprocess.check_output([sys.executable, "-c", code], text=True) == "{'dpip'}\n"


def test_pins_are_those_of_the_command(
    index: FixtureIndex, capsys: pytest.CaptureFixture[str]
) -> None:
    found = dpip.resolve(["flask"], python="3.13", platform="windows")
    assert capsys.readouterr() == ("", "")
    assert pins(found) == ["click==8.0", "colorama==0.4", "flask==3.0"]
    assert found.packages[-1].sha256 == hashlib.sha256(FLASK.content).hexdigest()
    options = ["--python-version", "3.13", "--python-platform", "windows", "--format", "json"]
    assert main(["resolve", "flask", *options]) == 0
    assert [(x.name, x.url, x.filename, x.size, list(x.dependencies)) for x in found] == [
        (x["name"], x["url"], x["filename"], x.get("size"), x["requires"])
        for x in json.loads(capsys.readouterr().out)["packages"]
    ]


def test_options_choose_the_versions(index: FixtureIndex) -> None:
    Path("in.txt").write_text("click\n")
    Path("limits.txt").write_text("click<8\n")
    assert pins(dpip.resolve("click")) == ["click==8.0"]
    assert pins(dpip.resolve(["click"], prereleases=True)) == ["click==9.0a1"]
    assert pins(dpip.resolve(["click"], prefer="lowest")) == ["click==7.0"]
    limited = dpip.resolve(files=[Path("in.txt")], constraint_files=["limits.txt"])
    assert pins(limited) == ["click==7.0"]
    with pytest.raises(dpip.DpipError, match="prefer must be"):
        dpip.resolve(["click"], prefer="newest")  # type: ignore[arg-type]
    with pytest.raises(dpip.DpipError, match="not in the cache"):
        dpip.resolve(["flask"], offline=True)


def test_warnings_are_data(index: FixtureIndex, capsys: pytest.CaptureFixture[str]) -> None:
    index.add("old", wheel("old", "1.0", yanked="broken"))
    (warning,) = dpip.resolve(["old==1.0"]).warnings
    assert "broken" in warning
    assert capsys.readouterr() == ("", "")


def test_a_password_is_in_no_result(index: FixtureIndex) -> None:
    credentials = "//user:hunter2@"
    direct = dpip.resolve(["colorama"]).packages[0].url.replace("//", credentials)
    found = dpip.resolve(
        ["click", f"colorama @ {direct}"], index_url=index.url.replace("//", credentials)
    )
    assert [package.is_direct for package in found] == [False, True]
    assert "hunter2" not in f"{found!r} {found.packages!r}"


def test_a_conflict_is_an_error_with_its_explanation(index: FixtureIndex) -> None:
    index.add("click", wheel("click", "6.0"))
    with pytest.raises(dpip.ResolutionImpossible, match=r"click<7 \(the arguments\)") as raised:
        dpip.resolve(["flask", "click<7"])
    assert "flask" in raised.value.message
    assert "click" in raised.value.hint


def test_files_are_downloaded_and_verified(index: FixtureIndex) -> None:
    found, seen = dpip.resolve(["flask"], platform="linux"), []
    paths = dpip.download(found, "one", names=["Flask"], progress=lambda *two: seen.append(two))
    assert paths == {"flask": Path("one", FLASK.filename)}
    assert paths["flask"].read_bytes() == FLASK.content
    assert seen[-1] == (len(FLASK.content), len(FLASK.content))
    paths["flask"].write_bytes(b"damaged")
    assert list(dpip.download(found, "one")) == ["click", "flask"]
    assert paths["flask"].read_bytes() == FLASK.content
    with pytest.raises(dpip.DpipError, match="has no package colorama"):
        dpip.download(found, "one", names=["colorama"])


def test_threads_resolve_at_the_same_time(index: FixtureIndex) -> None:
    with ThreadPoolExecutor(4) as pool:
        results = pool.map(dpip.resolve, [["click<8"], ["click"]] * 4)
        assert list(map(pins, results)) == [["click==7.0"], ["click==8.0"]] * 4


@pytest.mark.process
def test_the_examples_run(index: FixtureIndex, capsys: pytest.CaptureFixture[str]) -> None:
    for example in EXAMPLES:
        exec(example, {})
    printed = capsys.readouterr().out
    assert "flask==3.0 http://" in printed
    assert "no solution found" in printed
    assert Path("requirements.txt").read_text() == "click==8.0\ncolorama==0.4\nflask==3.0\n"
    assert Path("wheels", FLASK.filename).read_bytes() == FLASK.content


@pytest.mark.process
def test_the_rules_of_the_home_apply(index: FixtureIndex) -> None:
    home = settings.find_home()
    assert main(["block", "click==8.0", "--why", "steals keys"]) == 0
    with on_demand.stopping_if_unused(home):
        found = dpip.resolve(["click"])
        assert pins(found) == ["click==7.0"]
        assert found.packages[0].url.startswith(index.url.removesuffix("simple/"))
        assert dpip.download(found, "wheels")["click"].is_file()
        with pytest.raises(dpip.ResolutionImpossible) as raised:
            dpip.resolve(["click==8.0"])
        assert "steals keys" in raised.value.hint
        assert queries.health(queries.running(home).url)
    assert read_record(home) is None


@pytest.mark.process
def test_a_node_that_others_use_keeps_running(index: FixtureIndex) -> None:
    loaded = settings.load()
    users = Home(loaded.home).node_users
    with subprocess.Popen([sys.executable, "-c", "input()"], stdin=subprocess.PIPE) as other:
        with on_demand.stopping_if_unused(loaded.home):
            node = on_demand.ensure_running(loaded)
            (users / f"{other.pid}.pid").write_text(start_time(other.pid) or "")
        assert [path.stem for path in users.glob("*.pid")] == [str(other.pid)]
        other.communicate(b"\n")
    assert queries.health(node.url)
