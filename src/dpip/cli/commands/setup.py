"""`dpip setup`: make plain pip and uv use the node from now on.

This module has the options and the output. `client/setup/` plans the changes, makes them, and takes
them back.
"""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any

from dpip import settings
from dpip.base.errors import (
    HomeOfAnotherUser,
    PortTaken,
    UsageError,
)
from dpip.base.http.urls import without_credentials
from dpip.base.system import users, uv_preview
from dpip.base.system.programs import find_program
from dpip.cache.upstream_index import UNVERIFIED_HINT
from dpip.cli.arguments import add_json
from dpip.cli.output import print_result
from dpip.cli.questions import confirm
from dpip.client.node import control
from dpip.client.setup import setup, shell_files
from dpip.client.setup.applying import apply, with_marks_repaired
from dpip.client.setup.inspection import plain_tools, unverified_upstream
from dpip.client.setup.plan import SetupPlan, make_plan, own_settings, port_problem
from dpip.client.setup.record import SetupRecord
from dpip.client.setup.setup import UV_TOML_DRAWBACK, UvConfigMethod
from dpip.client.setup.undo import add_unrecorded_files, refuse_other_home, undo
from dpip.tools.uv import PROXY_VARIABLE

if TYPE_CHECKING:
    import argparse
    from collections.abc import Iterable, Iterator, Mapping

    from dpip.settings import Settings

_ABOUT_MALWARE_FEED = (
    "to block known malware, run `dpip config set osv_feeds on`. The node then polls a third party,"
    " osv.dev, and needs 120 MB more memory"
)
ABOUT_UV_CACHE = (
    "uv will not find what it has cached without dpip: before a trip, run `dpip prefetch` in each"
    " project"
)
NO_SERVICE_HELP = "Install no service; new shells start the node instead"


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
        help="Configure uv with environment variables (default); with all of them but"
        f" {uv_preview.VARIABLE}, at which some older versions stop; or only in the file uv.toml."
        f" That needs no shell, but {UV_TOML_DRAWBACK}",
    )


def run(args: argparse.Namespace) -> int:
    """Set up package tools, or undo that. Raises PortTaken and OutputNotWritable."""
    config = settings.load()
    record = SetupRecord.of(config.home)
    if args.undo:
        if args.scope != "global":
            refuse_settings_of_other_user()
        add_unrecorded_files(config.home, record, args.scope or "user")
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
        refuse_settings_of_other_user()
    refuse_other_home(config.home, scope)
    # The port of the home counts here, not that of the environment.
    own = own_settings(config, port, record)
    config = config._replace(**own)
    if problem := port_problem(config):
        raise PortTaken(problem, hint=control.SETUP_HINT)
    if uv_method is None:
        uv_method = _default_uv_method(scope, may_ask=not dry_run)
    if problem := unverified_upstream(own["index_url"], os.environ):
        sys.stderr.write(f"warning: {problem}\nhint: {UNVERIFIED_HINT}\n")
    if dry_run:
        return _summary(make_plan(config, own, scope, uv_method))
    with with_marks_repaired(record, scope):
        plan = make_plan(config, own, scope, uv_method)
        service_file = apply(plan, record, as_service=as_service)
    answer = _summary(plan)
    answer["service"] = service_file
    answer["warnings"] = _check_tools(plan)
    return answer


def refuse_settings_of_other_user() -> None:
    """Keep a root with a data directory of its own out of another user's settings.

    That user could neither read the new files nor take them back, and their uv would fail.
    Raises HomeOfAnotherUser.
    """
    for variable in ("HOME", "XDG_CONFIG_HOME", "ZDOTDIR"):
        if not (folder := os.environ.get(variable)):
            continue
        is_there = os.path.lexists(folder)
        owner = users.other_owner(folder) if is_there else users.other_owner_above(folder)
        if owner is None:
            continue
        if variable != "HOME":
            hint = f"first run `unset {variable}`"
        elif "SUDO_UID" in os.environ:
            hint = "to set up root's own tools, use `sudo -H`"
        else:
            hint = "first run `export HOME=/root`; in CI, set that variable for the whole job"
        raise HomeOfAnotherUser(
            f"root would change the settings of {users.name_of(owner)} in {folder}", hint=hint
        )


def _summary(plan: SetupPlan) -> dict[str, Any]:
    """Return a plan as `--json` prints it."""
    summary: dict[str, Any] = {
        "node": without_credentials(plan.node_url),
        "upstream": None,
        "changed": [{"tool": each.tool, "path": str(path)} for path, each in plan.files.items()],
        "not_changed": [{"tool": each.tool, "reason": each.reason} for each in plan.skipped],
        "uv": None,
    }
    if upstream := plan.own_settings["index_url"]:
        summary["upstream"] = without_credentials(upstream)
    if "uv" in plan.tools:
        summary["uv"] = _about_uv(plan)
    return summary


def _check_tools(plan: SetupPlan) -> list[str]:
    """Return a warning for each tool whose new settings another file or a variable overrides."""
    environ = {**os.environ, **plan.uv_variables}
    warnings = []
    for tool in plain_tools(Path.cwd(), environ, without_credentials(plan.node_url)):
        name = tool.copy_of or tool.tool
        if name in plan.tools and not tool.uses_node:
            warnings.append(f"plain {tool.tool} does not use the node: {tool.reason}")
    return warnings


def _default_uv_method(scope: str, *, may_ask: bool) -> UvConfigMethod:
    """Return the way that the user has agreed to. Where only the file can serve, ask a person."""
    method = setup.current_uv_method(scope, os.environ)
    if method is UvConfigMethod.FILE or shell_files.startup_files(scope, os.environ):
        return method
    if not (may_ask and find_program("uv")):
        return method
    note = f"here, uv needs a key in uv.toml to use the node. It {UV_TOML_DRAWBACK}."
    return UvConfigMethod.FILE if confirm(note, "Write that key?") else method


def _about_uv(plan: SetupPlan) -> dict[str, Any]:
    """Return the way, the `command` that sets its variables or None, and `notes` on what holds."""
    if plan.uv_method is UvConfigMethod.FILE:
        notes = [f"the key in uv.toml {UV_TOML_DRAWBACK}", ABOUT_UV_CACHE]
        return {"way": plan.uv_method, "command": None, "notes": notes}
    command = shell_files.command_for(shell_files.script_path(plan.scope, os.environ))
    shell = "login shell" if plan.scope == "global" else "shell"
    notes = [f"for uv, open a new {shell}, or first run `{command}`", ABOUT_UV_CACHE]
    if plan.why_uv_warns:
        notes.append(f"uv will warn that proxy indexes are experimental; {plan.why_uv_warns}")
        if uv_preview.ADDED_MARK in os.environ:
            notes.append(f"shells may inherit {uv_preview.VARIABLE} until you log in again")
    if setup.chosen_indexes(plan.indexes):
        notes.append(f"`uv --no-config` works only after `unset {PROXY_VARIABLE}`")
    return {"way": plan.uv_method, "command": command, "notes": notes}


def about_open_shells(restored: Iterable[str]) -> list[str]:
    """Return a line about the variables that shells keep, if their script was restored."""
    if not any(Path(name).name == shell_files.SCRIPT_NAME for name in restored):
        return []
    # It stops if the variables name an index that was in uv.toml, such as a team's.
    names = " ".join(shell_files.variables_to_unset(os.environ))
    return [f"note: uv may fail until you open a new shell, or run `unset {names}`"]


def describe(answer: dict[str, Any], *, dry_run: bool) -> Iterator[str]:
    """Yield the result of `set_up` as lines."""
    yield f"node:    {answer['node']}"
    if answer["upstream"]:
        yield f"index:   {answer['upstream']}"
    if "service" in answer:
        has_check = any(each["tool"] == setup.SHELLS for each in answer["changed"])
        later = "the next shell starts it" if has_check else "run `dpip node start`"
        yield f"started: {answer['service'] or f'now; after a restart, {later}'}"
    if dry_run:
        yield from (f"would change: {file['path']} ({file['tool']})" for file in answer["changed"])
    else:
        yield from _describe_changes(answer["changed"])
    if answer["uv"]:
        yield from (f"note:    {note}" for note in answer["uv"]["notes"])
    yield from describe_problems(answer)


def _describe_changes(changed: Iterable[Mapping[str, str]]) -> Iterator[str]:
    """Yield one line for each tool, with the user's files and without dpip's own scripts."""
    paths_by_tool: dict[str, list[str]] = {}
    for file in changed:
        if Path(file["path"]).name not in {shell_files.SCRIPT_NAME, shell_files.CHECK_NAME}:
            paths_by_tool.setdefault(file["tool"], []).append(file["path"])
    for tool, paths in paths_by_tool.items():
        yield f"changed: {', '.join(paths)} ({tool})"


def describe_problems(answer: dict[str, Any]) -> Iterator[str]:
    """Yield a line for each tool that does not use the node after `set_up`."""
    for each in answer["not_changed"]:
        yield f"not set up: {each['tool']}: {each['reason']}"
    yield from answer.get("warnings", ())
