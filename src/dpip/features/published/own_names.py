"""The IPNS names under which a home publishes: whether it is still their last publisher.

A home that was restored from a backup has the key, but an old index. Sequences follow the clock, so
its next publication would win, and move every follower back. Such a home is *behind*: it knows a
record of its own name that is newer than its own head, and names another root. That record comes
from Kubo or from a peer. Until the home has caught up, it goes on renewing that record, leaves its
root in Kubo, and publishes nothing else.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.features.published.ipfs_content import records
from dpip.features.published.publish import stored_head
from dpip.home import Home
from dpip.ipfs.errors import NotFound
from dpip.ipfs.ipns import parse_name

if TYPE_CHECKING:
    from dpip.ipfs import ipns
    from dpip.settings import Settings


class IndexBehind(DpipError):
    """Publishing would move followers back: this node's name already has a newer index."""

    slug = "index-behind"
    default_hint = (
        "run `dpip mirror sync`, or store the missing packages and run"
        " `dpip index publish --key NAME`; with --force, that replaces the newer index"
    )


def record_after_head(settings: Settings, name: str) -> ipns.Record | None:
    """Return the record of an own name if it was published after the home's head, with any root."""
    with contextlib.suppress(NotFound):
        record = records(settings).get(parse_name(name))
        if record.sequence > stored_head(Home(settings.home).published_index(name))[1]:
            return record
    return None


def record_of_newer_index(settings: Settings, name: str) -> ipns.Record | None:
    """Return the record of one of the home's own names, if the home is behind it."""
    if (record := record_after_head(settings, name)) is None:
        return None
    root, _ = stored_head(Home(settings.home).published_index(name))
    return None if record.value == f"/ipfs/{root}" else record


def refuse_if_behind(settings: Settings, name: str) -> None:
    """Raise IndexBehind if the home is behind one of its names."""
    if record_of_newer_index(settings, name):
        raise IndexBehind(f"nothing is published: {describe_behind(name)}")


def names_behind(settings: Settings) -> list[str]:
    """Return the names of the published indexes of which somebody else has a newer version."""
    return [
        name
        for name in Home(settings.home).published_names()
        if record_of_newer_index(settings, name)
    ]


def describe_behind(name: str) -> str:
    """Return what it means that the home is behind a name."""
    return f"a newer version of the index {name} is published than this node has"
