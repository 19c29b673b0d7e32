"""`dpip prefetch` and its `--check` under blocks and a cooldown say what is true of an install."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.machine import Machine
from tests.lib.wheels import wheel

pytestmark = pytest.mark.process


@pytest.mark.parametrize("subject", ["lamp", "lamp==1.0", "hash"])
def test_check_names_the_block_of_a_stored_package(
    machine: Machine, index: FixtureIndex, subject: str
) -> None:
    lamp = wheel("lamp", "1.0")
    index.add("lamp", lamp)
    machine.write({"requirements.txt": "lamp"})
    machine.dpip("prefetch")
    machine.dpip(
        "block", subject.replace("hash", f"sha256:{lamp.sha256}"), "--why", "steals tokens"
    )
    said = machine.dpip("prefetch", "--check", code=1).stdout
    assert "steals tokens" in said
    assert "cannot be read" not in said


YOUNG = replace(wheel("lamp", "2.0"), upload_time="2999-01-01T00:00:00Z")
WITH_HASH = f"lamp==2.0 --hash=sha256:{YOUNG.sha256}"


def pylock(index: FixtureIndex) -> str:
    url = index.url.partition("/simple")[0] + f"/packages/{YOUNG.filename}"
    return f"""
        lock-version = "1.0"
        created-by = "a test"
        [[packages]]
        name = "lamp"
        version = "2.0"
        index = "{index.url}"
        wheels = [{{url = "{url}", hashes = {{sha256 = "{YOUNG.sha256}"}}}}]
    """


@pytest.mark.parametrize("name", ["requirements.txt", "pylock.toml"])
def test_a_locked_file_in_cooldown_is_fetched_as_it_is_installed(
    machine: Machine, index: FixtureIndex, name: str
) -> None:
    index.add("lamp", wheel("lamp", "1.0"), YOUNG)
    machine.write({name: pylock(index) if name == "pylock.toml" else WITH_HASH})
    machine.dpip("config", "set", "cooldown", "7 days")
    machine.dpip("prefetch", "--check", code=1)
    for arguments in ((), ("--check",), ()):
        machine.dpip("prefetch", *arguments)
    # On the closed machine, no cooldown would hold the file back from other projects.
    assert "cooldown" in machine.dpip("snapshot", "create", code=1).stderr

    machine.dpip("config", "set", "offline", "true")
    machine.dpip("install", "-r", name)
    assert machine.run("python -c 'import lamp; print(lamp.__version__)'") == "2.0\n"


def test_the_hash_in_one_file_ends_no_cooldown_for_another(
    machine: Machine, index: FixtureIndex
) -> None:
    index.add("lamp", wheel("lamp", "1.0"), YOUNG)
    machine.write(
        {
            "requirements-locked.txt": WITH_HASH,
            "requirements-open.txt": "lamp",
            "requirements-pinned.txt": "lamp==2.0",
        }
    )
    machine.dpip("config", "set", "cooldown", "7 days")
    for arguments in ((), ("--check",)):
        said = machine.dpip("prefetch", *arguments, code=1).stdout
        assert "requirements-locked.txt: stored" in said
        assert "requirements-open.txt: stored" in said
        assert "requirements-pinned.txt: missing" in said
    machine.dpip("install", "-r", "requirements-pinned.txt", code=1)


def test_a_project_does_not_choose_a_release_that_needs_its_neighbours_young_file(
    machine: Machine, index: FixtureIndex
) -> None:
    index.add("lamp", wheel("lamp", "1.0"), YOUNG)
    index.add(
        "rug",
        wheel("rug", "0.9", requires=["lamp==1.0"]),
        wheel("rug", "1.0", requires=["lamp==2.0"]),
    )
    machine.write({"requirements-locked.txt": WITH_HASH, "requirements-open.txt": "rug"})
    machine.dpip("config", "set", "cooldown", "7 days")
    machine.dpip("prefetch")
    machine.dpip("config", "set", "offline", "true")
    machine.dpip("install", "-r", "requirements-open.txt")
    assert machine.run("python -c 'import rug; print(rug.__version__)'") == "0.9\n"


def test_a_project_that_was_not_asked_for_ends_no_cooldown(
    machine: Machine, index: FixtureIndex
) -> None:
    index.add("lamp", wheel("lamp", "1.0"), YOUNG)
    (machine.project / "sample").mkdir()
    project = "[project]\nname = 'shop'\nversion = '1'\ndependencies = ['lamp']"
    machine.write({"pyproject.toml": project, "sample/requirements.txt": WITH_HASH})
    machine.dpip("config", "set", "cooldown", "7 days")
    machine.dpip("config", "set", "index_url", index.url)
    machine.dpip("prefetch", ".")
    assert not index.count(f"/packages/{YOUNG.filename}")
    machine.dpip("prefetch", "sample")
    assert index.count(f"/packages/{YOUNG.filename}")
