"""Prepares the files of each new package in the staging folder, exactly as they are going to be.

A wheel is unpacked into a tree of its own, which looks like an environment that has nothing else.
What pip has built is in such a tree already (`builds.py`). Then the bytecode is added.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.features.install.bytecode import InstalledFiles
from dpip.features.install.wheels import script_template

if TYPE_CHECKING:
    from dpip.features.install.environment import PipFacts, PythonFacts
    from dpip.features.install.workers import Workers
    from dpip.resolver.installing import PipChoice


class PreparedTrees:
    """The trees of wheels in the staging `folder`. Thread-safe. Raises FallbackToPip, OSError."""

    def __init__(self, python: PythonFacts, pip: PipFacts, folder: Path) -> None:
        assert python.layout is not None, "`decision.py` has checked it"
        self._site, self._scripts = python.layout
        self._python = python
        self._for_scripts = [python.executable, pip.folder, script_template(python.executable, pip)]
        self._folder = folder
        self.of_wheels: list[Path] = []

    def unpack(
        self, workers: Workers, choice: PipChoice, wheel: Path, spelling: str
    ) -> InstalledFiles:
        """Unpack a wheel. pip names the folder of its C headers by the `spelling` of its name."""
        # The workers of a command that was killed may still be writing to their own trees.
        tree = self._folder / os.urandom(4).hex()
        tree.mkdir()
        self.of_wheels.append(tree)
        major, minor, _ = self._python.version
        headers = f"include/site/python{major}.{minor}/{spelling}"
        workers.submit(
            "unpack",
            wheel=str(wheel),
            tree=str(tree),
            layout=[self._site, self._scripts, headers],
            scripts=self._for_scripts,
            is_requested=bool(choice.by_user),
        ).result()
        (record,) = (tree / self._site).glob("*.dist-info/RECORD")
        return InstalledFiles(record, tree, Path(self._python.prefix))

    def take_built(self, choice: PipChoice, info: Path) -> InstalledFiles:
        """Take over what pip has built, whose .dist-info is `info`."""
        tree = self._folder / info.relative_to(self._folder).parts[0]
        files = InstalledFiles(info / "RECORD", tree, Path(self._python.prefix))
        if choice.file is not None:
            # It is from an index. Only dpip has asked for it by its URL.
            files.delete_metadata("direct_url.json")
            if not choice.by_user:
                files.delete_metadata("REQUESTED")
            files.save()
        return files
