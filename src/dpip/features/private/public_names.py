"""Whether upstream has a project of a name that is about to become private.

To ask for the page of the name would tell upstream of it, and whoever reads its logs could register
it. So the answer comes from the list of all projects, which is the same for everybody.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError

if TYPE_CHECKING:
    from collections.abc import Iterable

    from dpip.cache.configured import ConfiguredIndex

log = logging.getLogger(__name__)
NOT_CHECKED = "upstream's list of projects is not available, so a public name may be taken"


async def listed_by(upstream: ConfiguredIndex, names: Iterable[str]) -> set[str] | None:
    """Return those normalized names that upstream lists; None if its list cannot be had."""
    if upstream.is_offline:
        return None
    wanted, found, is_empty = set(names), set(), True
    try:
        async for entry in upstream.projects():
            is_empty = False
            if entry.key in wanted:
                found.add(entry.key)
    except DpipError as error:
        log.info("no list of projects: %s", error.message)
        return None
    # Some proxies send an empty page in place of a list.
    return None if is_empty else found


def ways_on(name: str) -> str:
    """Return what the owner can do with uploads whose name upstream has too."""
    return (
        f"to put your files beside upstream's, run `dpip private extend {name}`; if they are"
        f" another project, take the name with `dpip rules route set {name} private`"
    )
