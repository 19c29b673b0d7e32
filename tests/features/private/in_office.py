"""Uploads and changes of private projects at a team server in the test's event loop."""

from __future__ import annotations

from typing import Any

from tests.features.team.office import Office
from tests.lib.wheels import Archive, wheel
from tests.node.operations import operation

from dpip.simple.archive_metadata import describe
from dpip.simple.upload import Upload

PATCH, TOOL = wheel("demo", "1.0+acme1"), wheel("acme-tool", "1.0")


async def upload(office: Office, archive: Archive) -> str:
    path = office.folder / archive.filename
    path.write_bytes(archive.content)
    made = describe(path, archive.filename, archive.filename.partition("-")[0].replace("_", "-"))
    sent = Upload(made, path, len(archive.content), archive.sha256, "builder")
    return await office.server.features.private.uploads.accept(sent)


async def change(office: Office, name: str, **arguments: Any) -> None:
    await operation(office.server.features.private.admin_handlers, name)(
        project="demo", user="root", **arguments
    )
