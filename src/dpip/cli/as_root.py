"""What a command of root does if the data directory is another user's, as after `sudo -E`.

Root never opens that directory (docs/design.md#running-as-root). It would leave files that the
owner cannot change, and the owner's links and records could lead it to write or kill anything.

    the command is about the data directory       it runs as the owner: `for_command`
    it makes an environment or a file for root    it gets an empty temporary data directory, or
                                                  stops if that would lose something of the owner's:
                                                  `in_own_directories`

Plain sudo gives root a data directory of its own. A command that chooses packages then stops if the
caller's has a team, an index or rules that root's lacks.

Root never copies the owner's settings, and never turns the files of a tool off. A copy that misses
one setting would install a stranger's package as root.
"""

from __future__ import annotations

import contextlib
import json
import os
import sys
from pathlib import Path
from typing import TYPE_CHECKING

from dpip import settings
from dpip.base.errors import HomeOfAnotherUser
from dpip.base.files.cache_directory import own_cache
from dpip.base.system import users
from dpip.base.system.places import default_home
from dpip.home import OWN_HOME_HINT, Home

if TYPE_CHECKING:
    import argparse
    from collections.abc import Iterator

    from dpip.cli.additions import CommandTable

_STORE_PACKAGES = frozenset({"prefetch", "snapshot create", "mirror sync"})
"""Commands that choose packages, and keep them in the data directory."""


@contextlib.contextmanager
def for_command(names: set[str], args: argparse.Namespace, table: CommandTable) -> Iterator[None]:
    """Run a block as the right user for one of dpip's own commands. Raises HomeOfAnotherUser.

    `names` has the command and those above it, such as "node stop" and "node".
    """
    if names & {"resolve", "pack"}:
        with in_own_directories(table, installs=False):
            yield
        return
    home = settings.named_home().absolute()
    owner = users.other_owner(home)
    if owner is None and "completion" not in names:
        if "node stop" in names and users.can_replace(home):
            if not _stop_node_of_root(home):
                sys.stderr.write(f"dpip: root has no node on {home}\n")
            raise SystemExit(0)
        _refuse_folder_above(home)
        if names & _STORE_PACKAGES:
            _require_rules_of_caller(table)
    # Only root can install a unit of systemd, which then runs as the owner.
    needs_root = "node service" in names and sys.platform == "linux"
    if owner is not None and not needs_root and "completion" not in names:
        # After a `chown` of root's data directory, the new owner cannot stop its node.
        if "node stop" in names and _stop_node_of_root(home):
            raise SystemExit(0)
        if "setup" in names and args.scope == "global":
            # The owner cannot write the system's files, and must not serve packages to all users.
            raise HomeOfAnotherUser(
                f"root does not set up all users with {home}, which belongs to"
                f" {users.name_of(owner)}",
                hint=OWN_HOME_HINT,
            )
        if "join" in names and _is_without_sudo():
            sys.stderr.write(
                "warning: root will be unable to install with this data directory\n"
                f"hint: {_hint_without_sudo(home)}\n"
            )
        _continue_as(owner, home)
        if "doctor" in names and not os.access(os.curdir, os.X_OK):
            # In a folder such as /root, even looking for a project's files would fail.
            os.chdir("/")
    yield


def _is_without_sudo() -> bool:
    """Return whether root is the one who works here, as in a container, and not sudo's caller."""
    return "SUDO_UID" not in os.environ


def _how_to_get_own_home(home: Path) -> str:
    """Return the advice for root without sudo, whose data directory `home` is another user's."""
    variables = []
    # DPIP_HOME alone would not do then: `dpip join` also writes the settings of pip and uv.
    if users.other_owner(os.environ.get("HOME", "/")) is not None:
        variables.append("HOME=/root")
    follows_home = home == default_home() and not os.environ.get("XDG_DATA_HOME")
    if not (variables and follows_home):
        variables.append("DPIP_HOME=/var/cache/dpip")
    return f"run `export {' '.join(variables)}` (in CI, set that for the whole job)"


def _hint_without_sudo(home: Path) -> str:
    return (
        f"{_how_to_get_own_home(home)}, and repeat `dpip join`, your settings and your rules."
        " Without them, private names would come from PyPI"
    )


def _refusal(home: Path, owner: int, problem: str) -> HomeOfAnotherUser:
    name = users.name_of(owner)
    with_sudo = f"run the command as {name}, without sudo, or {OWN_HOME_HINT}"
    return HomeOfAnotherUser(
        f"the data directory {home} belongs to {name}, and {problem}",
        hint=_hint_without_sudo(home) if _is_without_sudo() else with_sudo,
    )


def _continue_as(owner: int, home: Path) -> None:
    name = users.name_of(owner)
    try:
        # It is tried in another process first, because there is no way back to root.
        users.call_as(owner, _read_installation)
    except ChildProcessError as error:
        raise HomeOfAnotherUser(
            f"the data directory {home} belongs to {name}, who cannot run this dpip: {error}",
            hint=f"install dpip where all users can read it, or {OWN_HOME_HINT}",
        ) from None
    sys.stderr.write(f"dpip: running as {name}, who owns the data directory {home}\n")
    # The default depends on HOME, which may change with the user.
    os.environ["DPIP_HOME"] = str(home)
    users.become(owner)


def _read_installation() -> str:
    """Raise OSError unless this user can read Python and dpip, which may be in root's home."""
    for path in (sys.executable, os.__file__, __file__):
        os.close(os.open(path, os.O_RDONLY))
    return ""


def _stop_node_of_root(home: Path) -> bool:
    """Stop root's node below another user's folder; return whether root has its record.

    Only root can have written such a record, so its process ID is safe to use.
    """
    from dpip.client.node import control  # noqa: PLC0415 - rarely needed
    from dpip.ipc.process import RunningNode  # noqa: PLC0415 - as above

    flags = os.O_RDONLY
    if sys.platform != "win32":
        # The owner may have put a link or a pipe there.
        flags |= os.O_NOFOLLOW | os.O_NONBLOCK
    try:
        with os.fdopen(os.open(home / Home.node_record, flags), "rb") as file:
            status = os.fstat(file.fileno())
            if status.st_uid != 0 or status.st_mode & 0o022:
                return False
            fields = json.load(file)
        node = RunningNode(pid=fields["pid"], started=fields["started"], url=fields["url"])
    except (OSError, LookupError, TypeError, ValueError):
        return False
    control.stop_process(node)
    sys.stderr.write(f"dpip: root's node on {home} has ended\n")
    return True


@contextlib.contextmanager
def in_own_directories(table: CommandTable, *, installs: bool = True) -> Iterator[None]:
    """Keep a block of root out of another user's data directory, and out of their cache of uv.

    `installs` says that the block runs a package tool. Raises HomeOfAnotherUser if the
    block would ignore that directory's index, team or rules, or depends on it.
    """
    if users.is_root():
        _leave_cache_of_uv()
    home = settings.named_home().absolute()
    if (owner := users.other_owner(home)) is None:
        _refuse_folder_above(home)
        _require_rules_of_caller(table)
        yield
        return
    from dpip.client.run import temporary_home, without_node  # noqa: PLC0415 - rarely needed

    with temporary_home.temporary_home():
        if problem := without_node.why_root_needs_home(home, owner, table):
            raise _refusal(home, owner, problem)
        if installs and settings.load().offline:
            raise _refusal(home, owner, "root cannot install offline what that user has stored")
        _require_rules_of_caller(table)
        name = users.name_of(owner)
        sys.stderr.write(f"dpip: not cached: root does not use {home}, which belongs to {name}\n")
        if _is_without_sudo():
            sys.stderr.write(f"dpip: hint: for a cache, {_how_to_get_own_home(home)}\n")
        yield


def _require_rules_of_caller(table: CommandTable) -> None:
    """Raise HomeOfAnotherUser if sudo's caller has a team, an index or rules that root lacks."""
    # The variable comes first, because `default_home` imports a slow library.
    if _is_without_sudo() or not users.is_root():
        return
    if (found := users.of_sudo_caller(default_home())) is None:
        return
    caller, home = found[0], Path(found[1])
    name = users.name_of(caller)
    without_sudo = f"run the command as {name}, without sudo"
    try:
        # Even reading a database creates files beside it, which must not belong to root.
        answer = users.call_as(caller, lambda: json.dumps(table.list_rules(settings.saved(home))))
    except ChildProcessError as error:
        message = f"root cannot tell whether {name} has a team or rules: {error}"
        raise HomeOfAnotherUser(message, hint=without_sudo) from None
    if not (of_caller := json.loads(answer)):
        return
    from dpip.base.http.urls import index_root  # noqa: PLC0415 - rarely needed
    from dpip.base.pip.indexes import pip_index, public_index_url  # noqa: PLC0415 - rarely needed

    own = settings.load()
    of_root = {(kind, value) for kind, value, *_ in table.list_rules(own)}
    if any(kind == "index" for kind, *_ in of_caller):
        # `dpip setup` always sets `index_url`, mostly to PyPI or to what root's pip has too.
        urls = public_index_url(), own.index_url or pip_index("", os.environ) or ""
        of_root |= {("index", index_root(url) or "") for url in urls}
    lost = [
        (what, command) for kind, value, what, command in of_caller if (kind, value) not in of_root
    ]
    if lost:
        commands = ", ".join(f"`sudo -H {command}`" for _, command in lost[:3])
        more = f" and {len(lost) - 1} more" if len(lost) > 1 else ""
        raise HomeOfAnotherUser(
            f"under sudo, root would ignore what {name} has set: {lost[0][0]}{more}",
            hint=f"{without_sudo}, or first give root the same: {commands}",
        )


def _refuse_folder_above(home: Path) -> None:
    """Raise HomeOfAnotherUser if another user could replace a data directory of root."""
    if (owner := users.can_replace(home)) is not None:
        name = users.name_of(owner)
        raise HomeOfAnotherUser(
            f"root's data directory {home} is below a folder of {name}, who can replace it, and so"
            " make root write anywhere",
            hint=f"run the command as {name}, or give root another place, with"
            " `export DPIP_HOME=/var/cache/dpip`",
        )


def _leave_cache_of_uv() -> None:
    """Give uv another cache than another user's. pip turns such a cache off by itself."""
    from dpip.client.command.uv_caches import cache_names_of_user  # noqa: PLC0415 - only for root

    in_use, *_ = cache_names_of_user(os.environ)
    if users.other_owner(in_use) is not None:
        os.environ["UV_CACHE_DIR"] = own_cache(in_use)
