"""`dpip rules osv`: load and export the records of vulnerabilities and malware."""

from __future__ import annotations

import io
from contextlib import closing, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

from dpip import settings
from dpip.base import output
from dpip.base.http.pip_config import connection_settings
from dpip.base.http.transport import Transport
from dpip.base.http.urls import without_credentials
from dpip.cli.arguments import add_home, add_json
from dpip.cli.output import Progress, print_result
from dpip.client.ipc.admin import Admin
from dpip.features.guard import feeds
from dpip.features.guard.advisories import Advisories, NoOsvData
from dpip.features.guard.feeds import export
from dpip.features.guard.osv import ECOSYSTEM

if TYPE_CHECKING:
    import argparse


Result = tuple[Any, list[str]]
"""What a command prints: as JSON, and as lines."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the commands."""
    actions = parser.add_subparsers(dest="action", required=True, metavar="COMMAND")
    update = actions.add_parser("update", help="Load the feeds in the setting osv_feeds now")
    update.add_argument(
        "--force",
        action="store_true",
        help="Also load unchanged and empty feeds, and keep no old record",
    )
    write = actions.add_parser("export", help="Write a local database for osv-scanner")
    write.add_argument("directory", type=Path, help="The database directory of osv-scanner")
    add_home(update, write)
    add_json(update, write)


def run(args: argparse.Namespace) -> int:
    """Run one command; returns the exit code. Raises NoOsvData."""
    is_update = args.action == "update"
    answer, lines = (_update if is_update else _export)(args, settings.load())
    print_result(answer, *lines, as_json=args.json, is_prose=is_update)
    return 0


def _update(args: argparse.Namespace, loaded: settings.Settings) -> Result:
    if not loaded.osv_feeds:
        raise NoOsvData("no feed is configured", hint="run `dpip config set osv_feeds PATH-OR-URL`")
    urls = [feed for feed in loaded.osv_feeds if feeds.local_place(loaded.home, feed) is None]
    found, lines, errors = [], [], []
    with closing(Transport(urls, connection_settings() if urls else None)) as transport:
        for feed in loaded.osv_feeds:
            shown = without_credentials(feed)
            if loaded.offline and feed in urls:
                lines.append(f"{shown}: skipped, because dpip is offline")
                continue
            try:
                with Progress(f"loading {shown}"):
                    state = feeds.update(loaded.home, feed, transport, force=args.force)
            except NoOsvData as error:
                errors.append(error.message)
                continue
            found.append({"feed": shown, "records": state.records, "invalid": state.invalid})
            lines.append(f"{shown}: {state.records:,} records, {state.invalid:,} invalid")
    if (admin := Admin.find(loaded.home)) is not None:
        admin.post("reload")
    if errors:
        raise NoOsvData("; ".join(errors), hint="check osv_feeds; an earlier copy stays in use")
    return found, lines


def _export(args: argparse.Namespace, loaded: settings.Settings) -> Result:
    target, file = args.directory / "osv-scanner" / ECOSYSTEM / "all.zip", io.BytesIO()
    with closing(Advisories(loaded.home, loaded.osv_feeds)) as advisories:
        if not advisories.is_complete:
            raise NoOsvData("this home has no complete OSV data")
        export(advisories, file)
    with suppress(OSError):  # writing the file reports it
        target.parent.mkdir(parents=True, exist_ok=True)
    output.write(target, file.getvalue())
    usage = f"OSV_SCANNER_LOCAL_DB_CACHE_DIRECTORY={args.directory} osv-scanner --offline ."
    return {"path": str(target)}, [f"Wrote {target}. To use it:", f"  {usage}"]
