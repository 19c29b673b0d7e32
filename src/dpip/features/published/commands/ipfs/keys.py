"""`dpip ipfs key`: the keys of IPNS names."""

from __future__ import annotations

import contextlib
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.errors import UsageError
from dpip.base.files import output
from dpip.cli.questions import add_yes
from dpip.features.published import ipfs_content, kubo
from dpip.features.published.commands.ending import end_if_published
from dpip.features.published.commands.ipfs.output import (
    action,
    format_value,
    group,
    home_settings,
    print_value,
)
from dpip.home import Home
from dpip.ipfs.errors import InvalidKey
from dpip.ipfs.ipns import SELF, PrivateKey

if TYPE_CHECKING:
    import argparse

    from dpip.features.published.commands.ipfs.output import Actions
    from dpip.ipfs.ipns import Keystore

_NAME_HELP = "The key's name on this node"


def declare(actions: Actions) -> None:
    """Declare the commands."""
    keys = group(actions, "key", "Manage the keys that sign published indexes")
    parser = action(keys, "gen", gen, "Create an Ed25519 key")
    parser.add_argument("name", help=_NAME_HELP)
    parser = action(keys, "list", list_, "List the keys")
    parser.add_argument("-l", "--long", action="store_true", help="Also show their IPNS names")
    parser = action(keys, "import", import_, "Import a key from a file in either of Kubo's formats")
    parser.add_argument("name", help=_NAME_HELP)
    parser.add_argument("file", type=Path, help="The file with the key")
    parser = action(keys, "export", export, "Export a key to a file that only you can read")
    parser.add_argument("name", help=_NAME_HELP)
    parser.add_argument("-o", "--output", type=Path, metavar="FILE", help="Where to write it")
    parser = action(keys, "rm", remove, "Delete a key permanently")
    parser.add_argument("name", help=_NAME_HELP)
    add_yes(parser, "before the index that the key signs ends")


def _keys() -> Keystore:
    return ipfs_content.keys(home_settings())


def gen(args: argparse.Namespace) -> None:
    """Create a key and print its IPNS name."""
    name = _keys().generate(args.name).name.encode("k")
    print_value(args, {"Name": args.name, "Id": name}, name)


def list_(args: argparse.Namespace) -> None:
    """List the keys, creating `self` if it does not exist."""
    keys = _keys()
    keys.get("self")
    for label, key in keys:
        name = key.name.encode("k")
        print_value(args, {"Name": label, "Id": name}, f"{name} {label}" if args.long else label)


def import_(args: argparse.Namespace) -> None:
    """Import a key. Raises InvalidArgument if the name is taken."""
    keys = _keys()
    data = args.file.read_bytes()
    is_pem = data.lstrip().startswith(b"-----BEGIN")
    key = PrivateKey.from_pem(data) if is_pem else PrivateKey.from_protobuf(data)
    keys.put(args.name, key)
    print_value(args, {"Name": args.name, "Id": key.name.encode("k")}, key.name.encode("k"))


def export(args: argparse.Namespace) -> None:
    """Export a key, unencrypted, in the format that Kubo imports too."""
    target = args.output or Path(f"{args.name}.key")
    output.check(target)  # First, because `resolve` raises RuntimeError for a loop of links.
    if target.resolve().is_relative_to(Home(home_settings().home).keys.resolve()):
        # It could replace the key itself, which is stored in another format.
        raise UsageError(f"{target} is among the stored keys", hint="choose another directory")
    exported = _keys().get(args.name).to_protobuf()

    def is_this_key() -> bool:
        # The file of another key may be the only copy of that.
        return target.stat().st_size == len(exported) and target.read_bytes() == exported

    output.check_replaceable(target, "an export of this key", is_this_key)
    output.write(target, exported, private=True)
    output.report(target, format_value(args, {"Name": args.name, "File": str(target)}, str(target)))


def remove(args: argparse.Namespace) -> None:
    """Delete a key, and end the index that it signs."""
    with contextlib.suppress(InvalidKey):  # A damaged key signs nothing.
        end_if_published(home_settings(), _keys().get(args.name).name.encode("k"), args)
        if args.name == SELF:
            kubo.release_all(home_settings())
    _keys().remove(args.name)
    if args.name == SELF:
        kubo.update_daemon(home_settings(), "the key is deleted")
    print_value(args, {"Name": args.name}, args.name)
