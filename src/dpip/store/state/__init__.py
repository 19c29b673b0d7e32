"""The state: what a home cannot fetch again, in SQLite or PostgreSQL. Start with `state.py`.

`schema.py` has the SQL of the tables and their migrations, `tables.py` says whom each table is
shared with, and `sql.py` what a change may expect of either database. `roles.py` tells how a home
shares its state: `shared_database.py` is for a team with several servers, and `shared_state.py` for
a home that several machines share (docs/design.md#a-shared-data-directory). `restores.py`,
`lost_names.py`, `lost_changes.py` and `revocations.py` are about a state that has gone back in
time.
"""
