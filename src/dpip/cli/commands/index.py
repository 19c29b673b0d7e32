"""`dpip index`: publish an index under an IPNS name, and follow published indexes.

    dpip index publish                  all packages of this home, under its key `self`
    dpip index publish -r uv.lock       a snapshot of what a project needs (`snapshot.py`)
    dpip index use k51…@http://host     use (and trust) an index; the first of several wins
    dpip index use packages.example.org the same, by a DNSLink record
    dpip index use bafy…                one state of an index, by the CID of its root
    dpip index use FILE.car             the same, from a file
    dpip index refresh                  look for new versions, in the background
    dpip index list

`dpip index versions NAME` is a command of pip.
"""

from __future__ import annotations

import json
import os
import sys
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from dpip import output, settings
from dpip.cli.arguments import add_home, add_json, add_targets
from dpip.cli.commands import snapshot
from dpip.cli.commands.config import apply, change
from dpip.errors import UsageError
from dpip.home import Home, prepare
from dpip.mirror.published_index import publish
from dpip.published import refresh_heads as refresh
from dpip.published.indexes import Subscription
from dpip.published.ipfs_content import keys
from dpip.published.refresh_heads import with_key
from dpip.store.content_store import ipfs_errors
from dpip.store.databases import Databases

if TYPE_CHECKING:
    import argparse


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the commands."""
    actions = parser.add_subparsers(dest="action", required=True, metavar="COMMAND")
    publish = actions.add_parser(
        "publish", help="Publish all stored packages as an index, or a snapshot of a project"
    )
    publish.add_argument("--key", default="self", help="Key to sign with (default: self)")
    _add_snapshot_options(publish)
    use = actions.add_parser("use", help="Use a published index before upstream")
    use.add_argument(
        "index",
        metavar="INDEX",
        help="k51…, a CID or a domain name, optionally with @GATEWAY-URL; or FILE.car",
    )
    use.add_argument(
        "--only", action="store_true", help="Never ask upstream for the projects in this index"
    )
    use.add_argument(
        "--first", action="store_true", help="Give it priority over the other published indexes"
    )
    use.add_argument(
        "--include-private",
        action="store_true",
        help="Add the private packages in FILE.car to those of this home",
    )
    for action in (publish, use):
        action.add_argument("-q", "--quiet", action="store_true", help="Hide progress")
    drop = actions.add_parser("drop", help="Stop using a published index")
    drop.add_argument("index", metavar="INDEX", help="k51…, a CID or a domain name")
    refresh = actions.add_parser(
        "refresh", help="Look for new versions of the published indexes in use"
    )
    refresh.add_argument("--wait", action="store_true", help="Wait for the result")
    listing = actions.add_parser("list", help="List published indexes: your own, and those in use")
    add_home(publish, use, drop, refresh, listing)
    add_json(publish, use, drop, refresh, listing)


def _add_snapshot_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument_group("snapshot of a project").add_argument
    add(
        "-r",
        "--requirement",
        dest="requirements",
        metavar="FILE",
        type=Path,
        action="append",
        default=[],
        help="Publish only what this lock file, requirements file or project needs; repeatable",
    )
    add_targets(add)
    add("-o", "--output", metavar="FILE.car", type=Path, help="Also write the snapshot to a file")
    add("--since", metavar="CID", help="Leave out of the file what an earlier snapshot has")
    add(
        "--include-private",
        action="store_true",
        help="Write private packages and those of other indexes into the file, too",
    )


def run(args: argparse.Namespace) -> int:
    """Run one command; returns the exit code."""
    config = settings.load()
    answer, lines = _ACTIONS[args.action](config, args)
    text = json.dumps(answer) if args.json else "\n".join(lines)
    if getattr(args, "output", None):
        output.report(args.output, text)
    else:
        sys.stdout.write(f"{text}\n" if text else "")
    return 0


def _publish(config: settings.Settings, args: argparse.Namespace) -> tuple[Any, list[str]]:
    prepare(config.home)
    if args.requirements:
        return snapshot.publish(config, args)
    if args.python or args.platform or args.output or args.since or args.include_private:
        raise UsageError("these options are for the snapshot of a project", hint="add -r FILE")
    with ipfs_errors():
        key = keys(config).find(args.key)
    name, done = key.name.encode("k"), publish(config, key)
    answer = {
        "name": name,
        "root": str(done.head.root),
        "sequence": done.head.record.sequence,
        "projects": done.projects,
    }
    about = f"sequence {answer['sequence']}, {done.projects} projects checked"
    return answer, [name, f"root {answer['root']}, {about}"]


def _use(config: settings.Settings, args: argparse.Namespace) -> tuple[Any, list[str]]:
    index = snapshot.import_file(config, args) if snapshot.is_file(args.index) else args.index
    wanted = with_key(config, Subscription.parse(index))
    wanted = replace(wanted, only=wanted.only or args.only)
    if wanted.domain and not wanted.name:
        sys.stderr.write(f"warning: {wanted.domain} is not signed: its content depends on DNS\n")
    if str(wanted) not in config.index:
        wanted.marker(config.home).unlink(missing_ok=True)
    others = [str(s) for s in map(Subscription.parse, config.index) if not s.is_same(wanted)]
    return _save(config, [str(wanted), *others] if args.first else [*others, str(wanted)])


def _drop(config: settings.Settings, args: argparse.Namespace) -> tuple[Any, list[str]]:
    gone = Subscription.parse(args.index)
    kept = [str(s) for s in map(Subscription.parse, config.index) if not s.is_same(gone)]
    if len(kept) == len(config.index):
        sys.stderr.write(f"warning: {gone.label} is not followed: see `dpip index list`\n")
    return _save(config, kept)


def _save(config: settings.Settings, followed: list[str]) -> tuple[Any, list[str]]:
    # An empty list is written, too: without the setting, a default index would come back.
    before = change(config.home, "index", ",".join(followed))
    if tuple(followed) != config.index and Home(config.home).has_state():
        with Databases(config.home) as databases:
            databases.catalog.expire_all_pages().result()
    if "DPIP_INDEX" in os.environ:
        sys.stderr.write("warning: this has no effect while DPIP_INDEX is set\n")
    apply(config.home, "index", before)
    return followed, followed


def _refresh(config: settings.Settings, args: argparse.Namespace) -> tuple[Any, list[str]]:
    if not args.wait:
        started = refresh.start(config)
        text = "refreshing in the background" if started else "a refresh is already running"
        return {"started": started}, [text]
    heads = refresh.refresh(config)
    return heads, [f"{row['name']}  {row['root'] or 'not found'}" for row in heads]


def _list(config: settings.Settings, args: argparse.Namespace) -> tuple[Any, list[str]]:
    del args

    rows = refresh.heads(config)
    lines = []
    for row in rows:
        domain = row["domain"] if row["domain"] != row["name"] else None
        columns = [f"{row['kind']:<9}", row["name"], row["root"] or "not fetched yet", domain]
        lines.append("  ".join(filter(None, [*columns, "(only)" if row["only"] else None])))
        lines += [f"  refused: {name}: {why}" for name, why in row.get("refused", {}).items()]
    return rows, lines


_ACTIONS = {
    "publish": _publish,
    "use": _use,
    "drop": _drop,
    "refresh": _refresh,
    "list": _list,
}
