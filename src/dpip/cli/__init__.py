"""The command-line interface.

`main.py` finds a command, and prints errors. `output.py`, `streams.py` and `terminal.py` have
progress, tables and colour.
"""
