"""`dpip ipfs cat`, `get`, `ls`, `stat`, `verify` and `block`: read the content store."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base import output
from dpip.base.units import counted
from dpip.cli.arguments import size
from dpip.features.published import ipfs_content, reading
from dpip.features.published.commands.ipfs import inside
from dpip.features.published.commands.ipfs.output import (
    action,
    format_value,
    group,
    home_settings,
    print_value,
    resolve_path,
)
from dpip.ipfs import CID, CODEC_NAMES, Block, unixfs
from dpip.ipfs import verify as check
from dpip.ipfs.errors import IpfsError
from dpip.ipfs.unixfs import Importer, Kind

if TYPE_CHECKING:
    import argparse

    from dpip.features.published.commands.ipfs.output import Actions
    from dpip.ipfs import Blockstore


def declare(actions: Actions) -> None:
    """Declare the commands."""
    for name, act, summary in (
        ("cat", cat, "Write a file to standard output"),
        ("get", get, "Write a file or directory to disk"),
        ("ls", ls, "List a directory, or the chunks of a file"),
        ("stat", stat, "Show type and size"),
        ("verify", verify, "Check that all blocks of a CID or a local file are stored"),
    ):
        parser = action(actions, name, act, summary)
        more = "; a slash after a wheel or sdist leads into it" if name in {"cat", "ls"} else ""
        parser.add_argument("path", metavar="PATH", help=f"<cid>[/…], /ipfs/… or /ipns/…{more}")
        if name == "cat":
            parser.add_argument(
                "-o",
                "--offset",
                type=size,
                default=0,
                metavar="SIZE",
                help="Start at this position",
            )
            parser.add_argument(
                "-l", "--length", type=size, metavar="SIZE", help="Write at most this much"
            )
        if name == "get":
            parser.add_argument("-o", "--output", type=Path, help="Default: the last part of PATH")
    blocks = group(actions, "block", "Read and write single blocks")
    action(blocks, "get", block_get, "Write a block to standard output").add_argument("cid")
    action(blocks, "stat", block_stat, "Show the size of a block").add_argument("cid")
    action(blocks, "rm", block_rm, "Delete blocks").add_argument("cid", nargs="+")
    put = action(blocks, "put", block_put, "Store files as blocks")
    put.add_argument("files", nargs="+", metavar="FILE", help="File, or - for standard input")
    put.add_argument("--cid-codec", default="raw", choices=("raw", "dag-pb", "dag-cbor"))


def cat(args: argparse.Namespace) -> int:
    """Write a file or a part of it to standard output."""
    with reading.opened(home_settings(), args.path) as store:
        stop = None if args.length is None else args.offset + args.length
        if place := inside.find(store, args.path):
            inside.cat(store, place, args.offset, stop)
            return 0
        for piece in unixfs.read(store, resolve_path(store, args.path), args.offset, stop):
            sys.stdout.buffer.write(piece)
    return 0


def get(args: argparse.Namespace) -> int:
    """Write a file or directory to disk, by default into the current directory."""
    target = args.output or Path(args.path.rstrip("/").rpartition("/")[2])
    with reading.opened(home_settings(), args.path) as store:
        cid = resolve_path(store, args.path)
        if output.is_stream(target):
            with output.OutputFile(target) as file:
                file.writelines(unixfs.read(store, cid))
        else:
            try:
                unixfs.write(store, cid, target)
            except OSError as error:
                output.raise_if_full(target, error)
                raise
    output.report(target, format_value(args, {"path": str(target)}, str(target)))
    return 0


def ls(args: argparse.Namespace) -> int:
    """List a directory: CID, size of everything below, name. Chunks of a file have no name."""
    with reading.opened(home_settings(), args.path) as store:
        if place := inside.find(store, args.path):
            inside.ls(args, store, place)
            return 0
        entry = unixfs.load(store, resolve_path(store, args.path))
        pieces = entry.links if entry.kind is Kind.FILE else ()
        for link in pieces or unixfs.entries(store, entry):
            value = {"Name": link.name, "Hash": str(link.cid), "Size": link.tsize}
            print_value(args, value, f"{link.cid} {link.tsize} {link.name}")
    return 0


def stat(args: argparse.Namespace) -> int:
    """Print CID, type, sizes and number of blocks."""
    with reading.opened(home_settings(), args.path) as store:
        cid = resolve_path(store, args.path)
        blocks = sizes = 0
        for block in unixfs.walk(store, cid):
            blocks, sizes = blocks + 1, sizes + len(block.data)
        value = {
            "Hash": str(cid),
            "CumulativeSize": sizes,
            "Blocks": blocks,
            "Type": cid.codec_name,
        }
        if cid.codec_name in {"raw", "dag-pb"}:
            entry = unixfs.load(store, cid)
            value |= {"Type": entry.kind.name.lower(), "Size": entry.size}
    lines = "\n".join(f"{name}: {found}" for name, found in value.items())
    print_value(args, value, lines)
    return 0


def verify(args: argparse.Namespace) -> int:
    """Verify every block of a CID or of a local file; returns 1 if one is missing or damaged."""
    with ipfs_content.opened(home_settings()) as store:
        cid = _subject(store, args.path)
        count = 0
        try:
            for block in unixfs.walk(store, cid):
                check(block.cid, block.data)
                count += 1
        except IpfsError as error:
            value = {"Hash": str(cid), "Complete": False, "Error": str(error)}
            print_value(args, value, f"{cid} is incomplete: {error}")
            return 1
    print_value(
        args,
        {"Hash": str(cid), "Complete": True, "Blocks": count},
        f"{cid} ok, {counted(count, 'block')}",
    )
    return 0


def _subject(store: Blockstore, path: str) -> CID:
    """Return the CID of a local file or directory if it exists, else of an IPFS path."""
    if not Path(path).exists():
        return resolve_path(store, path)
    *_, added = Importer(None).add(Path(path))
    return added.link.cid


def block_get(args: argparse.Namespace) -> int:
    """Write the content of a block to standard output."""
    with reading.opened(home_settings(), args.cid) as store:
        sys.stdout.buffer.write(unixfs.get(store, CID.parse(args.cid)))
    return 0


def block_stat(args: argparse.Namespace) -> int:
    """Print CID and size of a block."""
    with reading.opened(home_settings(), args.cid) as store:
        length = store.size(CID.parse(args.cid))
    print_value(args, {"Key": args.cid, "Size": length}, f"Key: {args.cid}\nSize: {length}")
    return 0


def block_put(args: argparse.Namespace) -> int:
    """Store files as single blocks and print their CIDs."""
    codec = {name: code for code, name in CODEC_NAMES.items()}[args.cid_codec]
    with ipfs_content.opened(home_settings()) as store:
        for name in args.files:
            data = sys.stdin.buffer.read() if name == "-" else Path(name).read_bytes()
            cid = CID.of(data, codec)
            store.put([Block(cid, data)])
            print_value(args, {"Key": str(cid), "Size": len(data)}, str(cid))
    return 0


def block_rm(args: argparse.Namespace) -> int:
    """Delete blocks from the store."""
    with ipfs_content.opened(home_settings()) as store:
        store.delete([CID.parse(text) for text in args.cid])
    for text in args.cid:
        print_value(args, {"Hash": text}, f"removed {text}")
    return 0
