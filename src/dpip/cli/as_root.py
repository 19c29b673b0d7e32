"""What a command of root does if the data directory is another user's, as after `sudo -E`.

Root never opens that directory (decision 73). It would leave files that the owner cannot change,
and the owner's links and records could lead it to write or kill anything.

    the command is about the data directory       it runs as the owner: `for_command`
    it makes an environment or a file for root    it gets a temporary data directory with the
                                                  owner's index and team, unless other rules of the
                                                  owner would be lost: `in_own_directories`
"""

from __future__ import annotations

import contextlib
import json
import os
import sys
from pathlib import Path
from typing import TYPE_CHECKING

from dpip import settings
from dpip.base.cache_directory import own_cache
from dpip.base.errors import HomeOfAnotherUser
from dpip.base.system import users
from dpip.home import OWN_HOME_HINT, Home

if TYPE_CHECKING:
    import argparse
    from collections.abc import Iterator, Sequence

    from dpip.cli.additions import CommandTable


@contextlib.contextmanager
def for_command(name: str, args: argparse.Namespace, table: CommandTable) -> Iterator[None]:
    """Run a block as the right user for one of dpip's own commands. Raises HomeOfAnotherUser."""
    if name in {"resolve", "pack"}:
        with in_own_directories(table, starts_node=False):
            yield
        return
    home = settings.named_home().absolute()
    owner = users.other_owner(home)
    # Only root can install a unit of systemd, which then runs as the owner.
    needs_root = name == "node service" and sys.platform == "linux"
    if owner is not None and not needs_root and name != "completion":
        if name == "node" and args.action == "stop" and _stop_node_of_root(home):
            raise SystemExit(0)
        if name == "setup" and args.scope == "global":
            # The owner cannot write the system's files, and must not serve packages to all users.
            raise _refusal(home, owner, "root does not set up all users with it")
        _continue_as(owner, home)
        if name == "doctor" and not os.access(os.curdir, os.X_OK):
            # In a folder such as /root, even looking for a project's files would fail.
            os.chdir("/")
    yield


def _refusal(home: Path, owner: int, problem: str) -> HomeOfAnotherUser:
    message = f"the data directory {home} belongs to {users.name_of(owner)}, and {problem}"
    return HomeOfAnotherUser(message, hint=OWN_HOME_HINT)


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
    """Stop a node that an earlier dpip has started as root; return whether root has its record.

    The owner of the data directory cannot do that. Only root can have written such a record, so
    its process ID is safe to use.
    """
    from dpip.client import control  # noqa: PLC0415 - rarely needed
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
def in_own_directories(
    table: CommandTable, command: Sequence[str] = (), *, starts_node: bool = True
) -> Iterator[None]:
    """Keep a block of root out of another user's data directory, and out of their cache of uv.

    `command` is that of `dpip run`. `starts_node` says that the block is certain to need a node.
    Raises HomeOfAnotherUser if the block would ignore that directory's rules, or depends on it.
    """
    if users.is_root():
        _leave_cache_of_uv()
    home = settings.named_home().absolute()
    if (owner := users.other_owner(home)) is None:
        yield
        return
    from dpip.base.http.pip_config import is_public_index  # noqa: PLC0415 - rarely needed
    from dpip.base.http.urls import without_credentials  # noqa: PLC0415 - as above
    from dpip.client.run import temporary_home, without_node  # noqa: PLC0415 - as above

    # The owner reads the rules, but may be unable to read dpip, as in a container.
    table.import_rules()
    with temporary_home.temporary_home():
        inherited = without_node.inherited_settings(home, owner, table)
        if starts_node and settings.load().offline:
            raise _refusal(home, owner, "root cannot install offline what that user has stored")
        if command and _is_uv_tied_to_node(command):
            raise _refusal(home, owner, "that user's uv.toml would send root's uv to its node")
        _leave_node_at(inherited.node_url)
        # In a file, and not in variables, which builds would see: an invitation is a secret.
        values = {"index_url": inherited.index_url, "team": inherited.team}
        lines = [f"{name} = {json.dumps(value)}\n" for name, value in values.items() if value]
        if lines:
            Home(settings.named_home()).config.write_text("".join(lines), "utf-8")
        name = users.name_of(owner)
        sys.stderr.write(f"dpip: not cached: root does not use {home}, which belongs to {name}\n")
        if inherited.index_url and not is_public_index(inherited.index_url):
            index = without_credentials(inherited.index_url)
            sys.stderr.write(f"dpip: using the index of {name}, {index}\n")
        if starts_node:
            temporary_home.start_node()
        yield


def _is_uv_tied_to_node(command: Sequence[str]) -> bool:
    """Return whether a command may start a uv that `dpip setup --uv file` has tied to a node.

    Unlike a variable, that key in uv.toml cannot be turned off for one command.
    """
    from dpip.client.command.command_files import ToolCommand  # noqa: PLC0415 - rarely needed
    from dpip.client.setup import setup  # noqa: PLC0415 - as above
    from dpip.tools.uv import UV  # noqa: PLC0415 - as above

    if setup.current_uv_method("user", os.environ) is not setup.UvConfigMethod.FILE:
        return False
    return ToolCommand(command, Path.cwd(), os.environ).may_start(UV)


def _leave_node_at(url: str) -> None:
    """Undo `dpip setup` for this command, because the owner's node may not be running."""
    from dpip.base.http.pip_config import public_index_url  # noqa: PLC0415 - rarely needed
    from dpip.client.proxy.environment import variables_replacing_pip_config  # noqa: PLC0415 - as above
    from dpip.client.setup.plain_tools import PROXY_VARIABLE  # noqa: PLC0415 - as above

    if f"{url}/" in os.environ.get(PROXY_VARIABLE, ""):
        del os.environ[PROXY_VARIABLE]
    # The variables that root has set itself come before pip's files, as always.
    for name, value in variables_replacing_pip_config(url, public_index_url(), os.environ).items():
        os.environ.setdefault(name, value)


def _leave_cache_of_uv() -> None:
    """Give uv another cache than another user's. pip turns such a cache off by itself."""
    from dpip.client.command.uv_caches import names_of_user  # noqa: PLC0415 - only for root

    in_use, *_ = names_of_user(os.environ)
    if users.other_owner(in_use) is not None:
        os.environ["UV_CACHE_DIR"] = own_cache(in_use)
