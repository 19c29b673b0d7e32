"""A home keeps its alarms as JSON, which has to stay readable."""

import msgspec

from dpip.features.guard.rules import Notice

STORED = {
    "kind": "vanished",
    "project": "lamp",
    "version": "1.0",
    "filename": "lamp-1.0.tar.gz",
    "message": "lamp-1.0.tar.gz has vanished from upstream; no copy is stored here",
    "hint": "",
    "until": None,
}


def test_an_alarm_without_a_reason_keeps_its_keys() -> None:
    notice = msgspec.convert(STORED, Notice)
    assert notice.reason is None
    assert msgspec.to_builtins(notice).items() >= STORED.items()
