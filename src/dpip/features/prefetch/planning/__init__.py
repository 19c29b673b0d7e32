"""Step 2: from an `InstallTask` to a `Plan`, the files that pip, uv, poetry or pdm would install.

`planner.py` is the way in, and `plan.py` has the result. A plan is the sum of smaller ones: for
locked packages (`locked.py`), requirements (`solving.py`), git dependencies (`repositories.py`),
builds, and what real runs have fetched (`from_recordings.py`).

All of them look at indexes through one `IndexView`. That shows only what the home has stored, or
else asks the node (`fetching/node_view.py`). So `dpip prefetch` and its `--check` choose by the
same code. Where a function returns a result or a `str`, the text says why there is no result.
"""
