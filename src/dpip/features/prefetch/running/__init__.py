"""Real runs, which show what dpip cannot read from files (docs/design.md#recorded-commands).

`command.py` runs a command of the user's, and `trial.py` the project's own tool. Both give it empty
caches, so that each file passes dpip's proxy. `observed_files.py` then turns what the proxy has
seen into the files of a `Recording`, the stored list of what the run has fetched.
"""
