"""The node as a service of the user, started at login."""

from __future__ import annotations

import contextlib
import os
import re
import sys
from hashlib import sha256
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base import output
from dpip.base.errors import DpipError, HomeOfAnotherUser, NotRunning
from dpip.base.http.pip_config import with_absolute_paths
from dpip.base.system import services, users
from dpip.base.system.places import PIP_FILE, default_home
from dpip.client import control
from dpip.client.command.uv_caches import caches_of_user, default_cache, known_caches
from dpip.home import Home, prepare
from dpip.ipc.process import read_record
from dpip.settings import saved

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from dpip.ipc.admin import Admin
    from dpip.ipc.process import RunningNode

_KEPT = re.compile(
    r"(?i).*_proxy|SSL_CERT_(FILE|DIR)|REQUESTS_CA_BUNDLE|NETRC|XDG_CONFIG_(HOME|DIRS)"
    r"|PIP_(\w*CERT|TRUSTED_HOST|INDEX_URL|CONFIG_FILE)"
)
"""Variables that say which index is pip's, and how to reach it. A service sees no shell."""


class NoServiceManager(DpipError):
    """This system cannot start the node by itself."""

    slug = "no-service-manager"
    exit_code = 8
    default_hint = "run `dpip node start` after each start of this machine"


def install(home: Path, environ: Mapping[str, str]) -> Path:
    """Install, enable and start the service of a home; returns its file.

    A running node is restarted as the service. Raises NoServiceManager and OutputNotWritable.
    """
    path = _file(home)
    with _manager_errors():
        services.require_manager(path)
    # Machines that share a home share this file too.
    shared = _shared(home)
    command = [sys.executable, "-P", "-m", "dpip", "node", "run", "--home", str(shared.absolute())]
    _as_owner(home, _create)
    owner = users.other_owner(home)
    # The caches of root are not for a service that runs as another user.
    writable = _caches_to_sweep(home, environ) if owner is None else []
    variables = node_variables(environ)
    text = services.describe(path, command, variables, shared.resolve(), writable, user=owner)
    if path.is_file() and path.read_text("utf-8") == text and _as_owner(home, _current_node):
        return path
    _as_owner(home, _stop)
    path.parent.mkdir(parents=True, exist_ok=True)
    # Proxies and the index may have passwords.
    output.write(path, text.encode(), private=True)
    with _manager_errors():
        services.enable(path)
    return path


def _as_owner(home: Path, step: Callable[[Path], str]) -> str:
    """Run a step that opens a home. Root leaves it to the owner of that home (decision 73)."""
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


def _create(home: Path) -> str:
    # The sandbox would not let the node create it.
    if not home.is_dir():
        prepare(home)
    saved(home)  # With invalid settings, the service would fail at each start.
    return ""


def _current_node(home: Path) -> str:
    """Return the URL of the home's node; "" if none runs, or an outdated one."""
    node = read_record(home)
    return node.url if node and not control.is_outdated(node) else ""


def _stop(home: Path) -> str:
    with contextlib.suppress(NotRunning):
        control.stop(home)
    return ""


def _shared(home: Path) -> Path:
    """Return a home as all machines know it. Root follows no link in another user's home."""
    return Home(home).shared.root if users.other_owner(home) is None else home


def _caches_to_sweep(home: Path, environ: Mapping[str, str]) -> list[Path]:
    """Return the folders besides its home to which the node writes: the user's caches of uv."""
    known = known_caches(home)
    folders = [folder for folder in caches_of_user(environ) if folder in known]
    # A sandbox opens only folders that exist at its start, and `uv cache clean` replaces uv's.
    usual = default_cache(environ).parent.resolve()
    return [usual if folder.parent == usual else folder for folder in folders]


def node_variables(environ: Mapping[str, str]) -> dict[str, str]:
    """Return the variables with which a service has the same index as `dpip node run`."""
    kept = {name: value for name, value in sorted(environ.items()) if _KEPT.fullmatch(name)}
    for name in ("VIRTUAL_ENV", "CONDA_PREFIX"):
        # The service outlasts the environment, so it depends on it only if that configures pip.
        if environ.get(name) and Path(environ[name], PIP_FILE).is_file():
            kept[name] = environ[name]
    return with_absolute_paths(kept)


def is_installed(home: Path) -> bool:
    """Return whether a home has a service."""
    return _file(home).is_file()


def start(home: Path) -> bool:
    """Ask the service manager to start the node of a home; return whether it has agreed."""
    if not is_installed(home):
        return False
    try:
        services.start(_file(home))
    except OSError:
        return False
    return True


def runs(home: Path, admin: Admin) -> bool:
    """Return whether a running node is the service of its home."""
    return services.is_process_of(_file(home), admin.node.pid)


def stop_for_restart(
    home: Path, admin: Admin, network: Mapping[str, str] | None = None
) -> Callable[[], RunningNode]:
    """Like `control.stop_for_restart`, but the node may also be the home's service.

    A service keeps the variables in its file, whatever `network` is.
    """
    if not runs(home, admin):
        return control.stop_for_restart(home, admin, network)

    def start_again() -> RunningNode:
        if not start(home) or (node := control.wait_for(home)) is None:
            raise control.StartFailed("the service does not answer")
        return node

    with _manager_errors():
        services.stop(_file(home))
    return start_again


def uninstall(home: Path) -> Path | None:
    """Stop and remove the service of a home; returns its former file, if there was one."""
    path = _file(home)
    if not path.is_file():
        return None
    with _manager_errors():
        services.disable(path)
    path.unlink()
    _as_owner(home, _stop)
    return path


def advice(home: Path) -> str:
    """Return what the user may have to allow the service of a home; "" if nothing."""
    return services.network_advice() if is_installed(home) else ""


def _file(home: Path) -> Path:
    home = _shared(home)
    digest = sha256(os.fsencode(home.resolve())).hexdigest()[:8]
    is_default = home.resolve() == default_home().resolve()
    return services.file_of("dpip" if is_default else f"dpip-{digest}")


@contextlib.contextmanager
def _manager_errors() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise NoServiceManager(str(error)) from None
