"""The proxy through which package tools reach the node. Start with `routing.py`.

`routing.py` decides which requests go to the node, and `proxy.py` is the port that tools use.
`environment.py` points a tool at the proxy, which lasts as long as the tool's programs
(`process.py`). `server.py` accepts their connections, and `connections.py` sends their requests.
The node proves itself on each connection (`base/http/node_proof.py`). `report.py` collects what the
user is told afterwards.

dpip's own commands send the same requests (`node_requests.py`) without a proxy in between
(`direct.py`). `own_commands.py` sets that up for `resolve`, `pack` and `prefetch`.
"""
