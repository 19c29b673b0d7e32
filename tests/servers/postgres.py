"""A real PostgreSQL server on loopback."""

from __future__ import annotations

import contextlib
import os
import secrets
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psutil
import psycopg
from tests.lib import programs
from tests.lib.ports import free_port
from tests.lib.waiting import until

PASSWORD = "s3cret-of-the-database"


def postgres_program() -> Path:
    # Debian keeps the server's programs off the PATH.
    of_debian = sorted(map(str, Path("/usr/lib/postgresql").glob("*/bin/postgres")))
    return programs.require("postgres", *of_debian).resolve()


class Postgres:
    """`superuser` logs in with PASSWORD, by the method `auth`; md5 is the quickest one."""

    def __init__(
        self,
        folder: Path,
        *,
        standby_of: Postgres | None = None,
        program: Path | None = None,
        superuser: str = "dpip",
        auth: str = "md5",
    ) -> None:
        self.program = program or postgres_program()
        self._superuser = superuser
        self._data = folder / "data"
        self.port = free_port()
        self._options: dict[str, Any] = {"cwd": folder, "stdout": subprocess.DEVNULL}
        (folder / "password").write_text(PASSWORD)
        if os.geteuid() == 0:  # PostgreSQL refuses to run as root.
            self._options["user"] = "nobody"
            for path in (folder, folder / "password"):
                shutil.chown(path, "nobody")
        if standby_of is None:
            initdb = [str(self.program.with_name("initdb")), "data", "--no-sync", "--no-locale"]
            options = ["--encoding=utf8", "--pwfile=password", f"--auth={auth}"]
            subprocess.run([*initdb, *options, "-U", superuser], check=True, **self._options)
        else:
            options = ["--pgdata=data", "--write-recovery-conf", "--no-sync", "--checkpoint=fast"]
            copy = client("pg_basebackup", standby_of.url("postgres"), *options)
            subprocess.run(copy, check=True, **self._options)
        self.start()

    def start(self) -> None:
        # The machine does not crash, so nothing is lost without fsync (-F).
        command = [str(self.program), "-D", "data", "-F", "-k", "", "-h", "127.0.0.1"]
        self._process = subprocess.Popen(
            [*command, "-p", str(self.port)], stderr=subprocess.DEVNULL, **self._options
        )
        until(self._answers)

    def stop(self) -> None:
        """End the server as a crash would."""
        self._process.send_signal(signal.SIGQUIT)
        self._process.wait()

    @contextlib.contextmanager
    def stopped(self) -> Iterator[None]:
        self.stop()
        try:
            yield
        finally:
            self.start()

    @contextlib.contextmanager
    def frozen(self) -> Iterator[None]:
        """Let connections stay open, and get no answer."""
        main = psutil.Process(self._process.pid)
        with contextlib.ExitStack() as stack:
            for process in (main, *main.children()):
                with contextlib.suppress(psutil.NoSuchProcess):
                    process.suspend()
                    stack.callback(process.resume)
            yield

    def database(self, copy_of: str = "template1") -> str:
        """Create a database and return its URL. `copy_of` is the URL of another."""
        name, template = f"team_{secrets.token_hex(4)}", copy_of.rpartition("/")[2]
        connections = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity"
        sql(self.url("postgres"), f"{connections} WHERE datname='{template}'")
        sql(self.url("postgres"), f"CREATE DATABASE {name} TEMPLATE {template}")
        return self.url(name)

    def replace(self, url: str, other: str) -> None:
        """Put another database in the place of one, as a restore by its operator does."""
        name, other_name = url.rpartition("/")[2], other.rpartition("/")[2]
        sql(self.url("postgres"), f"DROP DATABASE {name} WITH (FORCE)")
        sql(self.url("postgres"), f"ALTER DATABASE {other_name} RENAME TO {name}")

    def url(self, name: str) -> str:
        return f"postgresql://{self._superuser}:{PASSWORD}@127.0.0.1:{self.port}/{name}"

    def _answers(self) -> bool:
        assert self._process.poll() is None, "PostgreSQL has not started"
        with contextlib.suppress(psycopg.OperationalError):
            sql(self.url("postgres"), "SELECT 1")
            return True
        return False


def sql(url: str, statement: str) -> None:
    with psycopg.connect(url, autocommit=True) as connection:
        connection.execute(statement)


def client(name: str, url: str, *options: str) -> list[str]:
    """Return the command line of one of PostgreSQL's own tools, such as pg_dump."""
    return [str(postgres_program().with_name(name)), "--dbname", url, *options]


def run_client(name: str, url: str, *options: str) -> str:
    done = subprocess.run(client(name, url, *options), capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def dump(url: str, path: Path) -> Path:
    run_client("pg_dump", url, "--format=custom", f"--file={path}")
    return path


def restore(url: str, path: Path, *options: str) -> None:
    run_client("pg_restore", url, *options, str(path))


def entries_of(url: str, path: Path, *options: str) -> list[str]:
    """Return the steps that pg_restore takes for a dump, in their order."""
    listing = run_client("pg_restore", url, "--list", *options, str(path))
    return [line for line in listing.splitlines() if not line.startswith(";")]


def restore_entries(url: str, path: Path, entries: list[str], *options: str) -> None:
    chosen = path.with_suffix(".list")
    chosen.write_text("\n".join(entries))
    restore(url, path, f"--use-list={chosen}", *options)


@contextlib.contextmanager
def postgres_server(**options: Any) -> Iterator[Postgres]:
    """Run a server. The options are those of `Postgres`."""
    # Not below pytest's folder, which another user cannot enter.
    with tempfile.TemporaryDirectory(prefix="dpip-postgres-", dir="/tmp") as folder:
        server = Postgres(Path(folder), **options)
        try:
            yield server
        finally:
            server.stop()
