"""Makes the changes of `dpip setup`, and notes each in its record, from which `undo.py` works."""

from __future__ import annotations

import contextlib
import os
from pathlib import Path
from typing import TYPE_CHECKING, Any

from dpip import settings
from dpip.base.errors import (
    DpipError,
    NotRunning,
    OutputNotWritable,
)
from dpip.base.files import output
from dpip.base.files.config_lines import restore
from dpip.base.http.urls import without_credentials
from dpip.client.command import uv_caches
from dpip.client.node import control, node_environment, on_demand
from dpip.client.node.outdated import is_outdated
from dpip.client.settings_file import change
from dpip.client.setup import service, setup
from dpip.client.setup.changed_values import changed_values
from dpip.client.setup.plan import SetupPlan, runs_on_port
from dpip.client.setup.setup import read, write
from dpip.home import Home
from dpip.ipc.admin import NODE_UPSTREAM, RESTART_HINT, Admin
from dpip.ipc.process import read_record

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

    from dpip.client.setup.record import SetupRecord
    from dpip.settings import Settings


def apply(plan: SetupPlan, record: SetupRecord, *, as_service: bool) -> str | None:
    """Save the settings, start the node, and write the files; returns the file of the service.

    The files come last, so that no tool is sent to a node that has not started.
    """
    config = plan.config
    with record.saved():
        _create_folders(plan.files, record)
        _note_what_ran_before(config.home, record, as_service=as_service)
        record.node = without_credentials(plan.node_url)
        record.keep_network_of(os.environ)
        _change_settings(config.home, plan.own_settings, record)
        for_all_machines = Home(config.home).shared.root
        uv_caches.remember_caches(for_all_machines, uv_caches.caches_of_user(os.environ))
        service_file = None
        if config.team == settings.saved(config.home).team:
            service_file = _start(config, as_service=as_service)
        else:
            _start_automatic(config, record)
        record.port = config.port
        _write_files(plan, record)
        if plan.scope == "user":
            record.needs_token, record.can_tell_users = not plan.is_by_socket, plan.is_by_socket
        _forget_restored_files(plan, record)
    return service_file


def _note_what_ran_before(home: Path, record: SetupRecord, *, as_service: bool) -> None:
    """Record whether the service and the node are the user's own, which an undo leaves alone."""
    # A setup that has failed has written no file, but may have installed the service.
    is_first_setup = not (record.files or record.node)
    if not service.is_installed(home):
        record.has_installed_service = as_service
    elif is_first_setup:
        record.has_installed_service = False
    if is_first_setup:
        running = read_record(home)
        record.has_started_node = running is None or running.is_automatic


@contextlib.contextmanager
def with_marks_repaired(record: SetupRecord, scope: str) -> Iterator[None]:
    """Take dpip's values out of files that have lost its marks. They would pass for the user's.

    If the block fails, they are put back, or the tools would bypass the node from then on.
    """
    with contextlib.ExitStack() as on_failure:
        for name, of_scope in record.files.items():
            if of_scope == scope and (path := Path(name)).is_file():
                text, original = read(path), record.original_text(path)
                if original != restore(text):
                    write(path, original)
                    on_failure.callback(write, path, text)
        yield
        on_failure.pop_all()


def _create_folders(files: Iterable[Path], record: SetupRecord) -> None:
    """Create missing folders, and check that all files can be written."""
    for path in files:
        for folder in reversed(path.parents):
            if not folder.exists():
                try:
                    folder.mkdir()
                except OSError as error:
                    message = f"cannot create {folder}: {error.strerror}"
                    raise OutputNotWritable(message) from None
                record.created.append(str(folder))
        output.check(path)


def _change_settings(home: Path, own: Mapping[str, Any], record: SetupRecord) -> None:
    """Change settings of a home, so that `undo` restores them."""
    configured = settings.from_file(Home(home).config)
    for name, value in own.items():
        if configured.get(name) != value:
            before = record.settings.get(name, [configured.get(name)])[0]
            record.settings[name] = [before, value]
            change(home, name, str(value))


def _write_files(plan: SetupPlan, record: SetupRecord) -> None:
    for path, each in plan.files.items():
        if not path.exists():
            record.created.append(str(path))
        record.files[str(path)] = plan.scope
        record.values[str(path)] = changed_values(path, each.text)
        setup.write(path, each.text, private=plan.has_secret(path))


def _forget_restored_files(plan: SetupPlan, record: SetupRecord) -> None:
    """Drop the files of an earlier setup that have nothing of it left, and get nothing now."""
    for name, scope in list(record.files.items()):
        path = Path(name)
        if scope == plan.scope and path not in plan.files:
            text = read(path)
            if record.original_text(path) == text:
                record.forget(name)
                if name in record.created and not text.strip():
                    path.unlink(missing_ok=True)


def _start(config: Settings, *, as_service: bool) -> str | None:
    """Run the node on its port, if possible at each login; returns the file of the service."""
    home = config.home
    # The node of an earlier dpip may not know the paths that the tools are about to get.
    replaces_service = _is_outdated(home) and service.is_installed(home)
    if _has_other_settings(config):
        with contextlib.suppress(NotRunning):
            control.stop(home)
    # A service has its own temporary files, where a secondary's commands would not find its node.
    if (as_service or replaces_service) and not Home(home).is_secondary:
        with contextlib.suppress(service.NoServiceManager):
            path = service.install(home, os.environ)
            if control.wait_for(home) is None:
                raise control.StartFailed("the service does not answer")
            return str(path)
    if read_record(home) is None:
        control.start(config, ["--port", str(config.port)], node_environment.for_setup(os.environ))
    on_demand.restart_if_outdated(home)
    if _is_outdated(home):
        raise control.NotRestartable("an outdated node cannot be set up", hint=RESTART_HINT)
    return None


def _start_automatic(config: Settings, record: SetupRecord) -> None:
    """Run a node that is a member only for as long as commands have the variable DPIP_TEAM."""
    node = read_record(config.home)
    is_same = node is not None and node.variables == node_environment.variable_digests(os.environ)
    if is_same and runs_on_port(config) and not _is_outdated(config.home):
        return  # Another job may be using it.
    with contextlib.suppress(NotRunning):
        control.stop(config.home)
    environ = node_environment.for_command(os.environ, record.variables)
    control.start(config, ["--port", str(config.port)], environ)


def _has_other_settings(config: Settings) -> bool:
    """Return whether a running node has another port, or may offer other packages."""
    if (node := read_record(config.home)) is None:
        return False
    # An automatic node may have the variables of one install.
    if node.is_automatic or not runs_on_port(config):
        return True
    with contextlib.suppress(DpipError):
        return Admin(config.home, node).get(NODE_UPSTREAM)["url"] != config.index_url
    return False


def _is_outdated(home: Path) -> bool:
    node = read_record(home)
    return node is not None and is_outdated(node)
