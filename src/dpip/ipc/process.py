"""The node's process: the lock of its home, and `node.json`, by which commands find it.

`node.json` has the process ID, the start time of the process (IDs are reused) and the address. Only
the lock decides whether a node runs. On Linux without /proc, start times are unknown.
"""

from __future__ import annotations

import contextlib
import functools
import json
import os
import sys
from typing import TYPE_CHECKING, NamedTuple

from dpip import __version__
from dpip.base.errors import AlreadyRunning, HomeNotWritable
from dpip.base.system.files import open_shared, remove, replace
from dpip.base.system.locks import is_held, wait_for_lock
from dpip.base.system.processes import is_suspended, resume, start_time
from dpip.home import Home, check_owner, disk_errors, prepare
from dpip.ipc.code import code_digest, code_state, installation_paths

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

STARTED_WITH = "DPIP_STARTED_WITH"
"""Variable that hands `RunningNode.variables` to a new node, as JSON."""


class RunningNode(NamedTuple):
    """A node's process. `started` tells it from other processes that had the same ID.

    `variables` is None unless a command has started the node for itself, see `client/node/`.
    """

    pid: int
    started: str
    url: str
    version: str = __version__
    variables: dict[str, str] | None = None
    code_state: str | None = None
    code_digest: str | None = None
    stop_timeout: float | None = None
    """The node's setting, in seconds. The command that stops it may have other variables."""
    installation: list[str] | None = None
    """Paths of its Python and of its dpip, all of which existed when it started."""

    @property
    def is_automatic(self) -> bool:
        """Whether a command has started the node because it needed one."""
        return self.variables is not None

    def has_lost_installation(self) -> bool:
        """Return whether the Python or the dpip that the node runs on has been removed."""
        return not all(map(os.path.exists, self.installation or ()))

    def has_our_code(self) -> bool:
        """Return whether the node runs the same code as this process."""
        if self.version != __version__:
            return False
        return self.code_state == code_state() or self.code_digest == code_digest()


@contextlib.contextmanager
def home_lock(home: Path) -> Iterator[Callable[[], bool]]:
    """Lock a home for one node, and yield a function that returns whether the lock is lost.

    It is lost if its file is deleted or replaced, because others can then lock the home too.

    Raises AlreadyRunning, OnAnotherMachine, HomeNotWritable and HomeOfAnotherUser.
    """
    check_owner(home, looks_deeper=True)
    path = Home(home).node_lock
    try:
        prepare(home)
        Home(home).claim_databases()
        # `is_locked` holds the lock for a moment.
        release = wait_for_lock(path, 0.05)
        locked = path.stat()
    except TimeoutError:
        node = read_record(home)
        where = f" at {node.url} (process {node.pid})" if node else ""
        raise AlreadyRunning(f"a node already runs on {home}{where}") from None
    except OSError as error:
        raise HomeNotWritable(f"cannot write {home}: {error.strerror or error}") from None

    def is_lost() -> bool:
        try:
            return not os.path.samestat(locked, path.stat())
        except OSError as error:
            # Other errors may pass, as those of a network file system do.
            return isinstance(error, FileNotFoundError | NotADirectoryError)

    try:
        yield is_lost
    finally:
        release()


def is_locked(home: Path) -> bool:
    """Return whether a node has locked a home, even one that this process cannot see."""
    return is_held(Home(home).node_lock)


@contextlib.contextmanager
def node_record(
    home: Path, url: str, stop_timeout: float | None = None
) -> Iterator[Callable[[], None]]:
    """Write `node.json`, and delete it at the end.

    Yields a function that writes the file again if it is missing or damaged. Without the file,
    commands would take the node for one that is starting, and could not even stop it.
    """
    path = Home(home).node_record
    variables = json.loads(os.environ.get(STARTED_WITH, "null"))
    pid, started = this_process()
    record = RunningNode(
        pid=pid,
        started=started,
        url=url,
        version=__version__,
        variables=variables,
        code_state=code_state(),
        code_digest=code_digest(),
        stop_timeout=stop_timeout,
        installation=installation_paths(),
    )
    temporary = path.with_suffix(".tmp")
    text = json.dumps(record._asdict()) + "\n"

    def write() -> None:
        with disk_errors(path):
            temporary.write_text(text)
            replace(temporary, path)

    def restore() -> None:
        if _load(path) is None:
            write()

    write()
    try:
        yield restore
    finally:
        # On a disk that has become read-only, the file stays, but names no running process.
        with contextlib.suppress(OSError):
            # If the home was deleted and made anew, the file is another node's.
            if path.read_text() == text:
                remove(path)


def _load(path: Path) -> RunningNode | None:
    """Return the record in a file; None if that is missing or damaged."""
    try:
        with open_shared(path) as file:
            fields = json.load(file)
        # Another version of dpip may have written more fields, or fewer.
        record = RunningNode(**{name: fields.get(name) for name in RunningNode._fields})
    except (AttributeError, OSError, ValueError):
        return None
    return record if isinstance(record.pid, int) and isinstance(record.url, str) else None


def read_record(home: Path) -> RunningNode | None:
    """Return the node of a home if it is running."""
    if (record := _load(Home(home).node_record)) is None:
        return None
    # Without start times, only the lock tells that a killed node has not left this record.
    if record.pid and not (record.started and this_process()[1]):
        return record if is_locked(home) else None
    return record if is_alive(record) else None


def is_alive(node: RunningNode) -> bool:
    """Return whether the process with the ID of a record is known to be the one that it names."""
    return bool(node.pid and node.started) and start_time(node.pid) == node.started


def may_signal(home: Path, node: RunningNode) -> bool:
    """Return whether the process of a record is certain to be the node of a home."""
    # A record may have been copied from another home, or have come with a repository.
    return is_alive(node) and is_locked(home)


def resume_if_suspended(home: Path, node: RunningNode) -> None:
    """Let a suspended node go on. It accepts connections, so commands would wait in vain."""
    if is_suspended(node.pid) and may_signal(home, node):
        resume(node.pid)
        sys.stderr.write(f"dpip: the node (process {node.pid}) was suspended; it now goes on\n")


@functools.cache
def this_process() -> tuple[int, str]:
    """Return the ID and the start time of this process."""
    return os.getpid(), start_time(os.getpid()) or ""
