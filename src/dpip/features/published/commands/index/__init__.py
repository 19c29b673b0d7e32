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
from urllib.parse import urlsplit

from dpip import settings
from dpip.base import output
from dpip.base.errors import DpipError, UsageError
from dpip.base.quantities import parse_duration
from dpip.base.units import counted
from dpip.cache.sharing import UpstreamSharing
from dpip.cli.arguments import add_home, add_json, add_targets
from dpip.cli.commands.config import apply, change
from dpip.cli.output import Progress, Table, print_result
from dpip.cli.streams import print_summary, terminal_of
from dpip.client import control
from dpip.client.ipc.process import read_record
from dpip.features.published import kubo, reading
from dpip.features.published import refresh_heads as refresh
from dpip.features.published.commands.index import snapshot
from dpip.features.published.indexes import Subscription
from dpip.features.published.ipfs_content import keys
from dpip.features.published.keep import release
from dpip.features.published.own_index import publish
from dpip.features.published.refresh_heads import with_key
from dpip.home import Home, check_format, prepare
from dpip.ipfs import ipns
from dpip.store.content_store import ipfs_errors, opened
from dpip.store.databases import Databases

if TYPE_CHECKING:
    import argparse

MAX_LIFETIME = 5200 * 7 * 86400


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the commands."""
    actions = parser.add_subparsers(dest="action", required=True, metavar="COMMAND")
    publish = actions.add_parser(
        "publish", help="Publish all stored public packages as an index, or a snapshot of a project"
    )
    publish.add_argument("--key", default="self", help="Key to sign with (default: self)")
    publish.add_argument(
        "--lifetime",
        metavar="DURATION",
        help="How long newcomers accept the index after your node was last running, such as"
        " '52 weeks'; remembered for the key (default: 48h)",
    )
    _add_snapshot_options(publish)
    use = actions.add_parser("use", help="Follow a published index, or import a snapshot")
    use.add_argument(
        "index",
        metavar="INDEX",
        help="k51…, a CID or a domain name, optionally with @GATEWAY-URL; or FILE.car",
    )
    use.add_argument(
        "--only", action="store_true", help="Never ask upstream for the projects in this index"
    )
    use.add_argument(
        "--first", action="store_true", help="Give it priority over the other followed indexes"
    )
    use.add_argument(
        "--keep", action="store_true", help="Store all of the index, now and after each update"
    )
    for serving in (publish, use):
        serving.add_argument(
            "--serve",
            metavar="HOST[:PORT]",
            help="Start the node as a gateway for others, who reach it at this address",
        )
    use.add_argument(
        "--include-private",
        action="store_true",
        help="Add the private packages in FILE.car to those of this home",
    )
    for action in (publish, use):
        action.add_argument("-q", "--quiet", action="store_true", help="Hide progress")
    remove = actions.add_parser("remove", help="Stop following a published index")
    remove.add_argument("index", metavar="INDEX", help="k51…, a CID or a domain name")
    refresh = actions.add_parser("refresh", help="Look for updates of the followed indexes")
    refresh.add_argument("--wait", action="store_true", help="Wait for the result")
    listing = actions.add_parser("list", help="List the indexes that you publish or follow")
    add_home(publish, use, remove, refresh, listing)
    add_json(publish, use, remove, refresh, listing)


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
    check_format(config.home)
    if getattr(args, "serve", None):
        _address(args.serve)
    if args.action == "list":
        _list(config, as_json=args.json)
        return 0
    answer, lines = _ACTIONS[args.action](config, args)
    text = json.dumps(answer) if args.json else "\n".join(lines)
    if getattr(args, "output", None):
        output.report(args.output, text)
    else:
        sys.stdout.write(f"{text}\n" if text else "")
    return int(args.action == "refresh" and args.wait and any(row["error"] for row in answer))


def _publish(config: settings.Settings, args: argparse.Namespace) -> tuple[Any, list[str]]:
    prepare(config.home)
    if args.requirements:
        if args.lifetime:
            raise UsageError("a snapshot does not expire", hint="leave out --lifetime")
        made, lines = snapshot.publish(config, args)
        _serve(config, args.serve, made["root"])
        return made, lines
    if args.python or args.platform or args.output or args.since or args.include_private:
        raise UsageError("these options are for the snapshot of a project", hint="add -r FILE")
    with ipfs_errors():
        key = keys(config).find(args.key)
    with Progress("publishing", quiet=args.quiet) as progress:
        done = publish(config, key, lifetime=_lifetime(args.lifetime), progress=progress.show)
    name = key.name.encode("k")
    answer = {
        "name": name,
        "root": str(done.head.root),
        "sequence": done.head.record.sequence,
        "expires": ipns.format_time(done.head.record.expires),
        "projects": done.projects,
    }
    until = ipns.format_time(done.head.record.expires)[:10]
    about = f"valid until {until}, {counted(done.projects, 'project')} checked"
    _serve(config, args.serve, name)
    return answer, [name, f"root {answer['root']}", about]


def _lifetime(text: str | None) -> int | None:
    if text is None:
        return None
    if not 0 < (seconds := parse_duration(text)) <= MAX_LIFETIME:
        raise UsageError(f"invalid lifetime: {text!r}", hint="use one up to '5200 weeks'")
    return int(seconds * ipns.SECOND)


def _address(text: str) -> tuple[str, int | None]:
    """Parse the value of `--serve`."""
    try:
        return settings.cluster_address(text)
    except UsageError:
        raise UsageError(f"invalid address: {text!r}", hint="use HOST or HOST:PORT") from None


def _serve(config: settings.Settings, address: str | None, label: str) -> None:
    """Make the node listen for other machines, start it, and say how they follow the index."""
    if address is None:
        return
    host, port = _address(address)
    port = port or config.port or settings.Settings(home=config.home).port
    if port != config.port and control.needs_port(config.home):
        raise UsageError(
            f"plain pip and uv know this node by the port {config.port}, so it keeps that",
            hint=f"leave out the port, or run `dpip setup --port {port}` first",
        )
    url = f"http://[{host}]:{port}" if ":" in host else f"http://{host}:{port}"
    before = change(config.home, "public_url", url)
    change(config.home, "port", str(port))
    if not _is_loopback(host) and _is_loopback(config.host):
        change(config.home, "host", "::" if ":" in host else "0.0.0.0")
    apply(config.home, "port", before)
    node = read_record(config.home) or control.start(settings.load())
    if urlsplit(node.url).port != port:
        raise UsageError(
            f"the node runs at {node.url}, not at port {port}",
            hint="run `dpip node stop` and `dpip node start`, without DPIP_PORT",
        )
    sys.stderr.write(f"Others follow it with: dpip index use {label}@{url}\n")
    if UpstreamSharing(config).is_restricted():
        sys.stderr.write(
            "warning: this node serves only readers, because upstream needs a login\n"
            "hint: publish from another home, or run `dpip config set share_upstream on`\n"
        )


def _is_loopback(host: str) -> bool:
    return host in {"localhost", "::1"} or host.startswith("127.")


def _use(config: settings.Settings, args: argparse.Namespace) -> tuple[Any, list[str]]:
    is_file = snapshot.is_file(args.index)
    index = snapshot.import_file(config, args) if is_file else args.index
    wanted = with_key(config, Subscription.parse(index))
    wanted = replace(wanted, only=wanted.only or args.only, keep=wanted.keep or args.keep)
    if wanted.domain and not wanted.name:
        sys.stderr.write(f"warning: {wanted.domain} is not signed: its content depends on DNS\n")
    if wanted.keep:
        _keep(config, wanted, quiet=args.quiet)
    if str(wanted) not in config.followed_indexes:
        wanted.marker(config.home).unlink(missing_ok=True)
    others = [
        str(s) for s in map(Subscription.parse, config.followed_indexes) if not s.is_same(wanted)
    ]
    saved, lines = _save(config, [str(wanted), *others] if args.first else [*others, str(wanted)])
    _serve(config, args.serve, wanted.label)
    # The user compares the CID of a file with the one that its maker got.
    return saved, [index] if is_file else lines


def _keep(config: settings.Settings, wanted: Subscription, *, quiet: bool) -> None:
    """Store all of an index. One without a source here is left to the node and its peers."""
    config = replace(config, followed_indexes=(str(wanted),))
    if not (wanted.urls or config.kubo):
        sys.stderr.write("the node fetches what is missing from its peers: see `dpip status`\n")
        return
    prepare(config.home)
    if (failure := refresh.refresh(config).get(wanted.label)) and not wanted.path(config.home):
        raise failure
    with Progress("fetching", unit="B", quiet=quiet) as progress:
        reading.keep_index(config, wanted, progress.show)


def _remove(config: settings.Settings, args: argparse.Namespace) -> tuple[Any, list[str]]:
    gone = Subscription.parse(args.index)
    kept = [str(s) for s in map(Subscription.parse, config.followed_indexes) if not s.is_same(gone)]
    if len(kept) == len(config.followed_indexes):
        sys.stderr.write(f"warning: {gone.label} is not followed: see `dpip index list`\n")
    return _save(config, kept)


def _save(config: settings.Settings, followed: list[str]) -> tuple[Any, list[str]]:
    # An empty list is written, too: without the setting, a default index would come back.
    before = change(config.home, "followed_indexes", ",".join(followed))
    if tuple(followed) != config.followed_indexes and Home(config.home).has_state():
        with Databases(config.home) as databases:
            databases.catalog.expire_all_pages().result()
    if "DPIP_FOLLOWED_INDEXES" in os.environ:
        sys.stderr.write("warning: this has no effect while DPIP_FOLLOWED_INDEXES is set\n")
    apply(config.home, "followed_indexes", before)
    now = {one.label: one for one in map(Subscription.parse, followed)}
    ended = [
        one
        for one in map(Subscription.parse, config.followed_indexes)
        if one.label not in now or (one.keep and not now[one.label].keep)
    ]
    if ended:
        with opened(config.home) as archives:
            for one in ended:
                release(archives, one.label, only_whole=one.label in now)
    if ended or any(one.keep or one.root for one in now.values()):
        kubo.update_daemon(
            replace(config, followed_indexes=tuple(followed)), "the setting is saved"
        )
    return followed, followed


def _refresh(config: settings.Settings, args: argparse.Namespace) -> tuple[Any, list[str]]:
    if not args.wait:
        started = refresh.start(config)
        text = "Refreshing in the background" if started else "A refresh is already running"
        return {"started": started}, [text]
    with Progress("refreshing"):
        failures = refresh.refresh(config)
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
        marks = "  ".join(f"({mark})" for mark in ("only", "keep", "expired") if row[mark])
        facts = list(filter(None, [row["name"], row["root"] or "not fetched yet", domain, marks]))
        refused = [f"  refused: {name}: {why}" for name, why in row.get("refused", {}).items()]
        lines += ["  ".join([f"{row['kind']:<9}", *facts]), *refused]
        cells.append((row["kind"], "\n".join([*facts, *refused])))
    print_result(rows, *lines, as_json=as_json, table=Table((), cells))
    if not rows:
        print_summary("No index is published or followed")


_ACTIONS = {"publish": _publish, "use": _use, "remove": _remove, "refresh": _refresh}
