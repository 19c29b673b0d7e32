"""Installs and controls the node as a service that starts by itself.

After `dpip setup`, pip and uv fail without the node, so a service manager such as systemd or
launchd can be asked to keep it running. Each home has its own service. This module decides the
service's command, variables and writable folders. `base/system/services.py` writes them in the
manager's format, and talks to the manager.

Root may install a service for the home of another user. The service then runs as that user, and
every step that opens the home does too (`_as_owner`).
"""

from __future__ import annotations

import contextlib
import os
import re
import sys
from functools import partial
from hashlib import sha256
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError, HomeOfAnotherUser, NotRunning
from dpip.base.files import output
from dpip.base.pip.variables import (
    is_network_variable,
    network_variables,
    with_absolute_paths,
    without_network_variables,
)
from dpip.base.system import services, users
from dpip.base.system.places import PIP_FILE, default_home
from dpip.client.command.uv_caches import caches_of_user, default_cache, known_caches
from dpip.client.node import control, on_demand
from dpip.client.node.outdated import is_outdated
from dpip.client.node.users import register_and_lock, unregistering
from dpip.home import Home, prepare
from dpip.ipc.admin import LAUNCH, Admin
from dpip.ipc.process import read_record
from dpip.settings import Settings, saved

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from dpip.ipc.process import RunningNode

_INDEX_VARIABLES = re.compile(r"(?i)NETRC|XDG_CONFIG_(HOME|DIRS)|PIP_(INDEX_URL|CONFIG_FILE)")
"""Variables that say which index pip uses, and where its credentials are.

A service inherits nothing from the user's shell, so these are copied into its file, together with
the variables for proxies and certificates (`is_network_variable`).
"""


class NoServiceManager(DpipError):
    """This system cannot start the node by itself."""

    slug = "no-service-manager"
    exit_code = 8
    default_hint = (
        "after each start of this machine, run `dpip node start --home DIR` as the owner of that"
        " data directory"
    )


def install(home: Path, environ: Mapping[str, str]) -> Path:
    """Install, enable and start the service of a home; returns its file.

    A running node is restarted as the service. Raises NoServiceManager and OutputNotWritable.
    """
    path = _service_file(home)
    with _manager_errors():
        services.require_manager(path)
    _as_owner(home, _prepare_home)
    text = _describe(home, environ, node_variables(environ))
    is_unchanged = path.is_file() and path.read_text("utf-8") == text
    if is_unchanged and (pid := _as_owner(home, _pid_of_up_to_date_node)):
        # The user may have disabled the service, and started this node by hand. Only systemd can
        # be asked about that.
        is_systemd = path.suffix == ".service"
        if not is_systemd or services.is_process_of(path, int(pid)):
            return path
    _as_owner(home, _stop_node)
    path.parent.mkdir(parents=True, exist_ok=True)
    # The file is private, because the URLs of proxies and of the index may hold passwords.
    output.write(path, text.encode(), private=True)
    with _manager_errors():
        services.enable(path)
    return path


def _describe(home: Path, environ: Mapping[str, str], variables: Mapping[str, str]) -> str:
    """Return the text of the file of a service that has these `variables`."""
    # Machines that share a home share the service's file too, so it must name the common path.
    root = _shared_root(home)
    command = [sys.executable, "-P", "-m", "dpip", "node", "run", "--home", str(root.absolute())]
    owner = users.other_owner(home)
    # The caches of root are not for a service that runs as another user.
    writable = _caches_to_sweep(home, environ) if owner is None else []
    path = _service_file(home)
    return services.describe(path, command, variables, root.resolve(), writable, user=owner)


def save_network(home: Path, environ: Mapping[str, str]) -> None:
    """Give a service, if there is one, this shell's proxies and certificates at its next start.

    It keeps its other variables, such as PIP_INDEX_URL.
    """
    if not is_installed(home):
        return
    saved_variables = services.variables_in(_service_file(home))
    variables = without_network_variables(saved_variables) | network_variables(environ)
    if variables != saved_variables:
        text = _describe(home, environ, dict(sorted(variables.items())))
        output.write(_service_file(home), text.encode(), private=True)


def _as_owner(home: Path, step: Callable[[Path], str]) -> str:
    """Run a step that opens a home, as the user who owns that home.

    For another user's home, root runs the step in a child process, which can hand back only text.
    So each step returns a string, even if it has no result.

    See docs/design.md#running-as-root.
    """
    if (owner := users.other_owner(home)) is None:
        return step(home)
    try:
        return users.call_as(owner, lambda: step(home))
    except ChildProcessError as error:
        name = users.name_of(owner)
        raise HomeOfAnotherUser(
            f"the service would run as {name}, who cannot use {home}: {error}",
            hint=f"run `dpip doctor` as {name}",
        ) from None


def _prepare_home(home: Path) -> str:
    # The service's sandbox would not let the node create its home.
    if not home.is_dir():
        prepare(home)
    # This raises if the settings are invalid, with which the service would fail at each start.
    saved(home)
    return ""


def _pid_of_up_to_date_node(home: Path) -> str:
    """Return the process ID of the home's node; "" if none runs, or an outdated one."""
    node = read_record(home)
    return str(node.pid) if node and not is_outdated(node) else ""


def _stop_node(home: Path) -> str:
    with contextlib.suppress(NotRunning):
        control.stop(home)
    return ""


def _shared_root(home: Path) -> Path:
    """Return the path of a home that is the same on all machines that share it.

    Finding it means following a link in the home, which root does not do in another user's home.
    """
    return Home(home).shared.root if users.other_owner(home) is None else home


def _caches_to_sweep(home: Path, environ: Mapping[str, str]) -> list[Path]:
    """Return the folders besides its home to which the node writes: the user's caches of uv.

    The node *sweeps* them: it removes the releases that are blocked, which uv would otherwise
    install without asking the node.
    """
    recorded_caches = known_caches(home)
    folders = [folder for folder in caches_of_user(environ) if folder in recorded_caches]
    # The service's sandbox gives access only to folders that exist when it starts, and `uv cache
    # clean` replaces uv's folder. So for a cache in the usual location, name its parent.
    default_parent = default_cache(environ).parent.resolve()
    return [default_parent if folder.parent == default_parent else folder for folder in folders]


def node_variables(environ: Mapping[str, str]) -> dict[str, str]:
    """Return the variables with which a service has the same index as `dpip node run`."""
    kept = {
        name: value
        for name, value in sorted(environ.items())
        if is_network_variable(name) or _INDEX_VARIABLES.fullmatch(name)
    }
    for name in ("VIRTUAL_ENV", "CONDA_PREFIX"):
        # The service may outlast the active environment. So it is told of that environment only if
        # pip has a configuration file there.
        if environ.get(name) and Path(environ[name], PIP_FILE).is_file():
            kept[name] = environ[name]
    return with_absolute_paths(kept)


def is_installed(home: Path) -> bool:
    """Return whether a home has a service."""
    return _service_file(home).is_file()


def start(home: Path) -> bool:
    """Ask the service manager to start the node of a home; return whether it has agreed."""
    if not is_installed(home):
        return False
    try:
        services.start(_service_file(home))
    except OSError:
        return False
    return True


def runs(home: Path, admin: Admin) -> bool:
    """Return whether a running node is the service of its home."""
    path = _service_file(home)
    if path.suffix == ".service" or not path.is_file():
        return services.is_process_of(path, admin.node.pid)
    # Only systemd can be asked. Elsewhere, it is enough that no command has started the node.
    with contextlib.suppress(NotRunning):
        return admin.get(LAUNCH) is None
    return False


def restart(home: Path, network: Mapping[str, str] | None = None) -> RunningNode:
    """Restart the node of a home, or start one; return it. `network` is that of `stopped`."""
    with stopped(home, network) as start_again:
        return start_again()


@contextlib.contextmanager
def stopped(
    home: Path, network: Mapping[str, str] | None = None
) -> Iterator[Callable[[], RunningNode]]:
    """Stop the node of a home, which may be its service; yield a function that starts it again.

    `network` are new variables for proxies and certificates. A service ignores them, and has those
    in its file. Raises NotRestartable.
    """
    # Without the lock, an install could start a node in between, which lacks this one's options.
    # And the node is looked for only now, because another command may just have restarted it.
    with unregistering(home), register_and_lock(home):
        if (admin := Admin.find(home)) is None:
            yield partial(_start_service_or_node, home)
        elif not runs(home, admin):
            yield on_demand.stop_for_restart(home, admin, network)
        else:
            path = _service_file(home)
            if path.suffix == ".service":
                with _manager_errors():
                    services.stop(path)
            else:
                _stop_node(home)
            yield partial(start_anew, home)


def _start_service_or_node(home: Path) -> RunningNode:
    with contextlib.suppress(NoServiceManager):
        if is_installed(home) and not Home(home).is_secondary:
            return start_anew(home)
    return control.start(Settings(home=home))


def start_anew(home: Path) -> RunningNode:
    """Start the service of a home with what its file says now. Raises DpipError."""
    with _manager_errors():
        services.start_anew(_service_file(home))
    if (node := control.wait_for(home)) is None:
        raise control.StartFailed("the service does not answer")
    return node


def uninstall(home: Path) -> Path | None:
    """Stop and remove the service of a home; returns its former file, if there was one."""
    path = _service_file(home)
    if not path.is_file():
        return None
    with _manager_errors():
        services.disable(path)
    path.unlink()
    _as_owner(home, _stop_node)
    return path


def advice(home: Path) -> str:
    """Return a note on a permission that the service may need, as on macOS; "" if none."""
    return services.network_advice() if is_installed(home) else ""


def _service_file(home: Path) -> Path:
    """Return the file that defines the service of a home, whether or not it exists."""
    home = _shared_root(home)
    digest = sha256(os.fsencode(home.resolve())).hexdigest()[:8]
    is_default = home.resolve() == default_home().resolve()
    return services.file_of("dpip" if is_default else f"dpip-{digest}")


@contextlib.contextmanager
def _manager_errors() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise NoServiceManager(str(error)) from None
