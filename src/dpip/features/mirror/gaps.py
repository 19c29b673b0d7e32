"""What a mirror lacks although every file on its pages is stored."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.base.units import short_list
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.store.catalog.tombstones import QUARANTINED

if TYPE_CHECKING:
    from collections.abc import Iterator

    from dpip.features.mirror.rules.config import MirrorConfig
    from dpip.features.mirror.rules.scope import Closure
    from dpip.store.databases import Databases


def gaps(config: MirrorConfig, closure: Closure, databases: Databases) -> Iterator[str]:
    """Yield a message for each named project without a file, and one for absent dependencies.

    `closure` is what the resolver has chosen in this sync.
    """
    catalog, routes = databases.catalog, databases.routes()

    def is_mirrored(name: str) -> bool:
        return routes.source_of(name) == DEFAULT_SOURCE and not config.denies(name)

    for name in filter(is_mirrored, config.needs_files):
        page = catalog.project(name)
        if page is not None and not page.files and page.status != QUARANTINED:
            yield (
                f"no file of {name} is mirrored; `dpip rules explain {name}` says why. Change the"
                f" rules in mirror.toml, or add {name} to `deny`"
            )
    absent = [
        filename
        for name in filter(is_mirrored, sorted(closure))
        for filename in sorted(closure[name] - catalog.file_urls(name).keys())
    ]
    if absent:
        yield f"the resolver has chosen {short_list(absent)}, which the mirror lacks; sync again"
