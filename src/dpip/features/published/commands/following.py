"""What `dpip index` and `dpip snapshot` share: to follow an index, and to serve it to others.

Both change the setting `followed_indexes`, because a snapshot is an index that never changes.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import sys
from dataclasses import replace
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from dpip import settings
from dpip.base.errors import UsageError
from dpip.base.system.locks import writing
from dpip.cache.sharing import UpstreamSharing
from dpip.cli.commands.config import apply, update
from dpip.cli.output import Progress
from dpip.client.node import changes, control
from dpip.client.settings_file import change
from dpip.features.peers.configuration import check_settings
from dpip.features.published import kubo
from dpip.features.published.commands.serving import parse_address, plan_serving
from dpip.features.published.following import reading
from dpip.features.published.following import refresh_heads as refresh
from dpip.features.published.indexes import Subscription, check_followed_indexes
from dpip.features.published.keep import release_ended
from dpip.features.servers import pin_commands
from dpip.home import Home, disk_errors, prepare
from dpip.ipc.starting import started_node
from dpip.ipfs import CID
from dpip.node.access.public_services import PublicService
from dpip.store.archives.content_store import opened
from dpip.store.archives.pin_names import is_import_pin
from dpip.store.archives.repositories import note_removal
from dpip.store.databases import Databases
from dpip.store.team_config import change_followed_indexes, is_server_of_team, settings_in_force

if TYPE_CHECKING:
    import argparse
    from collections.abc import Iterator


def add_options(parser: argparse.ArgumentParser, noun: str) -> None:
    """Add the options that `follow` reads. `noun` is "index" or "snapshot"."""
    add = parser.add_argument
    add("--only", action="store_true", help=f"Never ask upstream for the projects in this {noun}")
    add("--first", action="store_true", help="Give it priority over other indexes and snapshots")
    add("--keep", action="store_true", help=f"Store all of the {noun}, not only what is installed")


def add_serve(*parsers: argparse.ArgumentParser) -> None:
    """Add `--serve`."""
    for parser in parsers:
        parser.add_argument(
            "--serve",
            metavar="HOST[:PORT]",
            type=_checked_address,
            help="Start the node as a gateway for others, who reach it at this address",
        )


def followed(config: settings.Settings) -> list[Subscription]:
    """Return the followed indexes and snapshots, in the order of their priority."""
    return [Subscription.parse(text) for text in config.followed_indexes]


def require_changeable(config: settings.Settings) -> None:
    """Raise UsageError if a variable overrides the setting. Call this before any work."""
    # The list in the file would be replaced by that of the variable.
    if "DPIP_FOLLOWED_INDEXES" in os.environ and not is_server_of_team(config.home):
        raise UsageError(
            "DPIP_FOLLOWED_INDEXES decides which indexes are followed", hint="unset it first"
        )


def follow(config: settings.Settings, wanted: Subscription, args: argparse.Namespace) -> list[str]:
    """Follow an index with the options of `add_options`; return the new setting.

    One that is followed already keeps its options: giving it another gateway must not open a
    closed index.
    """
    require_changeable(config)
    same = [wanted, *(one for one in followed(settings_in_force(config)) if one.is_same(wanted))]
    only, keep = any(one.only for one in same), any(one.keep for one in same)
    wanted = replace(wanted, only=only or args.only, keep=keep or args.keep)
    if wanted.keep:
        _keep(config, wanted, quiet=args.quiet)
    with _changing(config) as present:
        if str(wanted) not in present.followed_indexes:
            wanted.marker(config.home).unlink(missing_ok=True)
        others = [str(one) for one in followed(present) if not one.is_same(wanted)]
        return _save(present, [str(wanted), *others] if args.first else [*others, str(wanted)])


def unfollow(config: settings.Settings, gone: Subscription) -> list[str]:
    """Stop following an index, and release what is kept of it; return the new setting."""
    require_changeable(config)
    with _changing(config) as present:
        for one in filter(gone.is_same, followed(present)):
            shutil.rmtree(one.closed_names(config.home), ignore_errors=True)
        if not any(map(gone.is_same, followed(present))):
            # A `--keep` that has failed leaves its pin, but has not changed the setting.
            with opened(config.home) as archives:
                release_ended(archives, [str(gone)], [], keeps_imports=True)
        return _save(present, [str(one) for one in followed(present) if not one.is_same(gone)])


@contextlib.contextmanager
def _changing(config: settings.Settings) -> Iterator[settings.Settings]:
    """Lock the setting, and read it again: another command may have changed it during an import."""
    prepare(config.home)
    with contextlib.ExitStack() as stack:
        with disk_errors(config.home):
            stack.enter_context(writing(Home(config.home).following_lock))
        yield settings_in_force(settings.load({"home": config.home}))


def _keep(config: settings.Settings, wanted: Subscription, *, quiet: bool) -> None:
    """Store all of an index. One without a source here is left to the node and its peers."""
    config = config._replace(followed_indexes=(str(wanted),))
    if not (wanted.urls or config.kubo):
        sys.stderr.write("the node fetches what is missing from its peers: see `dpip status`\n")
        return
    prepare(config.home)
    if (failure := refresh.refresh(config).get(wanted.label)) and not wanted.path(config.home):
        raise failure
    with Progress("fetching", unit="B", quiet=quiet) as progress:
        reading.keep_index(config, wanted, progress.show)


def _save(config: settings.Settings, strings: list[str]) -> list[str]:
    home = config.home
    if tuple(strings) != config.followed_indexes and Home(home).has_state():
        with Databases(home) as databases:
            databases.catalog.expire_all_pages().result()
    if is_server_of_team(home):
        before = list(config.followed_indexes)
        strings = changes.change(home, change_followed_indexes, before=before, after=strings)
    else:
        # An empty list is written, too: without the setting, a default index would come back.
        update(home, "followed_indexes", ",".join(strings), [check_followed_indexes])
    now = {one.label: one for one in map(Subscription.parse, strings)}
    roots = [one.root for one in followed(config) if one.root and one.label not in now]
    imports = filter(is_import_pin, pin_commands.holding(home) if roots else ())
    pin_commands.withdraw(home, [pin for pin in imports if str(pin.cid) in roots])
    for root in roots:
        with Databases(home) as databases:
            note_removal(databases.catalog, str(CID.parse(root)))
    ended = False
    if config.followed_indexes:
        with opened(home) as archives:
            ended = release_ended(archives, config.followed_indexes, strings)
    if ended or any(one.keep or one.root for one in now.values()):
        kubo.update_daemon(config._replace(followed_indexes=tuple(strings)), "the setting is saved")
    return strings


def _checked_address(text: str) -> str:
    parse_address(text)
    return text


def serve(config: settings.Settings, address: str | None, command: str) -> None:
    """Make the node listen for other machines, start it, and say how they use the index.

    `command` is theirs, up to the address of the node.
    """
    if address is None:
        return
    url, port, new_values = plan_serving(config, address)
    services = dict.fromkeys([*config.public_services, PublicService.IPFS_GATEWAY])
    new_values["public_services"] = ",".join(services)
    before, *_ = [
        change(config.home, name, value, [check_settings]) for name, value in new_values.items()
    ]
    apply(config.home, "port", before)
    node = started_node(config.home) or control.start(settings.load())
    if urlsplit(node.url).port != port:
        raise UsageError(
            f"the node runs at {node.url}, not at port {port}",
            hint="run `dpip node stop` and `dpip node start`, without DPIP_PORT",
        )
    sys.stderr.write(f"Others follow it with: {command}@{url}\n")
    if UpstreamSharing(config).is_restricted():
        sys.stderr.write(
            "warning: this node serves only readers, because upstream needs credentials\n"
            "hint: publish from another node, or run `dpip config set share_upstream on`\n"
        )
