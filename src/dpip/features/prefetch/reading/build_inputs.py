"""Finds the files from which a build may compute the dependencies of a local project.

A trial install (`dpip prefetch --build`) counts only until one of them changes. Without running the
build, dpip cannot know what it opens. But code has to name a file in order to read or import it, so
this takes the files whose names occur in the build's own files. A false match is cheap: at worst,
the trial has to be repeated.
"""

from __future__ import annotations

import os
import re
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.files.text import text_of
from dpip.features.prefetch.reading.search import is_skipped
from dpip.projects.build_needs import BUILD_FILES

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

MAX_FOLDERS = 200
"""Number of folders that are searched."""
MAX_FILES = 200
"""Number of files that are taken by their names, and again as includes."""
_REQUIREMENTS_SUFFIXES = frozenset({".txt", ".in", ".pip"})
_INCLUDE = re.compile(r"(?m)^[ \t]*(?:-[rc]|--requirement|--constraint)[ \t=]*(\S+)")
_PROSE_SUFFIXES = frozenset({".md", ".rst"})


def build_inputs(folder: Path) -> list[Path]:
    """Return the paths that a project's build files name, and those that these include."""
    build_files = [folder / name for name in BUILD_FILES]
    # setup.py may import a module beside it, which names further files. So that is searched too.
    build_files += [
        path for path in _named_in(build_files, folder) if path == folder / f"{path.stem}.py"
    ]
    return _with_includes(_named_in(build_files, folder), folder)


def _with_includes(named: list[Path], folder: Path) -> list[Path]:
    """Add the files in lines such as `-r base.txt`, which a build may follow as pip does."""
    paths = list(named)
    for path in paths:  # The list grows during the loop.
        for name in _INCLUDE.findall(text_of(path))[:MAX_FILES]:
            for start in (path.parent, folder):
                included = Path(os.path.normpath(start / name))
                if len(paths) < 2 * MAX_FILES and included not in paths:
                    paths.append(included)
    return paths


def _named_in(build_files: Iterable[Path], folder: Path) -> list[Path]:
    """Return the files below a folder whose names occur in the text of `build_files`."""
    words = set[str]()
    for text in map(text_of, build_files):
        # Whole names such as "dev-deps.txt", and the parts of `import package.deps`.
        words.update(re.findall(r"[\w.-]+", text), re.findall(r"[\w-]+", text))
    return list(islice(_files_named_by(folder, words), MAX_FILES))


def _files_named_by(top: Path, words: set[str]) -> Iterator[Path]:
    """Yield the files that `words` name, searching only the folders that they name too."""
    for parent, subfolders, files in islice(os.walk(top), MAX_FOLDERS):
        folder = Path(parent)
        named = (name for name in subfolders if name in words)
        subfolders[:] = sorted(name for name in named if not is_skipped(folder / name))
        for path in map(folder.joinpath, sorted(files)):
            if _is_named(path, words, is_in_named_folder=folder != top):
                yield path


def _is_named(path: Path, words: set[str], *, is_in_named_folder: bool) -> bool:
    """Return whether a build with these `words` in its code may read a file."""
    if path.suffix in _REQUIREMENTS_SUFFIXES:
        # The build may read all files of a folder such as requirements/, or add the suffix itself.
        return is_in_named_folder or path.name in words or path.stem in words
    if path.suffix == ".py":
        return path.stem in words or path.stem == "__init__"
    return path.name in words and path.suffix not in _PROSE_SUFFIXES
