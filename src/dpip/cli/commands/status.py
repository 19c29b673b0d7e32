"""`dpip status`: the address and health of the node.

Features add facts and fields of their own, see `command_table.py`.
"""

from __future__ import annotations

__lazy_modules__ = ["dpip.store.checks.problems"]

import contextlib
from pathlib import Path
from typing import TYPE_CHECKING, NotRequired, TypedDict

from dpip import settings
from dpip.base.errors import DpipError
from dpip.base.units import format_duration, format_size
from dpip.cli.arguments import add_json
from dpip.cli.output import Field, Table, lines_of, print_result
from dpip.client.node import on_demand, queries
from dpip.client.node.outdated import why_outdated
from dpip.client.node.problems import known_problems
from dpip.client.setup.record import SetupRecord
from dpip.home import Home
from dpip.ipc.admin import LAST_WITHHELD, REFUSED_HOSTS, RESTART_HINT, STORE_USE, STRANGER_ACCESS
from dpip.ipc.process import read_record
from dpip.node.access.public_services import describe_clients
from dpip.store.checks.problems import DAMAGE

if TYPE_CHECKING:
    import argparse

    from dpip.cli.additions import CommandTable, StatusReport
    from dpip.ipc.answers import Health, LastWithheld, RefusedHost, StoreUse, StrangerAccess
    from dpip.store.checks.problems import ProblemJson
    from dpip.store.state.state import LostUploadJson

    class _Secondary(TypedDict, total=False):
        guest: dict[str, object]

    class _Facts(Health, _Secondary):
        """What the core has for `--json`."""

        url: str
        pid: int
        home: str
        lost_uploads: list[LostUploadJson]
        problems: NotRequired[list[ProblemJson]]

    class _Activity(TypedDict, total=False):
        """What follows the facts of the features, as far as the node knows the queries."""

        store: StoreUse
        withheld: LastWithheld | None
        refused_hosts: list[RefusedHost]
        strangers: StrangerAccess | None


_STYLES = {"ok": "green"}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    add_json(parser)


def run(args: argparse.Namespace) -> int:
    """Print the status; returns 0 if the node answers, ready or not. Raises NotRunning."""
    command_table: CommandTable = args.command_table
    loaded = settings.load()
    home = loaded.home
    # Only its own node can tell a member about the team.
    is_needed = loaded.team and read_record(home) is None
    node = on_demand.ensure_running(loaded) if is_needed else queries.running(home)
    health = queries.health_of(home, node)
    # Before the problems are read, because a member asks its team server now, and may find one.
    reports = []
    with contextlib.suppress(DpipError):
        for ask in command_table.status_queries():
            reports.append(ask(queries.admin(home)))  # noqa: PERF401 - kept if a later one fails
    secondary: _Secondary = {}
    if Home(home).is_secondary:
        # The keys of `--json` keep the earlier words for a secondary and the primary.
        secondary["guest"] = {"keeper": Home(home).primary(), "folder": str(home)}
    facts: _Facts = {
        "url": node.url,
        "pid": node.pid,
        "home": str(Home(home).shared.root),
        **health,
        **secondary,
        **known_problems(home, node.url),
    }
    if reason := why_outdated(node):
        problem: ProblemJson = {"part": "node", "message": reason, "hint": RESTART_HINT}
        facts |= {"status": "outdated", "problems": [problem, *facts.get("problems", ())]}
    if replaced := _replaced_setup(home):
        facts["problems"] = [*facts.get("problems", ()), replaced]
        if facts["status"] == "ok":
            facts["status"] = "degraded"
    if any(problem["part"] in DAMAGE for problem in facts.get("problems", ())):
        facts["status"] = "damaged"
    for report in reports:
        facts["status"] = report.status or facts["status"]
    activity: _Activity = {}
    with contextlib.suppress(DpipError):
        activity["store"] = queries.admin(home).get(STORE_USE)
        activity["withheld"] = queries.admin(home).get(LAST_WITHHELD)
        activity["refused_hosts"] = queries.admin(home).get(REFUSED_HOSTS)
        activity["strangers"] = queries.admin(home).get(STRANGER_ACCESS)
    answer = dict(facts)
    for report in reports:
        answer.update(report.facts)
    answer.update(activity)
    fields = _problem_fields(facts, activity)
    for report in reversed(reports):
        fields += report.fields
    fields += _work_fields(facts, reports, activity, loaded)
    for describe_transfers in command_table.status_of_transfers():
        fields += describe_transfers(facts, loaded)
    fields += _location_fields(facts)
    table = Table.of_fields(fields, {facts["status"]: _STYLES.get(facts["status"], "bold yellow")})
    print_result(answer, *lines_of(fields), as_json=args.json, table=table)
    return 0


def _replaced_setup(home: Path) -> ProblemJson | None:
    """Return a problem if plain tools have lost the settings that send them to the node."""
    record = SetupRecord.of(home)
    names = [name for name in record.files if record.has_lost_changes(Path(name))]
    if not names:
        return None
    option = " --global" if record.files[names[0]] == "global" else ""
    message = (
        f"Changes of `dpip setup` are gone from {', '.join(names)}, so plain tools may bypass the"
        " node and its rules."
    )
    return {"part": "setup", "message": message, "hint": f"run `dpip setup{option}` again"}


def _problem_fields(facts: _Facts, activity: _Activity) -> list[Field]:
    """Return the status of the node, and what needs attention."""
    fields = []
    if withheld := activity.get("withheld"):
        # It comes first: a plain tool may just have failed without saying why.
        refusal, age = withheld["refusal"], format_duration(withheld["age"])
        text = f"{refusal['message']} (asked for {age} ago)"
        fields.append(Field("withheld", text, [f"hint: {refusal['hint']}"]))
    problems = []
    for problem in facts.get("problems", ()):
        detail: str = problem.get("detail", "")
        problems.append(f"{problem['part']}: {problem['message']} {detail}".rstrip())
        problems.append(f"  hint: {problem['hint']}")
    fields.append(Field("status", facts["status"], problems))
    if refused := activity.get("refused_hosts"):
        names = ", ".join(
            f"{each['host']!a} ({format_duration(each['age'])} ago)" for each in refused
        )
        hint = "hint: if that is a name of this node, add it to the setting allowed_hosts"
        fields.append(Field("refused", f"requests for the host name {names}", [hint]))
    return fields


def _work_fields(
    facts: _Facts, reports: list[StatusReport], activity: _Activity, loaded: settings.Settings
) -> list[Field]:
    """Return whom the node serves, what it has saved, and what it stores."""
    fields = []
    is_for_readers: bool = facts.get("readers_only", False)
    if is_for_readers:
        text = "only with readers; `dpip config set share_upstream on` lifts that"
        fields.append(Field("sharing", text))
    if access := activity.get("strangers"):
        fields.append(_stranger_field(access, loaded, is_for_readers=is_for_readers))
    savings = facts["savings"]
    has_team = any(report.has_team for report in reports)
    has_used_nodes = facts.get("files_from_peers", 0) > 0 or savings.get("team_bytes", 0) > 0
    has_no_downloads = savings["percent"] is None
    if has_used_nodes or not is_alone(facts, loaded) or (has_team and has_no_downloads):
        fields.append(Field("savings", savings["text"]))
    elif has_team or savings["saved_bytes"]:
        # Without peers, it would be no reason that none of them had a file.
        saved = format_size(savings["saved_bytes"])
        text = f"{savings['percent']} % from the cache, {saved} saved this month"
        fields.append(Field("savings", text))
    if "store" in activity:
        fields.append(_store_field(activity["store"]))
    if facts["offline"]:
        fields.append(Field("offline", "only what is stored is served"))
    elif facts["without_upstream"]:
        text = "upstream is not reached; snapshots and stored packages are served"
        fields.append(Field("network", text))
    return fields


def _location_fields(facts: _Facts) -> list[Field]:
    """Return the addresses and folders of the node, and its process."""
    locations: dict[str, str | None] = {
        "url": facts["url"],
        "https": facts.get("https"),
        "upstream": facts.get("upstream"),
        "state": facts.get("state"),
        "home": facts["home"],
    }
    fields = [Field(title, location) for title, location in locations.items() if location]
    if secondary := facts.get("guest"):
        text = "{keeper} is the primary; downloads here go to {folder}".format(**secondary)
        fields.append(Field("shared", text))
    name = f"{facts['name']}, " if facts["name"] != "dpip" else ""
    fields.append(Field("node", f"{name}version {facts['version']}, process {facts['pid']}"))
    return fields


def is_alone(facts: Health, loaded: settings.Settings) -> bool:
    """Return whether a node has no peers, and looks for none."""
    seeks_peers = loaded.lan or loaded.cluster or loaded.first_contact
    return not (seeks_peers or facts.get("peers", 0) > 0)


def _stranger_field(
    access: StrangerAccess, loaded: settings.Settings, *, is_for_readers: bool
) -> Field:
    names = [
        f"{name} (opened by {opened_by})" if opened_by else name
        for name, opened_by in access["may_use"].items()
    ]
    text = f"other machines get without a token: {', '.join(names) or 'nothing'}"
    if networks := access["reader_networks"]:
        text += f"; clients in {', '.join(networks)} may also read private packages"
    # A node with nothing but a port for peers has no web page, and no clients to explain.
    is_closed = "web-page" in access["may_use"] and "public-packages" not in access["may_use"]
    if is_closed and not is_for_readers:
        return Field("strangers", text, [f"hint: {describe_clients(loaded)}"])
    return Field("strangers", text)


def _store_field(store: StoreUse) -> Field:
    size, limit = format_size(store["size"]), format_size(store["limit"])
    free, protected = format_size(store["free"]), format_size(store["protected"])
    of_limit = f" of at most {limit}" if store["limit"] else ", no limit"
    details = []
    if store["protected"]:
        details = [
            f"{protected} are never removed, so other packages are kept only for minutes",
            "  hint: they are prefetched, pinned, uploaded or mirrored; raise store_size",
        ]
    return Field("store", f"{size}{of_limit}; {free} free on the disk", details)
