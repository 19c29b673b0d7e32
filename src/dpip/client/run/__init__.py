"""Runs a package tool through the node, or says why not. Start with `tool_run.py`.

1. `cli/main.py` passes pip's commands to `cli/commands/pip.py`. Like `dpip run`, that calls
   `tool_run.py`. `without_node.py` decides whether a tool that would miss the node gets a warning
   or is refused.
2. `tool_environment.py` starts a node if none is running. The tool keeps its index, so that lock
   files do not change.
3. For `install` and `download`, dpip first tries to be that tool itself (`features/install/`), and
   sends pip's requests straight to the node (`proxy/direct.py`). Any other program, such as pip or
   a build, gets a proxy, which starts only then (`node_session.py`).
4. Either way, the node gets the same requests for an index, and relays them to the host that the
   tool has named (`node/relay/relay.py`).
5. If the tool has failed, `failure.py` asks the node why.

`temporary_home.py` is for `--no-cache-dir`, with which an install may need no node at all.
"""
