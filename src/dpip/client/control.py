"""Start, find and stop the node from another process.

What a command installs must not depend on which command happened to start the node. So a node that
starts by itself inherits neither the settings of package tools nor the active environment: it reads
the user's own files. It does inherit `DPIP_*` settings, proxies, certificates and the location of
those files, and remembers their digests. A command that has others restarts the node, unless
another command is using it.

A node that the user has started, that plain pip and uv use after `dpip setup`, or that serves other
machines, is shared and keeps its settings. A command whose `DPIP_*` variables differ is refused.

A node with other code is restarted too, unless it is in use. A shared one only if it runs in the
background, and is not of a later version. A background node whose Python or installation is gone is
always restarted: it imports some modules only when it needs them, so any request may fail.

Three things in the home let commands agree on this without talking to each other:

- `node.json` is the record of the running node. Its `variables` are the digests, or None if the
  node is shared.
- Each command that uses the node has a file named after its process ID. Nobody needs to remove it:
  it counts only while that process lives.
- A lock beside those files lets one command at a time decide to start or restart the node.
"""

from __future__ import annotations

import contextlib
import json
import os
import subprocess
import sys
import tempfile
import threading
from collections import Counter
from functools import partial
from hashlib import sha256
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

from dpip import __version__
from dpip.base.cache_directory import state
from dpip.base.errors import (
    FAULT_NOTICE,
    AlreadyRunning,
    DiskFull,
    DpipError,
    HomeNotWritable,
    HomeOfAnotherUser,
    HomeTooOld,
    NotRunning,
    PortTaken,
    UsageError,
)
from dpip.base.http.addresses import is_loopback
from dpip.base.http.node_proof import NotOurNode
from dpip.base.http.pip_config import NETWORK_VARIABLES, user_environment, with_absolute_paths
from dpip.base.system.processes import (
    DETACHED,
    is_suspended,
    kill,
    launch_of,
    request_stop,
    start_time,
)
from dpip.base.timeouts import Timeouts
from dpip.home import Home, prepare
from dpip.ipc.admin import (
    CATCH_UP,
    LAUNCH,
    NODE_SETTINGS,
    RESTART_HINT,
    STOP,
    Admin,
    connect,
    connect_without_proof,
)
from dpip.ipc.messages import read_json, request
from dpip.ipc.owner import Owner
from dpip.ipc.process import (
    STARTED_WITH,
    RunningNode,
    attempts,
    is_alive,
    is_locked,
    may_signal,
    read_record,
    resume_if_suspended,
    this_process,
    wait_for_lock,
)
from dpip.ipc.starting import announcing_slow_start, started_node
from dpip.settings import (
    ENVIRONMENT_PREFIX,
    OF_COMMANDS,
    Settings,
    comparable,
    from_environment,
    names,
    saved,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence
    from pathlib import Path

    from dpip.ipc.answers import Health, NodeIndexes, ProxyPlan, Readiness, ReportedError

_KNOWN: dict[str, type[DpipError]] = {
    kind.slug: kind
    for kind in (
        AlreadyRunning,
        DiskFull,
        HomeNotWritable,
        HomeOfAnotherUser,
        HomeTooOld,
        PortTaken,
        UsageError,
    )
}
SETUP_HINT = "stop the other process, or choose another port with `dpip setup --port`"
HEALTH_TIMEOUT = 20.0
"""Seconds until a node counts as unresponsive: on a busy machine, it may stall for several."""
_RUN = ["-P", "-m", "dpip", "node", "run", "--json"]
"""How `start` has always begun the arguments of a node."""
_HARMLESS = frozenset({"home", "port", "name", "log_level", "cache_extra_indexes", *OF_COMMANDS})
"""Settings that do not change what the node serves, and to whom."""
_LOCATIONS = ("HOME", "APPDATA", "XDG_CONFIG_HOME", "XDG_CONFIG_DIRS", "PIP_CONFIG_FILE", "NETRC")
"""Variables that say where the user's own configuration files are."""


class StartFailed(DpipError):
    """The node did not start, or did not answer in time."""

    slug = "start-failed"
    exit_code = 8
    default_hint = "see `dpip node logs`, or run `dpip node run` to watch it"


class StopFailed(DpipError):
    """The node did not stop in time."""

    slug = "stop-failed"
    exit_code = 8


class NodeInUse(DpipError):
    """Another command is using the node, with other environment variables."""

    slug = "node-in-use"
    exit_code = 5
    default_hint = "wait until that command has ended, or use another data directory with DPIP_HOME"


class SettingsDiffer(DpipError):
    """A `DPIP_*` variable of the command differs from the setting of the node."""

    slug = "settings-differ"
    exit_code = 5
    default_hint = (
        "change the setting with `dpip config set`, or use another data directory with DPIP_HOME"
    )


class NotRestartable(DpipError):
    """The node was not started in the background by dpip, so dpip does not restart it."""

    slug = "not-restartable"
    exit_code = 8
    default_hint = "restart it there"


def running(home: Path) -> RunningNode:
    """Return the running node of a home, once it has started. Raises NotRunning."""
    node = started_node(home)
    if node is None:
        raise NotRunning(f"no node runs on {home}")
    return node


def admin(home: Path) -> Admin:
    """Return the admin API of the running node of a home. Raises NotRunning."""
    return Admin(home, running(home))


def ensure_running(settings: Settings) -> RunningNode:
    """Return a node that has the settings of this command, starting it if necessary.

    If the configured port is taken, for example by another user's node, a free one is used. But
    after `dpip setup`, pip and uv would then ask a stranger, so PortTaken is raised. Raises
    NodeInUse, SettingsDiffer, and the errors of `start` and `stop`.
    """
    home, variables = settings.home, _inherited(os.environ)
    with _as_user(home) as has_other_users:
        node = _usable(home)
        if node and Home(home).has_secondaries():
            node = _caught_up(home, node, with_pages=not has_other_users)
        has_our_variables = node is not None and node.variables == variables
        # After an upgrade of dpip, the old node will do while another install depends on it.
        if node and has_our_variables and (has_other_users or node.has_our_code()):
            return node
        is_shared = (node is not None and node.variables is None) or serves_others(home)
        if node and is_shared:
            if not has_other_users and is_outdated(node):
                node = _successor(home, node)
            _require_same(settings, node)
            return node
        if is_shared or needs_port(home):
            # Others will use the node that is started here. So `DPIP_OFFLINE=1 dpip install` must
            # not leave them a node that differs from the settings in the file.
            _require_same(settings, None)
        if node and has_other_users:
            raise _in_use(node, variables)
        if node:
            stop(home)
        return _start_on_any_port(settings, user_environment(os.environ))


def start_if_missing(settings: Settings) -> RunningNode:
    """Return the running node as it is, or start one with the variables of this process."""
    with _as_user(settings.home):
        return _usable(settings.home) or _start_on_any_port(settings, os.environ)


def _usable(home: Path) -> RunningNode | None:
    """Like `_settled`, but first replace a node whose Python or installation is gone."""
    node = read_record(home)
    if node and node.has_lost_installation():
        resume_if_suspended(home, node)
        # It may have been about to stop.
        with contextlib.suppress(NotRunning):
            _successor(home, node)
    return _settled(home)


def _caught_up(home: Path, node: RunningNode, *, with_pages: bool) -> RunningNode | None:
    """Return the node of a shared home once it has what other machines have changed."""
    record = str(Home(home).node_record)
    before = state(record)
    # A node that does not answer may have begun to restart by itself.
    with contextlib.suppress(NotRunning):
        if not Admin(home, node).post(CATCH_UP, with_pages=with_pages):
            return node
    # It keeps its process and its lock, but writes a new record.
    timeouts = Timeouts.from_environment()
    for _ in attempts(timeouts.node_stop + timeouts.node_start, 0.02):
        if state(record) not in {before, ""} or not is_locked(home):
            break
    return _settled(home)


def _in_use(node: RunningNode, variables: Mapping[str, str]) -> DpipError:
    """Return the error for a node that has other variables, and cannot be restarted now."""
    differing = sorted({name for name, _ in (node.variables or {}).items() ^ variables.items()})
    own = [name for name in differing if name.startswith(ENVIRONMENT_PREFIX)]
    message = f"another command is using the node with another {', '.join(own or differing)}"
    # The kind of error decides whether pip may run without the node. It obeys HTTPS_PROXY by
    # itself, but would ignore a variable such as DPIP_OFFLINE.
    if own:
        return SettingsDiffer(message, hint=NodeInUse.default_hint)
    return NodeInUse(message)


def _successor(home: Path, node: RunningNode) -> RunningNode:
    """Restart a node and return the new one; the same one if dpip cannot restart it."""
    with contextlib.suppress(NotRestartable):
        node = stop_for_restart(home, Admin(home, node))()
    return node


def restart_if_outdated(home: Path) -> None:
    """Restart an outdated node, or warn if it is in use or not dpip's to restart."""
    if (node := read_record(home)) is None or not is_outdated(node):
        return
    with using(home), _as_user(home) as has_other_users:
        may_restart = not has_other_users or node.has_lost_installation()
        # Another command may have replaced it while this one waited for its turn.
        if may_restart and read_record(home) == node:
            node = _successor(home, node)
    if warning := outdated_warning(read_record(home) or node):
        sys.stderr.write(f"warning: {warning}\n")


def is_outdated(node: RunningNode) -> bool:
    """Return whether a node runs an earlier version, other code of this one, or deleted code."""
    if node.has_lost_installation():
        return True
    if node.version == __version__:
        return not node.has_our_code()
    from packaging.version import Version  # noqa: PLC0415 - slow, rarely needed

    # A later version is not outdated. Otherwise two installations of dpip that share a home would
    # replace each other's node in turn.
    return Version(node.version or "0") < Version(__version__)


def outdated_warning(node: RunningNode) -> str:
    """Return what to tell the user about an outdated node; "" if it is not."""
    if not is_outdated(node):
        return ""
    if node.has_lost_installation():
        return f"the node runs on a Python or a dpip that is no longer installed: {RESTART_HINT}"
    if node.version == __version__:
        return f"the node still runs another build of dpip {__version__}: {RESTART_HINT}"
    return f"the node still runs dpip {node.version}, not {__version__}: {RESTART_HINT}"


def _require_same(settings: Settings, node: RunningNode | None) -> None:
    """Raise SettingsDiffer if a variable differs from the setting of a shared node.

    None stands for the node that is about to start, with the settings in the file.
    """
    # Only variables count. A shared node may well differ from the file, as after `dpip node start
    # --offline`: the user has started it that way.
    given = from_environment(os.environ).keys() - _HARMLESS
    if not given:
        return  # the usual case, which needs no request to the node
    ours = comparable(settings)
    home = settings.home
    theirs = Admin(home, node).get(NODE_SETTINGS) if node else comparable(saved(home))
    if differing := sorted(name for name in given if theirs.get(name) != ours[name]):
        variables = ", ".join(ENVIRONMENT_PREFIX + name.upper() for name in differing)
        raise SettingsDiffer(f"the node is shared, and {variables} would change it for everybody")


def _inherited(environ: Mapping[str, str]) -> dict[str, str]:
    """Return digests of the variables that change what a node serves; they may hold secrets."""
    own = [ENVIRONMENT_PREFIX + name.upper() for name in names() if name not in _HARMLESS]
    # SSL_CERT_FILE=ca.pem names another file in another folder, and must have another digest.
    environ = with_absolute_paths(user_environment(environ))
    return {
        name: sha256(os.fsencode(environ[name])).hexdigest()
        for name in (*own, *NETWORK_VARIABLES, *_LOCATIONS)
        if environ.get(name)
    }


@contextlib.contextmanager
def _as_user(home: Path) -> Iterator[bool]:
    """Register this process as a user of the node; yield whether there are others.

    Only one process at a time is inside the block.
    """
    folder, own = Home(home).node_users, f"{os.getpid()}.pid"
    timeouts = Timeouts.from_environment()
    with contextlib.ExitStack() as stack:
        # If the users cannot be listed, assume that there are some, so that no install loses its
        # node.
        has_others = True
        # A running node goes on serving from a home that has become full or read-only.
        with contextlib.suppress(OSError, HomeNotWritable):
            # A node with this code has checked the formats, for which SQLite would be loaded.
            node = read_record(home)
            prepare(home, checks_format=not (node and node.has_our_code()))
            folder.mkdir(exist_ok=True)
            # The process that has the lock may have to stop one node and start another.
            seconds = timeouts.node_start + timeouts.node_stop
            with announcing_slow_start():
                stack.callback(wait_for_lock(folder / "users.lock", seconds))
            for path in folder.glob("*.pid"):
                # That command has ended. The start time tells it from a later process with its ID.
                if path.read_text() != start_time(int(path.stem)):
                    path.unlink()
            has_others = any(path.name != own for path in folder.glob("*.pid"))
            (folder / own).write_text(start_time(os.getpid()) or "")
        yield has_others


_blocks: Counter[Path] = Counter()
"""The number of open `using` blocks, by home."""
_blocks_lock = threading.Lock()


@contextlib.contextmanager
def using(home: Path, *, stop_node: bool = False) -> Iterator[None]:
    """Limit this process's use of the node to a block, for a process that lives on afterwards.

    `ensure_running` registers a user until it ends, and nobody restarts a node that has one. With
    `stop_node`, the block ends with `stop_if_unused`.
    """
    with _blocks_lock:
        _blocks[home] += 1
    try:
        yield
    finally:
        with _blocks_lock:
            _blocks[home] -= 1
            # A process has one file for all its blocks, which threads of the Python API may have
            # open at the same time.
            if not _blocks[home]:
                with contextlib.suppress(OSError):
                    (Home(home).node_users / f"{os.getpid()}.pid").unlink()
        if stop_node:
            stop_if_unused(home)


def stop_if_unused(home: Path) -> None:
    """Stop a node that is not shared, unless another process is using it. Raises StopFailed."""
    with using(home), _as_user(home) as has_other_users:
        node = read_record(home)
        if node and node.variables is not None and not has_other_users:
            stop(home)


@contextlib.contextmanager
def node_with_pips_index(settings: Settings) -> Iterator[RunningNode]:
    """Replace a node that has started by itself by one with all variables of this process.

    It is stopped at the end of the block. Raises NodeInUse and SettingsDiffer.
    """
    if serves_others(settings.home):
        raise SettingsDiffer("the node is shared, and pip's index would change it for everybody")
    with using(settings.home, stop_node=True):
        with _as_user(settings.home) as has_other_users:
            if has_other_users:
                raise NodeInUse("another command is using the node with another index than pip's")
            stop(settings.home)
            node = _start_on_any_port(settings, os.environ)
        yield node


def _start_on_any_port(settings: Settings, environ: Mapping[str, str]) -> RunningNode:
    # The node copies the digests into its record, which marks it as not shared.
    environ = {**environ, STARTED_WITH: json.dumps(_inherited(os.environ))}
    try:
        return start(settings, environ=environ)
    except PortTaken:
        if needs_port(settings.home) and not _is_owners_port(settings):
            raise
        # Commands find the port in the record, so any free one will do.
        return start(settings, ["--port", "0"], environ)
    except AlreadyRunning:
        # Another process is starting it at this moment.
        if (node := wait_for(settings.home)) is None:
            raise
        return node


def _is_owners_port(settings: Settings) -> bool:
    """Return whether another node of a shared home has its port, such as that of another job."""
    if not Home(settings.home).has_secondaries():
        return False
    seconds = settings.timeouts.port_owner
    try:
        connect(settings.url, Owner(settings.home).token(), timeout=seconds).close()
    except OSError:
        return False
    return True


def needs_port(home: Path) -> bool:
    """Return whether `dpip setup` has told pip and uv the port of a home."""
    try:
        return bool(json.loads(Home(home).setup_record.read_text("utf-8"))["port"])
    except (OSError, LookupError, TypeError, ValueError):
        return False


def prepare_to_serve(settings: Settings) -> None:
    """Prepare for an invitation or a trust rule. Raises the errors of `ensure_running`."""
    node = read_record(settings.home)
    if node is not None and node.variables is not None:
        # An install has started the node. Its variables must not become the team's settings, and
        # once it serves others, the node is no longer restarted for other ones.
        ensure_running(settings)


def serves_others(home: Path) -> bool:
    """Return whether a home is set up for other machines: by its address, or by an invitation."""
    if not is_loopback(saved(home).host):
        return True
    # Behind a reverse proxy, a team server listens on loopback too.
    if not Home(home).has_state():
        return False
    from dpip.store.state.state import State  # noqa: PLC0415 - slow, rarely needed

    # If the state cannot be read, the node that is about to start says why.
    with contextlib.suppress(DpipError), contextlib.closing(State(home)) as state:
        return state.admits_members()
    return False


def wait_for(home: Path, seconds: float | None = None) -> RunningNode | None:
    """Return the node of a home that another process is starting; None if it does not answer."""
    with announcing_slow_start():
        for _ in attempts(seconds or Timeouts.from_environment().node_start, 0.05):
            if (node := _answering(home)) is not None:
                return node
    return None


def start(
    settings: Settings, flags: Sequence[str] = (), environ: Mapping[str, str] | None = None
) -> RunningNode:
    """Start a node in the background and return once it answers.

    `flags` are additional arguments of `dpip node run`; `environ` is the node's environment, by
    default that of this process, so that it has the same index as with `dpip node run`.
    Raises the error that the node reported, or StartFailed.
    """
    command = [sys.executable, *_RUN, "--background", "--home", str(settings.home), *flags]
    with tempfile.TemporaryFile() as errors:
        child = subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=errors,
            # The node outlives the command, and must not keep the user's folder in use. So relative
            # paths in its variables are made absolute.
            cwd=settings.home.anchor or None,
            env=with_absolute_paths(os.environ if environ is None else environ),
            **DETACHED,
        )
        # The node prints "ready URL" once it listens, or else an error as JSON, and ends.
        with announcing_slow_start():
            ready = _line(child, Timeouts.from_environment().node_start)
        if ready is None:
            # It is not killed: plain pip and uv may need it, and a new one would be no faster.
            child.returncode = 0
            raise StartFailed(
                f"the node (process {child.pid}) is still starting",
                hint="try again in a moment, or see `dpip node logs`",
            )
        if not ready.startswith("ready "):
            # A node that has failed is about to end, and may still be writing its error.
            with contextlib.suppress(subprocess.TimeoutExpired):
                child.wait(1.0)
            child.kill()
            child.wait()
            errors.seek(0)
            error = _failure(errors.read().decode("utf-8", "replace"), child.returncode)
            # The others are about the options of this start, or about a node that does run. And
            # a home that is too old must stay as it is.
            if not isinstance(error, AlreadyRunning | PortTaken | UsageError | HomeTooOld):
                with contextlib.suppress(OSError):
                    Home(settings.home).start_failure.write_text(error.message, "utf-8")
            if isinstance(error, PortTaken) and needs_port(settings.home):
                error.hint = SETUP_HINT
            raise error
        # Popen would warn about a child that outlives this process.
        child.returncode = 0
    started = RunningNode(pid=child.pid, started=start_time(child.pid) or "", url=ready.split()[1])
    return read_record(settings.home) or started


def last_start_failure(home: Path) -> str:
    """Return why `start` has failed, unless a node has started since; else ""."""
    try:
        return Home(home).start_failure.read_text("utf-8", "replace")
    except OSError:
        return ""


def as_arguments(flags: Mapping[str, object]) -> list[str]:
    """Return the options that were given as arguments for `dpip node run`."""
    arguments: list[str] = []
    for name, value in flags.items():
        flag = "--" + name.replace("_", "-")
        # `start` adds the home itself, and None stands for an option that was not given.
        if name == "home" or value is None:
            continue
        if value is True:
            arguments.append(flag)
        elif isinstance(value, list):
            arguments += [arg for one in value for arg in (flag, str(one))]
        else:
            arguments += [flag, str(value)]
    return arguments


def stop_for_restart(
    home: Path, admin: Admin, network: Mapping[str, str] | None = None
) -> Callable[[], RunningNode]:
    """Stop a node, and return a function that starts one as this one was started.

    `network` replaces its `NETWORK_VARIABLES`. Raises NotRestartable, and UsageError if the
    settings are invalid: then the node goes on. Also raises the errors of `stop`.
    """
    if (launch := _launch_of(home, admin)) is None:
        raise NotRestartable(
            f"the node (process {admin.node.pid}) runs in a terminal or under a service manager"
        )
    flags, environ = launch
    if network is not None:
        others = {name: value for name, value in environ.items() if name not in NETWORK_VARIABLES}
        environ = {**others, **network}
        if STARTED_WITH in others:
            environ = {**environ, STARTED_WITH: json.dumps(_inherited(environ))}
    stop(home)
    return partial(start, Settings(home=home), flags, environ)


def _launch_of(home: Path, admin: Admin) -> tuple[list[str], Mapping[str, str]] | None:
    """Return the flags and variables of a node; None if `start` has not started it."""
    node = admin.node
    with contextlib.suppress(NotRunning):
        if (launch := admin.get(LAUNCH)) is None:
            return None
        # Commands that are running know the node by its port.
        port = {"port": urlsplit(node.url).port} if launch["any_port"] else {}
        return as_arguments(launch["flags"] | port), launch["environ"]
    # A node that hangs, or is too old for the query, needs a restart most of all.
    if (process := launch_of(node.pid) if may_signal(home, node) else None) is None:
        raise NotRestartable(
            f"the node (process {node.pid}) does not say how it was started",
            hint="run `dpip node stop`, and start it as before",
        )
    (_, *argv), environ = process
    if argv[: len(_RUN)] != _RUN or "--home" not in argv:
        return None
    # `start` puts the flags after `--home DIR`.
    return argv[argv.index("--home") + 2 :], environ


def stop(home: Path) -> RunningNode:
    """Stop the node of a home and wait until it has ended; kill it if that takes too long.

    Raises NotRunning and StopFailed.
    """
    node, timeouts = running(home), Timeouts.from_environment()
    if may_signal(home, node):
        resume_if_suspended(home, node)
        request_stop(node.pid)
    else:
        # The ID may be that of another process. On a connection, the node proves who it is.
        Admin(home, node).post(STOP)
    # `node_stop` includes the default time for downloads.
    extra_time = max(0.0, (node.stop_timeout or 0.0) - Settings(home).stop_timeout)
    if _ends_within(timeouts.node_stop + extra_time, home, node):
        return node
    if may_signal(home, node):
        # Nothing is lost by that: a home is made to survive a crash.
        sys.stderr.write(f"dpip: the node (process {node.pid}) does not stop, so it is killed\n")
        kill(node.pid)
        if _ends_within(timeouts.node_settling, home, node):
            return node
    raise StopFailed(
        f"the node (process {node.pid}) did not stop in time",
        hint="check that this process is the node, and end it yourself",
    )


def stop_process(node: RunningNode) -> None:
    """Like `stop`, for a record that is known to be true. It opens no file of the node's home."""
    for end in (request_stop, kill):
        if is_alive(node):
            end(node.pid)
        if any(not is_alive(node) for _ in attempts(Timeouts.from_environment().node_stop, 0.02)):
            return
    raise StopFailed(f"the node (process {node.pid}) did not stop in time")


def _ends_within(seconds: float, home: Path, node: RunningNode) -> bool:
    if node.started and this_process()[1]:
        return any(not is_alive(node) for _ in attempts(seconds, 0.02))
    # Where the system does not say when a process started, as on Linux without /proc, the ID alone
    # proves nothing. But the node holds the lock of its home while it runs.
    return any(not is_locked(home) for _ in attempts(seconds, 0.02))


def health_of(home: Path, node: RunningNode) -> Health:
    """Return `health` for the owner, and leave a suspended node as it is. Raises NotRunning."""
    if is_alive(node) and is_suspended(node.pid):
        hint = f"the next install lets it go on; or {RESTART_HINT}"
        raise NotRunning(f"the node (process {node.pid}) is suspended", hint=hint)
    return health(node.url, home)


def health(url: str, home: Path | None = None, timeout: float = HEALTH_TIMEOUT) -> Health:
    """Return the JSON of `/healthz`, as the owner sees it if `home` is given. Raises NotRunning."""
    answer: Health = _get(url, "/healthz", timeout, home)
    return answer


def is_offline(url: str) -> bool:
    """Return whether a node works offline. Raises NotRunning."""
    return health(url).get("offline", False)


def readiness(home: Path, url: str) -> Readiness:
    """Return the JSON of `/readyz` as the owner sees it: `status`, and any `problems`."""
    answer: Readiness = _get(url, "/readyz", HEALTH_TIMEOUT, home)
    return answer


def indexes(home: Path, url: str) -> NodeIndexes:
    """Return the JSON of `/upstream/`: for which indexes the node answers."""
    answer: NodeIndexes = _get(url, "/upstream/", 30.0, home)
    _require_key(answer, "urls")
    return answer


def proxy_plan(home: Path, url: str, headers: Mapping[str, str]) -> ProxyPlan:
    """Return the longer JSON that `/upstream/` has for the headers of `plan_headers`."""
    answer: ProxyPlan = _get(url, "/upstream/", 30.0, home, headers)
    _require_key(answer, "has_rules")
    return answer


def _require_key(answer: Mapping[str, object], key: str) -> None:
    """Raise NotRunning if an answer of `/upstream/` lacks a key, as an error does."""
    if key not in answer:
        hint = f"if it is of an earlier version, {RESTART_HINT}"
        raise NotRunning(
            f"the node does not know its index: {answer.get('message', 'no answer')}", hint=hint
        )


def _get(
    url: str,
    path: str,
    timeout: float,
    home: Path | None,
    headers: Mapping[str, str] | None = None,
) -> Any:
    """Ask a node as the owner of `home`; anonymously without one, or if it is not that home's."""
    connection, credentials = None, {}
    try:
        if home is not None:
            # On a full disk, the node may have been unable to save its key.
            with contextlib.suppress(NotOurNode):
                token = Owner(home).token()
                # The node first proves that it knows the token, so that a stranger who has taken
                # its port never gets to see it.
                connection = connect(url, token, timeout=timeout)
                credentials = {"Authorization": f"Bearer {token}", **(headers or {})}
        with request(
            connection or connect_without_proof(url, timeout), url, path, credentials
        ) as response:
            answer = read_json(response)
    except (OSError, ValueError) as error:
        raise NotRunning(f"{url} does not answer: {error}", hint=RESTART_HINT) from None
    return dict(answer)


def _answering(home: Path) -> RunningNode | None:
    node = read_record(home)
    try:
        return node if node and health(node.url, timeout=2.0) else None
    except NotRunning:
        return None


def _settled(home: Path) -> RunningNode | None:
    """Return the node of a home; None if there is none, or once a stopping one has ended.

    Raises NotRunning if it neither answers nor ends.
    """
    for _ in attempts(Timeouts.from_environment().node_settling, 0.05):
        if (recorded := read_record(home)) is None:
            return None
        resume_if_suspended(home, recorded)
        if (node := _answering(home)) is not None:
            return node
        pid = recorded.pid
    raise NotRunning(f"the node (process {pid}) does not answer", hint=RESTART_HINT)


def _line(child: subprocess.Popen[bytes], timeout: float) -> str | None:
    """Return the first line of a child's output; empty if it ends, and None after the time-out."""
    lines: list[bytes] = []

    def read() -> None:
        assert child.stdout is not None
        with child.stdout:
            lines.append(child.stdout.readline())

    # On Windows, only a thread can wait for a pipe.
    reading = threading.Thread(target=read, daemon=True)
    reading.start()
    reading.join(timeout)
    return lines[0].decode("utf-8", "replace").strip() if lines else None


def _failure(output: str, exit_code: int) -> DpipError:
    """Return the error that the child reported as JSON in its last line, or why it crashed."""
    output = output.replace(FAULT_NOTICE.format(version=__version__), "")
    # Python may go on to complain about the objects that the failure has left half built.
    lines = output.partition("\nException ignored")[0].strip().splitlines()
    try:
        reported: ReportedError = json.loads(lines[-1])
        # Callers act on the kind of error: after PortTaken, for example, they try another port.
        kind = _KNOWN.get(reported["error"], StartFailed)
        return kind(reported["message"], hint=reported["hint"])
    except (IndexError, KeyError, TypeError, ValueError):
        # After a crash, the last line is that of the traceback, which names the exception.
        reason = lines[-1] if lines else f"it ended with code {exit_code}, and no message"
        return StartFailed(f"the node crashed while starting: {reason}")
