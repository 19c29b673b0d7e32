"""A real node that neither listens nor runs its tasks, for tests that call one of its parts."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from tests.lib.timeouts import patient

from dpip.base.http.addresses import THIS_MACHINE
from dpip.compose import CompleteNode, build
from dpip.settings import Settings

UPSTREAM = "https://index.example/simple/"


@contextlib.contextmanager
def built_node(
    home: Path, routes: dict[str, str] | None = None, **settings: Any
) -> Iterator[CompleteNode]:
    """Building takes about 50 ms, so a table of cases that change nothing should share a node."""
    settings.setdefault("private_readers", THIS_MACHINE)
    node = build(Settings(home=home, timeouts=patient(), index_url=UPSTREAM)._replace(**settings))
    try:
        for pattern, source in (routes or {}).items():
            node.stored.state.set_route(pattern, source)
        node.index.routes.reload()
        yield node
    finally:
        asyncio.run(node.aclose())
