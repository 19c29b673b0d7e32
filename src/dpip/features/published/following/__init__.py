"""Uses other people's indexes and snapshots beside upstream. Start with `layer.py`.

`followed.py` is one index, whose pages and files `subscribed.py` reads. `merged.py` joins them with
upstream's, and `comparison.py` compares the two.

A snapshot (`features/snapshots/`) is an index with fewer rights: `snapshot_rules.py` says what it
may add to a page (docs/design.md#snapshots-fill-gaps), and `fallback_files.py` what it may answer
in the place of a host.
"""
