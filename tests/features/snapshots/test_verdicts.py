"""Which releases a wheelhouse pins, and what `create` says when it cannot know."""

from __future__ import annotations

import hashlib
import re
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from urllib.parse import urljoin

import pytest
from tests.air_gap.random_cases import source_archive
from tests.features.prefetch.reading.first_step import read
from tests.lib.fixture_index import FixtureIndex
from tests.lib.machine import Machine
from tests.lib.nodes import dpip, node
from tests.lib.timeouts import expiring
from tests.lib.wheels import wheel

from dpip.features.prefetch.platforms import platform_of
from dpip.features.prefetch.recordings import (
    RecordedFile,
    Recording,
    Trial,
    TriedPackage,
    save_recording,
)
from dpip.features.prefetch.stored.index import NODE_INDEX

pytestmark = pytest.mark.process
POETRY = "[tool.poetry]\npackage-mode = false\n[tool.poetry.dependencies]\nlamp = '*'\n"
APP = "[project]\nname = 'a'\ndependencies = ['lamp']\n"
LOCKED = "[[package]]\nname = 'lamp'\nversion = '1.0'\n"


@pytest.fixture(autouse=True)
def index(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[FixtureIndex]:
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")
    monkeypatch.setenv("DPIP_HOME", str(tmp_path / "home"))
    with (
        FixtureIndex() as index,
        node(tmp_path / "home", "--index-url", index.url, **expiring(confirmed_page=0)),
    ):
        index.add("lamp", wheel("lamp", "1.0"), wheel("lamp", "2.0", requires_python=">=3.9.2"))
        yield index


def create(*arguments: str, code: int = 0, **environ: str) -> str:
    command = ("snapshot", "create", "--format", "wheelhouse", "-o", "house")
    done = dpip(*command, *arguments, **environ)
    assert done.returncode == code, done.stderr
    return done.stderr + done.stdout


def pins(name: str = "requirements.txt") -> list[str]:
    return re.findall(r"(?m)^\S+==\S+", Path("house", name).read_text())


def test_hidden_dependencies_get_no_line_and_fail_if_they_were_asked_for() -> None:
    Path("pyproject.toml").write_text(POETRY)
    said = create(code=1)
    assert "run `poetry lock`" in said
    assert "--exclude" not in said
    create("pyproject.toml", "--with", "lamp", code=1)
    assert not Path("house").exists()
    said = create("--with", "lamp", code=1)
    assert "warning: packages are missing" in said
    assert "pyproject.toml: missing for Python" in said
    assert re.findall(r"-r house/(.*)", said) == ["requirements-with-lamp.txt"]
    Path("docs").mkdir()
    Path("docs/requirements.txt").write_text("lamp")
    assert re.findall(r"-r house/(.*)", create(code=1)) == ["requirements-docs.txt"]


def test_a_yanked_release_that_another_file_could_get_is_refused(index: FixtureIndex) -> None:
    index.add("lamp", replace(wheel("lamp", "3.0"), yanked="broken"))
    for name, line in {"any": "lamp", "pinned": "lamp==3.0", "safe": "lamp!=3.0"}.items():
        Path(f"requirements-{name}.txt").write_text(line)
    said = dpip("snapshot", "create", "-o", "a.car").stderr
    assert re.findall(r"may take it for (\S+)", said) == ["requirements-any.txt"]
    assert not Path("a.car").exists()
    Path("requirements-any.txt").write_text("lamp!=3.0")
    assert dpip("snapshot", "create", "-o", "a.car").returncode == 0


@pytest.mark.parametrize("source", ["index", "URL"])
def test_so_is_a_release_from_another_source(source: str) -> None:
    with FixtureIndex() as other:
        other.add("lamp", fork := wheel("lamp", "2.0+cpu"))
        link = f"{other.origin}/packages/{fork.filename}"
        of_fork = f"--extra-index-url {other.url}\nlamp" if source == "index" else f"lamp @ {link}"
        lines = {"any": "lamp==2.0", "fork": of_fork, "old": "lamp<2", "safe": "lamp!=2.0+cpu"}
        for name, line in lines.items():
            Path(f"requirements-{name}.txt").write_text(line)
        said = dpip("snapshot", "create", "-o", "a.car", "--include-private").stderr
    assert re.findall(r"may take it for (\S+)", said) == ["requirements-any.txt"], said
    assert not Path("a.car").exists()


def test_a_newer_release_from_the_same_index_is_no_doubt(index: FixtureIndex) -> None:
    index.add("desk", wheel("desk", "1.0", requires=["lamp<2"]))
    Path("requirements.txt").write_text("desk")
    assert "1 project: 1 stored" in dpip("snapshot", "create", "--with", "lamp").stderr


def test_pip_takes_a_yanked_release_only_if_something_pins_it(index: FixtureIndex) -> None:
    index.add("lamp", replace(wheel("lamp", "3.0"), yanked="broken"))
    for version, lamp in {"1.0": "lamp", "2.0": "lamp==3.0", "3.0": "lamp>=3"}.items():
        index.add("desk", wheel("desk", version, requires=[lamp]))
    Path("requirements.txt").write_text("desk")
    assert "note: it has the yanked release lamp 3.0: broken\n" in create()
    assert pins() == ["desk==2.0", "lamp==3.0"]
    Path("requirements.txt").write_text("desk!=2.0")
    assert "yanked release" not in create()
    assert pins() == ["desk==1.0", "lamp==2.0"]
    # Only with the user's own limit does desk 3.0 have nothing but the yanked release.
    index.add("lamp", wheel("lamp", "4.0"))
    index.switches.serial = 2000
    Path("requirements.txt").write_text("desk\nlamp<4")
    create()
    assert pins() == ["desk==2.0", "lamp==3.0"]


def test_pip_takes_no_prerelease_in_the_place_of_a_yanked_release(index: FixtureIndex) -> None:
    index.add("vase", replace(wheel("vase", "1.0"), yanked="leaks"), wheel("vase", "2.0rc1"))
    Path("requirements.txt").write_text("vase")
    assert "leaks" in create(code=1)
    Path("requirements.txt").write_text("vase>1")
    create()
    assert pins() == ["vase==2.0rc1"]
    for version, vase in {"1.0": "vase>=2.0rc1", "2.0": "vase"}.items():
        index.add("desk", wheel("desk", version, requires=[vase]))
    Path("requirements.txt").write_text("desk")
    create()
    assert pins() == ["desk==1.0", "vase==2.0rc1"]


def test_a_release_that_current_tools_refuse_is_not_pinned(index: FixtureIndex) -> None:
    index.add("desk", wheel("desk", "1.0"), wheel("desk", "2.0", requires=["lamp (>=1.0.*)"]))
    Path("requirements.txt").write_text("desk")
    assert "1 project: 1 stored" in create()
    assert pins() == ["desk==1.0"]
    # An old pip takes the other one.
    assert len(list(Path("house").glob("desk-*.whl"))) == 2
    assert dpip("prefetch").returncode == 0
    Path("requirements.txt").write_text("desk==2.0")
    assert "desk 2.0 needs a pip before 24.1" in create()
    said = dpip("prefetch").stdout
    assert re.search("unknown for .*: desk 2.0 needs a pip before 24.1", said)


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("requirements.txt", "--index-url ${URL}\nlamp"),
        ("requirements.txt", "--extra-index-url file:///srv/simple\nlamp"),
        ("pyproject.toml", f"{APP}[[tool.uv.index]]\nurl = 'https://${{HOST}}/'\ndefault = true"),
        ("pyproject.toml", f"{APP}[[tool.poetry.source]]\nname = 'a'\nurl = 'https://${{HOST}}/'"),
        ("poetry.lock", f"{LOCKED}source = {{type = 'legacy', url = 'https://${{HOST}}/'}}"),
    ],
    ids=["variable", "folder", "uv", "poetry", "lock file"],
)
def test_no_index_stands_in_for_one_that_dpip_cannot_follow(
    index: FixtureIndex, name: str, text: str
) -> None:
    Path(name).write_text(text)
    assert "dpip cannot follow" in create(code=1)
    assert index.count("/simple/lamp") == 0


@pytest.mark.full
def test_the_printed_lines_install_from_the_file_alone(
    machine: Machine, index: FixtureIndex
) -> None:
    machine.write({"requirements.txt": "lamp"})
    said = machine.dpip("snapshot", "create", "-o", "a.car", "--include-private").stderr
    assert re.search(
        r"requirements.txt: stored for Python \S+ \(from the active environment\) on .*: 1 file\n",
        said,
    )
    assert "complete" not in said
    lines = said[said.index("  (\n") : said.index("  )\n") + 4]
    temporary = Path("temporary").absolute()
    temporary.mkdir()
    lines = f"export TMPDIR='{temporary}'\n{lines}"
    assert "Successfully installed lamp-2.0" in machine.run(lines)
    # Neither the index nor the usual data directory stands in for the file.
    index.add("desk", wheel("desk", "1.0"))
    without = ("--exclude", "lamp", "--with", "desk")
    machine.dpip("uninstall", "-y", "lamp")
    machine.dpip("snapshot", "create", "-o", "a.car", "--include-private", *without)
    failed = machine.run(f"set +e; {lines.rstrip()} 2>&1; echo status $?")
    assert "Successfully installed" not in failed
    assert "status 1" in failed
    assert not list(temporary.glob("tmp.*"))


def test_what_differs_from_the_users_files_is_named(index: FixtureIndex) -> None:
    desk = wheel("desk", "1.0", requires=["lamp", "rug"])
    index.add("desk", desk)
    sha256 = hashlib.sha256(desk.content).hexdigest()
    Path("requirements.txt").write_text(f"desk==1.0 --hash=sha256:{sha256}")
    Path("pyproject.toml").write_text("[tool.uv]\noverride-dependencies = ['lamp<2', 'desk<2']")
    said = create("--exclude", "rug", "--exclude", "typo")
    assert "it has hashes, but does not list lamp, which" in said
    assert re.findall(r"pip takes (.*), but uv's", said) == ["lamp 2.0"]
    assert "left out of the snapshot: rug\n" in said
    assert "no project asks for it: typo\n" in said


def test_a_setting_of_uv_pip_is_named_until_all_versions_are_pinned() -> None:
    Path("requirements.txt").write_text("lamp")
    assert "which ignores uv's resolution" in create(UV_RESOLUTION="lowest")
    Path("requirements.txt").write_text("lamp==1.0")
    assert "1 project: 1 stored" in create(UV_RESOLUTION="lowest")


def test_a_setting_that_dpip_cannot_follow_comes_with_advice() -> None:
    Path("requirements.txt").write_text("lamp")
    Path("uv.toml").write_text("find-links = ['wheels']")
    assert "is not taken into account; to try `uv pip`, set UV_INDEX_STRATEGY=" in create()
    said = create(UV_INDEX_STRATEGY="first-index")
    assert "is not taken into account\nhint: `dpip prefetch --build` finds out" in said


def test_a_block_of_a_locked_package_is_listed_once() -> None:
    Path("requirements.txt").write_text("lamp")
    assert dpip("resolve", "-r", "requirements.txt", "-o", "pylock.toml").returncode == 0
    assert dpip("block", "lamp", "--why", "it flickers").returncode == 0
    assert create("pylock.toml", code=1).count("it flickers") == 1


def test_a_short_version_of_python_is_a_current_one() -> None:
    Path("requirements.txt").write_text("lamp")
    assert "1 project: 1 stored\n" in create("--python", "3.9")
    assert pins() == ["lamp==2.0"]
    create("--python", "3.9.1")
    assert pins() == ["lamp==1.0"]


def test_pips_own_rules_and_settings_choose_the_files(index: FixtureIndex) -> None:
    index.add("rug", wheel("rug", "1.0"), wheel("rug", "2.0", requires_python="<3.5"))
    index.add("vase", wheel("vase", "1.0"), wheel("vase", "2.0rc1"))
    index.add("saw", wheel("saw", "1.0"), wheel("saw", "2.0"))
    built = wheel("chair", "1.0")
    index.add("chair", source_archive(built, hides_dependencies=False, asked=[], saws=()))
    Path("requirements.txt").write_text("lamp\nrug\nvase>=1.0rc1\nchair")
    Path("limits.txt").write_text("lamp<2")
    Path("for-builds.txt").write_text("saw<2")
    create(PIP_CONSTRAINT="limits.txt", PIP_BUILD_CONSTRAINT="for-builds.txt")
    assert pins() == ["chair==1.0", "lamp==1.0", "rug==1.0", "vase==2.0rc1"]
    assert [path.name for path in Path("house").glob("saw*")] == ["saw-1.0-py3-none-any.whl"]
    assert "chair" in create(code=1, PIP_ONLY_BINARY=":all:")


def test_uv_is_not_bound_by_pip_and_production_has_no_groups(index: FixtureIndex) -> None:
    index.add("rug", wheel("rug", "1.0", requires=["lamp<2"], requires_python="<3.5"))
    text = "[project]\nname = 'a'\ndependencies = ['lamp']\n[dependency-groups]\ndev = ['rug']"
    Path("pyproject.toml").write_text(text)
    said = create("--python", "3.12", PIP_NO_BINARY=":all:")
    assert pins() == ["lamp==1.0", "rug==1.0"]
    assert pins("requirements-production.txt") == ["lamp==1.0"]
    assert said.count("--ignore-requires-python") == 1


def test_the_name_of_a_file_reaches_no_index(index: FixtureIndex) -> None:
    Path("report.py").touch()
    assert "is a file" in create("--with", "report.py", code=2)
    assert dpip("prefetch", "--with", "report.py").returncode == 2
    assert index.count("/simple/report") == 0


@pytest.mark.promise(name="blocks")
@pytest.mark.parametrize("change", ["private", "block", "quarantine"])
def test_a_recorded_file_passes_the_rules_again(
    index: FixtureIndex, change: str, tmp_path: Path
) -> None:
    newest = index.projects["lamp"][-1]
    file = RecordedFile.named(newest.filename, newest.sha256, NODE_INDEX)
    save_recording(tmp_path / "home", Path(), Recording("tox", (file,)))
    create()
    assert Path("house", newest.filename).exists()
    if change == "private":
        assert dpip("rules", "route", "set", "lamp", "private").returncode == 0
    elif change == "block":
        assert dpip("block", "lamp==2.0", "--why", "steals").returncode == 0
    else:
        index.status["lamp"], index.projects["lamp"] = ("quarantined", None), []
    said = create("--include-private", code=1)
    assert "run `dpip prefetch -- COMMAND` again" in said
    assert change in said
    assert "additions: missing" in dpip("prefetch", "--check").stdout


def test_a_recording_does_not_vouch_for_another_file_of_the_same_name(
    index: FixtureIndex, tmp_path: Path
) -> None:
    recorded = index.projects["lamp"][-1]
    file = RecordedFile.named(recorded.filename, recorded.sha256, NODE_INDEX)
    save_recording(tmp_path / "home", Path(), Recording("tox", (file,)))
    index.projects["lamp"][-1] = wheel("lamp", "2.0", files={"lamp/other.py": b""})
    assert f"{recorded.filename} was recorded, but its index no longer has it" in create(code=1)
    assert not Path("house").exists()


def test_a_file_from_a_link_does_not_become_a_private_one(
    index: FixtureIndex, tmp_path: Path
) -> None:
    create("--with", "lamp")
    newest = index.projects["lamp"][-1]
    file = RecordedFile.named(newest.filename, newest.sha256)
    save_recording(tmp_path / "home", Path(), Recording("tox", (file,), has_failed=True))
    assert "a recorded command has failed" in create()
    assert dpip("rules", "route", "set", "lamp", "private").returncode == 0
    assert "lamp is private or routed now" in create("--include-private", code=1)


def test_the_lock_of_a_script_hides_no_project() -> None:
    Path("pyproject.toml").write_text("[project]\nname = 'a'\ndependencies = ['lamp']")
    Path("tool.py.lock").write_text("version = 1\n")
    create("--python", "3.12")
    assert pins() == ["lamp==2.0"]


def test_a_skipped_lock_file_is_part_of_the_verdict() -> None:
    Path("uv.lock").symlink_to("nowhere")
    assert "1 stored; 1 file not read" in create("--with", "lamp")
    Path("docs").mkdir()
    Path("docs/requirements.txt").write_text("lamp")
    assert re.findall(r"-r house/(.*)", create()) == ["requirements-docs.txt"]


@pytest.mark.full
def test_the_files_of_a_trial_must_allow_the_very_python(
    index: FixtureIndex, tmp_path: Path
) -> None:
    Path("requirements.txt").write_text("lamp==2.0")
    [task], newest = read([Path()], ["3.9"]), index.projects["lamp"][-1]
    installed = (TriedPackage("lamp", "2.0"),)
    trial = Trial(
        task.project.identity, task.needs.digest, "pip", has_everything=True, installed=installed
    )
    files = (RecordedFile.named(newest.filename, newest.sha256, NODE_INDEX),)
    recording = Recording("trial", files, platform_of(task.target), ("3.9",), trial=trial)
    save_recording(tmp_path / "home", Path(), recording)
    assert "1 project: 1 stored\n" in create("--python", "3.9")
    assert "was recorded, but requires Python >=3.9.2" in create("--python", "3.9.1", code=1)


def test_the_hint_names_the_files_that_work_and_templates_do_not_count() -> None:
    Path("requirements.txt").write_text("lamp")
    Path("{{cookiecutter.name}}").mkdir()
    Path("{{cookiecutter.name}}/pyproject.toml").write_text("{% if docs %}")
    Path("old-requirements.txt").write_text("lamp==0.1")
    said = create("--with", "lamp", code=1)
    assert said.endswith("name only the others as arguments: requirements.txt\n")
    assert "cookiecutter" not in said


def test_a_build_on_this_machine_is_no_advice_for_another_platform() -> None:
    Path("setup.py").write_text("setup(install_requires=computed())")
    assert "on such a machine" not in create(code=1)
    assert "on such a machine" in create("--platform", "windows", code=1)


def test_an_archive_at_a_url_with_hidden_dependencies_gets_the_advice_to_build(
    index: FixtureIndex,
) -> None:
    archive = source_archive(wheel("stool", "1.0"), hides_dependencies=True, asked=[], saws=())
    index.add("stool", archive)
    url = urljoin(index.url, f"/packages/{archive.filename}")
    Path("requirements.txt").write_text(f"stool @ {url}")
    assert "finds the dependencies, by running their code" in create(code=1)


@pytest.mark.full
def test_a_wheelhouse_needs_its_python_only_on_the_closed_machine() -> None:
    Path("pyproject.toml").write_text("[project]\nname = 'a'\ndependencies = ['lamp']\n[tool.uv]")
    Path(".python-version").write_text("3.98")
    assert "1 project: 1 stored\n" in create()
    assert "add --python 3.98 if" in create("--format", "car", "-o", "a.car")


def test_the_files_of_other_programs_get_one_note_in_a_wheelhouse() -> None:
    Path("requirements.txt").write_text("lamp")
    Path("tox.ini").write_text("[tox]")
    Path(".pre-commit-config.yaml").write_text("repos:\n- repo: https://forge.example/hooks")
    Path("report.py").write_text("# /// script\n# dependencies = ['lamp']\n# ///\n")
    said = create()
    assert "warning" not in said
    assert "1 project: 1 stored\n" in said
    assert "for .pre-commit-config.yaml, report.py, tox.ini are not included" in said
    # After this command, a wheelhouse would be refused for the repositories of the hooks.
    assert "install-hooks" not in said + create("--json")
    in_file = create("--format", "car", "-o", "a.car")
    assert "run `dpip prefetch -- pre-commit install-hooks`" in in_file
    assert "warning" not in in_file
    Path("requirements.txt").unlink()
    assert "install-hooks" not in create(code=2)


def test_local_packages_are_named_by_their_paths(index: FixtureIndex) -> None:
    index.add("flit-core", wheel("flit_core", "3.0"))
    Path("src/time").mkdir(parents=True)
    build = "[build-system]\nrequires = ['flit-core']\nbuild-backend = 'flit_core.buildapi'\n"
    Path("src/time/pyproject.toml").write_text(f"{build}[project]\nname = 'clock'\nversion = '1'")
    rug = wheel("rug", "1.0")
    Path("src", rug.filename).write_bytes(rug.content)
    Path("requirements.txt").write_text(f"lamp\n./src/time\n./src/{rug.filename}")
    assert f"not included: `./src/{rug.filename}`, `./src/time`." in create("requirements.txt")


@pytest.mark.full_except("-o a.car")
@pytest.mark.parametrize("output", ["--format wheelhouse -o house", "-o a.car"])
def test_the_verdict_is_the_last_line_on_the_screen(output: str) -> None:
    def last_line() -> str:
        command = [sys.executable, "-m", "dpip", "snapshot", "create", *output.split()]
        return subprocess.check_output(command, stderr=subprocess.STDOUT, text=True).splitlines()[
            -1
        ]

    Path("requirements.txt").write_text("lamp")
    assert last_line() == "1 project: 1 stored"
    Path("uv.toml").write_text("find-links = ['wheels']")
    assert last_line() == "1 project: 1 unknown"


@pytest.mark.full
def test_a_note_says_if_projects_are_covered_for_different_pythons() -> None:
    for folder, python in (("new", "3.13"), ("old", "3.9")):
        Path(folder).mkdir()
        Path(folder, "requirements.txt").write_text("lamp")
        Path(folder, ".python-version").write_text(python)
    assert "covered only for its own Python: new" in create()
    assert "covered only" not in create("--python", "3.12")


def test_the_printed_lines_do_not_lead_out_of_a_copy_of_the_project(
    index: FixtureIndex, monkeypatch: pytest.MonkeyPatch
) -> None:
    for folder in ("shop/.git", "shop/api", "elsewhere"):
        Path(folder).mkdir(parents=True)
    Path("shop/api/requirements.txt").write_text("lamp")
    monkeypatch.chdir("elsewhere")
    done = dpip("snapshot", "create", "../shop/api", "-o", "a.car", "--include-private")
    assert "    cd api\n" in done.stderr
