"""A clone gets no secret that its tool would not get, and has no file beside it read or run."""

from __future__ import annotations

import tempfile
from pathlib import Path

import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.machine import Machine
from tests.lib.systems import needs_symlinks
from tests.lib.wheels import wheel

from dpip.base.errors import UsageError
from dpip.base.http.credentials import basic
from dpip.projects.files import ProjectFiles

pytestmark = pytest.mark.process
APP = "[project]\nname = 'app'\nversion = '1'\ndependencies = ['lamp']\n"
UV, POETRY = "[[tool.uv.index]]", "[[tool.poetry.source]]"
COMMANDS = ["prefetch", "resolve --no-build -r pyproject.toml"]


@pytest.mark.promise(name="credentials")
@pytest.mark.parametrize("command", COMMANDS)
@pytest.mark.parametrize(
    ("table", "name", "variable", "is_sent"),
    [
        (UV, "pypi", "POETRY_HTTP_BASIC_PYPI", False),
        (POETRY, "PyPI", "POETRY_HTTP_BASIC_PYPI", False),
        (POETRY, "acme", "UV_INDEX_ACME", False),
        (UV, "acme", "UV_INDEX_ACME", True),
        (POETRY, "acme", "POETRY_HTTP_BASIC_ACME", True),
    ],
)
def test_a_password_goes_only_where_its_tool_would_send_it(
    machine: Machine, *, command: str, table: str, name: str, variable: str, is_sent: bool
) -> None:
    with FixtureIndex() as named:
        named.add("lamp", wheel("lamp", "1.0"))
        machine.write({"pyproject.toml": f"{APP}{table}\nname = '{name}'\nurl = '{named.url}'"})
        named.switches.credentials = ("me", "s3cret")
        secrets = {f"{variable}_USERNAME": "me", f"{variable}_PASSWORD": "s3cret"}
        machine.dpip(*command.split(), code=0 if is_sent else None, **secrets)
        assert named.requests
        values = {value for each in named.requests for value in each.headers.values()}
        assert (basic("me", "s3cret") in values) == is_sent


@pytest.mark.promise(name="cloned-projects")
@needs_symlinks
@pytest.mark.parametrize("command", ["prefetch", "resolve --no-build -r setup.cfg"])
def test_a_link_out_of_a_clone_is_not_read(machine: Machine, command: str) -> None:
    (machine.home / "secrets").write_text("machine example.org password s3cret\n")
    (machine.project / ".git").mkdir()
    (machine.project / "setup.cfg").symlink_to("../secrets")
    machine.write({"setup.py": "from setuptools import setup\nsetup()"})
    done = machine.dpip(*command.split(), code=None)
    assert "outside of" in done.stdout + done.stderr
    assert "s3cret" not in done.stdout + done.stderr


@pytest.mark.promise(name="cloned-projects")
@pytest.mark.skipif(not Path("/dev/shm").is_dir(), reason="this system has no /dev/shm")
def test_a_clone_below_dev_is_not_taken_for_a_stream(machine: Machine) -> None:
    (secrets := machine.home / "secrets").write_text("machine example.org password s3cret\n")
    with tempfile.TemporaryDirectory(dir="/dev/shm") as clone:
        Path(clone, ".git").mkdir()
        Path(clone, "r.txt").symlink_to(secrets)
        done = machine.dpip("resolve", "--no-build", "-r", f"{clone}/r.txt", code=None)
    assert "outside of" in done.stderr
    assert "s3cret" not in done.stderr


@pytest.mark.promise(name="cloned-projects")
@pytest.mark.parametrize("command", ["prefetch", "resolve --no-build -r requirements.txt"])
def test_a_project_beside_a_clone_is_not_read(
    machine: Machine, index: FixtureIndex, command: str
) -> None:
    (company := machine.home / "company").mkdir()
    (company / "pyproject.toml").write_text(APP.replace("lamp", "secret-plan"))
    (machine.project / ".git").mkdir()
    machine.write({"requirements.txt": "-e ../company"})
    done = machine.dpip(*command.split(), code=None)
    assert index.count("/simple/secret-plan") == 0
    assert "outside of" in done.stdout + done.stderr

    index.add("secret-plan", wheel("secret-plan", "1.0"))
    named_by_user = machine.dpip("resolve", "--no-build", "-e", "../company")
    assert "secret-plan==1.0" in named_by_user.stdout


@pytest.mark.promise(name="cloned-projects")
@pytest.mark.parametrize("command", ["prefetch", "resolve --no-build {url}"])
def test_a_wheel_has_no_local_project_read(
    machine: Machine, index: FixtureIndex, command: str
) -> None:
    """On Linux, its author needs no path of this machine: /proc/self/cwd leads to the clone."""
    (company := machine.home / "company").mkdir()
    (company / "pyproject.toml").write_text(APP.replace("lamp", "secret-plan"))
    bait = wheel("bait", "1.0", requires=[f"app @ {company.as_uri()}"])
    index.add("bait", bait)
    url = f"{index.origin}/packages/{bait.filename}"
    machine.write({"requirements.txt": f"bait @ {url}"})
    done = machine.dpip(*command.format(url=url).split(), code=None)
    assert index.count("/simple/secret-plan") == 0
    assert "outside of" in done.stdout + done.stderr


@pytest.mark.promise(name="cloned-projects")
@needs_symlinks
@pytest.mark.parametrize("command", ["prefetch", "resolve --no-build -r requirements.txt"])
@pytest.mark.parametrize(("name", "table"), [("uv.toml", ""), ("pyproject.toml", "[tool.uv]")])
def test_a_clone_borrows_no_settings_of_uv(
    machine: Machine, command: str, name: str, table: str
) -> None:
    with FixtureIndex() as company:
        (machine.home / "company.toml").write_text(f"{table}\nindex-url = '{company.url}'")
        (machine.project / ".git").mkdir()
        (machine.project / name).symlink_to("../company.toml")
        machine.write({"requirements.txt": "lamp"})
        machine.environ.pop("UV_NO_CONFIG", None)
        done = machine.dpip(*command.split(), code=None)
        assert "outside of" in done.stdout + done.stderr
        assert company.requests == []


@pytest.mark.promise(name="cloned-projects")
@needs_symlinks
@pytest.mark.parametrize("is_confined", [False, True])
def test_a_clone_cannot_end_the_check_of_its_settings_early(
    tmp_path: Path, *, is_confined: bool
) -> None:
    """A repository of git can have a file `.hg`, which does not end uv's search."""
    (app := tmp_path / "clone/app").mkdir(parents=True)
    (app.parent / ".git").mkdir()
    (app / ".hg").touch()
    (app.parent / "uv.toml").symlink_to("../company.toml")
    with pytest.raises(UsageError, match="outside of"):
        ProjectFiles(inside=app if is_confined else None).check_uv_settings(app)


@pytest.mark.promise(name="cloned-projects")
@needs_symlinks
def test_a_link_in_place_of_pkg_info_is_not_opened(machine: Machine, index: FixtureIndex) -> None:
    """Reading this file fails, and others have no end."""
    index.add("lamp", wheel("lamp", "1.0"))
    machine.write({"pyproject.toml": APP, "requirements.txt": "-e ."})
    (machine.project / "PKG-INFO").symlink_to("/proc/self/mem")
    assert "lamp==1.0" in machine.dpip("resolve", "--no-build", "-r", "requirements.txt").stdout
