"""What a state that has gone back in time writes down when it learns of its loss.

`dpip team` shows it, until `dpip team resume`. Each function works in a transaction of its caller.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from dpip.base.times import moment
from dpip.simple.routing import DEFAULT_SOURCE, PRIVATE, uploads_of
from dpip.store.quarantine import Quarantine
from dpip.store.state import owner_log
from dpip.store.state.lost_names import lost_names, private_again
from dpip.store.state.owner_log import LoggedStep, Step
from dpip.store.state.route_rows import write_route
from dpip.store.state.sql import upsert_into

if TYPE_CHECKING:
    from collections.abc import Iterable

    from dpip.store.state.lost_names import KnownNames
    from dpip.store.state.sql import SqlConnection


def start_waiting(database: SqlConnection, lost_at: float) -> bool:
    """Wait for the owner because of changes up to a time (epoch); return whether that is needed."""
    # Changes from before the last `resume` belong to a loss that the owner knows of already.
    statement = "UPDATE team_recovery SET is_waiting=1 WHERE resumed_at<?"
    return bool(database.execute(statement, (lost_at,)).rowcount)


def note(database: SqlConnection, *descriptions: str, is_taken_back: bool = False) -> None:
    """Add lost changes to the list that `dpip team` shows."""
    database.executemany(
        "INSERT INTO lost_changes (description, is_taken_back) VALUES (?,?) ON CONFLICT DO NOTHING",
        [(description, int(is_taken_back)) for description in descriptions],
    )


def take_back_names(
    database: SqlConnection, returned: KnownNames, own: KnownNames, author: str
) -> None:
    """Keep the private names of `returned` private in a state that has the names `own`."""
    lost = lost_names(returned, own)
    for name in lost.names:
        kind = "private name" if name in lost.private else "extended project"
        note(database, f"the {kind} {name}", is_taken_back=True)
        note(database, f"the uploads of {name} (or its route, if it came from another index)")
    for pattern in lost.private:
        write_route(database, pattern, PRIVATE, author)
    # These names are public already. In the log, a route would pass for a new step of the owner.
    insert = "INSERT INTO routes (pattern, source) VALUES (?,?) ON CONFLICT DO NOTHING"
    for name in lost.extended:
        database.execute(insert, (uploads_of(name), PRIVATE))
    for pattern in lost.exceptions:
        database.execute(insert, (pattern, DEFAULT_SOURCE))
    _take_back_log(database, returned, own, author)


def _take_back_log(
    database: SqlConnection, returned: KnownNames, own: KnownNames, author: str
) -> None:
    """Log the lost steps that made names public, without repeating them."""
    still_private = private_again(returned, own)
    for pattern, at in returned.made_public.items():
        if at <= own.made_public.get(pattern, 0.0):
            continue
        if pattern in still_private:
            note(database, f"{pattern} was made public at {moment(at)}, and is private again")
        # With this entry, an earlier receipt of another member does not bring the name back.
        detail = "made public before a restore; not repeated here"
        owner_log.add_entry(database, LoggedStep(at, Step.UNROUTE, pattern, author, detail))


def take_back_quarantines(database: SqlConnection, returned: Iterable[Quarantine]) -> None:
    """Put upstream's quarantines back that a state lacks, or a pin would bring malware back.

    They may be forged, but they only withhold files, and upstream's next page ends an active one.
    """
    for quarantine in returned:
        key = DEFAULT_SOURCE, quarantine.project
        query = "SELECT body FROM quarantines WHERE source=? AND project=?"
        row = database.execute(query, key).fetchone()
        own = msgspec.json.decode(row[0], type=Quarantine) if row else None
        if own is not None and (own.is_active or own.since >= quarantine.since):
            continue
        # With a forged serial, all later pages would look outdated, and none would end it.
        taken = msgspec.structs.replace(quarantine, source=DEFAULT_SOURCE, serial=None)
        body = msgspec.json.encode(taken.with_files(own.files if own else ())).decode()
        database.execute(upsert_into("quarantines", ("source", "project"), "body"), (*key, body))
        note(database, f"the quarantine of {quarantine.project}", is_taken_back=True)
