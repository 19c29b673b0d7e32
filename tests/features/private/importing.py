"""An old index, and an import from it into a team server."""

from __future__ import annotations

import asyncio
from contextlib import aclosing
from dataclasses import replace

from tests.features.team.office import Office
from tests.lib.fixture_index import FixtureIndex
from tests.lib.wheels import sdist, wheel

from dpip.compose import CompleteNode
from dpip.features.private.import_source import ImportSource
from dpip.features.private.importing import (
    PackageImporter,
    ProjectResult,
    choose_projects,
)
from dpip.features.private.packages import ImportedFile

OLD = replace(wheel("acme-tool", "1.0", yanked="broken"), upload_time="2019-05-06T07:08:09Z")
NEW = replace(wheel("acme-tool", "2.0"), requires_python=">=3.9")
SOURCE = sdist("acme-tool", "2.0")


def old_index(office: Office) -> FixtureIndex:
    index = office.enter_context(FixtureIndex())
    index.switches.credentials = "alice", "hunter2"
    index.add("acme-tool", OLD, NEW, SOURCE)
    return index


async def run_import(node: CompleteNode, place: str, *patterns: str) -> dict[str, ProjectResult]:
    loop = asyncio.get_running_loop()
    settings = node.settings._replace(max_file_size=2**20)
    async with aclosing(ImportSource(place, settings)) as source:

        def accept(name: str, files: list[ImportedFile]) -> list[str]:
            accepting = node.features.private.uploads.accept_project(
                name, files, source.name, "root"
            )
            return asyncio.run_coroutine_threadsafe(accepting, loop).result()

        names = await choose_projects(source, patterns)
        importer = PackageImporter(source, node.stored, accept, lambda *_: None)
        results = await importer.run(names)
    return {result.name: result for result in results}
