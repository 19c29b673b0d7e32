"""Private packages: uploads, their tokens, imports from other indexes, and routes.

`uploads.py` accepts a file, and `packages.py` keeps the tables. `importing.py` copies projects from
another index, and `public_names.py` is about names that upstream has too. `recovery.py` finds the
uploads again after `state.db` was lost. `yanks.py` says who may yank a release.
"""
