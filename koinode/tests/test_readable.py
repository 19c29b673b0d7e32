"""One event is followed through few modules, from the HTTP server to the first handler."""

from __future__ import annotations

import sys
from pathlib import Path
from types import FrameType
from typing import TYPE_CHECKING, Any

from tests import raw
from tests.nodes import make

import koinode
from koinode import HandlerType
from koinode.responder import Responder

if TYPE_CHECKING:
    from collections.abc import Iterator

SOURCE = Path(koinode.__file__).parent
MAX_MODULES = 12


def modules_until_handled(home: Path) -> Iterator[str]:
    """Yield the modules whose functions run, `server.py` first."""
    node = make(home, base_url="http://127.0.0.1:9/koi-net")
    node.start()
    found: set[str] = {"server.py"}
    handled: list[Any] = []

    def note(frame: FrameType, event: str, _: object) -> None:
        path = Path(frame.f_code.co_filename)
        if event == "call" and not handled and path.is_relative_to(SOURCE):
            found.add(str(path.relative_to(SOURCE)))

    node.processor.handlers.clear()
    node.processor.register_handler(HandlerType.RID)(lambda _, kobj: handled.append(kobj))
    responder = Responder(node)
    body = raw.compact({"events": [raw.event("NEW", "orn:test.note:1", {"v": 1})]})
    sys.setprofile(note)
    try:
        responder.broadcast(body)
        node.processor.flush_kobj_queue()
    finally:
        sys.setprofile(None)
    assert len(handled) == 1
    node.close()
    yield from sorted(found)


def test_an_event_reaches_its_handler_through_few_modules(tmp_path: Path) -> None:
    found = list(modules_until_handled(tmp_path))
    assert len(found) <= MAX_MODULES, found
