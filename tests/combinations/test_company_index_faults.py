"""A company's index fails, and the public one has a stranger's package of the same name.

The result is the plain tool's, a stored file, or a stop.
"""

import shutil

import pytest
from tests.lib import programs
from tests.lib.scripted_index import ScriptedIndex
from tests.lib.wheels import wheel

pytestmark = [pytest.mark.process, pytest.mark.timeout(600)]

PROJECT = """
[project]
name = "room"
version = "1"
requires-python = ">=3.11"
dependencies = {dependencies}

[[tool.uv.index]]
name = "acme"
url = "{company}"
{more}

[[tool.uv.index]]
url = "{public}"
default = true
"""


@pytest.fixture
def company():
    with ScriptedIndex() as started:
        yield started


@pytest.fixture
def uv(machine, index):
    machine.environ |= {"UV_NO_CACHE": "1", "UV_HTTP_RETRIES": "0"}
    (machine.home / ".pip").mkdir()
    machine.environ["PIP_CONFIG_FILE"] = str(machine.home / ".pip" / "pip.conf")
    (machine.home / ".pip" / "pip.conf").write_text(f"[global]\nindex-url = {index.url}\n")
    return programs.require("uv")


@pytest.fixture
def write_project(machine, company, index):
    def write(*dependencies, more=""):
        text = PROJECT.format(
            dependencies=list(dependencies), company=company.url, public=index.url, more=more
        )
        machine.write({"pyproject.toml": text})

    return write


def go_down(index):
    index.switches.hangs_up = True
    index.stop()


def installed(machine):
    return sorted(path.stem for path in machine.project.glob(".venv/**/*-*.dist-info"))


def test_an_old_404_does_not_send_a_private_name_to_the_public_index(
    machine, index, company, uv, write_project
):
    write_project()
    index.add("acme-tool", wheel("acme-tool", "9.0"))
    machine.dpip("run", "--", uv, "add", "acme-tool<2", code=1)
    company.add("acme-tool", wheel("acme-tool", "1.0"))
    go_down(company)

    assert machine.call(uv, "add", "acme-tool", code=None).returncode
    assert machine.dpip("run", "--", uv, "add", "acme-tool", code=None).returncode
    assert machine.dpip("resolve", "pyproject.toml", "acme-tool", code=None).returncode
    assert not installed(machine)
    assert not index.count("/packages/")


def test_a_name_that_the_index_once_had_is_not_sent_on_in_an_outage(
    machine, index, company, uv, write_project
):
    write_project("acme-tool")
    index.add("acme-tool", wheel("acme-tool", "9.0"))
    company.add("acme-tool", wheel("acme-tool", "1.0"))
    machine.dpip("run", "--", uv, "lock")
    (machine.project / "uv.lock").unlink()
    del company.projects["acme-tool"]
    machine.dpip("install", "acme-tool", "--target", "elsewhere")
    machine.dpip("run", "--", uv, "lock", "--dry-run")
    go_down(company)

    assert machine.dpip("run", "--", uv, "sync", code=None).returncode
    assert not installed(machine)


@pytest.mark.parametrize("down", ["company", "both"])
def test_what_was_prefetched_from_two_indexes_installs_in_an_outage(
    machine, index, company, uv, write_project, down
):
    write_project("acme-tool")
    company.add("acme-tool", wheel("acme-tool", "1.0", requires=["lamp", "rug; os_name == 'java'"]))
    index.add("lamp", wheel("lamp", "1.0"))
    index.add("rug", wheel("rug", "1.0"))
    machine.dpip("run", "--", uv, "lock")
    machine.dpip("prefetch")
    (machine.project / "uv.lock").unlink()
    go_down(company)
    if down == "both":
        go_down(index)

    shutil.rmtree(machine.project / ".venv")
    machine.dpip("run", "--", uv, "sync")
    assert installed(machine) == ["acme_tool-1.0", "lamp-1.0"]
