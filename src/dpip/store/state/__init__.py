"""The state: what a home cannot fetch again, in SQLite or PostgreSQL. Start with `state.py`."""
