"""`dpip prefetch --build` runs the tool, and has the settings, for which the plan was made."""

from __future__ import annotations

import json
import os
import sys
import venv
from pathlib import Path

import pip
import pytest
from tests.features.prefetch.prefetching import BACKEND, PYTHON, add_source, prefetch, requirements
from tests.features.prefetch.several_indexes import Indexes
from tests.lib import programs
from tests.lib.nodes import dpip
from tests.lib.wheels import wheel

from dpip.base.system.places import PIP_FILE
from dpip.features.prefetch.concerns import Concern, ConcernKind
from dpip.features.prefetch.planning.plan import Plan
from dpip.features.prefetch.verdict import InstallFrom, Verdict, verdict_on

pytestmark = pytest.mark.full
APP = "[project]\nname = 'app'\nversion = '1.0'\ndependencies = ['desk']\n"


@pytest.fixture(autouse=True)
def with_uv(indexes: Indexes, monkeypatch: pytest.MonkeyPatch) -> None:
    folders = (Path(sys.executable).parent, programs.require("uv").parent, os.environ["PATH"])
    monkeypatch.setenv("PATH", os.pathsep.join(map(str, folders)))
    monkeypatch.setenv("UV_PYTHON_INSTALL_DIR", os.devnull)
    for name in ("PIP_INDEX_URL", "UV_DEFAULT_INDEX"):
        monkeypatch.setenv(name, indexes.main.url)


def test_a_plain_package_is_tried_with_pip_although_uv_is_installed(indexes: Indexes) -> None:
    made = wheel("app", "1.0", requires=["desk"])
    Path(made.filename).write_bytes(made.content)
    build = "[build-system]\nrequires = []\nbuild-backend = 'backend'\nbackend-path = ['.']"
    backend = f"{BACKEND}build_editable = build_wheel"
    indexes.write({"pyproject.toml": APP + build, "backend.py": backend})
    [answer] = prefetch(indexes.home, "--build")["projects"]
    assert answer["proved_by"] == ["pip install -e ."]


def test_only_a_current_trial_says_that_a_project_installs_offline(indexes: Indexes) -> None:
    def said(*options: str) -> str:
        done = dpip("prefetch", *options)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    indexes.write({"requirements.txt": "desk"})
    assert "installs offline" not in said()
    last_line = f"1 project: 1 stored for offline use with Python {PYTHON}; 1 installs offline"
    assert said("--build").splitlines()[-1] == last_line
    assert "it installs offline with `pip install -r requirements.txt`" in said("--check")
    indexes.write({"requirements.txt": "desk>1"})
    assert "installs offline" not in said("--check")
    indexes.write({"requirements.txt": "desk"})
    assert "--build" not in said("--check")
    indexes.main.add("desk", wheel("desk", "3.0"))
    indexes.main.switches.serial = 2000
    assert "installs offline" not in said()


def test_the_cause_below_an_error_of_uv_is_shown(indexes: Indexes) -> None:
    indexes.write({"pyproject.toml": f"{APP}[[tool.uv.index]]\nurl = 'EXTRA'"})
    indexes.extra.switches.hangs_up = True
    [answer] = prefetch(indexes.home, "--build", code=1, UV_HTTP_RETRIES="0")["projects"]
    [reason] = answer["unknown"]
    assert f"Failed to fetch: {indexes.extra.url}desk/: connection closed" in reason


@pytest.mark.parametrize("arguments", [(), ("--with", "desk")])
def test_a_name_on_an_index_of_uv_reaches_no_other(
    indexes: Indexes, arguments: tuple[str, ...]
) -> None:
    indexes.write({"requirements.txt": "" if arguments else "desk"})
    found = prefetch(indexes.home, "--build", *arguments, UV_INDEX=indexes.extra.url)
    assert found["projects"][0]["proved_by"][0].startswith("uv pip install")
    assert indexes.main.count("/simple/desk") == 0


def test_no_tool_is_tried_without_an_index_of_the_plan(indexes: Indexes) -> None:
    indexes.write({"requirements.txt": "lamp==1.0"})
    settings = {"UV_INDEX_STRATEGY": "first-index", "PIP_EXTRA_INDEX_URL": indexes.extra.url}
    [answer] = prefetch(indexes.home, "--build", code=1, **settings)["projects"]
    assert f"only pip's name {indexes.extra.url}" in answer["unknown"][0]
    assert indexes.main.count("/simple/lamp") == 0


def test_an_explicit_index_of_uv_does_not_stand_for_that_of_pip(indexes: Indexes) -> None:
    explicit = "[[tool.uv.index]]\nname = 'ours'\nurl = 'EXTRA'\nexplicit = true\n"
    sources = "[tool.uv.sources]\nother.index = 'ours'"
    indexes.write({"requirements.txt": "desk", "pyproject.toml": explicit + sources})
    arguments = ("--build", "requirements.txt")
    found = prefetch(indexes.home, *arguments, code=1, PIP_INDEX_URL=indexes.extra.url)
    assert f"only pip's name {indexes.extra.url}" in found["projects"][0]["unknown"][0]


def test_uv_is_not_tried_without_the_links_of_pip(indexes: Indexes) -> None:
    desk = wheel("desk", "1.0")
    indexes.write({"requirements.txt": "desk"})
    Path(desk.filename).write_bytes(desk.content)
    of_pip = {"PIP_NO_INDEX": "1", "PIP_FIND_LINKS": str(Path.cwd())}
    found = prefetch(indexes.home, "--build", code=1, UV_INDEX_STRATEGY="first-index", **of_pip)
    assert "only pip's name find-links" in found["projects"][0]["unknown"][0]
    assert indexes.main.count("/simple/desk") == 0


def test_a_trial_has_the_settings_of_the_active_environment(
    indexes: Indexes, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    venv.create(active := tmp_path / "active", symlinks=os.name != "nt")
    monkeypatch.delenv("PIP_CONFIG_FILE", raising=False)
    (active / PIP_FILE).write_text(f"[global]\nextra-index-url = {indexes.extra.url}")
    packages = next(active.rglob("site-packages"))
    (packages / "pip.pth").write_text(str(Path(pip.__file__).parents[1]))
    indexes.write({"requirements.txt": "lamp==1.0"})
    assert prefetch(indexes.home, "--build", VIRTUAL_ENV=str(active))["projects"][0]["proved_by"]


def test_a_trial_has_the_settings_of_uv_above_the_project(indexes: Indexes) -> None:
    indexes.write({"../uv.toml": "[[index]]\nurl = 'EXTRA'", "pyproject.toml": APP})
    assert prefetch(indexes.home, "--build")["projects"][0]["proved_by"]
    assert indexes.main.count("/simple/desk") == 0


def test_a_trial_installs_into_no_folder_of_the_user(indexes: Indexes, tmp_path: Path) -> None:
    indexes.write({"requirements.txt": "desk"})
    found = prefetch(indexes.home, "--build", code=1, PIP_TARGET=str(tmp_path / "libs"))
    assert "`target`" in found["projects"][0]["unknown"][0]
    assert not (tmp_path / "libs").exists()
    prefetch(indexes.home, "--build", PIP_USER="1")


def test_the_copy_has_the_included_files_without_a_repository(indexes: Indexes) -> None:
    indexes.write({"base.txt": "desk"})
    requirements(Path("docs"), "-r ../base.txt")
    assert prefetch(indexes.home, "--build")["projects"][0]["proved_by"]


def test_a_trial_of_pipenv_says_nothing_about_other_categories(
    indexes: Indexes, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", str(programs.require("pipenv").parent), prepend=os.pathsep)
    add_source(indexes.main)
    source = {"name": "main", "url": "MAIN", "verify_ssl": True}
    lock = {
        "_meta": {"hash": {"sha256": ""}, "pipfile-spec": 6, "requires": {}, "sources": [source]},
        "default": {"desk": {"version": "==1.0"}},
        "develop": {},
        "docs": {"source": {"version": "==1.0"}},
    }
    pipfile = "[[source]]\nname = 'main'\nurl = 'MAIN'\nverify_ssl = true\n[packages]\ndesk = '*'"
    indexes.write({"Pipfile": pipfile, "Pipfile.lock": json.dumps(lock)})
    [answer] = prefetch(indexes.home, "--build", code=1)["projects"]
    assert [each[:30] for each in answer["unknown"]] == ["the build of source-1.0.tar.gz"]


@pytest.mark.parametrize(
    "files",
    [
        {"requirements.txt": "desk", "uv.toml": "constraint-dependencies = ['desk<2']"},
        {"requirements.txt": "desk", "uv.toml": "find-links = ['wheels']"},
        {"requirements.txt": "--extra-index-url http://127.0.0.1:9/\n-i MAIN\ndesk"},
    ],
)
def test_a_trial_of_pip_settles_nothing_for_uv_pip(indexes: Indexes, files: dict[str, str]) -> None:
    indexes.write(files)
    [answer] = prefetch(indexes.home, "--build", code=1)["projects"]
    assert "--build has failed" not in str(answer)


def test_a_path_in_a_variable_starts_at_the_working_folder(indexes: Indexes) -> None:
    indexes.write({"limits.txt": "desk<2"})
    found = prefetch(
        indexes.home, "--build", requirements(Path("sub"), "desk"), PIP_CONSTRAINT="limits.txt"
    )
    assert found["projects"][0]["proved_by"]


def test_a_trial_that_has_not_seen_a_newer_release_proves_nothing() -> None:
    plan = Plan(proved_by="pip install .")
    assert verdict_on(plan, InstallFrom.THIS_HOME).proved_by
    newer = Concern(ConcernKind.OUTDATED_TRIAL, "the tool may now take lamp 2.0")
    assert verdict_on(plan.with_concerns([newer]), InstallFrom.THIS_HOME) == Verdict()
