"""The rules of a mirror in a running node, as a layer over upstream's pages."""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.features.mirror.mirror import LiveScope
from dpip.features.mirror.mirrored_pages import RULES_HINT, MirroredPages
from dpip.node.index.index import UpstreamLayer
from dpip.node.interfaces.explainer import Explainer, Refusal
from dpip.simple.repository import ProjectNotFound
from dpip.store.state.rules_in_force import RulesInForce

if TYPE_CHECKING:
    from dpip.cache.protocols import PageFetcher
    from dpip.node.core import NodeCore
    from dpip.store.stores import Stores


class MirrorLayer(UpstreamLayer):
    """Filters pages while the home has a `mirror.toml`, which may come and go at any time."""

    def __init__(self, stored: Stores) -> None:
        self._stored = stored
        self._scope = LiveScope(stored.home.root, stored.catalog)

    @property
    def is_active(self) -> bool:
        """Whether the home has the rules of a mirror."""
        return self._stored.home.mirror_config.is_file()

    @property
    def rules(self) -> RulesInForce:
        """MIRROR while it has them."""
        return RulesInForce.MIRROR if self.is_active else RulesInForce.NONE

    @property
    def hides_files(self) -> bool:
        """Whether it has: what a rule excludes must not come from the host either."""
        return self.is_active

    def with_pages(self, pages: PageFetcher) -> PageFetcher:
        """Return pages without the files that the rules exclude."""
        return MirroredPages(pages, self._scope, self._stored.catalog)


class MirrorExplainer(Explainer):
    """Says which rule of a mirror has made a command fail."""

    def __init__(self, core: NodeCore, layer: MirrorLayer) -> None:
        self._core = core
        self._layer = layer

    async def excluded(self, name: str) -> Refusal | None:
        """Return the rule of a mirror that excludes a project, or most of its missing files."""
        if not self._layer.is_active or self._core.index.is_private(name):
            return None
        pages = self._layer.with_pages(self._core.pages.nearest)
        left_out: Counter[str] = Counter()
        with contextlib.suppress(DpipError, TimeoutError):
            try:
                # A stored page does not tell what is missing from it.
                async with asyncio.timeout(self._core.settings.timeouts.refusal_reason):
                    left_out.update((await pages.fetch(name)).left_out.values())
            except ProjectNotFound as error:
                return Refusal(name, error.slug, error.message, error.hint) if error.hint else None
        for reason, _ in left_out.most_common(1):
            message = f"the rules of this mirror exclude {left_out.total()} files of {name}"
            return Refusal(name, "excluded-by-rule", f"{message} ({reason})", RULES_HINT)
        return None
