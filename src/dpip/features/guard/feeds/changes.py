"""Updates the copy of a feed from OSV's list of changes, in place of its whole ZIP file.

That file has tens of megabytes, and is exported anew several times an hour. Beside it are each
record as `ID.json`, and `modified_id.csv` with lines `TIME,ID`, the newest first:
https://google.github.io/osv.dev/data/#downloading-recent-changes

The list is only a shortcut. The ZIP file is read once a day, and whenever the list is in doubt.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

import msgspec

from dpip.base.http.transport import Request
from dpip.base.times import parse_time
from dpip.features.guard.feeds.osv import decode_advisory

if TYPE_CHECKING:
    from dpip.base.http.transport import Transport
    from dpip.features.guard.feeds.advisories import FeedCopy

WHOLE_EVERY = 86400.0
"""Seconds."""
OVERLAP = 3600.0
"""Seconds before the newest record of a ZIP file from which changes count. An export takes time,
and may miss a record that is older than its newest."""
HEAD = 64 * 2**10
"""Bytes that are requested of the list: over a thousand lines."""
MAX_CHANGES = 200
"""For more records, one download of the ZIP file is faster."""
MAX_BODY = 8 * 2**20
_ID = re.compile(r"\w[\w.:-]{0,99}", re.ASCII)


def with_changes(old: FeedCopy, feed: str, transport: Transport, now: float) -> FeedCopy | None:
    """Return the current copy, which is `old` if nothing is new; None if that takes the ZIP file.

    Raises the errors of the transport.
    """
    folder, _, name = feed.rpartition("/")
    if name != "all.zip" or not old.newest or not 0 <= now - old.downloaded_at < WHOLE_EVERY:
        return None
    try:
        lines = _lines_since(transport, folder, min(old.newest, old.downloaded_at) - OVERLAP)
        new_lines = sorted(set(lines).difference(old.changes))
        if len(new_lines) > MAX_CHANGES:
            return None
        records = {record.id: record for record in old.malicious}
        for line in new_lines:
            modified, _, identifier = line.partition(",")
            _, body = _get(transport, f"{folder}/{identifier}.json", {})
            record = decode_advisory(body)
            # A cache may still have the record from before the change.
            is_behind = (parse_time(record.modified) or 0.0) + 1 < (parse_time(modified) or 0.0)
            if record.id != identifier or is_behind:
                return None
            records[identifier] = record
    except (ValueError, msgspec.DecodeError, RecursionError):
        return None
    if not new_lines:
        return old
    malicious = [record for record in records.values() if record.is_malicious and record.projects]
    return msgspec.structs.replace(old, malicious=malicious, changes=lines)


def _lines_since(transport: Transport, folder: str, since: float) -> list[str]:
    """Return the lines of the list from a time on. Raises ValueError unless it shows them all."""
    headers = {"Range": f"bytes=0-{HEAD - 1}", "Accept-Encoding": "identity"}
    status, body = _get(transport, f"{folder}/modified_id.csv", headers)
    is_cut = status == 206 and len(body) >= HEAD
    lines = body.decode().splitlines()
    recent: list[str] = []
    for line in lines[:-1] if is_cut else lines:
        text, _, identifier = line.partition(",")
        if (modified := parse_time(text)) is None or not _ID.fullmatch(identifier):
            raise ValueError("this is no list of changes")
        if modified < since:
            break
        recent.append(line)
    else:
        if is_cut:
            raise ValueError("there are more changes")
    if not recent:
        raise ValueError("the list is older than the ZIP file")
    return recent


def _get(transport: Transport, url: str, headers: dict[str, str]) -> tuple[int, bytes]:
    with transport.send(Request(url, headers)) as response:
        if response.status not in {200, 206}:
            raise ValueError(f"HTTP {response.status}")
        return response.status, response.read(MAX_BODY)
