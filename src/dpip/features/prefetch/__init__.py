"""`dpip prefetch`: fetch what projects need, so that they install offline.

`projects.py` finds and reads the projects, `planner.py` chooses their files, and `fetch.py` gets
them through the node. The choice is the tool's, on every machine of a platform (`tool_indexes.py`,
`platforms.py`, decision 56). Git dependencies are in `repositories.py` (decision 57). `seeds.py`
adds what tools fetch for a new environment.

For the settings of tox and the like, `unread.py` only warns. `recording.py` runs such a program,
and `additions.py` keeps what it has fetched (decision 68).

`readiness.py` says whether a project installs offline, by resolving it with `stored_packages.py`.
With `--build`, `trial_install.py` tries it with the real tool.
"""
