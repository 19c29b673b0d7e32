"""What a home has stored, read without its node.

`index.py` reads one index, and `packages.py` finds the one that answers for a URL. `offered.py`
shows them to the solver as a tool sees them. `repositories.py` has the commits of git dependencies.
"""
