"""`/upstream/`: the node in the place of a host, for tools that keep their own index.

`relay.py` passes a request on to the host that the tool has named. The node's own index answers
instead only where a rule of the user's demands it (`host_paths.py`), and snapshots only if the host
cannot be reached (`snapshot_fallback.py`). Plain uv gets the links of `host_links.py`.

A host's JSON API is not a page: it is passed on, and never stored. The node answers it only to
tools that write lock files, because it knows no vulnerabilities (`json_api.py`).
"""
