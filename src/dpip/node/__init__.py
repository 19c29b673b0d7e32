"""The node: a server for package tools, which relays their requests and keeps the answers.

ARCHITECTURE.md has the ways of a page and of a file. These are the other subjects:

- Background tasks and the shutdown: `lifecycle.py`, `supervisor.py`. The known problems, and so
  whether a node is ready: `problems.py`.
- Private packages: `access/private_packages.py`, and `access/decoys.py` for how their names look
  unknown to strangers. In a project's lock file: `private_index.py`.
- A team with several servers: `team_database.py` for its rules, `pin_follower.py` for its pins and
  snapshots, `bucket_pages.py` for outages of upstream, and `forgotten_database.py`.
- Lost uploads and damaged files: `losses.py`.
- The size limit of the store: `maintenance/default_limit.py`.
- Why a command has failed: `monitoring/refusals.py`.
"""
