"""How the entries in a team's bucket change a stored page. `tests/servers/` has whole servers."""

from __future__ import annotations

from itertools import permutations

from dpip.features.servers.bucket_pages import with_entries
from dpip.features.servers.page_entries import PageEntry
from dpip.simple.model import File

NAME = "lamp-1.0.tar.gz"
OLD, NEW = (File(NAME, "https://a.invalid/", {"sha256": letter * 64}) for letter in "ab")


def test_a_replaced_file_stays_on_its_page_in_any_order_of_the_entries() -> None:
    both = PageEntry("lamp", "", OLD, 2.0, is_deleted=True), PageEntry("lamp", "", NEW, 2.0)
    for entries in permutations(both):
        assert with_entries({NAME: OLD}, 1.0, {}, entries, {"b" * 64}) == {NAME: NEW}
