"""A member's copy of an upload that a restore has lost: kept, refused, and back with an upload."""

from __future__ import annotations

import re
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from tests.lib import programs
from tests.lib.machine import Machine
from tests.lib.team import Team
from tests.lib.uploading import upload
from tests.lib.waiting import until
from tests.lib.wheels import wheel

pytestmark = [pytest.mark.process, pytest.mark.timeout(300)]
OLD, LOST = wheel("acme_core", "1.0"), wheel("acme_core", "1.1")


def restore(team: Team, backup: Path) -> None:
    """Put the server back to a backup, under the same URL."""
    server = team.nodes["server"]
    server.stop()
    server.home.rename(team.folder / "lost")
    team.run("server", "node", "restore", str(backup))
    team.run("server", "team", "resume")
    team.start("server", urlsplit(server.url).port or 0)


@pytest.mark.full
def test_a_locked_install_after_a_restore(machine: Machine, tmp_path: Path) -> None:
    uv, backup = programs.require("uv"), tmp_path / "backup.tar"
    with Team(tmp_path / "team") as team:
        server = team.start("server")
        secret = team.run("server", "private", "token", "add", "ci", "--project=acme-core")
        assert upload(server, secret, OLD)[0] == 200
        machine.dpip("join", team.run("server", "invite", "alice", "--url", server.url))
        team.run("server", "node", "backup", str(backup))
        assert upload(server, secret, LOST)[0] == 200
        machine.write({"pyproject.toml": '[project]\nname = "shop"\nversion = "1"\n'})
        machine.run(f"dpip run -- {uv} add --no-cache --index team={server.url}/private/ acme-core")
        restore(team, backup)

        said = machine.dpip("outdated", code=None)
        assert ("restore" in said.stdout, "stranger" in said.stdout) == (True, False)
        sync = f"dpip run -- {uv} sync --no-cache --reinstall --locked"
        refusal = machine.run(sync, fails=True)
        assert ("lost in a restore" in refusal, "malware" in refusal) == (True, False)
        assert "stranger" not in refusal
        machine.run(re.findall(r"`(dpip store pin .*?)`", refusal)[0])
        assert (machine.project / LOST.filename).read_bytes() == LOST.content
        machine.run(sync)
        assert "stranger" not in machine.dpip("outdated", code=None).stdout
        machine.dpip("store", "unpin", LOST.filename)
        machine.run(sync, fails=True)

        assert upload(team.nodes["server"], secret, LOST)[0] == 200
        # First with the copy that is installed, for which uv asks nobody.
        machine.run(f"dpip run -- {uv} sync --locked")
        machine.run(sync)


@pytest.mark.parametrize("is_extended", [False, True])
def test_the_server_is_asked_again_before_a_refusal(tmp_path: Path, *, is_extended: bool) -> None:
    backup, path = tmp_path / "backup.tar", f"/files/{LOST.sha256}/{LOST.filename}"
    with Team(tmp_path) as team:
        server = team.start("server")
        if is_extended:
            team.index.add("acme-core", wheel("acme_core", "0.9"))
            team.run("server", "private", "extend", "acme-core")
        secret = team.run("server", "private", "token", "add", "ci", "--project=acme-core")
        assert upload(server, secret, OLD)[0] == 200
        alice = team.add_member("alice")
        team.run("server", "node", "backup", str(backup))
        assert upload(server, secret, LOST)[0] == 200
        assert "1.1" in alice.ask("/simple/acme-core/").json()["versions"]
        assert alice.ask(path).body == LOST.content
        alice.stop()
        restore(team, backup)
        alice = team.start("alice")
        until(
            lambda: (
                LOST.filename.encode()
                not in alice.ask("/simple/acme-core/", cache_control="no-cache").body
            )
        )
        alice.wait_until_idle()

        refusal = alice.ask(path)
        assert (refusal.status, "lost in a restore" in refusal.json()["message"]) == (403, True)
        assert upload(team.nodes["server"], secret, LOST)[0] == 200
        assert alice.ask(path).body == LOST.content
