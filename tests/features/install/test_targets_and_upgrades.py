"""Other places than a new virtual environment, later installs, and builds, each beside pip."""

from __future__ import annotations

import contextlib
import dataclasses
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.features.install.projects import FILES, project_files, source_archive, with_modes
from tests.features.install.sides import PIPS, Sides, without_node
from tests.lib import programs
from tests.lib.fixture_index import FixtureIndex
from tests.lib.stand_ins import recorded_calls
from tests.lib.wheels import Archive, wheel

from dpip.cli.output import Progress
from dpip.features.install import commands

pytestmark = pytest.mark.process


@pytest.fixture
def index() -> Iterator[FixtureIndex]:
    files = FILES | {"lamp-1.0.data/data/man/man1/lamp.1": b""}
    with FixtureIndex() as fixture:
        fixture.add("lamp", with_modes(wheel("lamp", "1.0", requires=["bulb<2"], files=files)))
        fixture.add("lamp", wheel("lamp", "2.0", requires=["bulb"]))
        fixture.add("bulb", wheel("bulb", "1.0"), wheel("bulb", "2.0"))
        yield fixture


@pytest.fixture(params=PIPS)
def pip(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture
def sides(pip: str, tmp_path: Path, index: FixtureIndex) -> Iterator[Sides]:
    """A Python that is no virtual environment."""
    made = Sides(tmp_path, pip, "python", is_virtual=False)
    made.environ["PIP_INDEX_URL"] = index.url
    with made:
        yield made


def write_project(folder: Path, built: Archive) -> None:
    """Write a project that adds a letter to its file `builds` each time that it is built."""
    folder.mkdir(exist_ok=True)
    for name, data in project_files(built).items():
        counting = data.replace(b"    shutil", b"    open('builds', 'a').write('x'); shutil")
        (folder / name).write_bytes(counting)


@pytest.mark.full_except("pip")
def test_a_changed_pin_an_upgrade_and_a_reinstall(sides: Sides) -> None:
    sides.step("install", "lamp==1.0")
    (sides.site / "lamp/notes.txt").write_text("the user's own")
    sides.keep()
    assert "installed lamp-2.0\n" in sides.step("install", "-U", "lamp").output
    assert "bulb-2.0 lamp-2.0\n" in sides.step("install", "--force-reinstall", "lamp").output
    assert "bulb-1.0 lamp-1.0\n" in sides.step("install", "lamp==1.0").output


@pytest.mark.full_except("pip")
def test_in_a_conda_environment_the_installer_is_pip(sides: Sides) -> None:
    """mamba exports only the packages of installers that it knows."""
    installer = sides.site / "bulb-1.0.dist-info/INSTALLER"
    assert not sides.by_dpip("install", "bulb==1.0").fallback_to_pip
    assert installer.read_text() == "dpip\n"
    sides.reset()
    (sides.prefix / "conda-meta").mkdir()
    assert not sides.by_dpip("install", "bulb==1.0").fallback_to_pip
    assert installer.read_text() == "pip\n"


@pytest.mark.full
@pytest.mark.parametrize("option", ["--user", "--target saved", "--prefix saved"])
def test_other_places(sides: Sides, option: str) -> None:
    sides.step("install", "bulb==1.0")
    done = sides.step("install", *option.split(), "lamp==1.0")
    assert ("not on PATH" in done.output) == (option == "--user")
    sides.step("install", *option.split(), "lamp==2.0")
    sides.step("install", *option.split(), "-U", "-I", "lamp")


@pytest.mark.full
@pytest.mark.parametrize("value", ["0", "1"])
def test_the_setting_about_path_is_read_as_pip_reads_it(sides: Sides, value: str) -> None:
    argv = ("install", "--user", "lamp==1.0")
    ours = sides.compare(*argv, PIP_NO_WARN_SCRIPT_LOCATION=value)
    sides.reset()
    theirs = sides.by_pip(*argv, PIP_NO_WARN_SCRIPT_LOCATION=value)
    assert ("not on PATH" in ours.output) == ("not on PATH" in theirs.output)


@pytest.mark.full
def test_two_projects_of_one_archive(sides: Sides) -> None:
    (sides.folder / "both").mkdir()
    for name in ("room", "hall"):
        write_project(sides.folder / "both" / name, wheel(name, "1.0"))
    url = Path(shutil.make_archive(str(sides.folder / "both"), "gztar", sides.folder, "both"))
    urls = (f"{url.as_uri()}#subdirectory={name}" for name in ("room", "hall"))
    sides.compare("install", *urls, "--no-build-isolation")


@pytest.mark.full
def test_the_warning_about_path_names_a_script_that_begins_with_an_underscore(
    sides: Sides, index: FixtureIndex
) -> None:
    files = {"dimmer-1.0.dist-info/entry_points.txt": b"[console_scripts]\n_dim = dimmer:main\n"}
    index.add("dimmer", wheel("dimmer", "1.0", files=files))
    assert "The script _dim is installed in" in sides.step("install", "--user", "dimmer").output


@pytest.mark.full
def test_pip_is_upgraded_with_its_versioned_scripts(sides: Sides, index: FixtureIndex) -> None:
    scripts = b"[console_scripts]\npip = pip:main\npip3 = pip:main\npip3.7 = pip:main\n"
    for version in ("1.0", "2.0"):
        files = {f"pip-{version}.dist-info/entry_points.txt": scripts}
        index.add("pip", wheel("pip", version, files=files))
        assert f"installed pip-{version}" in sides.step("install", "-U", "pip").output


@pytest.mark.full_except("pip")
def test_an_externally_managed_python(sides: Sides) -> None:
    (sides.site.parent / "EXTERNALLY-MANAGED").touch()
    sides.keep()
    for options in ([], ["--user"]):
        assert "externally managed" in sides.compare("install", "bulb", *options).fallback_to_pip
    sides.step("install", "bulb", "--target", "saved")
    sides.step("install", "bulb", "--break-system-packages")


@pytest.mark.full_except("pip")
def test_packages_with_an_egg_info(sides: Sides) -> None:
    metadata = "Metadata-Version: 1.1\nName: {}\nVersion: 1.0\n"
    (sides.site / "lamp-1.0.egg-info").write_text(metadata.format("lamp"))
    info = sides.site / "relic-1.0-py3.10.egg-info"
    info.mkdir()
    (info / "PKG-INFO").write_text(metadata.format("relic"))
    (info / "requires.txt").write_text('lamp\n[:python_version<"3"]\nwick\n[lit]\nbulb<2\n')
    sides.keep()
    assert "installed bulb-1.0\n" in sides.step("install", "relic[lit]").output
    assert "has no RECORD" in sides.compare("install", "-U", "lamp").fallback_to_pip


@pytest.mark.full
def test_a_folder_that_passes_on_its_group(sides: Sides) -> None:
    sides.site.chmod(0o2775)
    sides.keep()
    assert "another group" in sides.compare("install", "bulb").fallback_to_pip


@pytest.mark.full
def test_wheels_that_share_a_file(sides: Sides, index: FixtureIndex) -> None:
    requirements = {"base": [], "plus": ["base"], "hen": ["egg"], "egg": ["hen"]}
    for name, requires in requirements.items():
        made = wheel(name, "1.0", requires=requires, files={"core.py": name.encode()})
        index.add(name, made)
        (sides.folder / made.filename).write_bytes(made.content)
    paths = ["base-1.0-py3-none-any.whl", "plus-1.0-py3-none-any.whl"]
    for wanted, last in ((["plus"], "plus"), (paths, "plus"), (["--no-deps", *paths], "base")):
        assert not sides.compare("install", *wanted).fallback_to_pip
        assert (sides.site / "core.py").read_text() == last
    assert "egg and hen both have" in sides.compare("install", "hen").fallback_to_pip


@pytest.mark.full
def test_paths_that_are_installed_already(sides: Sides) -> None:
    room = wheel("room", "1.0", requires=["bulb"])
    write_project(sides.folder / "room", room)
    for wanted in ("-e ./room", "-e ./room", f"room/{room.filename}", "./room"):
        done = sides.step("install", *wanted.split(), "--no-build-isolation", PIP_USER="1")
        assert "room-1.0" in done.output
    assert "Successfully" not in sides.step("install", f"room/{room.filename}").output


@pytest.mark.full
@pytest.mark.parametrize("wanted", ["./room", "-e ./room"])
def test_a_build_is_not_repeated_when_pip_takes_over(sides: Sides, pip: str, wanted: str) -> None:
    # pip has to backtrack from the installed lamp, which dpip finds out after the build.
    write_project(sides.folder / "room", wheel("room", "1.0", requires=["bulb"]))
    sides.step("install", "lamp==1.0")
    argv = ["install", *wanted.split(), "lamp", "bulb==2.0", "--no-build-isolation"]
    expected = sides.by_pip(*argv).files
    sides.reset()
    (sides.folder / "room/builds").unlink()
    start = [f"{programs.directory()}/{pip}/bin/python", "-m", "pip", "--python", str(sides.python)]
    with contextlib.chdir(sides.folder):
        assert commands.run([*start, *argv], without_node(sides.environ)) == 0
    assert (sides.site / "room-1.0.dist-info/INSTALLER").read_text() == "pip\n"
    assert (sides.folder / "room/builds").read_text() == "x"
    assert sides.files() == expected


def test_a_user_site_that_another_install_has_just_created(
    tmp_path: Path, index: FixtureIndex
) -> None:
    sides = Sides(tmp_path, "pip", "python", is_virtual=False)
    shutil.rmtree(tmp_path / "user")
    # Both get the same answer of the probe, like two commands that start together.
    for pin in ("bulb==1.0", "bulb==2.0"):
        sides.by_dpip("install", "--user", pin, "-i", index.url)
    assert len(list(tmp_path.glob("user/**/bulb-*.dist-info"))) == 1


@pytest.mark.full
@pytest.mark.parametrize("option", ["--target", "--prefix"])
def test_a_build_does_not_see_the_new_destination(sides: Sides, option: str) -> None:
    # setuptools would take that folder for the project's package, and leave out its module.
    write_project(sides.folder, wheel("room", "1.0"))
    with (sides.folder / "backend.py").open("a") as backend:
        backend.write("import os; assert not os.path.exists('saved')")
    sides.step("install", ".", option, "saved", "--no-build-isolation")


@pytest.mark.full_except("pip-DESK-Lamp@{url}")
@pytest.mark.parametrize("wanted", ["{path}", "DESK-Lamp@{url}", "./room"])
def test_the_headers_of_a_path_go_where_pip_puts_them(sides: Sides, wanted: str) -> None:
    made = wheel("Desk_Lamp", "1.0", files={"Desk_Lamp-1.0.data/headers/lamp.h": b""})
    write_project(sides.folder / "room", made)
    path = sides.folder / "room" / made.filename
    words = [word.format(path=path, url=path.as_uri()) for word in wanted.split()]
    sides.step("install", *words, "--no-build-isolation")


@pytest.mark.full
def test_a_name_before_its_path_is_left_to_pip(sides: Sides) -> None:
    room = wheel("room", "1.0")
    (sides.folder / room.filename).write_bytes(room.content)
    assert "both by name" in sides.compare("install", "room", room.filename).fallback_to_pip


@pytest.mark.full
def test_the_output_of_a_build_is_shown_only_if_verbose(sides: Sides) -> None:
    write_project(sides.folder / "room", wheel("room", "1.0"))
    with (sides.folder / "room/backend.py").open("a") as backend:
        backend.write("print('no compiler found')")
    argv = ["install", "./room", "--no-build-isolation"]
    # `by_dpip` adds one -v.
    assert "no compiler found" in sides.by_dpip(*argv).output
    assert "no compiler found" not in sides.by_dpip(*argv, "-q").output


@pytest.mark.full_except("pip")
def test_a_path_that_its_marker_excludes_is_named(sides: Sides) -> None:
    done = sides.by_dpip("install", "bulb", './room-1.0-py3-none-any.whl; os_name == "none"')
    assert "room-1.0-py3-none-any.whl: markers" in done.output


@pytest.mark.full
def test_no_binary(sides: Sides, index: FixtureIndex) -> None:
    index.add("bulb", source_archive("bulb-2.0", wheel("bulb", "2.0", files={"built.py": b""})))
    sides.step("install", "lamp", "--no-binary=:all:", "--only-binary=lamp", "--no-build-isolation")
    assert (sides.site / "built.py").exists()


@pytest.mark.full
@pytest.mark.parametrize("pip", ["pip"])
def test_groups_and_upload_times_which_also_hold_in_builds(
    sides: Sides, index: FixtureIndex
) -> None:
    late = dataclasses.replace(wheel("bulb", "3.0"), upload_time="2026-06-01T00:00:00Z")
    index.add("bulb", late)
    room = sides.folder / "room"
    write_project(room, wheel("room", "1.0"))
    project = (room / "pyproject.toml").read_text().replace("[]", '["bulb"]')
    groups = '[dependency-groups]\nlit = ["lamp"]\ndev = [{include-group = "lit"}]'
    (room / "pyproject.toml").write_text(project + groups)
    with (room / "backend.py").open("a") as backend:
        backend.write("import bulb; assert bulb.__version__ == '2.0'")
    argv = ["install", "--group=room/pyproject.toml:dev", f"--uploaded-prior-to={late.upload_time}"]
    assert "bulb-2.0 lamp-2.0 room-1.0" in sides.compare(*argv, "./room").output
    index.switches.upload_times = False
    assert "does not say when" in sides.compare(*argv).fallback_to_pip


def test_the_progress_line_names_what_is_awaited(tmp_path: Path, index: FixtureIndex) -> None:
    with recorded_calls(Progress, "show") as calls:
        Sides(tmp_path, "pip").by_dpip("install", "bulb", "-i", index.url)
    shown = [(call[0]._label, *call[2:]) for call in calls]
    for label in ("resolving", "downloading", "installing"):
        assert (label, 0, "bulb") in shown
    assert shown[-1] == ("installing", 1, "")
