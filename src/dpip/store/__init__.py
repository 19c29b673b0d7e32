"""What a home keeps: its two databases, the archives and backups.

`databases.py` opens the two databases for the node and for commands, and `stores.py` adds the
archives for a node. `state/` has what cannot be fetched again, `catalog/` the pages, and
`archives/` the files, which may be in an object store (`bucket.py`). `checks/` finds damage, and
`backup/` writes and restores backups.

Losing `cache.db` must allow nothing that was refused before (docs/design.md#state-and-cache). So
quarantines are a part of the state (`quarantine.py`), and so are the pages of pinned and prefetched
files (`kept_pages.py`). `failures.py` notes what could not be stored.

For a team with several servers, `state/shared_database.py` says what the store needs from
`features/servers/`, and `team_config.py` reads their common settings.

import-contracts.toml lists the modules that other packages may import.
"""
