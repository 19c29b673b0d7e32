"""`dpip ipfs name`: IPNS names, signed pointers to content."""

from __future__ import annotations

import contextlib
import re
import sys
import time
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.errors import UsageError
from dpip.features.published import ipfs_content, kubo, reading
from dpip.features.published.commands.ipfs.output import action, group, home_settings, print_value
from dpip.ipfs import ipns
from dpip.ipfs.errors import NotFound
from dpip.ipfs.gateway import ContentPath
from dpip.ipfs.ipns import parse_name

if TYPE_CHECKING:
    import argparse

    from dpip.features.published.commands.ipfs.output import Actions

_DURATION = re.compile(r"(\d+(?:\.\d+)?)(ns|us|ms|s|m|h)")
_UNITS = {
    "ns": 1, "us": 10**3, "ms": 10**6, "s": 10**9, "m": 60 * 10**9, "h": 3600 * 10**9,
}  # fmt: skip


def declare(actions: Actions) -> None:
    """Declare the commands."""
    names = group(actions, "name", "Publish and resolve IPNS names")
    parser = action(names, "publish", publish, "Publish content under an IPNS name")
    parser.add_argument("path", metavar="PATH", help="<cid>[/…], /ipfs/… or /ipns/…")
    parser.add_argument(
        "-k", "--key", default="self", help="Key that signs the name (default: self)"
    )
    parser.add_argument(
        "-t",
        "--lifetime",
        default="48h",
        help="Validity (default: 48h); a running node renews it for another 48h",
    )
    parser.add_argument("--ttl", default="5m", help="Time for which it may be cached (default: 5m)")
    parser.add_argument("-Q", "--quieter", action="store_true", help="Print only the name")
    parser = action(names, "put", put, "Store a signed record")
    parser.add_argument("name")
    parser.add_argument(
        "file", metavar="FILE", help="File with the record, or - for standard input"
    )
    parser = action(names, "get", get, "Write the signed record of a name to standard output")
    parser.add_argument("name")
    parser = action(names, "resolve", resolve, "Print the path that a name points to")
    parser.add_argument("name")


def duration(text: str) -> int:
    """Parse a duration such as `48h` or `1m30s` to nanoseconds. Raises UsageError."""
    parts = _DURATION.findall(text)
    if not parts or "".join(number + unit for number, unit in parts) != text:
        raise UsageError(f"{text!r} is not a duration such as 48h or 1m30s")
    return int(sum(float(number) * _UNITS[unit] for number, unit in parts))


def publish(args: argparse.Namespace) -> int:
    """Sign and store a record with the next sequence number."""
    path = str(ContentPath.parse(args.path if args.path[0] == "/" else f"/ipfs/{args.path}"))
    key, records = (
        ipfs_content.keys(home_settings()).find(args.key),
        ipfs_content.records(home_settings()),
    )
    now, known = time.time_ns(), 0
    with contextlib.suppress(NotFound):
        known = records.get(key.name).sequence
    sequence = ipns.next_sequence(known, now)
    expires = now + duration(args.lifetime)
    record = ipns.create(key, path, sequence=sequence, expires=expires, ttl=duration(args.ttl))
    records.put(key.name, record.raw, now)
    name = key.name.encode("k")
    kubo.update_daemon(home_settings(), f"{name} is published in this home")
    text = name if args.quieter else f"Published to {name}: {path}"
    print_value(args, {"Name": name, "Value": path, "Sequence": sequence}, text)
    return 0


def put(args: argparse.Namespace) -> int:
    """Store a signed record if it is valid and not older than the stored one."""
    raw = sys.stdin.buffer.read() if args.file == "-" else Path(args.file).read_bytes()
    name = parse_name(args.name)
    record = ipfs_content.records(home_settings()).put(name, raw, time.time_ns())
    if home_settings().kubo:
        with kubo.client(home_settings()) as daemon:
            daemon.name_put(name.encode("k"), record.raw)
    value = {"Name": name.encode("k"), "Value": record.value, "Sequence": record.sequence}
    print_value(args, value, f"{name.encode('k')}: {record.value}")
    return 0


def get(args: argparse.Namespace) -> int:
    """Write the bytes of a record."""
    reading.look_up(home_settings(), parse_name(args.name).encode("k"))
    sys.stdout.buffer.write(ipfs_content.records(home_settings()).get(parse_name(args.name)).raw)
    return 0


def resolve(args: argparse.Namespace) -> int:
    """Show the path that a name points to now."""
    name = parse_name(args.name)
    reading.look_up(home_settings(), name.encode("k"))
    record = ipns.verify(ipfs_content.records(home_settings()).get(name).raw, name, time.time_ns())
    print_value(args, {"Path": record.value, "Sequence": record.sequence}, record.value)
    return 0
