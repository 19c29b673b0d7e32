"""Makes archives private packages of a home, by an import from an index of their own."""

from __future__ import annotations

from pathlib import Path

from tests.features.guard.records import command
from tests.lib.fixture_index import FixtureIndex
from tests.lib.wheels import Archive

from dpip.simple.names import project_from_filename


def import_archives(home: Path, *archives: Archive) -> None:
    with FixtureIndex() as old:
        for archive in archives:
            old.add(project_from_filename(archive.filename) or "", archive)
        command(home, "private", "import", old.url)
