"""Puts the prepared trees into place, by the steps that pip would take and in its order.

pip uninstalls the old version of one package, installs the new one over whatever is there, and goes
on to the next. Taking the same steps gives the same result also where packages share a file, or
where a file has moved from one package to another.

Both functions return warnings for the user, and raise FallbackToPip and OSError.
"""

from __future__ import annotations

import filecmp
import os
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.features.install.options import FallbackToPip
from dpip.features.install.uninstalling import topmost

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from dpip.features.install.destination import Destination
    from dpip.features.install.order import InstallationOrder
    from dpip.features.install.staging import FileTransaction
    from dpip.features.install.uninstalling import Removal


def place_in_environment(
    transaction: FileTransaction,
    destination: Destination,
    order: InstallationOrder,
    trees: Mapping[str, Path],
    removals: Mapping[str, Removal],
) -> list[str]:
    """Replace the old versions by the new ones. `trees` and `removals` are by project."""
    _check_independent(order.uncertain, trees, removals, transaction.root)
    scheme = destination.scheme
    staged = [tree / site for tree in trees.values() for site in {scheme.purelib, scheme.platlib}]
    transaction.watch(destination.sites(), staged)
    for name in (*order.certain, *order.uncertain):
        with transaction.package(name):
            if name in removals:
                transaction.remove(map(Path, topmost(removals[name].paths)))
            transaction.add(trees[name])
    return [
        f"Not removing {path!r}, although the RECORD of {name} lists it."
        for name, removal in removals.items()
        for path in sorted(filter(os.path.lexists, removal.refused))
    ]


def place_in_target(
    transaction: FileTransaction,
    destination: Destination,
    order: InstallationOrder,
    trees: Mapping[str, Path],
    *,
    upgrades: bool,
) -> list[str]:
    """Do what pip does for `--target`, which knows nothing of the packages in that folder.

    It installs into a temporary folder, and moves the top-level files and folders from there. Those
    that the target has already are skipped, or with `--upgrade` replaced as a whole.
    """
    _check_independent(order.uncertain, trees, {}, transaction.root)
    transaction.check_ownership(Path(tempfile.gettempdir()))
    merged = transaction.folder / "merged"
    for name in (*order.certain, *order.uncertain):
        _merge(trees[name], merged)
    names = dict.fromkeys((destination.scheme.purelib, destination.scheme.platlib))
    sites = [merged / name for name in names if (merged / name).exists()]
    # pip compares the text of these paths, so it leaves out a data folder `li` as well as `lib`.
    data = [x for x in merged.iterdir() if not any(str(site).startswith(str(x)) for site in sites)]
    transaction.watch(destination.sites(), sites)
    warnings = []
    for source in [*(each for site in sites for each in sorted(site.iterdir())), *data]:
        path = transaction.root / source.name
        if path.is_symlink():
            raise FallbackToPip(f"{path} is a link")
        if path.exists() and not upgrades:
            warnings.append(
                f"Target directory {path} already exists. Specify --upgrade to force replacement."
            )
        else:
            transaction.replace([(source, path)])
    return warnings


def _merge(source: Path, destination: Path) -> None:
    if source.is_dir() and destination.is_dir():
        for child in source.iterdir():
            _merge(child, destination / child.name)
    else:
        source.replace(destination)


def _check_independent(
    names: Sequence[str], trees: Mapping[str, Path], removals: Mapping[str, Removal], root: Path
) -> None:
    """Raise FallbackToPip unless some packages give the same result in any order."""
    # By path: the first package that touches it, and the file that it leaves there, if any.
    results: dict[str, tuple[str, Path | None]] = {}
    for name in names if len(names) > 1 else ():
        files: dict[str, Path | None] = dict.fromkeys(
            removals[name].paths if name in removals else ()
        )
        for folder, _, filenames in os.walk(trees[name]):
            final = (root / Path(folder).relative_to(trees[name])).resolve()
            files |= {str(final / each): Path(folder, each) for each in filenames}
        for path, file in files.items():
            other, other_file = results.setdefault(path, (name, file))
            if other != name and not _is_same(file, other_file):
                raise FallbackToPip(
                    f"{other} and {name} both have {path}, and pip may install them in either order"
                )


def _is_same(first: Path | None, second: Path | None) -> bool:
    """Packages of one namespace often share an `__init__.py`."""
    if first is None or second is None:
        return first is second
    if first.stat().st_mode != second.stat().st_mode:
        return False
    # Bytecode has the time of its source, which is compared itself.
    return first.parent.name == "__pycache__" or filecmp.cmp(first, second, shallow=False)
