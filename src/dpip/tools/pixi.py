"""pixi, as far as it installs from PyPI. Its requests for conda's packages are passed on.

It has uv built in, but reads none of uv's settings. dpip does not read pixi.lock: the node finds
each locked file by its URL, on the public index or on one that the manifest names.

https://pixi.sh/latest/reference/pixi_manifest/
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.files.upwards import upwards
from dpip.tools.calls import possible_options
from dpip.tools.files import PROJECT_FILE, Table, read_toml, table
from dpip.tools.model import CommandLine, Tool

if TYPE_CHECKING:
    from collections.abc import Iterator


class _Pixi(Tool):
    name = "pixi"

    programs = ("pixi",)
    needs_dpip_run = True
    clear_cache_command = "pixi clean cache --pypi"
    agents = ("pixi",)
    lock_name = "pixi.lock"
    project_file = "pixi.toml"

    def lock_files(self, command: CommandLine) -> list[Path] | None:
        folder, _ = self.workspace(command)
        return [folder / self.lock_name] if folder else None

    def settings_files(self, command: CommandLine) -> Iterator[Path]:
        workspace, _ = self.workspace(command)
        return (path for path in self._manifests(command) if path.is_relative_to(workspace or path))

    def environments(self, command: CommandLine) -> list[Path]:
        folder, _ = self.workspace(command)
        return [*folder.glob(".pixi/envs/*")] if folder else []

    def workspace(self, command: CommandLine) -> tuple[Path | None, Table]:
        """Return the folder of the workspace that a command's pixi would use, and its manifest."""
        if not command.may_start(self):
            return None, {}
        for path in self._manifests(command):
            manifest = table(
                read_toml(path), *(("tool", "pixi") if path.name == PROJECT_FILE else ())
            )
            # A manifest with only `[package]` belongs to a workspace further up.
            if "workspace" in manifest or "project" in manifest:
                return path.parent, manifest
        return None, {}

    def _manifests(self, command: CommandLine) -> Iterator[Path]:
        """Yield the files in which pixi looks for its manifest, the nearest one first."""
        # `-m` counts only in its own calls: in `pixi run python -m pytest`, it is Python's.
        names = [call.value("manifest-path") for call in command.calls_of(self)]
        options = possible_options(command.argv, self.programs)
        names += [each.value for each in options if each.spelling == "--manifest-path"]
        named = (command.folder / name for name in names if name)
        start = Path(os.path.normpath(next(filter(os.path.exists, named), command.folder)))
        return upwards(start, self.project_file, PROJECT_FILE)


PIXI = _Pixi()
