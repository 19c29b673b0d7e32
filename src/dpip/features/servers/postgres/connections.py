"""Connections to PostgreSQL that run the SQL of SQLite, and that never wait for ever."""

from __future__ import annotations

import math
import os
import socket
import threading
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

import psycopg
from psycopg.conninfo import conninfo_to_dict

from dpip.base.errors import UsageError
from dpip.base.http.urls import is_host
from dpip.store.state.shared_database import DatabaseUnavailable

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

MAX_IDLE = 4
"""Connections that stay open between transactions."""
KEEPALIVE = 30
"""Seconds after which an idle connection sends a packet. Cloud firewalls silently forget one that
is quiet for some minutes, and Linux alone would wait two hours."""


class Transaction:
    """An open transaction, as a `SqlConnection`. `timeout` is for one statement."""

    def __init__(self, connection: psycopg.Connection[Any], timeout: float) -> None:
        self.connection = connection
        self.timeout = timeout

    def execute(self, sql: str, values: Sequence[Any] = (), /) -> psycopg.Cursor[Any]:
        """Run a statement with `?` for each value; without values, there may be several."""
        with self._time_limit():
            return self.connection.execute(_with_placeholders(sql), values)

    def executemany(self, sql: str, rows: Iterable[Sequence[Any]], /) -> None:
        """Run a statement for each row."""
        with self._time_limit(), self.connection.cursor() as cursor:
            cursor.executemany(_with_placeholders(sql), rows)

    @contextmanager
    def _time_limit(self) -> Iterator[None]:
        # `statement_timeout` is up to the server, and TCP's keepalives are answered by its kernel.
        # Neither ends the wait for a server that hangs, so a timer cuts the connection.
        has_expired = threading.Event()

        def cut(channel: socket.socket) -> None:
            has_expired.set()
            with suppress(OSError):
                channel.shutdown(socket.SHUT_RDWR)

        with socket.socket(fileno=socket.dup(self.connection.fileno())) as channel:
            timer = threading.Timer(self.timeout, cut, [channel])
            timer.start()
            try:
                yield
            except psycopg.OperationalError:
                if has_expired.is_set():
                    raise TimeoutError(f"no answer within {self.timeout:g} s") from None
                raise
            finally:
                timer.cancel()
                timer.join()


def _with_placeholders(sql: str) -> bytes:
    return sql.replace("%", "%%").replace("?", "%s").encode()


def _is_missing_privilege(error: Exception) -> bool:
    # PostgreSQL finds "no schema to create in" if the user may use none. And an error while
    # connecting comes without its code.
    kinds = psycopg.errors.InsufficientPrivilege, psycopg.errors.InvalidSchemaName
    return isinstance(error, kinds) or "permission denied for database" in str(error)


def _parse_url(url: str) -> dict[str, Any]:
    try:
        return conninfo_to_dict(url)
    except (psycopg.Error, ValueError):
        # libpq's message repeats the URL, or the part of the password that it cannot read.
        hint = "check its query parameters; in the password, write % as %25"
        raise UsageError("setting database_url: not a valid URL", hint=hint) from None


def check_url(url: str) -> None:
    """Raise UsageError for an invalid URL, also for mistakes that libpq finds only on connecting.

    It does not use the network. The errors quote no part of the URL, which has a password.
    """
    options = _parse_url(url)
    # A URL may name several servers. libpq has defaults for empty hosts and ports.
    for port in filter(None, options.get("port", "").split(",")):
        if not (port.isdecimal() and 0 < int(port) <= 65535):
            raise UsageError("setting database_url: a port is not a number from 1 to 65535")
    for host in filter(None, options.get("host", "").split(",")):
        is_socket = host.startswith("@") or Path(host).is_absolute()
        if not (is_socket or is_host(host)):
            raise UsageError("setting database_url: a host is not a name or an address")
    for option in ("sslrootcert", "sslcert", "sslkey", "sslcrl", "passfile"):
        path = options.get(option)
        if not path or (option, path) == ("sslrootcert", "system"):
            continue
        if not (Path(path).is_absolute() and os.access(path, os.R_OK)):
            raise UsageError(
                f"setting database_url: {option} is not the absolute path of a readable file"
            )


class Connections:
    """The connections to one database, which are opened when they are needed. Thread-safe.

    psycopg's own pool is not used, because it makes callers wait while it reconnects with growing
    delays. Here a dead database must fail at once, and be used as soon as it is back.
    """

    def __init__(self, url: str, timeout: float) -> None:
        """Raises UsageError for an invalid URL. Does not use the network."""
        self._options = _parse_url(url)
        self._options.setdefault("application_name", "dpip")
        self._options.setdefault("keepalives_idle", KEEPALIVE)
        self.timeout = timeout
        self._idle: list[psycopg.Connection[Any]] = []

    @contextmanager
    def transaction(self, begin: str, timeout: float | None = None) -> Iterator[Transaction]:
        """Yield a transaction that starts with the SQL in `begin`, and commit it.

        `timeout` is for each statement, and for a new connection, which gets at least two seconds.
        Raises DatabaseUnavailable; the commit may have happened all the same. Raises UsageError for
        a value that PostgreSQL cannot store, such as text with a null character.
        """
        with self._errors():
            transaction, _ = self._begin(begin, timeout or self.timeout)
        try:
            with self._errors():
                yield transaction
                transaction.execute("COMMIT")
        except BaseException:
            transaction.connection.close()  # which rolls back, and waits for nothing
            raise
        self._put_back(transaction.connection)

    def read_row(self, query: str, timeout: float) -> Any:
        """Return the first row of a query in one round trip; None if it has none, or lacks a table.

        Raises DatabaseUnavailable.
        """
        with self._errors(), suppress(psycopg.errors.UndefinedTable):
            transaction, cursor = self._begin(query, timeout)
            row = cursor.fetchone()
            self._put_back(transaction.connection)
            return row
        return None

    def _put_back(self, connection: psycopg.Connection[Any]) -> None:
        if len(self._idle) < MAX_IDLE:
            self._idle.append(connection)
        else:
            connection.close()

    def close(self) -> None:
        """Close the connections that are not in use."""
        with suppress(IndexError):
            while True:
                self._idle.pop().close()

    def _begin(self, begin: str, timeout: float) -> tuple[Transaction, psycopg.Cursor[Any]]:
        def on(connection: psycopg.Connection[Any]) -> tuple[Transaction, psycopg.Cursor[Any]]:
            transaction = Transaction(connection, timeout)
            try:
                return transaction, transaction.execute(begin)
            except BaseException:
                connection.close()
                self.close()  # The others lead to the same server.
                raise

        # An idle connection may be from before a restart of PostgreSQL.
        with suppress(IndexError, psycopg.OperationalError):
            return on(self._idle.pop())
        options = {
            "connect_timeout": math.ceil(timeout),
            **self._options,
            "client_encoding": "utf8",
        }
        # Without prepared statements, nothing outlasts a transaction, as PgBouncer requires.
        return on(psycopg.connect(autocommit=True, prepare_threshold=None, **options))

    @contextmanager
    def _errors(self) -> Iterator[None]:
        try:
            yield
        except (psycopg.DataError, psycopg.errors.ProgramLimitExceeded) as error:
            raise UsageError(f"the database cannot store this: {self._reason(error)}") from None
        except (psycopg.Error, TimeoutError, UnicodeError) as error:
            if _is_missing_privilege(error):
                raise DatabaseUnavailable(
                    f"the user in database_url lacks a privilege: {self._reason(error)}",
                    hint="make it the database's owner, with `ALTER DATABASE … OWNER TO …`; it"
                    " also has to own dpip's tables, and to be allowed to use their schema",
                ) from None
            message = f"the team's database is unavailable: {self._reason(error)}"
            raise DatabaseUnavailable(message, retry_after=1) from None

    def _reason(self, error: Exception) -> str:
        # Further lines may quote a row, such as the one with the team's key.
        reason = str(error).partition("\n")[0]
        password = self._options.get("password")
        return reason.replace(password, "****") if password else reason
