"""Mirroring: the rules that select packages, the sync, and checks.

1. `mirror.py` reads `mirror.toml` (`rules/config.py`).
2. `sync/plan.py` finds out what has changed, `sync/due.py` decides what has to be looked at, and
   `sync/queue.py` remembers it.
3. `sync/sync.py` stores each due page as the rules filter it, and then its files. It runs in the
   node, which `sync_node.py` starts if necessary.
4. Around that, `syncing.py` resolves the dependencies, looks for `gaps.py` and publishes the
   result, in the command.

`layer.py` and `operations.py` are its parts in a running node.
"""
