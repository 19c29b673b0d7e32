"""Snapshots: the packages of a project in one file, for a machine without a network.

`creating.py` lets `features/prefetch/` fetch what the projects need, and `verdicts.py` says whether
that is enough. `snapshot.py` writes it as a published index in a CAR file. On the other machine,
`importing.py` verifies and stores it, and `checks.py` says what is in it.

For a machine without dpip, `wheelhouse.py` lays out the same files as a folder. `pythons.py` adds
Python itself to either (decision 67).

From then on, the node follows it like any index (`features/published/following/`), and so do the
members of its team (decision 58). `stored.py` reads snapshots without a node.
"""
