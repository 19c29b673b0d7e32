"""`dpip index`: publish an index under an IPNS name, and follow published indexes.

    dpip index publish                  all packages of this home, under its key `self`
    dpip index use k51…@http://host     use (and trust) an index; the first of several wins
    dpip index use packages.example.org the same, by a DNSLink record
    dpip index use bafy…                one state of an index, by the CID of its root
    dpip index refresh                  look for new versions, in the background
    dpip index list

`dpip index versions NAME` is a command of pip.
"""

from __future__ import annotations

import contextlib
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any

from dpip import settings
from dpip.base.errors import DpipError, NotRunning, UsageError
from dpip.base.units import counted, parse_duration
from dpip.cli.arguments import add_json
from dpip.cli.output import Progress, Table, print_result
from dpip.cli.questions import add_yes
from dpip.cli.streams import print_summary, terminal_of
from dpip.client.node.servers import note_only_here
from dpip.features.published.commands import following
from dpip.features.published.commands.ending import end_if_published
from dpip.features.published.commands.serving import plan_serving
from dpip.features.published.following import reading
from dpip.features.published.following import refresh_heads as refresh
from dpip.features.published.following.refresh_heads import with_key
from dpip.features.published.indexes import Subscription
from dpip.features.published.ipfs_content import keys
from dpip.features.published.own_index import publish
from dpip.home import check_format, prepare
from dpip.ipc.admin import RETRY_SKIPPED, SETTLE_PAGES, Admin
from dpip.ipfs import ipns
from dpip.node.access.public_services import is_reachable
from dpip.store.archives.content_store import ipfs_errors
from dpip.store.team_config import settings_in_force

if TYPE_CHECKING:
    import argparse

MAX_LIFETIME = 5200 * 7 * 86400


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the commands."""
    actions = parser.add_subparsers(dest="action", required=True, metavar="COMMAND")
    publish = actions.add_parser("publish", help="Publish all stored public packages as an index")
    publish.add_argument("--key", default="self", help="Key to sign with (default: self)")
    publish.add_argument(
        "--lifetime",
        metavar="DURATION",
        help="How long newcomers accept the index after your node was last running, such as"
        " '52 weeks'; remembered for the key (default: 48h)",
    )
    publish.add_argument(
        "--force",
        action="store_true",
        help="Replace a newer version that is published under this name, as after a restore",
    )
    use = actions.add_parser("use", help="Follow a published index")
    use.add_argument(
        "index",
        metavar="INDEX",
        help="k51…, a CID or a domain name, optionally with @GATEWAY-URL",
    )
    following.add_options(use, "index")
    following.add_serve(publish, use)
    for action in (publish, use):
        action.add_argument("-q", "--quiet", action="store_true", help="Hide progress")
    remove = actions.add_parser("remove", help="Stop following an index, or end one of your own")
    add_yes(remove, "before an index of your own ends")
    remove.add_argument("index", metavar="INDEX", help="k51…, a CID or a domain name")
    refresh = actions.add_parser("refresh", help="Look for updates of the followed indexes")
    refresh.add_argument("--wait", action="store_true", help="Wait for the result")
    listing = actions.add_parser("list", help="List the indexes that you publish or follow")
    add_json(publish, use, remove, refresh, listing)


def run(args: argparse.Namespace) -> int:
    """Run one command; returns the exit code."""
    config = settings.load()
    check_format(config.home)
    config = settings_in_force(config)
    if getattr(args, "serve", None):
        plan_serving(config, args.serve)
    if args.action == "list":
        _list(config, as_json=args.json)
        return 0
    answer, lines = _ACTIONS[args.action](config, args)
    print_result(answer, *lines, as_json=args.json)
    return int(args.action == "refresh" and args.wait and any(row["error"] for row in answer))


def _publish(config: settings.Settings, args: argparse.Namespace) -> tuple[Any, list[str]]:
    prepare(config.home)
    with ipfs_errors():
        key = keys(config).find(args.key)
    with Progress("publishing", quiet=args.quiet) as progress:
        # An install returns before its pages are stored, and a file without one is not published.
        with contextlib.suppress(NotRunning):
            if (admin := Admin.find(config.home)) is not None:
                admin.post(SETTLE_PAGES)
        done = publish(
            config,
            key,
            for_strangers=args.serve is not None,
            force=args.force,
            lifetime=_lifetime(args.lifetime),
            progress=progress.show,
        )
    note_only_here(config.home, "a published index, with its key,")
    name = key.name.encode("k")
    answer = {
        "name": name,
        "root": str(done.head.root),
        "sequence": done.head.record.sequence,
        "expires": ipns.format_time(done.head.record.expires),
        "projects": done.projects,
    }
    until = ipns.format_time(done.head.record.expires)[:10]
    about = f"valid until {until}; {counted(done.projects, 'project')} checked for changes"
    following.serve(config, args.serve, f"dpip index use {name}")
    if args.serve is None and done.refusal:
        sys.stderr.write(done.note)
    elif args.serve is None and is_reachable(config):
        sys.stderr.write("note: strangers may use this node's IPFS gateway; see `dpip status`\n")
    return answer, [name, f"root {answer['root']}", about]


def _lifetime(text: str | None) -> int | None:
    if text is None:
        return None
    if not 0 < (seconds := parse_duration(text)) <= MAX_LIFETIME:
        raise UsageError(f"invalid lifetime: {text!r}", hint="use one up to '5200 weeks'")
    return int(seconds * ipns.SECOND)


def _use(config: settings.Settings, args: argparse.Namespace) -> tuple[Any, list[str]]:
    # The name of the file would be looked up as a domain.
    if args.index.endswith(".car") and Path(args.index).is_file():
        raise UsageError(f"{args.index} is a file", hint=f"run `dpip snapshot use {args.index}`")
    wanted = with_key(config, Subscription.parse(args.index))
    if wanted.domain and not wanted.name:
        sys.stderr.write(f"warning: {wanted.domain} is not signed: its content depends on DNS\n")
    saved = following.follow(config, wanted, args)
    following.serve(config, args.serve, f"dpip index use {wanted.label}")
    if not args.json:
        print_summary("This node now follows:")
    return saved, saved


def _remove(config: settings.Settings, args: argparse.Namespace) -> tuple[Any, list[str]]:
    gone = Subscription.parse(args.index)
    if not any(map(gone.is_same, following.followed(config))):
        if end_if_published(config, gone.name, args):
            if not args.json:
                print_summary(f"Ended the index {gone.name}; `dpip store gc` frees its space")
            return list(config.followed_indexes), []
        sys.stderr.write(f"warning: {gone.label} is not followed: see `dpip index list`\n")
    saved = following.unfollow(config, gone)
    if not args.json:
        print_summary("This node still follows:" if saved else "No index is followed")
    return saved, saved


def _refresh(config: settings.Settings, args: argparse.Namespace) -> tuple[Any, list[str]]:
    if not args.wait:
        started = refresh.start(config)
        text = "Refreshing in the background" if started else "A refresh is already running"
        return {"started": started}, [text]
    with Progress("refreshing"):
        failures = refresh.refresh(config)
        # A node would try by itself within a minute, and report a skipped index until then.
        with contextlib.suppress(DpipError):
            if (admin := Admin.find(config.home)) is not None:
                admin.post(RETRY_SKIPPED)
    for one in map(Subscription.parse, config.followed_indexes):
        try:
            if one.label not in failures:
                reading.check_root(config, one)
        except DpipError as error:
            failures[one.label] = error
    rows = [row for row in refresh.heads(config) if row["kind"] == "followed"]
    if not rows:
        print_summary("No index is followed")
    for row in rows:
        failure = failures.get(row["name"])
        row["error"] = failure and failure.as_dict()
        if failure is not None:
            hint = f"hint: {failure.hint}\n" if failure.hint else ""
            sys.stderr.write(f"error: {failure.message}\n{hint}")
    # A terminal has no room for a name and a root in one line.
    gap = "\n  " if terminal_of(sys.stdout) else "  "
    return rows, [row["name"] + gap + row["root"] for row in rows if row["root"]]


def _list(config: settings.Settings, *, as_json: bool) -> None:
    """Print the indexes. A terminal has no room for a name and a root in one line."""
    rows = refresh.heads(config)
    lines, cells = [], []
    for row in rows:
        domain = row["domain"] if row["domain"] != row["name"] else None
        marks = "  ".join(
            f"({mark})" for mark in ("only", "keep", "expired", "behind") if row[mark]
        )
        facts = list(filter(None, [row["name"], row["root"] or "not fetched yet", domain, marks]))
        refused = [f"  refused: {name}: {why}" for name, why in row.get("refused", {}).items()]
        lines += ["  ".join([f"{row['kind']:<9}", *facts]), *refused]
        cells.append((row["kind"], "\n".join([*facts, *refused])))
    print_result(rows, *lines, as_json=as_json, table=Table((), cells))
    if not rows:
        print_summary("No index is published or followed")


_ACTIONS = {"publish": _publish, "use": _use, "remove": _remove, "refresh": _refresh}
