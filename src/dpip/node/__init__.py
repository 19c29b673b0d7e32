"""The node: a server for package tools, which relays their requests and keeps the answers.

The modules at the top put a node together, in this order: `foundation.py`, the `extensions.py` of
features, `core.py`, `application.py` with its `endpoints.py` and `routing.py`, and `lifecycle.py`.
`run.py` runs it. Each folder has one subject:

- `http/`: the HTTP server.
- `access/`: who is asking, and what they may have, above all of private packages.
- `index/`: the node's own index, and what its pages list.
- `relay/`: answers in the place of another host.
- `admin/`: the API through which dpip's commands ask and change the node.
- `for_commands/`: the larger jobs that they ask for.
- `interfaces/`: the base classes that features implement.
- `shared_state/`: a team with several servers, and a home that several machines use.
- `health/`: known problems, such as lost uploads and failing background tasks.
- `monitoring/`: status, metrics, logs, and why a command has failed.
- `maintenance/`: the size limit of the store, and its upkeep.

ARCHITECTURE.md follows a page and a file through these.
"""
