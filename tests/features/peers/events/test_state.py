from __future__ import annotations

from pathlib import Path

from dpip.features.peers.events.database import PeerDatabase


def test_pending_projects_are_stored(tmp_path: Path) -> None:
    path = tmp_path / "ledger.sqlite3"
    database = PeerDatabase(path)
    database.add_pending("demo")
    database.set_cursor(7, 41)
    database.set_sender("demo", "abc")
    again = PeerDatabase(path)  # the first was never closed, as after a kill
    assert again.pending() == [("demo", 1)]
    assert again.cursor(7) == 41
    assert again.cursor(8) == 0
    assert again.sender("demo") == "abc"
    database.close()
    again.close()


def test_an_event_during_an_import_is_not_lost(tmp_path: Path) -> None:
    database = PeerDatabase(tmp_path / "ledger.sqlite3")
    database.add_pending("demo")
    [(name, stamp)] = database.pending()
    database.add_pending("demo")
    database.remove_pending(name, stamp)
    [(name, stamp)] = database.pending()
    database.remove_pending(name, stamp)
    assert database.pending() == []
    database.close()
