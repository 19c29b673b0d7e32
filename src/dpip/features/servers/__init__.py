"""A team with several servers: its state is in PostgreSQL, and its uploads are in a bucket.

The core imports none of this, and reaches it in three ways:

- The store calls `driver.py` for a home with the setting `database_url`. That opens the database
  (`postgres/`) and the uploads (`team_bucket.py`), and converts backups (`backup.py`).
- `compose.py` adds `service.py` to a node. On one of several servers, `server.py` then runs the
  tasks that follow the team's rules (`database_follower.py`) and pins (`pin_follower.py`).
- `command_table.py` names `commands.py` (`dpip node migrate`, done by `move_to_postgres.py`), and
  `pin_commands.py`, with which other commands make pins hold on all servers.

The servers also share pins (`team_pins.py`), pages for an outage (`bucket_pages.py`), sessions of
the web page (`team_sessions.py`), members (`shared_members.py`) and their downloads
(`team_downloads.py`). `forgotten_database.py` stops a server that lacks the setting.
"""
