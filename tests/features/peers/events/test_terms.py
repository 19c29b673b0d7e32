from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.features.peers.events.database import PeerDatabase
from dpip.features.peers.events.trust import TrustTerms, load_terms, save_terms

if TYPE_CHECKING:
    from pathlib import Path


def terms(trusted: str = "", withheld: str = "") -> TrustTerms:
    return TrustTerms(frozenset(trusted.split()), frozenset(withheld.split()))


def test_wider_trust_settings_are_detected() -> None:
    before = terms("a b", "tool")
    assert not before.widens(before)
    assert terms("a b c", "tool").widens(before)
    assert terms("a b", "").widens(before)
    assert terms("a c", "tool").widens(before)
    assert not terms("a", "tool other").widens(before)


def test_trust_settings_are_stored(tmp_path: Path) -> None:
    database = PeerDatabase(tmp_path / "ledger.sqlite3")
    assert load_terms(database) == terms()
    save_terms(database, terms("a", "tool private"))
    database.close()
    again = PeerDatabase(tmp_path / "ledger.sqlite3")
    assert load_terms(again) == terms("a", "tool private")
    again.close()
