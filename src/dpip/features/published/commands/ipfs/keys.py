"""`dpip ipfs key`: the keys of IPNS names."""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base import output
from dpip.base.errors import UsageError
from dpip.features.published import ipfs_content
from dpip.features.published.commands.ipfs.output import (
    action,
    format_value,
    group,
    home_settings,
    print_value,
)
from dpip.ipfs.ipns import PrivateKey

if TYPE_CHECKING:
    import argparse

    from dpip.features.published.commands.ipfs.output import Actions
    from dpip.ipfs.ipns import Keystore

PASSWORD = "DPIP_KEY_PASSWORD"
FORMATS = ("libp2p-protobuf-cleartext", "pem-pkcs8-cleartext", "pem-pkcs8")


def declare(actions: Actions) -> None:
    """Declare the commands."""
    keys = group(
        actions, "key", f"Manage keys for IPNS names; {PASSWORD} is the password of PEM files"
    )
    parser = action(keys, "gen", gen, "Create an Ed25519 key")
    parser.add_argument("name")
    parser.add_argument("-t", "--type", default="ed25519", choices=("ed25519",))
    parser = action(keys, "list", list_, "List the keys")
    parser.add_argument("-l", "--long", action="store_true", help="Also show their IPNS names")
    parser = action(keys, "import", import_, "Import a key from a file")
    parser.add_argument("name")
    parser.add_argument("file", type=Path)
    parser.add_argument("-f", "--format", choices=FORMATS, default=FORMATS[0])
    parser = action(keys, "export", export, "Export a key to a file that only you can read")
    parser.add_argument("name")
    parser.add_argument("-o", "--output", type=Path)
    parser.add_argument("-f", "--format", choices=FORMATS, default=FORMATS[0])
    parser = action(keys, "rename", rename, "Rename a key")
    parser.add_argument("name")
    parser.add_argument("new")
    parser = action(keys, "rm", remove, "Delete a key permanently")
    parser.add_argument("name")


def _keys() -> Keystore:
    return ipfs_content.keys(home_settings())


def _password(args: argparse.Namespace) -> bytes | None:
    return os.environ.get(PASSWORD, "").encode() or None if args.format == FORMATS[2] else None


def gen(args: argparse.Namespace) -> int:
    """Create a key and print its IPNS name."""
    name = _keys().generate(args.name).name.encode("k")
    print_value(args, {"Name": args.name, "Id": name}, name)
    return 0


def list_(args: argparse.Namespace) -> int:
    """List the keys, creating `self` if it does not exist."""
    keys = _keys()
    keys.get("self")
    for label, key in keys:
        name = key.name.encode("k")
        print_value(args, {"Name": label, "Id": name}, f"{name} {label}" if args.long else label)
    return 0


def import_(args: argparse.Namespace) -> int:
    """Import a key. Raises InvalidArgument if the name is taken."""
    data = args.file.read_bytes()
    if args.format == FORMATS[0]:
        key = PrivateKey.from_protobuf(data)
    else:
        key = PrivateKey.from_pem(data, _password(args))
    _keys().put(args.name, key)
    print_value(args, {"Name": args.name, "Id": key.name.encode("k")}, key.name.encode("k"))
    return 0


def export(args: argparse.Namespace) -> int:
    """Export a key in the chosen format."""
    if args.format == FORMATS[2] and _password(args) is None:
        raise UsageError("no password for the file", hint=f"set {PASSWORD}")
    raw = args.format == FORMATS[0]
    target = args.output or Path(f"{args.name}.{'key' if raw else 'pem'}")
    key = _keys().get(args.name)
    body = key.to_protobuf() if raw else key.to_pem(_password(args))
    output.write(target, body, private=True)
    output.report(target, format_value(args, {"Name": args.name, "File": str(target)}, str(target)))
    return 0


def rename(args: argparse.Namespace) -> int:
    """Rename a key."""
    _keys().rename(args.name, args.new)
    print_value(args, {"Was": args.name, "Now": args.new}, args.new)
    return 0


def remove(args: argparse.Namespace) -> int:
    """Delete a key."""
    _keys().remove(args.name)
    print_value(args, {"Name": args.name}, args.name)
    return 0
