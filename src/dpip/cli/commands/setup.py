"""`dpip setup`: make plain pip and uv use the node from now on.

They know the node by its port. So the home gets a port of its own and keeps it, and its settings
name the upstream, because pip's configuration then names the node. `setup.json` in the home lists
all that was changed, for `--undo`.
"""

from __future__ import annotations

import contextlib
import errno
import os
import re
import shlex
import socket
import sys
from dataclasses import dataclass
from hashlib import sha256
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

from dpip import settings
from dpip.base import output
from dpip.base.config_lines import restore
from dpip.base.errors import (
    DpipError,
    HomeOfAnotherUser,
    NotRunning,
    OutputNotWritable,
    PortTaken,
    UsageError,
)
from dpip.base.http.addresses import is_reader_address
from dpip.base.http.credentials import Credentials
from dpip.base.http.public_hosts import PublicHosts
from dpip.base.http.urls import without_credentials
from dpip.base.invitation import Invitation
from dpip.base.pip.config import is_on_node
from dpip.base.pip.indexes import pip_index, public_index_url
from dpip.base.pip.variables import user_environment
from dpip.base.system import users
from dpip.base.system.programs import find_program
from dpip.cli.arguments import add_json
from dpip.cli.commands.config import change
from dpip.cli.output import print_result
from dpip.client.command import uv_caches
from dpip.client.node import control, on_demand
from dpip.client.node.outdated import is_outdated
from dpip.client.setup import service, setup, shell_files, team_credentials
from dpip.client.setup.changed_values import changed_values
from dpip.client.setup.plain_tools import FIRST_UV_TEXT, PROXY_VARIABLE
from dpip.client.setup.record import SetupRecord
from dpip.client.setup.setup import UV_TOML_DRAWBACK, ConfigChange, UvConfigMethod, read, write
from dpip.home import Home, prepare
from dpip.ipc.admin import NODE_UPSTREAM, RESTART_HINT, Admin
from dpip.ipc.owner import Owner, with_token
from dpip.ipc.process import read_record
from dpip.ipc.relay_protocol import SETUP_PREFIX

if TYPE_CHECKING:
    import argparse
    from collections.abc import Iterable, Iterator, Mapping

    from dpip.settings import Settings

FIRST_PORT, PORTS = 20000, 10000
"""Where the home's port is chosen: below the ports of outgoing connections."""
_ABOUT_MALWARE_FEED = (
    "to block known malware, run `dpip config set osv_feeds on`. The node then asks a third party,"
    " osv.dev, for its list every five minutes, and needs about 120 MB more memory for it"
)
NO_SERVICE_HELP = "Install no service; new shells start the node instead"


class UndoIncomplete(DpipError):
    """A configuration file still leads to the node, in a line that dpip cannot take back."""

    slug = "undo-incomplete"
    default_hint = "delete or correct that line, and run the command again"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    scopes = parser.add_mutually_exclusive_group()
    for name, text in (
        ("user", "Set up your user account (default)"),
        ("global", "Set up all users of this machine or container image"),
    ):
        scopes.add_argument(f"--{name}", dest="scope", action="store_const", const=name, help=text)
    parser.add_argument(
        "--undo", action="store_true", help="Undo the setup; limit that with --user or --global"
    )
    parser.add_argument("--dry-run", action="store_true", help="Only print what would change")
    parser.add_argument("--port", type=int, help="Port of the node (default: one that is free)")
    add_uv_option(parser)
    parser.add_argument("--no-service", action="store_true", help=NO_SERVICE_HELP)
    add_json(parser)


def add_uv_option(parser: argparse.ArgumentParser) -> None:
    """Declare `--uv`, whose value is that of a `UvConfigMethod`."""
    parser.add_argument(
        "--uv",
        choices=[method.value for method in UvConfigMethod],
        help="Configure uv with environment variables (default), or only in the file uv.toml."
        f" That needs no shell, but {UV_TOML_DRAWBACK}",
    )


def run(args: argparse.Namespace) -> int:
    """Set up package tools, or undo that. Raises PortTaken and OutputNotWritable."""
    config = settings.load()
    record = SetupRecord.of(config.home)
    if args.undo:
        if args.scope != "global":
            _refuse_home_of_sudo_user()
        _add_unrecorded_files(config.home, record, args.scope or "user")
        restored = [name for name, scope in record.files.items() if args.scope in {None, scope}]
        if not args.dry_run and (record.files or record.settings):
            undo(config.home, record, restored)
        verb = "Would restore" if args.dry_run else "Undid the changes to"
        lines = [f"{verb} {path}" for path in restored] or ["Nothing to undo"]
        lines += [] if args.dry_run else about_open_shells(restored)
        print_result({"restored": restored}, *lines, as_json=args.json, is_prose=True)
        return 0
    if setup.has_lost_team(config, os.environ):
        # A node without the team would ask PyPI for the team's private names.
        raise UsageError(setup.LOST_TEAM, hint=setup.LOST_TEAM_HINT)
    scope, as_service = args.scope or "user", not args.no_service
    is_first_setup = not (record.files or args.dry_run)
    answer = set_up(
        config,
        record,
        scope,
        args.port,
        dry_run=args.dry_run,
        as_service=as_service,
        uv_method=UvConfigMethod(args.uv) if args.uv else None,
    )
    print_result(answer, *describe(answer, dry_run=args.dry_run), as_json=args.json, is_prose=True)
    # A member gets the feeds of its team.
    if is_first_setup and not (config.osv_feeds or config.team):
        sys.stderr.write(f"hint: {_ABOUT_MALWARE_FEED}\n")
    return 0


def set_up(
    config: Settings,
    record: SetupRecord,
    scope: str = "user",
    port: int | None = None,
    *,
    dry_run: bool = False,
    as_service: bool = True,
    uv_method: UvConfigMethod | None = None,
) -> dict[str, Any]:
    """Start the node and change all files; returns what was done, or would be with `--dry-run`."""
    if not 0 <= (port or 0) < 2**16:
        raise UsageError("--port must be between 1 and 65535")
    if scope == "user":
        _refuse_home_of_sudo_user()
    _refuse_other_home(config.home, scope)
    # The port of the home counts here, not that of the environment.
    own = _own_settings(config, port, record)
    config = config._replace(**own)
    if problem := port_problem(config):
        raise PortTaken(problem, hint=control.SETUP_HINT)
    if uv_method is None:
        uv_method = _default_uv_method(scope, may_ask=not dry_run)
    with contextlib.nullcontext() if dry_run else _with_marks_repaired(record, scope):
        plan = _plan(config, scope, uv_method)
        for path in plan.files:
            # Here already, so that nothing is left half done.
            setup.refuse_link_of_other_user(path)
        answer = _summary(plan, own["index_url"])
        if dry_run:
            return answer
        with record.saved():
            _create_folders(plan.files, record)
            record.node = answer["node"]
            record.keep_network_of(os.environ)
            _change_settings(config.home, own, record)
            for_all_machines = Home(config.home).shared.root
            uv_caches.remember_caches(for_all_machines, uv_caches.caches_of_user(os.environ))
            if not (record.files and service.is_installed(config.home)):
                record.has_installed_service = as_service and not service.is_installed(config.home)
            if not record.files:
                running = read_record(config.home)
                record.has_started_node = running is None or running.is_automatic
            answer["service"] = _start(config, as_service=as_service)
            record.port = config.port
            _write_files(plan, record)
    answer["warnings"] = _check_tools(plan)
    return answer


def _refuse_home_of_sudo_user() -> None:
    """Keep a root with a data directory of its own out of the settings of sudo's caller."""
    # Without sudo, as in a container, root may well work in a home directory that it does not own.
    owner = users.other_owner(Path.home())
    if owner is not None and os.environ.get("SUDO_UID") == str(owner):
        raise HomeOfAnotherUser(
            f"root would change the settings of {users.name_of(owner)} in {Path.home()}",
            hint="to set up root's own tools, use `sudo -H`",
        )


@dataclass(frozen=True)
class _SetupPlan:
    """What `set_up` will write. `node_url` has a token if reading needs one."""

    scope: str
    node_url: str
    team: Invitation | None
    indexes: Mapping[str, str]
    uv_method: UvConfigMethod
    uv_variables: Mapping[str, str]
    tools: set[str]
    """The names of the package tools whose files change."""
    files: dict[Path, ConfigChange]
    skipped: list[ConfigChange]
    """What cannot be set up, with the reasons."""


def _plan(config: Settings, scope: str, uv_method: UvConfigMethod) -> _SetupPlan:
    """Work out the new text of each file of the package tools and of the shells."""
    node_url = _url(config, scope)
    url = node_url + SETUP_PREFIX
    indexes = _public_hosts(config).indexes
    team = None
    # The token is this user's secret, so it is written for no other scope.
    if config.team and scope == "user":
        team = Invitation.parse(config.team)
        indexes = {**indexes, **team_credentials.proxied_index(team)}

    changes = list(setup.changes(scope, os.environ, url, indexes=indexes, uv_method=uv_method))
    if team is not None:
        changes = team_credentials.with_credentials(changes, team, os.environ)
    tools = {each.tool for each in changes if each.path}

    variables = {}
    if "uv" in tools and uv_method is UvConfigMethod.VARIABLES:
        variables = setup.uv_variables(url, indexes)
    # The variables of an earlier setup name indexes in uv's file, so they last as long as that.
    if tools & {"uv", team_credentials.UV_CREDENTIALS} or not _has_uv_variables(scope):
        tool_files = [each.path for each in changes if each.path]
        changes += setup.shell_changes(scope, os.environ, config, variables, tool_files)
    return _SetupPlan(
        scope=scope,
        node_url=node_url,
        team=team,
        indexes=indexes,
        uv_method=uv_method,
        uv_variables=variables,
        tools=tools,
        files={each.path: each for each in changes if each.path},
        skipped=[each for each in changes if not each.path],
    )


def _summary(plan: _SetupPlan, upstream: str | None) -> dict[str, Any]:
    """Return a plan as `--json` prints it."""
    summary: dict[str, Any] = {
        "node": without_credentials(plan.node_url),
        "upstream": None,
        "changed": [{"tool": each.tool, "path": str(path)} for path, each in plan.files.items()],
        "not_changed": [{"tool": each.tool, "reason": each.reason} for each in plan.skipped],
        "uv": None,
    }
    if upstream:
        summary["upstream"] = without_credentials(upstream)
    if "uv" in plan.tools:
        summary["uv"] = _about_uv(plan.scope, plan.uv_method, plan.indexes)
    return summary


def _write_files(plan: _SetupPlan, record: SetupRecord) -> None:
    for path, each in plan.files.items():
        if not path.exists():
            record.created.append(str(path))
        record.files[str(path)] = plan.scope
        record.values[str(path)] = changed_values(path, each.text)
        setup.write(path, each.text, private=_has_secret(plan, path, each.text))


@contextlib.contextmanager
def _with_marks_repaired(record: SetupRecord, scope: str) -> Iterator[None]:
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


def _has_secret(plan: _SetupPlan, path: Path, text: str) -> bool:
    """Return whether only its owner may read a file."""
    if plan.team is not None and plan.team.token in text:
        return True
    if "@" in plan.node_url and plan.node_url in text:
        return True
    # The check has the user's proxies, with their passwords.
    return plan.scope == "user" and path.name == shell_files.CHECK_NAME


def _check_tools(plan: _SetupPlan) -> list[str]:
    """Return a warning for each tool whose new settings another file or a variable overrides."""
    environ = {**os.environ, **plan.uv_variables}
    warnings = []
    for tool in setup.plain_tools(Path.cwd(), environ, without_credentials(plan.node_url)):
        # An older uv beside the shell's has its version behind its name.
        name = tool.tool.split()[0]
        if name in plan.tools and not tool.uses_node:
            warnings.append(f"plain {tool.tool} does not use the node: {tool.reason}")
    return warnings


def _has_uv_variables(scope: str) -> bool:
    """Return whether an earlier run has set up uv by variables, which a refusal must not undo."""
    return PROXY_VARIABLE in read(shell_files.script_path(scope, os.environ))


def _default_uv_method(scope: str, *, may_ask: bool) -> UvConfigMethod:
    """Return the way that the user has agreed to. Where only the file can serve, ask a person."""
    method = setup.current_uv_method(scope, os.environ)
    if method is UvConfigMethod.FILE or shell_files.startup_files(scope, os.environ):
        return method
    if not (may_ask and find_program("uv")):
        return method
    note = f"here, uv needs a key in uv.toml to use the node. It {UV_TOML_DRAWBACK}."
    return UvConfigMethod.FILE if confirm(note, "Write that key?") else method


def confirm(note: str, question: str) -> bool:
    """Return whether a person at a terminal agrees. Without a terminal, nothing is printed."""
    if not (sys.stdin and sys.stdin.isatty() and sys.stderr.isatty()):
        return False
    sys.stderr.write(f"note: {note}\n{question} [y/N] ")
    sys.stderr.flush()
    return sys.stdin.readline().strip().lower() in {"y", "yes"}


def _about_uv(scope: str, method: UvConfigMethod, indexes: Mapping[str, str]) -> dict[str, Any]:
    """Return the way, the `command` that sets its variables or None, and `notes` on what holds."""
    if method is UvConfigMethod.FILE:
        return {"way": method, "command": None, "notes": [f"the key in uv.toml {UV_TOML_DRAWBACK}"]}
    command = shell_files.command_for(shell_files.script_path(scope, os.environ))
    shells, option = ("login shells", " --global") if scope == "global" else ("shells", "")
    reach = (
        f"uv uses the node in new {shells}. In this shell, in cron jobs and in CI,"
        f" first run `{command}`"
    )
    older = f"a uv older than {FIRST_UV_TEXT} works as before, without the node and its rules"
    other_way = (
        f"uv will warn that proxy indexes are experimental. `dpip setup{option} --uv file` turns"
        " that warning off, but an older uv then fails"
    )
    notes = [reach, older, other_way]
    if setup.chosen_indexes(indexes):
        notes.append(
            "the variables name indexes in uv.toml, so `uv --no-config` works only after"
            f" `unset {PROXY_VARIABLE}`"
        )
    return {"way": method, "command": command, "notes": notes}


def about_open_shells(restored: Iterable[str]) -> list[str]:
    """Return a line about the variables that shells keep, if their script was restored."""
    if not any(Path(name).name == shell_files.SCRIPT_NAME for name in restored):
        return []
    # It stops if the variables name an index that was in uv.toml, such as a team's.
    return [f"note: in open shells, run `unset {PROXY_VARIABLE}`, or uv may fail"]


def _public_hosts(config: Settings) -> PublicHosts:
    """Return the hosts that the node relays: its own, and those of its team."""
    if not config.team:
        return PublicHosts(config.public_hosts)
    from dpip.store.databases import Databases  # noqa: PLC0415 - only members need it

    with Databases(config.home) as databases:
        return PublicHosts([*config.public_hosts, *databases.state.team_hosts()])


def describe(answer: dict[str, Any], *, dry_run: bool) -> Iterator[str]:
    """Yield the result of `set_up` as lines."""
    yield f"node:    {answer['node']}"
    if answer["upstream"]:
        yield f"index:   {answer['upstream']}"
    if "service" in answer:
        has_check = any(each["tool"] == setup.SHELLS for each in answer["changed"])
        later = "the next shell starts it" if has_check else "run `dpip node start`"
        yield f"started: {answer['service'] or f'now; after a restart, {later}'}"
    for each in answer["changed"]:
        yield f"{'would change' if dry_run else 'changed'}: {each['path']} ({each['tool']})"
    if answer["uv"]:
        yield from (f"note:    {note}" for note in answer["uv"]["notes"])
    yield from describe_problems(answer)


def describe_problems(answer: dict[str, Any]) -> Iterator[str]:
    """Yield a line for each tool that does not use the node after `set_up`."""
    for each in answer["not_changed"]:
        yield f"not set up: {each['tool']}: {each['reason']}"
    yield from answer.get("warnings", ())


# The node.


def _own_settings(config: Settings, port: int | None, record: SetupRecord) -> dict[str, Any]:
    """Return the settings that the home needs: a port of its own, and the URL of its upstream."""
    configured = settings.from_file(Home(config.home).config)
    index_url = configured.get("index_url")
    if index_url and index_url == record.settings.get("index_url", [None])[-1]:
        # An earlier setup took this from pip. The user may have given pip another index since.
        of_pip = pip_index("", user_environment(os.environ))
        if of_pip and not is_on_node(of_pip, record.node):
            index_url = of_pip
    return {
        "port": port or configured.get("port") or _free_port(config.home),
        "index_url": index_url
        or config.index_url
        or pip_index(config.url, os.environ, undo_setup=True)
        or public_index_url(),
    }


def _free_port(home: Path) -> int:
    """Return a free port, if possible always the same for a home."""
    first = int(sha256(os.fsencode(home.absolute())).hexdigest(), 16)
    ports = (FIRST_PORT + (first + number) % PORTS for number in range(PORTS))
    return next(port for port in ports if _is_free("127.0.0.1", port))


def _is_free(host: str, port: int) -> bool:
    try:
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        socket.create_server((host, port), family=family).close()
    except OSError as error:
        # The node reports any other error itself, such as an address that this machine lacks.
        return error.errno != errno.EADDRINUSE
    return True


def _url(config: Settings, scope: str) -> str:
    """Return the URL by which tools reach the home's node, with a token if reading needs one."""
    host = {"0.0.0.0": "127.0.0.1", "::": "::1"}.get(config.http_host, config.http_host)
    url = config._replace(host=host).url
    if scope == "global":
        return url
    # Without a token, tools would send the credentials that netrc has for this host, and be
    # refused.
    if Credentials().find(url) or not is_reader_address(config.private_readers, host):
        prepare(config.home)  # The key of the token is kept there.
        return with_token(url, Owner(config.home).reader_token())
    return url


def port_problem(config: Settings) -> str:
    """Return a message if another process than the home's node listens on its port; else ""."""
    if _has_port(config) or _is_free(config.http_host, config.port):
        return ""
    return f"another process listens on {config.http_host}:{config.port}"


def _has_port(config: Settings) -> bool:
    """Return whether the home's node runs on its port."""
    node = read_record(config.home)
    return node is not None and urlsplit(node.url).port == config.port


def _start(config: Settings, *, as_service: bool) -> str | None:
    """Run the node on its port, if possible at each login; returns the file of the service."""
    # The node of an earlier dpip may not know the paths that the tools are about to get.
    as_service = as_service or (_is_outdated(config.home) and service.is_installed(config.home))
    if _has_other_upstream(config):
        control.stop(config.home)
    # A service has its own temporary files, where a secondary's commands would not find its node.
    if as_service and not Home(config.home).is_secondary:
        with contextlib.suppress(service.NoServiceManager):
            path = service.install(config.home, os.environ)
            if control.wait_for(config.home) is None:
                raise control.StartFailed("the service does not answer")
            return str(path)
    if not _has_port(config):
        with contextlib.suppress(NotRunning):
            control.stop(config.home)
        # The node outlives this command, so it has only the saved settings.
        own = {settings.ENVIRONMENT_PREFIX + name.upper() for name in settings.SELECT_PACKAGES}
        environ = {k: v for k, v in os.environ.items() if k not in own}
        control.start(config, ["--port", str(config.port)], environ)
    on_demand.restart_if_outdated(config.home)
    if _is_outdated(config.home):
        raise control.NotRestartable("an outdated node cannot be set up", hint=RESTART_HINT)
    return None


def _has_other_upstream(config: Settings) -> bool:
    """Return whether a running node may offer other packages than the saved settings would."""
    if (node := read_record(config.home)) is None:
        return False
    if node.is_automatic:
        return True  # It may have the variables of one install.
    with contextlib.suppress(DpipError):
        return Admin(config.home, node).get(NODE_UPSTREAM)["url"] != config.index_url
    return False


def _is_outdated(home: Path) -> bool:
    node = read_record(home)
    return node is not None and is_outdated(node)


# The files.


def _change_settings(home: Path, own: dict[str, Any], record: SetupRecord) -> None:
    """Change settings of a home, so that `undo` restores them."""
    configured = settings.from_file(Home(home).config)
    for name, value in own.items():
        if configured.get(name) != value:
            before = record.settings.get(name, [configured.get(name)])[0]
            record.settings[name] = [before, value]
            change(home, name, str(value))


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


def _other_home(home: Path, scope: str) -> Path | None:
    """Return the data directory for which the tools are set up, unless that is this one."""
    found = setup.home_of_shells(scope, os.environ)
    if found is None or found.resolve() == Home(home).shared.root.resolve():
        return None
    return found if scope in SetupRecord.of(found).files.values() else None


def _refuse_other_home(home: Path, scope: str) -> None:
    # Each of the two would take the other's lines for the user's.
    if other := _other_home(home, scope):
        raise UsageError(
            f"the tools are set up for the data directory {other}, and not for {home}",
            hint=f"to undo that, run `dpip setup --undo --home {shlex.quote(str(other))}`",
        )


def _add_unrecorded_files(home: Path, record: SetupRecord, scope: str) -> None:
    """Find dpip's changes in the files themselves, if the record knows of none in a scope.

    The user may have deleted the data directory, and the record with it, before `--undo`. Raises
    UsageError if there is nothing else to undo, and the changes are those of another one.
    """
    if scope in record.files.values() or (record.files and _other_home(home, scope)):
        return
    _refuse_other_home(home, scope)
    for path in setup.files_of_scope(scope, os.environ):
        text = read(path)
        if text != restore(text) or _lines_with_node(text, node_url=""):
            record.files[str(path)] = scope
            if path.name in {shell_files.SCRIPT_NAME, shell_files.CHECK_NAME}:
                record.created.append(str(path))


def _lines_with_node(text: str, node_url: str) -> list[int]:
    """Return the numbers of the lines that lead to a node; without its URL, to any on loopback."""
    address = r"(127\.0\.0\.1|localhost|\[::1\]):\d+"
    if node_url:
        # Only the port counts: the user may have given the host another name, such as localhost.
        address = f":{urlsplit(node_url).port}"
    return [
        number
        for number, line in enumerate(text.splitlines(), 1)
        if re.search(f"{address}{SETUP_PREFIX}/", line) and not line.lstrip().startswith(("#", ";"))
    ]


def _restore(record: SetupRecord, name: str) -> list[str]:
    """Take back the changes of a file, and delete it if `dpip setup` has written all of it.

    Returns the lines that still lead to the node, as in "pip.conf, line 3". The file then stays in
    the record.
    """
    path, remaining = Path(name), []
    if path.is_file():
        text = record.original_text(path)
        remaining = [f"{path}, line {number}" for number in _lines_with_node(text, record.node)]
        if text.strip() or name not in record.created:
            write(path, text)
        else:
            path.unlink()
    if not remaining:
        record.files.pop(name, None)
        record.values.pop(name, None)
    return remaining


def undo(home: Path, record: SetupRecord, names: list[str]) -> None:
    """Restore files, and in the end the settings of the home.

    Raises UndoIncomplete. The node then keeps its port, so that the tools go on working.
    """
    with record.saved():
        remaining = []
        for name in names:
            remaining += _restore(record, name)
            if Path(name).name == shell_files.CHECK_NAME:
                Path(name).with_name(shell_files.LAST_SHELL_NAME).unlink(missing_ok=True)
        if remaining:
            raise UndoIncomplete(f"the node's address is still in {'; '.join(remaining)}")
        if "user" not in record.files.values():
            record.is_for_team = False
        if record.files:
            return
        if record.has_installed_service:
            service.uninstall(home)
        uv_caches.forget_caches(home)
        for folder in reversed(record.created):
            with contextlib.suppress(OSError):
                Path(folder).rmdir()
        configured = settings.from_file(Home(home).config)
        for name, (before, value) in record.settings.items():
            if configured.get(name) == value:
                change(home, name, None if before is None else str(before))
        record.created, record.settings, record.node, record.port = [], {}, "", 0
    if (admin := Admin.find(home)) is None:
        return
    is_still_needed = service.is_installed(home) or on_demand.serves_others(home)
    if record.has_started_node and not is_still_needed:
        # As before the setup, the next install starts one.
        control.stop(home)
        return
    # The node would go on with the index that was just taken back.
    with contextlib.suppress(control.NotRestartable):
        service.restart(home, admin)
