"""The command-line interface.

`main.py` finds a command, and prints errors. `output.py`, `streams.py` and `terminal.py` have
progress, tables and colour. `as_root.py` keeps root out of another user's data directory.
"""
