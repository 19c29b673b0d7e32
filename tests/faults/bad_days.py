"""Random sequences of work and accidents at a team server, and what must hold after each."""

from __future__ import annotations

import contextlib
import copy
import itertools
import json
import shutil
import tarfile
import tempfile
import urllib.error
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from unittest.mock import patch

from hypothesis import Phase, settings
from hypothesis import strategies as st
from hypothesis.stateful import (
    RuleBasedStateMachine,
    initialize,
    invariant,
    precondition,
    rule,
    run_state_machine_as_test,
)
from tests.lib.nodes import Done, LocalNode, dpip
from tests.lib.ports import free_port
from tests.lib.team import Team
from tests.lib.uploading import upload
from tests.lib.wheels import Archive, wheel

from dpip.cli.output import Progress
from dpip.ipc.relay_protocol import HAS_TEAM_RULES

PRIVATE_NAMES = ("anvil", "bolt", "crane", "drill")
LAMPS = {version: wheel("lamp", version) for version in ("1.0", "2.0", "3.0")}
CANDLE = wheel("candle", "1.0")
"""A public release that is never blocked."""
names = st.sampled_from(PRIVATE_NAMES)
versions = st.sampled_from(sorted(LAMPS))
numbers = st.integers(0, 30)
"""Chooses one of the things that exist when a step runs, see `pick`."""
damages = st.sampled_from(["delete", "cut", "flip"])


def pick(things: Any, number: int) -> Any:
    return sorted(things)[number % len(things)]


def damage(path: Path, how: str) -> None:
    content = bytearray(path.read_bytes())
    path.unlink()
    if how == "cut":
        path.write_bytes(content[: len(content) // 2])
    elif how == "flip" and content:
        content[len(content) // 2] ^= 1
        path.write_bytes(content)


@dataclass
class Promises:
    """What a machine answers for. A backup has a copy of the server's."""

    names: set[str] = field(default_factory=set)
    blocks: set[str] = field(default_factory=set)
    """Versions of lamp."""
    uploads: dict[str, Archive] = field(default_factory=dict)
    destroyed: set[str] = field(default_factory=set)
    """The uploads whose file the test has damaged. Only these may be reported as lost."""
    tokens: dict[str, str] = field(default_factory=dict)
    revoked: set[str] = field(default_factory=set)


class TeamHome:
    """A home of a team, what it has promised, and its node while that runs."""

    def __init__(self, team: Team, name: str) -> None:
        self._team, self._name, self._port = team, name, free_port()
        self.home = team.folder / name
        self.promises = Promises()
        self.node: LocalNode | None = None
        self.variables: dict[str, str] = {}

    def start(self) -> None:
        self.node = self._team.start(self._name, self._port, **self.variables)

    def stop(self) -> None:
        if self.node is not None:
            self.node.stop()
        self.node = None

    @contextlib.contextmanager
    def stopped(self) -> Iterator[None]:
        was_running = self.node is not None
        self.stop()
        yield
        if was_running:
            self.start()

    def attempt(self, *argv: str) -> Done:
        return self._team.attempt(self._name, *argv, **self.variables)

    def run(self, *argv: str) -> str:
        return self._team.run(self._name, *argv, **self.variables)

    def get(self, path: str) -> bytes | None:
        """Return the body of a response, or None for an error."""
        # As a member's node asks: nobody else is served while a restored server waits.
        url, headers = f"http://127.0.0.1:{self._port}{path}", {HAS_TEAM_RULES: "1"}
        try:
            with urllib.request.urlopen(urllib.request.Request(url, None, headers)) as response:
                return bytes(response.read())
        except urllib.error.HTTPError as error:
            error.close()
            return None

    def download(self, archive: Archive) -> bytes | None:
        return self.get(f"/files/{archive.sha256}/{archive.filename}")


class BadDays(RuleBasedStateMachine):
    def __init__(self) -> None:
        super().__init__()
        self.cleanup = contextlib.ExitStack()
        self.folder = Path(self.cleanup.enter_context(tempfile.TemporaryDirectory()))
        team = self.cleanup.enter_context(Team(self.folder))
        self.index = team.index
        self.server, self.member = TeamHome(team, "server"), TeamHome(team, "member")
        self.counter = itertools.count(1)
        self.backups: dict[Path, Promises] = {}
        self.nightly = self.folder / "nightly.tar"
        self.ever_revoked: set[str] = set()
        self.is_nightly_ahead = False
        """Whether the nightly backup may have uploads that the restored server does not know."""
        self.is_waiting = False
        """Whether the server was restored, and its owner has not let it resume yet."""

    def teardown(self) -> None:
        self.cleanup.close()

    @initialize()
    def set_up_a_team(self) -> None:
        self.index.add("lamp", *LAMPS.values())
        self.index.add("candle", CANDLE)
        for name in PRIVATE_NAMES:
            self.index.add(name, wheel(name, "99.0"))
        self.server.start()
        projects = [f"--project={name}" for name in PRIVATE_NAMES]
        self.secret = self.server.run("private", "token", "add", "ci", *projects)
        invited = json.loads(self.server.run("invite", "alice", "--json"))
        self.member.variables["DPIP_TEAM"] = invited["invitation"]
        self.member.start()
        self.member.run("status")
        self.add_token()
        self.upload(PRIVATE_NAMES[0])
        self.back_up(is_nightly=True, uploads_at=None)

    # Ordinary work

    @rule(name=names)
    def upload(self, name: str) -> None:
        self._upload(wheel(name, f"1.{next(self.counter)}"))
        self.server.promises.names.add(name)

    def _upload(self, archive: Archive) -> None:
        assert self.server.node is not None
        status, text = upload(self.server.node, self.secret, archive)
        assert status == 200, text
        self.server.promises.uploads[archive.filename] = archive
        self.server.promises.destroyed.discard(archive.filename)

    @precondition(lambda self: self.server.promises.uploads)
    @rule(number=numbers)
    def upload_again(self, number: int) -> None:
        promises = self.server.promises
        self._upload(promises.uploads[pick(promises.destroyed or promises.uploads, number)])

    @precondition(lambda self: self.server.promises.uploads)
    @rule(number=numbers)
    def delete(self, number: int) -> None:
        filename = pick(self.server.promises.uploads, number)
        self.server.run("private", "delete", filename)
        del self.server.promises.uploads[filename]
        self.server.promises.destroyed.discard(filename)

    @rule(version=versions)
    def block(self, version: str) -> None:
        self.server.run("block", f"lamp=={version}", "--why", "steals keys")
        self.server.promises.blocks.add(version)

    @precondition(lambda self: self.server.promises.blocks)
    @rule(number=numbers)
    def lift_a_block(self, number: int) -> None:
        version = pick(self.server.promises.blocks, number)
        self.server.run("block", "--undo", f"lamp=={version}")
        # A member may tell a restored server that this block was lifted.
        for promises in (self.server.promises, self.member.promises, *self.backups.values()):
            promises.blocks.discard(version)

    @rule()
    def add_token(self) -> None:
        name = f"employee-{next(self.counter)}"
        self.server.promises.tokens[name] = self.server.run("private", "token", "add", name)

    @precondition(lambda self: self.server.promises.tokens)
    @rule(number=numbers)
    def revoke(self, number: int) -> None:
        promises = self.server.promises
        name = pick(promises.tokens, number)
        self.server.run("private", "token", "remove", name)
        promises.revoked.add(promises.tokens.pop(name))
        self.ever_revoked.add(name)

    @rule(uploads_at=st.none() | st.integers(0, 2))
    def collect_garbage(self, uploads_at: int | None) -> None:
        with self._uploading_meanwhile(uploads_at):
            self.server.run("store", "gc", "--cache", "--deleted", "--grace", "0")

    @rule(is_nightly=st.booleans(), uploads_at=st.none() | numbers)
    def back_up(self, is_nightly: bool, uploads_at: int | None) -> None:
        target = self.nightly if is_nightly else self.folder / f"{next(self.counter)}.tar"
        earlier = target.read_bytes() if target.exists() else None
        promises = copy.deepcopy(self.server.promises)
        with self._uploading_meanwhile(uploads_at):
            done = self.server.attempt("node", "backup", str(target))
        is_written = f"Wrote {target}" in done.stdout
        assert bool(done.returncode) == (bool(promises.destroyed) or not is_written), done.stderr
        if earlier and promises.destroyed:
            assert not is_written, "a backup that lacks an upload has replaced an earlier one"
        elif not (earlier and self.is_nightly_ahead):
            assert is_written, f"a backup has failed without a loss: {done.stderr}"
        if not is_written:
            assert target.read_bytes() == earlier
            return
        assert all(name in done.stderr for name in promises.destroyed), "a backup hides a loss"
        self.backups[target] = promises

    @contextlib.contextmanager
    def _uploading_meanwhile(self, moment: int | None) -> Iterator[None]:
        """Upload at the n-th progress report of a command, so that a race can be repeated."""
        reports = itertools.count()

        def show(*_: object) -> None:
            if next(reports) == moment:
                self.upload(pick(PRIVATE_NAMES, moment))

        with patch.object(Progress, "show", show):
            yield

    @rule()
    def restart_the_server(self) -> None:
        self.server.stop()
        self.server.start()

    @rule()
    def switch_the_member_on_or_off(self) -> None:
        if self.member.node is None:
            self.member.start()
        else:
            self.member.stop()

    # Accidents

    @rule(
        on_server=st.booleans(),
        pattern=st.sampled_from(["cache.db", "blocks/index.sqlite", f"**/{CANDLE.filename}"]),
        how=st.sampled_from(["delete", "cut"]),
        backs_up=st.booleans(),
    )
    def damage_the_cache(self, on_server: bool, pattern: str, how: str, backs_up: bool) -> None:
        machine = self.server if on_server else self.member
        with machine.stopped():
            for path in list(machine.home.glob(pattern)):
                damage(path, how)
            if on_server and backs_up:
                self.back_up(is_nightly=True, uploads_at=None)

    @rule()
    def lose_the_whole_cache(self) -> None:
        with self.server.stopped():
            for folder in ("archives", "blocks"):
                shutil.rmtree(self.server.home / folder)
            (self.server.home / "cache.db").unlink()

    @precondition(lambda self: self.server.promises.uploads.keys() - self.server.promises.destroyed)
    @rule(number=numbers, how=damages)
    def damage_an_upload(self, number: int, how: str) -> None:
        promises = self.server.promises
        filename = pick(promises.uploads.keys() - promises.destroyed, number)
        self._damage_file_of(promises.uploads[filename], how)
        promises.destroyed.add(filename)

    def _damage_file_of(self, upload: Archive, how: str) -> None:
        for path in list(self.server.home.rglob(upload.filename)):
            damage(path, how)

    def _lose_the_state(self, how: str) -> None:
        damage(self.server.home / "state.db", how)

    @rule(number=numbers, how=st.sampled_from(["delete", "cut"]))
    def lose_the_state_and_restore(self, number: int, how: str) -> None:
        source = pick(self.backups, number)
        with self.server.stopped():
            self._lose_the_state(how)
            earlier = self.nightly.read_bytes()
            assert self.server.attempt("node", "backup", str(self.nightly)).returncode
            assert self.nightly.read_bytes() == earlier
            shutil.rmtree(self.server.home)
            printed = self.server.run("node", "restore", str(source))
        self.server.promises = copy.deepcopy(self.backups[source])
        assert all(name in printed for name in self.server.promises.tokens), "a token is not named"
        # The member may return their revocation at any moment from now on.
        for name in self.ever_revoked:
            self.server.promises.tokens.pop(name, None)
        self.is_nightly_ahead = source != self.nightly
        self.is_waiting = True

    @rule(number=numbers, place=numbers, in_header=st.booleans())
    def try_a_damaged_backup(self, number: int, place: int, in_header: bool) -> None:
        source = pick(self.backups, number)
        with tarfile.open(source) as archive:
            offsets = [
                each.offset if in_header else each.offset_data for each in archive if each.size
            ]
        content = bytearray(source.read_bytes())
        content[pick(offsets, place)] ^= 1
        damaged = self.folder / "damaged.tar"
        damaged.write_bytes(content)
        done = dpip("node", "restore", str(damaged), "--home", str(self.folder / "spare"))
        assert done.returncode, "a damaged backup was restored"
        assert not (self.folder / "spare").exists()

    @precondition(lambda self: self.is_waiting)
    @rule()
    def resume(self) -> None:
        self.server.run("team", "resume")
        self.is_waiting = False
        if self.member.node is not None:
            self.server.promises.names |= self.member.promises.names
            self.server.promises.blocks |= self.member.promises.blocks

    # After every step

    @invariant()
    def all_promises_are_kept(self) -> None:
        if self.member.node is not None:
            self.member.run("status")  # which makes it ask for the rules
            if not self.is_waiting:
                self.member.promises.names |= self.server.promises.names
                self.member.promises.blocks |= self.server.promises.blocks
            self._check_rules(self.member)
        self._check_rules(self.server)
        self._check_uploads()
        self._check_revocations()

    def _check_rules(self, machine: TeamHome) -> None:
        who = machine.home.name
        for name in machine.promises.names:
            self.index.requests.clear()
            page = machine.get(f"/simple/{name}/") or b""
            assert b"-99.0-" not in page, f"the {who} offers a stranger's package"
            assert not self.index.count(f"/simple/{name}"), f"the {who} has revealed a name"
        for version in machine.promises.blocks:
            assert machine.download(LAMPS[version]) is None, f"the {who} has lost a block"
        # Otherwise a node that refuses everything would pass.
        assert machine.download(CANDLE) == CANDLE.content

    def _check_uploads(self) -> None:
        promises = self.server.promises
        for filename, archive in promises.uploads.items():
            content = self.server.download(archive)
            if filename in promises.destroyed:
                assert content is None, "a damaged upload is served"
                continue
            assert content == archive.content, "an acknowledged upload is gone"
            page = self.server.get(f"/simple/{filename.partition('-')[0]}/") or b""
            assert archive.sha256.encode() in page, "an acknowledged upload is not listed"
        status = json.loads(self.server.run("status", "--json"))
        reported = {loss["filename"] for loss in status.get("lost_uploads", ())}
        assert reported == promises.destroyed, "the status does not show what is lost"

    def _check_revocations(self) -> None:
        assert self.server.node is not None
        for secret in self.server.promises.revoked:
            status, _ = upload(self.server.node, secret, wheel("anvil", "6.6.6"))
            assert status == 401, "a revoked token works"


def go_through_days(examples: int, steps: int, days: type[BadDays] = BadDays) -> None:
    # A failure is printed step by step. Shrinking it would take many minutes.
    chosen = settings(max_examples=examples, stateful_step_count=steps, phases=[Phase.generate])
    run_state_machine_as_test(days, settings=chosen)
