"""`dpip snapshot remove`: stop using a snapshot, unless another one in use has the same packages.

The *root* of a snapshot is the CID of its public packages, and a *pin* keeps it in the store. Files
that differ only in their private packages have the same root. So each imported file pins that root
under a name of its own (`import_pin`), and the root is given up with the last of those pins.
"""

from __future__ import annotations

import sys
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.errors import UsageError
from dpip.base.units import short_list
from dpip.cli.output import print_result
from dpip.cli.streams import print_summary
from dpip.features.private.packages import SNAPSHOT_UPLOADER, PrivatePackages
from dpip.features.published import kubo
from dpip.features.published.commands import following
from dpip.features.published.indexes import Subscription
from dpip.features.servers import pin_commands
from dpip.features.snapshots.arguments import is_file, named_snapshot
from dpip.features.snapshots.snapshot import PIN
from dpip.features.snapshots.updates import pin_of_file
from dpip.ipfs import CID
from dpip.ipfs.disk import ContentPin
from dpip.store.archives.content_store import opened, with_file_errors
from dpip.store.archives.pin_names import import_pin, is_import_pin, private_root_in
from dpip.store.archives.repositories import note_removal
from dpip.store.databases import Databases

if TYPE_CHECKING:
    import argparse
    from collections.abc import Collection, Iterable, Sequence

    from dpip.settings import Settings
    from dpip.store.catalog.catalog import Catalog

_PRIVATE_FILES = "private files of "
"""Begins the key under which the catalog lists the private files of an import. Do not change it."""


def remove_snapshot(config: Settings, args: argparse.Namespace) -> None:
    """Run the command. Raises UsageError for a CID that stands for several files."""
    imports = imported_files(config)
    named = _named_pin(args.snapshot, imports)
    if others := [pin for pin in imports if pin.cid == named.cid and pin != named]:
        is_removed = _unpin(config, [named])
        _mention_others(named, others, is_removed=is_removed)
    else:
        is_removed = _give_up_root(config, named)
    if is_removed:
        _mention_private(config, named)
    print_result({"root": str(named.cid), "removed": is_removed}, as_json=args.json)


def imported_files(config: Settings) -> list[ContentPin]:
    """Return the pin of each file that is in use in a home, or on the other servers of its team."""
    with opened(config.home) as archives:
        pins = {*archives.pins.except_automatic(), *pin_commands.holding(config.home)}
    return sorted(filter(is_import_pin, pins), key=lambda pin: pin.name)


def _named_pin(argument: str, imports: Sequence[ContentPin]) -> ContentPin:
    """Return the pin that an argument names: a file, or either of its CIDs. It may not exist."""
    root = CID.parse(named_snapshot(argument).root)
    if is_file(argument):
        with with_file_errors():
            return pin_of_file(Path(argument))
    matching = [pin for pin in imports if pin.cid == root or private_root_in(pin) == str(root)]
    # A whole snapshot without private packages has no other CID, so this one names it exactly.
    if not matching or import_pin(root) in matching:
        return import_pin(root)
    if len(matching) > 1:
        raise UsageError(
            f"nothing is removed: {len(matching)} snapshots in use have the CID {root}",
            hint="name the file of one, or its other CID from `dpip snapshot list`",
        )
    return matching[0]


def _unpin(config: Settings, pins: Collection[ContentPin]) -> bool:
    """Remove pins here and on the other servers; return whether there was any."""
    of_team = pin_commands.withdraw(config.home, pins)
    with opened(config.home) as archives:
        own = [pin for pin in pins if archives.pins.remove(pin.cid, pin.name)]
    return bool(own or of_team)


def _give_up_root(config: Settings, last: ContentPin) -> bool:
    """Stop following and keeping the public packages; return whether the home had them.

    `last` is the only pin of an import that their root still has.
    """
    subscription = Subscription(name="", root=str(last.cid))
    was_used = any(map(subscription.is_same, following.followed(config)))
    if was_used:
        following.unfollow(config, subscription)
    # Unpin it even if it was not followed, as after an interrupted import or a restored database.
    was_kept = _unpin(config, [ContentPin(last.cid, PIN), last])
    if was_kept:
        kubo.update_daemon(config, f"the snapshot {subscription.root} is removed from this node")
    if not (was_used or was_kept):
        sys.stderr.write(
            f"warning: no snapshot {subscription.root} here: see `dpip snapshot list`\n"
        )
        return False
    with Databases(config.home) as databases:
        note_removal(databases.catalog, subscription.root)
    print_summary(
        "Removed the snapshot. Its packages stay in the cache; `dpip store gc --cache` empties"
        " that, except for the files of the last hour"
    )
    return True


def _mention_others(named: ContentPin, others: Sequence[ContentPin], *, is_removed: bool) -> None:
    """Say what it means that `others` have the same public packages as the `named` pin."""
    if is_removed:
        print_summary(
            "Removed the snapshot. Its public packages stay in use, because another snapshot has"
            " the same ones"
        )
        return
    # The named file has no pin. It may be in use all the same, if an earlier dpip has imported it.
    other = private_root_in(others[0]) or named.cid
    sys.stderr.write(
        "warning: nothing is removed: a snapshot in use has the same public packages, and it may be"
        " another file than this one\n"
        f"hint: if you need neither, run `dpip snapshot remove {other}`\n"
    )


def _mention_private(config: Settings, removed: ContentPin) -> None:
    """Say that private packages stay, and name those that no snapshot in use has."""
    with Databases(config.home) as databases:
        imported = PrivatePackages(databases.state).uploaded_by(SNAPSHOT_UPLOADER)
        databases.catalog.delete_mark(_PRIVATE_FILES + removed.name).result()
        needed = _private_files_in_use(config, databases.catalog, removed)
    if needed is None:
        if imported:
            sys.stderr.write("note: all private packages stay; another snapshot may need them\n")
    elif unneeded := [filename for filename in imported if filename not in needed]:
        sys.stderr.write(
            f"note: private packages that no snapshot in use has stay: {short_list(unneeded)}\n"
            "hint: remove one with `dpip private delete FILE`\n"
        )


def note_private_files(catalog: Catalog, pin: ContentPin, filenames: Iterable[str]) -> None:
    """Record the private files of an import. The home does not keep the pages that list them."""
    catalog.set_mark(_PRIVATE_FILES + pin.name, "\n".join(filenames)).result()


def _private_files_in_use(
    config: Settings, catalog: Catalog, removed: ContentPin
) -> set[str] | None:
    """Return the private files of all snapshots in use; None if those of one are not recorded."""
    imports = imported_files(config)
    followed = {index.root for index in following.followed(config) if index.root}
    # `config` is from before the removal, so it may still follow the removed snapshot.
    if not followed <= {str(pin.cid) for pin in (*imports, removed)}:
        return None  # A snapshot is used by its CID, or was imported by an earlier dpip.
    needed: set[str] = set()
    for pin in imports:
        if (filenames := catalog.get_mark(_PRIVATE_FILES + pin.name)) is None:
            return None
        needed.update(filenames.splitlines())
    return needed
