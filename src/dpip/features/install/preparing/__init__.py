"""Unpacks and compiles wheels in a staging folder, before the environment is touched.

`preparing.py` has `trees.py` do that for each wheel as soon as it has arrived. `reuse.py` caches
the result, a *prepared wheel*, for later installs (docs/design.md#prepared-wheels).
"""
