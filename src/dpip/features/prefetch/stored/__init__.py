"""What a home has stored, read without its node.

`index.py` reads one index, and `packages.py` finds the index that answers for a URL.
`offered_packages.py` shows the indexes to the solver as a tool sees them. `repositories.py` has the
commits of git dependencies.
"""
