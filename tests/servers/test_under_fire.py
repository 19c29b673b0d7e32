"""twine, uv, pip and a member work through nginx while servers and PostgreSQL are killed.

A request that meets a crash may fail. But what was acknowledged must stay, nobody may get the
stranger's release 99.0 of a private name, and during a rolling restart nothing may fail at all.
"""

from __future__ import annotations

import contextlib
import itertools
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from tests.lib import programs
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import node_process
from tests.lib.timeouts import expiring
from tests.lib.waiting import until
from tests.lib.wheels import Archive, wheel
from tests.servers.cluster import NAMES, Cluster
from tests.servers.teams import LAMP, download, get, versions

from dpip.base.timeouts import Timeouts


class Users:
    """Each of its jobs does one thing, and returns the error if that fails."""

    def __init__(self, cluster: Cluster, index: FixtureIndex) -> None:
        self.cluster = cluster
        self.index = index
        self.numbers = itertools.count()
        self.uploads: dict[str, Archive] = {}
        self.blocked: list[Archive] = []
        self.revoked: list[str] = []
        self.successes: Counter[str] = Counter()
        self.secret = cluster.run(NAMES[0], "private", "token", "add", "ci", "--project=acme-*")
        assert not self.twine()
        invitation = cluster.run(NAMES[1], "invite", "alice")
        self.alice = cluster.enter_context(
            node_process(cluster.folder / "alice", "--index-url", index.url, DPIP_TEAM=invitation)
        )
        self.simple = cluster.simple.replace("://", f"://__token__:{self.secret}@")

    def twine(self) -> str:
        name = f"acme-{next(self.numbers)}"
        archive = wheel(name, "1.0")
        (path := self.cluster.folder / archive.filename).write_bytes(archive.content)
        options = ["--repository-url", f"{self.cluster.url}/legacy/", "-u", "__token__"]
        error = _run(programs.require("twine"), "upload", *options, "-p", self.secret, path)
        if not error:
            self.index.add(name, wheel(name, "99.0"))
            self.uploads[name] = archive
        return error

    def pip(self) -> str:
        pip = (sys.executable, "-m", "pip", "install", "--no-cache-dir", "--no-compile")
        return self._install(self.simple, [*self.uploads][-1], *pip)

    def uv(self) -> str:
        return self._install(self.simple, [*self.uploads][-1], *self._uv())

    def member(self) -> str:
        # A member that is cut off cannot know of a newer name.
        return self._install(self.alice.simple, "acme-0", *self._uv())

    def administrator(self) -> str:
        number = next(self.numbers)
        bad = wheel(f"bad-{number}", "1.0")
        self.index.add(f"bad-{number}", bad)
        done = self.cluster.attempt("admin", "block", f"bad-{number}", "--why", "steals keys")
        if not done.returncode:
            self.blocked.append(bad)
            done = self.cluster.attempt("admin", "private", "token", "add", f"person-{number}")
        if not done.returncode:
            secret = done.stdout.strip()
            done = self.cluster.attempt("admin", "team", "remove", f"person-{number}")
            if not done.returncode:
                self.revoked.append(secret)
        return done.stderr if done.returncode else ""

    def _uv(self) -> tuple[str | Path, ...]:
        return programs.require("uv"), "pip", "install", "--no-cache", "--python", sys.executable

    def _install(self, url: str, name: str, *command: str | Path) -> str:
        with tempfile.TemporaryDirectory() as target:
            error = _run(*command, "--index-url", url, "--target", target, name, "lamp")
            assert not list(Path(target).glob("*-99.0.*")), "a stranger's package was installed"
        return error

    @contextlib.contextmanager
    def working(self) -> Iterator[list[str]]:
        """Repeat all jobs side by side during a block; yield the list of their errors."""
        errors: list[str] = []
        stop = threading.Event()

        def repeat(job: Callable[[], str]) -> None:
            while not stop.wait(0.2):
                if error := job():
                    errors.append(f"{job.__name__}: {error}")
                else:
                    self.successes[job.__name__] += 1

        jobs = (self.twine, self.pip, self.uv, self.member, self.administrator)
        with ThreadPoolExecutor(len(jobs)) as threads:
            running = [threads.submit(repeat, job) for job in jobs]
            try:
                yield errors
            finally:
                stop.set()
        for each in running:
            each.result()

    def check_all_promises(self) -> None:
        for server in self.cluster.servers.values():
            for name, archive in self.uploads.items():
                assert versions(server, name, self.secret) == ["1.0"]
                assert download(server, archive, self.secret) == (200, archive.content)
            assert {download(server, archive)[0] for archive in self.blocked} == {403}
            assert {get(server, "/simple/lamp/", secret)[0] for secret in self.revoked} == {401}
        until(lambda: download(self.alice, self.blocked[-1])[0] == 403)
        until(lambda: not self.member())


def _run(*command: str | Path) -> str:
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    return done.stdout + done.stderr if done.returncode else ""


def work_under_fire(folder: Path, seconds: float) -> None:
    with FixtureIndex() as index, Cluster(folder) as cluster:
        index.add("lamp", LAMP)
        cluster.start(index.url, **expiring(silent_server=Timeouts().silent_server))
        users, end = Users(cluster, index), time.monotonic() + seconds
        while not users.successes or time.monotonic() < end:
            with users.working() as errors:
                for name in NAMES:
                    assert cluster.servers[name].stop() == 0
                    cluster.start_server(name)
            assert not errors, "a rolling restart has failed a job"
            with users.working():
                cluster.destroy_server(NAMES[0])
                with cluster.postgres.stopped():
                    cluster.start_server(NAMES[0])
                cluster.destroy_server(NAMES[1])
                cluster.start_server(NAMES[1])
            users.check_all_promises()
        cluster.run("admin", "store", "verify")
        sys.stdout.write(f"successful jobs: {dict(users.successes)}\n")


@pytest.mark.full
@pytest.mark.process
@pytest.mark.timeout(600)
def test_one_round(tmp_path: Path) -> None:
    work_under_fire(tmp_path, seconds=0)


@pytest.mark.alone
@pytest.mark.long
@pytest.mark.timeout(1800)
@pytest.mark.process
def test_ten_minutes(tmp_path: Path) -> None:
    work_under_fire(tmp_path, seconds=600)


@pytest.mark.full
@pytest.mark.timeout(600)
def test_the_demo() -> None:
    command = [sys.executable, "-m", "demo.servers"]
    done = subprocess.run(command, cwd=programs.ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert done.stdout.count("Successfully installed acme-tool-1.0 lamp-1.0") == 3
