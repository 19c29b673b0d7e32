"""Snapshots: the packages of a project in one file, for a machine without a network.

`creating.py` lets `features/prefetch/` fetch what the projects need, and `verdicts.py` says whether
that is enough. `snapshot.py` writes the files as a published index in a CAR file. On the other
machine, `importing.py` verifies and stores the snapshot, and `showing.py` and `checks.py` say what
is in it. `updates.py` writes and reads the files that have only what an earlier snapshot lacks.

For a machine without dpip, `wheelhouse.py` lays out the same files as a folder. `pythons.py` adds
Python itself to either format (docs/design.md#wheelhouses-and-tools).

The node follows an imported snapshot like any index (`features/published/following/`), and so do
the members of its team (docs/design.md#closed-teams). `stored.py` reads snapshots without a node.
"""
