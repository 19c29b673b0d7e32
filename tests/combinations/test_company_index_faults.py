"""A company's index fails, and the public one has a stranger's package of the same name.

The result is the plain tool's, a stored file, or a stop.
"""

import shutil
from dataclasses import replace
from datetime import UTC, datetime

import pytest
from tests.lib import programs
from tests.lib.scripted_index import MAINTENANCE, Reply, ScriptedIndex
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
    machine, index, company, uv, write_project, *, down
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


def test_a_sync_that_keeps_its_lock_gets_no_warning_in_an_outage(
    machine, index, company, uv, write_project
):
    write_project("lamp")
    index.add("lamp", wheel("lamp", "1.0"))
    machine.dpip("run", "--", uv, "lock")
    machine.dpip("prefetch")
    index.add("lamp", wheel("lamp", "2.0"))
    machine.dpip("run", "--", uv, "lock", "--upgrade", "--dry-run")
    go_down(index)

    assert "warning" not in machine.dpip("run", "--", uv, "sync", "--refresh").stderr
    assert "warning" in machine.dpip("run", "--", uv, "sync", "--upgrade").stderr


def recent(archive):
    return replace(archive, upload_time=datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ"))


def faults(public):
    return {
        "401": Reply(401),
        "403": Reply(403),
        "404": Reply(404),
        "410": Reply(410),
        "redirect": Reply(302, headers={"Location": f"{public.url}acme-tool/"}),
        "maintenance": MAINTENANCE,
        "500": Reply(500),
    }


@pytest.mark.full_except("uv-404", "uv-maintenance", "pip-404")
@pytest.mark.parametrize("fault", ["401", "403", "404", "410", "redirect", "maintenance", "500"])
@pytest.mark.parametrize("tool", ["uv", "pip"])
def test_a_fault_of_the_index_gives_no_stranger_and_loses_no_file(
    machine, index, company, uv, *, tool, fault
):
    company.add("acme-tool", recent(wheel("acme-tool", "1.0")))
    index.add("acme-tool", wheel("acme-tool", "9.0"))
    company.require("me", "token", otherwise=Reply(401))
    url = company.url_with("me", "token")
    command = {
        "uv": [uv, "pip", "install", "--index", url, "--default-index", index.url],
        "pip": [programs.require("pip"), "install", "--retries=0", "--no-cache-dir", "-i", url],
    }[tool]

    def install(*before, **variables):
        shutil.rmtree(machine.project / "out", ignore_errors=True)
        machine.call(*before, *command, "--target", "out", "acme-tool", code=None, **variables)
        return [path.stem for path in machine.project.glob("out/*.dist-info")]

    through_dpip = (*machine.dpip_command, "run", "--")
    assert install(*through_dpip) == ["acme_tool-1.0"]
    company.answer_all(faults(index)[fault])
    assert install(*through_dpip) in ([], ["acme_tool-1.0"], install())

    go_down(company)
    assert install(*through_dpip) == ["acme_tool-1.0"]
    assert "vanished" not in machine.dpip("rules", "alarms", code=None).stdout


def test_prefetch_names_an_expired_token_and_takes_the_new_one(machine, company, uv, write_project):
    def log_in(token):
        machine.call(uv, "auth", "login", company.url, "-u", "me", "--password", token)

    write_project("acme-tool")
    company.add("acme-tool", wheel("acme-tool", "1.0"))
    company.require("me", "old", otherwise=Reply(404))
    log_in("old")
    machine.call(uv, "lock")
    machine.dpip("prefetch")
    company.require("me", "new", otherwise=Reply(404))
    said = machine.dpip("prefetch", code=1)
    assert "login" in said.stdout + said.stderr
    log_in("new")
    machine.dpip("prefetch")


@pytest.mark.parametrize("command", ["install", "resolve"])
def test_an_expired_token_is_named_and_what_was_prefetched_stays(machine, company, command):
    company.add("lamp", recent(wheel("lamp", "1.0")))
    company.require("me", "old", otherwise=Reply(404))
    machine.environ["PIP_INDEX_URL"] = company.url_with("me", "old")
    machine.write({"requirements.txt": "lamp==1.0"})
    machine.dpip("prefetch")
    machine.dpip("resolve", "lamp")
    company.require("me", "new", otherwise=Reply(404))

    error = machine.dpip(command, "lamp", code=None)
    assert error.returncode
    assert "login" in error.stderr
    assert "malware" not in error.stderr
    watched = machine.dpip("outdated", "-r", "requirements.txt", code=None)
    assert "deleted" not in watched.stdout
    machine.dpip("prefetch", "--check")
    machine.dpip("install", "lamp", DPIP_OFFLINE="1")


@pytest.mark.parametrize("command", ["resolve", "prefetch"])
def test_authenticate_always_sends_the_login_first_or_stops(
    machine, index, company, uv, write_project, *, command
):
    """GitLab sends an anonymous caller on to PyPI, and asks for no login."""
    del uv
    company.add("acme-tool", wheel("acme-tool", "1.0"))
    index.add("acme-tool", wheel("acme-tool", "9.0"))
    company.require("me", "token", otherwise=faults(index)["redirect"])
    write_project("acme-tool", more='authenticate = "always"')

    stopped = machine.dpip(command, "pyproject.toml", code=None)
    assert stopped.returncode
    assert 'authenticate = "always"' in stopped.stdout + stopped.stderr
    assert not company.requests

    keyring = machine.project / ".venv" / "bin" / "keyring"
    keyring.write_text("""#!/bin/sh\necho '{"username": "me", "password": "token"}'\n""")
    keyring.chmod(0o755)
    machine.dpip(command, "pyproject.toml")
    assert company.requests
    assert not index.count("/simple/acme-tool")


@pytest.mark.parametrize("command", ["resolve", "prefetch"])
def test_authenticate_never_sends_no_login(machine, company, uv, write_project, command):
    del uv
    company.add("acme-tool", wheel("acme-tool", "1.0"))
    write_project("acme-tool", more='authenticate = "never"')
    (machine.home / ".netrc").write_text("machine 127.0.0.1 login me password token\n")
    machine.dpip(command, "pyproject.toml")
    assert company.requests
    assert not any("authorization" in seen.headers for seen in company.requests)


@pytest.mark.parametrize("command", ["resolve pyproject.toml", "prefetch"])
@pytest.mark.parametrize("status", [404, 410, 302])
def test_dpips_own_commands_do_not_go_on_to_a_stranger(
    machine, index, company, uv, write_project, *, command, status
):
    write_project("acme-tool")
    index.add("acme-tool", wheel("acme-tool", "9.0"))
    if status == 404:
        company.add("acme-tool", wheel("acme-tool", "1.0"))
        machine.call(uv, "auth", "login", company.url, "-u", "me", "--password", "old")
        machine.dpip("prefetch")
    if command != "prefetch":
        # With a default index of the project's own, the resolver would do without the node.
        project = machine.project / "pyproject.toml"
        project.write_text(project.read_text().rpartition("[[tool.uv.index]]")[0])
    company.answer_all(Reply(status))
    done = machine.dpip(*command.split(), code=None)
    assert done.returncode
    assert "9.0" not in done.stdout
    assert not index.count("/packages/")
