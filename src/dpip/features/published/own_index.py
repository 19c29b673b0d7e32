"""Publish the stored packages of a home as an index, for `dpip index` and for a mirror."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any

from dpip.cache.files.restricted_files import PrivateFiles
from dpip.features.published import ipfs_content, kubo
from dpip.features.published.indexes import publish_changes
from dpip.ipfs.errors import NotFound
from dpip.store.content_store import ipfs_errors, opened
from dpip.store.databases import Databases

if TYPE_CHECKING:
    from collections.abc import Callable

    from dpip.features.published.indexes import Publication
    from dpip.ipfs.ipns import PrivateKey
    from dpip.settings import Settings


def publish(
    settings: Settings,
    key: PrivateKey,
    *,
    only_changed: bool = False,
    lifetime: int | None = None,
    progress: Callable[[int, int, str], object] = lambda *_: None,
) -> Publication:
    """Publish the stored packages. With `only_changed`, an unchanged index keeps its head.

    `lifetime` is that of this and later heads, in nanoseconds. Raises KuboUnavailable.
    """
    with Databases(settings.home) as databases, opened(settings.home) as archives:
        done = publish_changes(
            home=settings.home,
            catalog=databases.catalog,
            archives=archives,
            records=ipfs_content.records(settings),
            key=key,
            now=time.time_ns(),
            timeouts=settings.timeouts,
            only_changed=only_changed,
            lifetime=lifetime,
            progress=progress,
            is_private=PrivateFiles.of(databases, archives).is_private,
        )
    kubo.update_daemon(settings, f"the index {key.name.encode('k')} is published in this home")
    return done


def publish_mirror(settings: Settings, key_name: str) -> None:
    """Publish what a sync has changed. The key is created at the first time."""
    keys = ipfs_content.keys(settings)
    with ipfs_errors():
        try:
            key = keys.find(key_name)
        except NotFound:
            if key_name.startswith("k51"):
                raise
            key = keys.generate(key_name)
    publish(settings, key, only_changed=True)


def head_status(settings: Settings, key_name: str) -> dict[str, Any] | None:
    """Return the name of a key and its head, with the age in seconds; None if it has no head."""
    with ipfs_errors():
        try:
            name = ipfs_content.keys(settings).find(key_name).name
            head = ipfs_content.records(settings).get(name)
        except NotFound:
            return None
    # The sequence is the time of the publication.
    age = max(0, time.time_ns() // 10**6 - head.sequence) // 1000
    return {"name": name.encode("k"), "root": head.value, "sequence": head.sequence, "age": age}
