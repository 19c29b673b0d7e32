"""What a home (dpip's data folder) has stored, read without its node (dpip's local server).

`index.py` reads one index, and `packages.py` finds the index that answers for a URL.
`offered_packages.py` shows the indexes to the solver as a tool sees them. `repositories.py` has the
commits of git dependencies.
"""
