"""`resolve` and `pack` read the pylock.toml that dpip has written."""

import json
import zipfile
from pathlib import Path

import pytest
from tests.cli.projects import project
from tests.lib.fixture_index import FixtureIndex
from tests.lib.wheels import wheel

pytestmark = pytest.mark.process


@pytest.fixture
def locked(resolve):
    """A lock of desk and lamp 1.0, after which lamp 2.0 was released."""
    resolve.index.add("desk", wheel("desk", "1.0", requires=["lamp"]))
    resolve.index.add("lamp", wheel("lamp", "1.0"))
    resolve("desk -o pylock.toml")
    resolve.index.add("lamp", wheel("lamp", "2.0"))


@pytest.mark.usefixtures("locked")
def test_as_requirements_and_as_constraints(resolve):
    assert resolve("-r pylock.toml").pins == {"desk": "1.0", "lamp": "1.0"}
    assert resolve("lamp -c pylock.toml") == ("lamp==1.0\n    # via -c pylock.toml\n", "")


@pytest.mark.usefixtures("locked")
def test_pack_takes_its_versions(resolve):
    resolve("-r pylock.toml -m lamp:__version__ -o a.pyz", command="pack")
    with zipfile.ZipFile("a.pyz") as packed:
        files = json.loads(packed.read("lock.json"))["files"]
    assert wheel("lamp", "1.0").sha256 in files
    assert len(files) == 2


@pytest.mark.usefixtures("locked")
def test_a_file_with_another_hash_is_refused(resolve):
    resolve.index.projects["lamp"] = [wheel("lamp", "1.0", files={"lamp/other.py": b""})]
    assert "hash" in resolve("lamp -c pylock.toml", code=1).err


def test_a_private_name_goes_only_to_its_locked_index(resolve):
    resolve.index.add("lamp", wheel("lamp", "9.0"))
    with FixtureIndex() as company:
        company.add("lamp", wheel("lamp", "1.0"))
        resolve(f"lamp -i {company.url} -o pylock.toml")
        assert resolve("lamp -c pylock.toml").pins == {"lamp": "1.0"}
    assert not resolve.index.requests


def test_paths_start_at_the_lock(resolve):
    resolve.add_to_folder("wheels", wheel("lamp", "1.0"))
    resolve.add_to_folder("vendor", bulb := wheel("bulb", "1.0"))
    for folder in ("app", "locks"):
        Path(folder).mkdir()
    Path("app/pyproject.toml").write_text(project("app", "lamp"))
    resolve(f"-e ./app ./vendor/{bulb.filename} -f wheels -o locks/pylock.toml")
    assert resolve("locks/pylock.toml -o locks/pylock.again.toml").err.count("warning") == 0
    assert Path("locks/pylock.again.toml").read_text() == Path("locks/pylock.toml").read_text()


def test_a_universal_lock_gives_each_platform_its_pin(resolve):
    resolve.index.add("lamp", wheel("lamp", "1.0"), wheel("lamp", "2.0"))
    Path("r.in").write_text("lamp<2; os_name == 'nt'\nlamp>1; os_name != 'nt'")
    resolve("r.in --universal -o pylock.toml")
    for platform, version in (("windows", "1.0"), ("linux", "2.0")):
        assert resolve(f"pylock.toml --python-platform {platform}").pins == {"lamp": version}


@pytest.mark.usefixtures("locked")
@pytest.mark.parametrize("option", ["-r", "-c"])
def test_the_json_is_no_input(resolve, option):
    resolve("desk -o lock.json")
    assert "pylock.toml" in resolve(f"desk {option} lock.json", code=2).err


@pytest.mark.usefixtures("locked")
def test_an_error_names_the_package_and_no_wrong_line(resolve):
    lock = Path("pylock.toml")
    lock.write_text(lock.read_text().replace('\nversion = "1.0"', '\nversion = "x y"'))
    said = resolve("-r pylock.toml", code=2).err
    assert "pylock.toml: invalid version specifier in 'desk==x y'" in said


@pytest.mark.parametrize("command", ["resolve", "pack"])
def test_a_lock_for_one_platform_is_no_input_for_another(resolve, command):
    resolve.index.add("lamp", wheel("lamp", "1.0"))
    resolve("lamp --python-platform linux -o pylock.toml")
    more = " -m lamp -o a.pyz" if command == "pack" else ""
    line = f"-r pylock.toml --python-platform windows{more}"
    assert "is only for sys_platform == 'linux'" in resolve(line, command=command, code=2).err


def test_a_lock_for_newer_pythons_is_no_input_for_an_older_one(resolve):
    resolve.index.add("lamp", wheel("lamp", "1.0"))
    resolve("lamp --universal --python-version 3.12 -o pylock.toml")
    assert "lamp==1.0" in resolve("-r pylock.toml --python-version 3.13").out
    said = resolve("-r pylock.toml --python-version 3.11", code=2).err
    assert "pylock.toml needs Python >=3.12, not 3.11" in said
    assert "lamp==1.0" in resolve("lamp -c pylock.toml --python-version 3.11").out
