"""The last step of an install without pip: moves the new files into place, in pip's order.

By now each new package is a *tree*: a staged folder with its files, laid out like the destination
(`trees.py`). `fast_path.py` calls one of the two functions `place_in_…`. They make all changes
through a `FileTransaction` (`staging.py`), which undoes them after an error.

pip uninstalls the old version of one package, installs the new one over whatever is there, and goes
on to the next. Taking the same steps gives the same result also where packages share a file, or
where a file has moved from one package to another.

Both functions return warnings for the user, and raise FallbackToPip and OSError.

A download replaces nothing, so `save_downloads` needs no transaction.
"""

from __future__ import annotations

import filecmp
import os
import shutil
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.system import unfinished
from dpip.base.system.files import create, replace
from dpip.base.system.folders import ensure_folder
from dpip.features.install.pip_command.options import FallbackToPip
from dpip.features.install.placing.uninstalling import topmost

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from dpip.features.install.placing.destination import Destination
    from dpip.features.install.placing.order import InstallationOrder
    from dpip.features.install.placing.staging import FileTransaction
    from dpip.features.install.placing.uninstalling import Removal


def place_in_environment(
    transaction: FileTransaction,
    destination: Destination,
    order: InstallationOrder,
    trees: Mapping[str, Path],
    removals: Mapping[str, Removal],
) -> list[str]:
    """Uninstall each old version and install the new one.

    `trees` has the new files and `removals` the old ones, both by project name. `order.certain` has
    the names in pip's order. The names in `order.uncertain` come last, in an unknown order.
    """
    _check_independent(order.uncertain, trees, removals, transaction.root)
    scheme = destination.scheme
    site_names = {scheme.purelib, scheme.platlib}
    staged_sites = [tree / site for tree in trees.values() for site in site_names]
    # If this install is killed, the repair must know which packages it may expect to find.
    transaction.begin_journal(destination.sites(), staged_sites)
    for name in (*order.certain, *order.uncertain):
        with transaction.package(name):
            if name in removals:
                # `topmost` puts a folder in the place of its files, so that one rename is enough.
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

    pip installs into a temporary folder, and moves the top-level files and folders from there. A
    name that the target has already is skipped, or with `--upgrade` replaced as a whole.
    """
    _check_independent(order.uncertain, trees, {}, transaction.root)
    # pip's files would get their group and permissions from the system's temporary folder. The
    # staged files must have the same.
    transaction.check_ownership(Path(tempfile.gettempdir()))
    merged = transaction.folder / "merged"
    for name in (*order.certain, *order.uncertain):
        _merge(trees[name], merged)
    site_names = dict.fromkeys((destination.scheme.purelib, destination.scheme.platlib))
    sites = [merged / name for name in site_names if (merged / name).exists()]
    # pip moves the contents of the sites, such as `lib/python`, and then the other top-level names,
    # such as `bin`. It skips a name that leads to a site, and tests that with `str.startswith`. So
    # it skips a data folder `li` as well as `lib`, and dpip does the same.
    data_paths = [
        path
        for path in merged.iterdir()
        if not any(str(site).startswith(str(path)) for site in sites)
    ]
    transaction.begin_journal(destination.sites(), sites)
    module_paths = [path for site in sites for path in sorted(site.iterdir())]
    warnings = []
    for source in (*module_paths, *data_paths):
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


def save_downloads(files: Sequence[Path], folder: Path) -> None:
    """Copy verified files into the folder of `--dest`. Raises FallbackToPip and OSError.

    Others may write to that folder, so nothing in it is read or opened again. No file gets its name
    before all are complete.
    """
    unfinished.remove_abandoned(str(folder))
    copies = {file: Path(unfinished.new_path(str(folder))) for file in files}
    with ensure_folder(folder):
        try:
            for file, copy in copies.items():
                if os.path.lexists(folder / file.name):
                    raise FallbackToPip(f"{folder} has something else called {file.name}")
                with file.open("rb") as source, create(copy) as target:
                    shutil.copyfileobj(source, target)
            for file, copy in copies.items():
                replace(copy, folder / file.name)
        finally:
            for copy in copies.values():
                copy.unlink(missing_ok=True)


def _merge(source: Path, destination: Path) -> None:
    """Move `source` to `destination`, merging folders and overwriting files."""
    if source.is_dir() and destination.is_dir():
        for child in source.iterdir():
            _merge(child, destination / child.name)
    else:
        source.replace(destination)


def _check_independent(
    names: Sequence[str], trees: Mapping[str, Path], removals: Mapping[str, Removal], root: Path
) -> None:
    """Raise FallbackToPip if the result depends on the order in which `names` are installed.

    pip's order is not certain for packages in a dependency cycle (`order.py`). That matters only if
    two of them touch the same path, and leave different contents there.
    """
    if len(names) < 2:
        return
    # For each path: the first package that touches it, and its staged file; None if it removes it.
    results: dict[str, tuple[str, Path | None]] = {}
    for name in names:
        removed_paths = removals[name].paths if name in removals else ()
        files: dict[str, Path | None] = dict.fromkeys(removed_paths)
        for folder, _, filenames in os.walk(trees[name]):
            final_folder = (root / Path(folder).relative_to(trees[name])).resolve()
            for filename in filenames:
                files[str(final_folder / filename)] = Path(folder, filename)
        for path, file in files.items():
            other, other_file = results.setdefault(path, (name, file))
            if other != name and not _is_same(file, other_file):
                raise FallbackToPip(
                    f"{other} and {name} both have {path}, and pip may install them in either order"
                )


def _is_same(first: Path | None, second: Path | None) -> bool:
    """Return whether two staged files are equal, as the `__init__.py` of a namespace often is."""
    if first is None or second is None:
        return first is second
    if first.stat().st_mode != second.stat().st_mode:
        return False
    # Bytecode differs by the timestamp in its header. Comparing its source is enough.
    return first.parent.name == "__pycache__" or filecmp.cmp(first, second, shallow=False)
