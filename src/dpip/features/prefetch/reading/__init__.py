"""Step 1: from folders and files to an `InstallTask` for each project, Python and platform.

`tasks.py` is the way in, and `needs.py` has the result. `search.py` finds the files, and
`project.py` parses each with `projects.read`. `locks.py` or `requirements.py` turn it into `Needs`,
and `indexes.py` adds its indexes. For the files of tox and the like, `unread.py` only warns.
`scope.py` tells the user's project from the examples below it, and `python_candidates.py` chooses
the Pythons.

The files may be hostile. Their sizes and number are limited, and no code in them runs. Only a file
that the user has named can make this step open a URL (`files.py`).
"""
