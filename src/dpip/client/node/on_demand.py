"""Decides whether a command uses the running node, replaces it, or starts one.

Each home has at most one node, which commands such as `dpip install` start with `ensure_running`.
The node outlives the command, but what a later command installs must not depend on which command
happened to start the node. There are two kinds of node.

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
through `users.py`. `node_environment.py` decides which variables a new node gets.
"""

from __future__ import annotations

import contextlib
import os
import sys
from functools import partial
from typing import TYPE_CHECKING

from dpip.base.errors import (
    AlreadyRunning,
    DpipError,
    NotRunning,
    PortTaken,
)
from dpip.base.files.cache_directory import state
from dpip.base.http.addresses import is_loopback
from dpip.base.http.invitation import Invitation
from dpip.base.system.locks import attempts
from dpip.base.timeouts import Timeouts
from dpip.client.node import node_environment
from dpip.client.node.control import (
    NotRestartable,
    answering_node,
    flags_and_environ_of,
    has_fixed_port,
    start,
    stop,
    variables_after_setup,
    wait_for_answer_or_exit,
)
from dpip.client.node.node_environment import SETTINGS_WITHOUT_RESTART, variable_digests
from dpip.client.node.outdated import is_outdated, outdated_warning
from dpip.client.node.users import register_and_lock, unregistering
from dpip.home import Home
from dpip.ipc.admin import (
    CATCH_UP,
    NODE_SETTINGS,
    Admin,
    connect,
)
from dpip.ipc.owner import Owner
from dpip.ipc.process import (
    RunningNode,
    is_locked,
    read_record,
    resume_if_suspended,
)
from dpip.ipc.starting import started_node
from dpip.settings import (
    ENVIRONMENT_PREFIX,
    Settings,
    comparable,
    from_environment,
    saved,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping
    from pathlib import Path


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


def ensure_running(settings: Settings, meanwhile: Callable[[], None] | None = None) -> RunningNode:
    """Return a node that has the settings of this command, starting it if necessary.

    If a node is running, there are three cases:

    1. An automatic node with this command's variables is used as it is.
    2. A shared node is used too, but the command is refused if its `DPIP_*` variables differ from
       the node's settings.
    3. Any other node is replaced, unless another command is using it.

    If the configured port is taken, for example by another user's node, a free port is used. But
    after `dpip setup`, pip and uv would still ask the configured port, so PortTaken is raised. Also
    raises NodeInUse, SettingsDiffer, and the errors of `start` and `stop`.

    `meanwhile` is that of `start`, for a home that has no node.
    """
    home, variables = settings.home, variable_digests(os.environ)

    def is_ready() -> bool:
        node = answering_node(home)
        return node is not None and (node.variables == variables or not node.is_automatic)

    with register_and_lock(home, unless=is_ready) as has_other_users:
        node = _usable_node(home)
        if node and Home(home).has_secondaries():
            # Other machines mount this home too, and may have changed its rules.
            node = _wait_until_caught_up(home, node, with_pages=not has_other_users)
        if node is None:
            _check_settings_for_new_node(settings)
            return _start_for_command(settings, meanwhile)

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
        return _start_for_command(settings)


def _start_for_command(
    settings: Settings, meanwhile: Callable[[], None] | None = None
) -> RunningNode:
    environ = node_environment.for_command(os.environ, variables_after_setup(settings.home))
    return _start_or_join(settings, environ, meanwhile)


def stop_for_restart(
    home: Path, admin: Admin, network: Mapping[str, str] | None = None
) -> Callable[[], RunningNode]:
    """Stop a node, and return a function that starts it again with its flags and variables.

    `network` replaces the node's network variables, such as HTTPS_PROXY. Raises the errors of
    `stop`, and before that those of `flags_and_environ_of`.
    """
    flags, earlier = flags_and_environ_of(home, admin)
    environ = node_environment.for_restart(
        earlier, network, serves_plain_tools=has_fixed_port(home), serves_others=serves_others(home)
    )
    stop(home)
    return partial(start, Settings(home=home), flags, environ)


def _check_settings_for_new_node(settings: Settings) -> None:
    """Raise SettingsDiffer if this command's variables would change a node that others will use.

    `DPIP_OFFLINE=1 dpip install` must not leave an offline node to other machines, or to the pip
    and uv that use its port after `dpip setup`.
    """
    home = settings.home
    if serves_others(home):
        _require_same_settings(settings, None)
    elif has_fixed_port(home):
        # `dpip join` does not save DPIP_TEAM, but it has set up plain tools for that team.
        if settings.team and not saved(home).team and _has_joined(home, settings.team):
            settings = settings._replace(team="")
        _require_same_settings(settings, None)


def _has_joined(home: Path, invitation: str) -> bool:
    if not Home(home).has_state():
        return False
    from dpip.store.state.state import State  # noqa: PLC0415 - slow, rarely needed

    with contextlib.closing(State(home)) as state:
        return state.team_key() == Invitation.parse(invitation).key


def start_if_missing(settings: Settings) -> RunningNode:
    """Return the running node as it is, or start one with the variables of this process."""
    with register_and_lock(settings.home):
        environ = node_environment.with_all_variables(os.environ)
        return _usable_node(settings.home) or _start_or_join(settings, environ)


def _usable_node(home: Path) -> RunningNode | None:
    """Return the answering node of a home, or None. Restart it first if its code is gone."""
    node = read_record(home)
    if node and node.has_lost_installation():
        resume_if_suspended(home, node)
        # The node may have been about to stop anyway.
        with contextlib.suppress(NotRunning):
            _restart_if_possible(home, node)
    return wait_for_answer_or_exit(home)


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
    return wait_for_answer_or_exit(home)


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
    set_by_variables = from_environment(os.environ).keys() - SETTINGS_WITHOUT_RESTART
    if not set_by_variables:
        return  # the usual case, which needs no request to the node
    command_values = comparable(settings)
    home = settings.home
    node_values = Admin(home, node).get(NODE_SETTINGS) if node else comparable(saved(home))
    differing = [name for name in set_by_variables if node_values.get(name) != command_values[name]]
    if not differing:
        return
    variables = ", ".join(ENVIRONMENT_PREFIX + name.upper() for name in sorted(differing))
    # On a laptop, nobody would guess with whom the node is shared.
    others = " with plain pip and uv (`dpip setup`)" if has_fixed_port(home) else ""
    hint = f"leave out {variables}, or change the setting with `dpip config set`"
    if differing == ["offline"] and settings.offline:
        hint = (
            "leave out DPIP_OFFLINE: the node notices by itself when the network is gone;"
            " or run `dpip config set offline on`, and later `dpip config unset offline`"
        )
    raise SettingsDiffer(
        f"the node is shared{others}, and {variables} would change it for everybody", hint=hint
    )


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
            node = _start_or_join(settings, node_environment.with_all_variables(os.environ))
        yield node


def _start_or_join(
    settings: Settings, environ: Mapping[str, str], meanwhile: Callable[[], None] | None = None
) -> RunningNode:
    """Start an automatic node, or return the one that another process is starting."""
    for _ in range(2):
        with contextlib.suppress(AlreadyRunning):
            return _start_on_any_port(settings, environ, meanwhile)
        # The home is locked by a node that is starting, or by one that has not quite ended.
        if started_node(settings.home) and (node := wait_for_answer_or_exit(settings.home)):
            return node
        meanwhile = None
    return _start_on_any_port(settings, environ, None)


def _start_on_any_port(
    settings: Settings, environ: Mapping[str, str], meanwhile: Callable[[], None] | None
) -> RunningNode:
    """Start an automatic node: on the configured port, or on a free one if that is taken."""
    try:
        return start(settings, environ=environ, meanwhile=meanwhile)
    except PortTaken:
        if has_fixed_port(settings.home) and not _is_port_used_by_same_home(settings):
            raise
        # Commands find the port in the record, so any free one will do.
        return start(settings, ["--port", "0"], environ)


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


def is_known_to_others(home: Path) -> bool:
    """Return whether other machines, or a reverse proxy, may rely on the port of a home's node."""
    config = saved(home)
    is_named = config.public_url or config.allowed_hosts or config.trusted_proxies
    return bool(is_named) or serves_others(home)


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
