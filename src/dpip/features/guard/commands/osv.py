"""`dpip rules osv`: load the records of malware."""

from __future__ import annotations

from contextlib import closing
from typing import TYPE_CHECKING

from dpip import settings
from dpip.base.http.transport import Transport
from dpip.base.http.urls import without_credentials
from dpip.base.pip.config import connection_settings
from dpip.base.units import counted
from dpip.cli.arguments import add_json
from dpip.cli.output import Progress, print_result
from dpip.features.guard.feeds import feeds
from dpip.features.guard.feeds.advisories import NoOsvData
from dpip.ipc.admin import RELOAD, ask_if_running
from dpip.store.state.roles import Role, role_of
from dpip.store.state.state import State
from dpip.store.team_config import with_team_settings

if TYPE_CHECKING:
    import argparse


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the command."""
    actions = parser.add_subparsers(dest="action", required=True, metavar="COMMAND")
    update = actions.add_parser("update", help="Load the feeds in the setting osv_feeds now")
    update.add_argument(
        "--force",
        action="store_true",
        help="Also load unchanged and empty feeds, and keep no old record",
    )
    add_json(update)


def run(args: argparse.Namespace) -> int:
    """Load the feeds; returns the exit code. Raises NoOsvData."""
    loaded = settings.load()
    if role_of(loaded.home) is not Role.SERVER:
        return _update(args, loaded, None)
    with closing(State(loaded.home)) as shared:
        return _update(args, with_team_settings(loaded, shared), shared)


def _update(args: argparse.Namespace, loaded: settings.Settings, shared: State | None) -> int:
    if not loaded.osv_feeds:
        raise NoOsvData("no feed is configured", hint="run `dpip config set osv_feeds on`")
    urls = [feed for feed in loaded.osv_feeds if feeds.local_place(loaded.home, feed) is None]
    results, lines, errors = [], [], []
    with closing(Transport(urls, connection_settings() if urls else None)) as transport:
        for feed in loaded.osv_feeds:
            shown = without_credentials(feed)
            if loaded.offline and feed in urls:
                lines.append(f"{shown}: skipped, because dpip is offline")
                continue
            try:
                with Progress(f"loading {shown}"):
                    state = feeds.update(
                        loaded.home, feed, transport, force=args.force, shared=shared
                    )
            except NoOsvData as error:
                errors.append(error.message)
                continue
            results.append({"feed": shown, "records": state.records, "invalid": state.invalid})
            lines.append(f"{shown}: {counted(state.records, 'record')}, {state.invalid:,} invalid")
    ask_if_running(loaded.home, lambda admin: admin.post(RELOAD))
    if errors:
        hint = "check osv_feeds; an earlier copy stays in use, and without one nothing is blocked"
        raise NoOsvData("; ".join(errors), hint=hint)
    print_result(results, *lines, as_json=args.json, is_prose=True)
    return 0
