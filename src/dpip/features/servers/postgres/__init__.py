"""The state of a team with several servers, in PostgreSQL (docs/design.md#postgresql).

Every change is a transaction in PostgreSQL, with the same SQL that a single server runs on SQLite.
One row is locked first, so that changes come one after the other, as they do in SQLite.

Reading is different. A server checks a token for almost every request, and has to go on serving
while the database is down. So its `state.db` stays, as a cache of the tables that it only reads.
Triggers number each changed row, and the server fetches the rows after the last number that it has.

A server trusts that cache for `LEASE` seconds, and a writer waits that long before it reports
success. So a change applies on all servers by the time it is acknowledged, although servers never
talk to each other, and a busy one asks for changes only about fifteen times a second.

That is not enough if the database fails right after a change: a server that has not asked in
between would lack the change for the whole outage. So servers also fetch changes without a request
and record how far they are, and the writer waits until all of them have its change.

A number shows neither that a database is whole nor that it is the latest. So nothing is fetched
from one that is still being restored, a server compares all its rows now and then, and the bucket
records how far the database had come (docs/design.md#restored-databases).

    connections.py         psycopg, with time limits and without the password in errors
    schema.py              the tables and triggers, made from the migrations of SQLite
    database.py            transactions, and the update of the cache
    checks.py              whether the database is whole, and the cache has the same rows
    restore_detection.py   how a restored database gets its private names back
    markers.py             the objects in the bucket that show this
    watermarks.py          which changes each server has fetched
    servers.py             the list of servers, and which of them have missed a change
    model.py               positions, and how a server tells that a database is the right one
"""
