"""`dpip node migrate`: move this home's state to PostgreSQL, and its uploads to a bucket.

Afterwards, all servers with the same database_url and archive_url are one team's server. Members
keep their invitations. With an empty home, this makes a new team. The database must be empty, and
the node stopped.
"""

from __future__ import annotations

import sys
from dataclasses import asdict
from typing import TYPE_CHECKING

from dpip import settings
from dpip.base.errors import AlreadyRunning, UsageError
from dpip.base.units import counted
from dpip.cli.arguments import add_json
from dpip.cli.output import Progress, print_result
from dpip.features.servers import pin_commands
from dpip.features.servers.driver import require_postgres
from dpip.home import Home, check_format
from dpip.ipc.process import home_lock, read_record
from dpip.store.checks.home_check import REPAIR_HINT

if TYPE_CHECKING:
    import argparse


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    add_json(parser)


def run(args: argparse.Namespace) -> int:
    """Move the home; returns the exit code. Raises WrongDatabase and AlreadyRunning."""
    loaded = settings.load()
    check_format(loaded.home)
    if not loaded.database_url:
        raise UsageError(
            "the setting database_url is missing",
            hint="set DPIP_DATABASE_URL=postgresql://USER:PASSWORD@HOST/NAME, and DPIP_ARCHIVE_URL",
        )
    require_postgres(loaded)
    from dpip.features.servers import move_to_postgres  # noqa: PLC0415 - psycopg is optional

    if outcome := move_to_postgres.finish_if_migrated(loaded):
        text = "Nothing has changed: the database has a team, and this is one of its servers"
        if outcome == "finished":
            text = "Marked the bucket as the team's. Check its uploads with `dpip store verify`."
        print_result({"migrated": None}, text, as_json=args.json)
        return 0
    if read_record(loaded.home) is not None:
        raise AlreadyRunning(
            "the node of this data directory is running", hint="run `dpip node stop` first"
        )
    was_cache = Home(loaded.home).cache_mark.exists()
    with home_lock(loaded.home), Progress("copying uploads", unit="B") as progress:
        migrated = move_to_postgres.migrate(loaded, progress.show)
    pin_commands.share_all(loaded.home)
    uploads, tokens = counted(migrated.uploads, "upload"), counted(migrated.tokens, "token")
    moved = f"Moved {uploads}, {tokens}, the rules and the key to the database and the bucket."
    print_result(
        {"migrated": asdict(migrated)},
        "Created a new team in the database." if migrated.is_new_team else moved,
        "Start any number of servers with the same database_url and archive_url.",
        as_json=args.json,
    )
    if was_cache:
        sys.stderr.write(
            "warning: this was a copy of the team's earlier database, without the changes since"
            " this node last reached it, and without the records of sign-ins and downloads\n"
            "hint: point all servers at the new database, and check `dpip status` on each before"
            " you delete its data directory\n"
        )
    for loss in migrated.lost_uploads:
        sys.stderr.write(f"warning: {loss}\n")
    if migrated.lost_uploads:
        sys.stderr.write(f"hint: {REPAIR_HINT}\n")
    return 0
