"""Start, find and stop the node, dpip's caching server, from the process of a command.

Each *home* (dpip's data directory) has at most one node, which commands such as `dpip install`
start with `ensure_running`. The node outlives the command, but what a later command installs must
not depend on which command happened to start the node. There are two kinds of node.

An *automatic* node was started by a command that needed one. It inherits neither variables such as
PIP_INDEX_URL nor the active virtual environment: it reads the user's configuration files. It does
inherit the variables for `DPIP_*` settings, proxies, certificates and the location of those files,
and records a digest of each. A command with other values restarts the node, unless another command
is using it. For example, `DPIP_OFFLINE=1 dpip install` restarts the node offline.

A *shared* node keeps its settings, because others rely on them: the user has started it, or it
serves other machines. A command whose `DPIP_*` variables differ from those settings is refused.
After `dpip setup`, plain pip and uv use the node too. An automatic node may then still be
restarted, but not with `DPIP_*` variables that differ from the saved settings.

After an upgrade of dpip, the node runs other code than the command. It is then restarted too,
unless it is in use. A shared node is restarted only if it runs in the background, and is not of a
later version. A background node whose Python or installation is gone is restarted even while in
use: it imports some modules only when it needs them, so any request may fail.

Commands learn about the running node from its *record*, the file `node.json` in the home. Its
`variables` are the digests, or None if the user has started the node. They learn about each other
through `node_users.py`.
"""

from __future__ import annotations

import contextlib
import json
import os
import subprocess
import sys
import tempfile
import threading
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
from dpip.base.http import pip_config
from dpip.base.http.addresses import is_loopback
from dpip.base.http.node_proof import NotOurNode
from dpip.base.system.processes import (
    DETACHED,
    is_suspended,
    kill,
    launch_of,
    request_stop,
    start_time,
)
from dpip.base.timeouts import Timeouts
from dpip.client.node_users import register_and_lock, unregistering
from dpip.client.outdated import is_outdated, outdated_warning
from dpip.home import Home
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
)
from dpip.ipc.starting import announcing_slow_start, started_node
from dpip.settings import (
    COMMAND_ONLY_SETTINGS,
    ENVIRONMENT_PREFIX,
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

_START_ERRORS_BY_SLUG: dict[str, type[DpipError]] = {
    error_class.slug: error_class
    for error_class in (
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
_RUN_ARGUMENTS = ["-P", "-m", "dpip", "node", "run", "--json"]
"""Python's first arguments for a node. They also identify a node that an older dpip has started."""
_SETTINGS_WITHOUT_RESTART = frozenset(
    {"home", "port", "name", "log_level", "cache_extra_indexes", *COMMAND_ONLY_SETTINGS}
)
"""Settings that do not change what the node serves, and to whom."""
_CONFIG_PATH_VARIABLES = (
    "HOME",
    "APPDATA",
    "XDG_CONFIG_HOME",
    "XDG_CONFIG_DIRS",
    "PIP_CONFIG_FILE",
    "NETRC",
)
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

    If a node is running, there are three cases:

    1. An automatic node with this command's variables is used as it is.
    2. A shared node is used too, but the command is refused if its `DPIP_*` variables differ from
       the node's settings.
    3. Any other node is replaced, unless another command is using it.

    If the configured port is taken, for example by another user's node, a free port is used. But
    after `dpip setup`, pip and uv would still ask the configured port, so PortTaken is raised. Also
    raises NodeInUse, SettingsDiffer, and the errors of `start` and `stop`.
    """
    home, variables = settings.home, _variable_digests(os.environ)
    with register_and_lock(home) as has_other_users:
        node = _usable_node(home)
        if node and Home(home).has_secondaries():
            # Other machines mount this home too, and may have changed its rules.
            node = _wait_until_caught_up(home, node, with_pages=not has_other_users)
        if node is None:
            _check_settings_for_new_node(settings)
            return _start_on_any_port(settings, pip_config.user_environment(os.environ))

        # Case 1. After an upgrade of dpip, the old node will do while another install needs it.
        if node.variables == variables and (has_other_users or node.has_our_code()):
            return node

        # Case 2. An automatic node counts as shared once it serves other machines.
        if not node.is_automatic or serves_others(home):
            if not has_other_users and is_outdated(node):
                node = _restart_if_possible(home, node)
            _require_same_settings(settings, node)
            return node

        # Case 3. The node is automatic, and has other variables or other code than this command.
        # After `dpip setup`, the first check keeps the command's variables from plain pip and uv.
        _check_settings_for_new_node(settings)
        if has_other_users:
            raise _in_use_error(node, variables)
        stop(home)
        return _start_on_any_port(settings, pip_config.user_environment(os.environ))


def _check_settings_for_new_node(settings: Settings) -> None:
    """Raise SettingsDiffer if this command's variables would change a node that others will use.

    `DPIP_OFFLINE=1 dpip install` must not leave an offline node to other machines, or to the pip
    and uv that use its port after `dpip setup`.
    """
    if serves_others(settings.home) or has_fixed_port(settings.home):
        _require_same_settings(settings, None)


def start_if_missing(settings: Settings) -> RunningNode:
    """Return the running node as it is, or start one with the variables of this process."""
    with register_and_lock(settings.home):
        return _usable_node(settings.home) or _start_on_any_port(settings, os.environ)


def _usable_node(home: Path) -> RunningNode | None:
    """Return the answering node of a home, or None. Restart it first if its code is gone."""
    node = read_record(home)
    if node and node.has_lost_installation():
        resume_if_suspended(home, node)
        # The node may have been about to stop anyway.
        with contextlib.suppress(NotRunning):
            _restart_if_possible(home, node)
    return _wait_for_answer_or_exit(home)


def _wait_until_caught_up(home: Path, node: RunningNode, *, with_pages: bool) -> RunningNode | None:
    """Return the node once it has applied the changes of other machines that use the same home.

    `with_pages` also lets the node copy newer index pages from the home's primary machine. It has
    to restart for that, so no other command may be using it. Returns None if the node has ended.
    """
    record_path = str(Home(home).node_record)
    old_fingerprint = state(record_path)
    # A node that does not answer may have begun to restart by itself.
    with contextlib.suppress(NotRunning):
        is_restarting = Admin(home, node).post(CATCH_UP, with_pages=with_pages)
        if not is_restarting:
            return node
    # A node that restarts itself keeps its process and its lock, but writes a new record.
    timeouts = Timeouts.from_environment()
    for _ in attempts(timeouts.node_stop + timeouts.node_start, 0.02):
        fingerprint = state(record_path)  # "" while there is no record
        has_new_record = fingerprint not in {old_fingerprint, ""}
        if has_new_record or not is_locked(home):
            break
    return _wait_for_answer_or_exit(home)


def _in_use_error(node: RunningNode, variables: Mapping[str, str]) -> DpipError:
    """Return the error for a node that has other variables, and cannot be restarted now."""
    node_digests = node.variables or {}
    all_names = node_digests.keys() | variables.keys()
    differing = sorted(name for name in all_names if node_digests.get(name) != variables.get(name))
    dpip_names = [name for name in differing if name.startswith(ENVIRONMENT_PREFIX)]
    message = f"another command is using the node with another {', '.join(dpip_names or differing)}"
    # After NodeInUse, the caller may run pip without the node: pip obeys variables such as
    # HTTPS_PROXY itself. It would ignore DPIP_OFFLINE, so SettingsDiffer stops the command.
    if dpip_names:
        return SettingsDiffer(message, hint=NodeInUse.default_hint)
    return NodeInUse(message)


def _restart_if_possible(home: Path, node: RunningNode) -> RunningNode:
    """Restart a node and return the new node, or the old node if dpip cannot restart it."""
    with contextlib.suppress(NotRestartable):
        start_again = stop_for_restart(home, Admin(home, node))
        return start_again()
    return node


def restart_if_outdated(home: Path) -> None:
    """Restart an outdated node, or warn if it is in use or dpip cannot restart it."""
    if (node := read_record(home)) is None or not is_outdated(node):
        return
    with unregistering(home), register_and_lock(home) as has_other_users:
        may_restart = not has_other_users or node.has_lost_installation()
        # Another command may have replaced the node while this command waited for the lock.
        if may_restart and read_record(home) == node:
            node = _restart_if_possible(home, node)
    if warning := outdated_warning(read_record(home) or node):
        sys.stderr.write(f"warning: {warning}\n")


def _require_same_settings(settings: Settings, node: RunningNode | None) -> None:
    """Raise SettingsDiffer if a `DPIP_*` variable differs from the setting of a shared node.

    If `node` is None, compare with the settings file, which the node that is about to start reads.
    """
    # Only variables count. A shared node may well differ from the file, as after `dpip node start
    # --offline`: the user has started it that way.
    set_by_variables = from_environment(os.environ).keys() - _SETTINGS_WITHOUT_RESTART
    if not set_by_variables:
        return  # the usual case, which needs no request to the node
    command_values = comparable(settings)
    home = settings.home
    node_values = Admin(home, node).get(NODE_SETTINGS) if node else comparable(saved(home))
    differing = [name for name in set_by_variables if node_values.get(name) != command_values[name]]
    if differing:
        variables = ", ".join(ENVIRONMENT_PREFIX + name.upper() for name in sorted(differing))
        raise SettingsDiffer(f"the node is shared, and {variables} would change it for everybody")


def _variable_digests(environ: Mapping[str, str]) -> dict[str, str]:
    """Return digests of the variables that change what a node serves; values may hold secrets."""
    dpip_names = [
        ENVIRONMENT_PREFIX + name.upper()
        for name in names()
        if name not in _SETTINGS_WITHOUT_RESTART
    ]
    # SSL_CERT_FILE=ca.pem names another file in another folder, and must have another digest.
    environ = pip_config.with_absolute_paths(pip_config.user_environment(environ))
    return {
        name: sha256(os.fsencode(environ[name])).hexdigest()
        for name in (*dpip_names, *pip_config.INHERITED_VARIABLES, *_CONFIG_PATH_VARIABLES)
        if environ.get(name)
    }


@contextlib.contextmanager
def stopping_if_unused(home: Path) -> Iterator[None]:
    """End this process's use of the node after a block, and then call `stop_if_unused`."""
    try:
        with unregistering(home):
            yield
    finally:
        stop_if_unused(home)


def stop_if_unused(home: Path) -> None:
    """Stop an automatic node, unless another process is using it. Raises StopFailed."""
    with unregistering(home), register_and_lock(home) as has_other_users:
        node = read_record(home)
        if node and node.is_automatic and not has_other_users:
            stop(home)


@contextlib.contextmanager
def node_with_full_environ(settings: Settings) -> Iterator[RunningNode]:
    """Restart the node with all variables of this process, for the duration of a `with` block.

    The sync of a mirror needs this, because an automatic node ignores PIP_INDEX_URL. The new node
    is stopped at the end of the block. Raises NodeInUse and SettingsDiffer.
    """
    if serves_others(settings.home):
        raise SettingsDiffer("the node is shared, and pip's index would change it for everybody")
    with stopping_if_unused(settings.home):
        with register_and_lock(settings.home) as has_other_users:
            if has_other_users:
                raise NodeInUse("another command is using the node with another index than pip's")
            stop(settings.home)
            node = _start_on_any_port(settings, os.environ)
        yield node


def _start_on_any_port(settings: Settings, environ: Mapping[str, str]) -> RunningNode:
    """Start an automatic node: on the configured port, or on a free one if that is taken."""
    # The node copies the digests into its record, which marks it as automatic. They are taken from
    # this process's own variables, because later commands compare them with theirs.
    environ = {**environ, STARTED_WITH: json.dumps(_variable_digests(os.environ))}
    try:
        try:
            return start(settings, environ=environ)
        except PortTaken:
            if has_fixed_port(settings.home) and not _is_port_used_by_same_home(settings):
                raise
            # Commands find the port in the record, so any free one will do.
            return start(settings, ["--port", "0"], environ)
    except AlreadyRunning:
        # Another process is starting the node. Both calls of `start` above can raise this.
        if (node := wait_for(settings.home)) is None:
            raise
        return node


def _is_port_used_by_same_home(settings: Settings) -> bool:
    """Return whether the port is taken by another node of this home, such as another job's."""
    if not Home(settings.home).has_secondaries():
        return False
    seconds = settings.timeouts.port_owner
    try:
        connect(settings.url, Owner(settings.home).token(), timeout=seconds).close()
    except OSError:
        return False
    return True


def has_fixed_port(home: Path) -> bool:
    """Return whether `dpip setup` has told pip and uv the port of a home."""
    try:
        return bool(json.loads(Home(home).setup_record.read_text("utf-8"))["port"])
    except (OSError, LookupError, TypeError, ValueError):
        return False


def prepare_to_serve(settings: Settings) -> None:
    """Give an automatic node this command's variables, before it begins to serve other machines.

    Call this before creating an invitation or a trust rule, by which others can join the node's
    team. Raises the errors of `ensure_running`.
    """
    node = read_record(settings.home)
    if node is not None and node.is_automatic:
        # An install has started the node. Its variables must not become the team's settings, and
        # once it serves others, the node is no longer restarted to change them.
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
            if (node := _node_if_answering(home)) is not None:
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
    options = ["--background", "--home", str(settings.home), *flags]
    command = [sys.executable, *_RUN_ARGUMENTS, *options]
    with tempfile.TemporaryFile() as errors:
        child = subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=errors,
            # The node outlives the command, and must not keep the user's folder in use. So relative
            # paths in its variables are made absolute.
            cwd=settings.home.anchor or None,
            env=pip_config.with_absolute_paths(os.environ if environ is None else environ),
            **DETACHED,
        )
        # The node prints "ready URL" once it listens, or else an error as JSON, and ends.
        with announcing_slow_start():
            line = _first_line(child, Timeouts.from_environment().node_start)
        if line is None:
            # The node is not killed: plain pip and uv may need it, and a new one is no faster.
            child.returncode = 0  # keeps Popen from warning, as below
            raise StartFailed(
                f"the node (process {child.pid}) is still starting",
                hint="try again in a moment, or see `dpip node logs`",
            )
        if not line.startswith("ready "):
            # A node that has failed is about to end, and may still be writing its error.
            with contextlib.suppress(subprocess.TimeoutExpired):
                child.wait(1.0)
            child.kill()
            child.wait()
            errors.seek(0)
            error = _start_error(errors.read().decode("utf-8", "replace"), child.returncode)
            # Save the reason for `last_start_failure`. Skip errors that say nothing about a later
            # start: bad options, a taken port, a running node. Never write to a home that is too
            # old.
            if not isinstance(error, AlreadyRunning | PortTaken | UsageError | HomeTooOld):
                with contextlib.suppress(OSError):
                    Home(settings.home).start_failure.write_text(error.message, "utf-8")
            if isinstance(error, PortTaken) and has_fixed_port(settings.home):
                error.hint = SETUP_HINT
            raise error
        # Popen would warn about a child that outlives this process.
        child.returncode = 0
    started = RunningNode(pid=child.pid, started=start_time(child.pid) or "", url=line.split()[1])
    return read_record(settings.home) or started


def last_start_failure(home: Path) -> str:
    """Return why `start` has failed, unless a node has started since; else ""."""
    try:
        return Home(home).start_failure.read_text("utf-8", "replace")
    except OSError:
        return ""


def as_arguments(flags: Mapping[str, object]) -> list[str]:
    """Turn options into arguments of `dpip node run`: {"port": 80} gives ["--port", "80"]."""
    arguments: list[str] = []
    for name, value in flags.items():
        flag = "--" + name.replace("_", "-")
        # `start` adds the home itself, and None stands for an option that was not given.
        if name == "home" or value is None:
            continue
        if value is True:
            arguments.append(flag)
        elif isinstance(value, list):
            for item in value:
                arguments += [flag, str(item)]
        else:
            arguments += [flag, str(value)]
    return arguments


def stop_for_restart(
    home: Path, admin: Admin, network_variables: Mapping[str, str] | None = None
) -> Callable[[], RunningNode]:
    """Stop a node, and return a function that starts it again with its flags and variables.

    `network_variables` replaces the node's network variables, such as HTTPS_PROXY. Raises the
    errors of `stop`. Before stopping the node, it may raise NotRestartable, or UsageError if the
    settings are invalid.
    """
    if (launch := _flags_and_environ_of(home, admin)) is None:
        raise NotRestartable(
            f"the node (process {admin.node.pid}) runs in a terminal or under a service manager"
        )
    flags, environ = launch
    if network_variables is not None:
        is_automatic = STARTED_WITH in environ
        # Give an automatic node only the variables whose digests it records. Any other, such as
        # PIP_TRUSTED_HOST, would silently apply to later commands too. The exception is a node
        # after `dpip setup`: it serves plain pip and uv, and so gets all network variables.
        if is_automatic and not has_fixed_port(home):
            network_variables = pip_config.user_environment(network_variables)
        environ = {**pip_config.without_network_variables(environ), **network_variables}
        if is_automatic:
            # Its digests must match its new variables.
            environ = {**environ, STARTED_WITH: json.dumps(_variable_digests(environ))}
    stop(home)
    return partial(start, Settings(home=home), flags, environ)


def _flags_and_environ_of(home: Path, admin: Admin) -> tuple[list[str], Mapping[str, str]] | None:
    """Return the flags and variables of a node; None if `start` has not started it."""
    node = admin.node
    with contextlib.suppress(NotRunning):
        if (launch := admin.get(LAUNCH)) is None:
            return None
        # A node that was free to choose its port keeps it, because running commands use that port.
        port = {"port": urlsplit(node.url).port} if launch["any_port"] else {}
        return as_arguments(launch["flags"] | port), launch["environ"]
    # The node hangs, or is too old for that query. Get its command line from the operating system.
    process = launch_of(node.pid) if may_signal(home, node) else None
    if process is None:
        raise NotRestartable(
            f"the node (process {node.pid}) does not say how it was started",
            hint="run `dpip node stop`, and start it as before",
        )
    (_, *argv), environ = process
    if argv[: len(_RUN_ARGUMENTS)] != _RUN_ARGUMENTS or "--home" not in argv:
        return None
    # `start` puts the flags after `--home DIR`.
    first_flag = argv.index("--home") + 2
    return argv[first_flag:], environ


def stop(home: Path) -> RunningNode:
    """Stop the node of a home and wait until it has ended; kill it if that takes too long.

    Raises NotRunning and StopFailed.
    """
    node, timeouts = running(home), Timeouts.from_environment()
    if may_signal(home, node):
        resume_if_suspended(home, node)
        request_stop(node.pid)
    else:
        # The recorded ID may belong to another process, so no signal is sent. A request is safe,
        # because the node proves who it is on each connection.
        Admin(home, node).post(STOP)
    # A stopping node gives its downloads `stop_timeout` seconds to finish. `node_stop` covers the
    # default value, so wait longer if this node has a larger one.
    extra_time = max(0.0, (node.stop_timeout or 0.0) - Settings(home).stop_timeout)
    if _ends_within(timeouts.node_stop + extra_time, home, node):
        return node
    if may_signal(home, node):
        # Killing the node loses nothing: a home is made to survive a crash.
        sys.stderr.write(f"dpip: the node (process {node.pid}) does not stop, so it is killed\n")
        kill(node.pid)
        if _ends_within(timeouts.node_settling, home, node):
            return node
    raise StopFailed(
        f"the node (process {node.pid}) did not stop in time",
        hint="check that this process is the node, and end it yourself",
    )


def stop_process(node: RunningNode) -> None:
    """Stop a node by signal, without opening its home. The caller must have verified its PID."""
    for send_signal in (request_stop, kill):
        if is_alive(node):
            send_signal(node.pid)
        if any(not is_alive(node) for _ in attempts(Timeouts.from_environment().node_stop, 0.02)):
            return
    raise StopFailed(f"the node (process {node.pid}) did not stop in time")


def _ends_within(seconds: float, home: Path, node: RunningNode) -> bool:
    _, own_start_time = this_process()
    if node.started and own_start_time:
        return any(not is_alive(node) for _ in attempts(seconds, 0.02))
    # Where the system does not say when a process started, as on Linux without /proc, the ID alone
    # proves nothing. But the node holds the lock of its home while it runs.
    return any(not is_locked(home) for _ in attempts(seconds, 0.02))


def health_of(home: Path, node: RunningNode) -> Health:
    """Return the detailed health of a home's node. Raises NotRunning, also if it is suspended."""
    if is_alive(node) and is_suspended(node.pid):
        hint = f"the next install lets it go on; or {RESTART_HINT}"
        raise NotRunning(f"the node (process {node.pid}) is suspended", hint=hint)
    return health(node.url, home)


def health(url: str, home: Path | None = None, timeout: float = HEALTH_TIMEOUT) -> Health:
    """Return the JSON of `/healthz`, with details if `home` is given. Raises NotRunning."""
    answer: Health = _get_json(url, "/healthz", timeout, home)
    return answer


def is_offline(url: str) -> bool:
    """Return whether a node works offline. Raises NotRunning."""
    return health(url).get("offline", False)


def readiness(home: Path, url: str) -> Readiness:
    """Return the detailed JSON of `/readyz`: `status`, and any `problems`."""
    answer: Readiness = _get_json(url, "/readyz", HEALTH_TIMEOUT, home)
    return answer


def indexes(home: Path, url: str) -> NodeIndexes:
    """Return the JSON of `/upstream/`: for which indexes the node answers."""
    answer: NodeIndexes = _get_json(url, "/upstream/", 30.0, home)
    _require_key(answer, "urls")
    return answer


def proxy_plan(home: Path, url: str, headers: Mapping[str, str]) -> ProxyPlan:
    """Return the JSON of `/upstream/` for dpip's proxy, with the node's rules and snapshots.

    `headers` name the command's indexes, and come from `plan_headers` in `ipc/relay_protocol.py`.
    """
    answer: ProxyPlan = _get_json(url, "/upstream/", 30.0, home, headers)
    _require_key(answer, "has_rules")
    return answer


def _require_key(answer: Mapping[str, object], key: str) -> None:
    """Raise NotRunning if an answer of `/upstream/` lacks a key, as an error response does."""
    if key not in answer:
        hint = f"if it is of an earlier version, {RESTART_HINT}"
        raise NotRunning(
            f"the node does not know its index: {answer.get('message', 'no answer')}", hint=hint
        )


def _get_json(
    url: str,
    path: str,
    timeout: float,
    home: Path | None,
    headers: Mapping[str, str] | None = None,
) -> Any:
    """GET JSON from a node, with the token of `home` if the node proves that it belongs to it."""
    connection, credentials = None, {}
    try:
        if home is not None:
            # A node that could not save its key, as on a full disk, cannot prove who it is. It is
            # then asked without the token.
            with contextlib.suppress(NotOurNode):
                token = Owner(home).token()
                # The node first proves that it knows the token, so that a stranger who has taken
                # its port never gets to see it.
                connection = connect(url, token, timeout=timeout)
                credentials = {"Authorization": f"Bearer {token}", **(headers or {})}
        connection = connection or connect_without_proof(url, timeout)
        with request(connection, url, path, credentials) as response:
            answer = read_json(response)
    except (OSError, ValueError) as error:
        raise NotRunning(f"{url} does not answer: {error}", hint=RESTART_HINT) from None
    return dict(answer)


def _node_if_answering(home: Path) -> RunningNode | None:
    node = read_record(home)
    try:
        return node if node and health(node.url, timeout=2.0) else None
    except NotRunning:
        return None


def _wait_for_answer_or_exit(home: Path) -> RunningNode | None:
    """Return the node of a home once it answers; None if there is no node, or once it has ended.

    Raises NotRunning if the node neither answers nor ends.
    """
    for _ in attempts(Timeouts.from_environment().node_settling, 0.05):
        if (recorded := read_record(home)) is None:
            return None
        resume_if_suspended(home, recorded)
        if (node := _node_if_answering(home)) is not None:
            return node
        pid = recorded.pid
    raise NotRunning(f"the node (process {pid}) does not answer", hint=RESTART_HINT)


def _first_line(child: subprocess.Popen[bytes], timeout: float) -> str | None:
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


def _start_error(output: str, exit_code: int) -> DpipError:
    """Return the error that the child reported as JSON in its last line, or why it crashed."""
    # After a crash, dpip prints a notice on how to report it, which is not the reason.
    output = output.replace(FAULT_NOTICE.format(version=__version__), "")
    # Python may go on to complain about the objects that the failure has left half built.
    lines = output.partition("\nException ignored")[0].strip().splitlines()
    try:
        reported: ReportedError = json.loads(lines[-1])
        # Callers act on the class of the error. After PortTaken, they try another port.
        error_class = _START_ERRORS_BY_SLUG.get(reported["error"], StartFailed)
        return error_class(reported["message"], hint=reported["hint"])
    except (IndexError, KeyError, TypeError, ValueError):
        # After a crash, the last line is that of the traceback, which names the exception.
        reason = lines[-1] if lines else f"it ended with code {exit_code}, and no message"
        return StartFailed(f"the node crashed while starting: {reason}")
