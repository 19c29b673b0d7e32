"""Runs a package tool through the node, or says why not. Start with `tool_run.py`.

1. `cli/main.py` passes pip's commands to `cli/commands/pip.py`. Like `dpip run`, that calls
   `tool_run.py`. `without_node.py` decides whether a tool that would miss the node gets a warning
   or is refused.
2. `tool_environment.py` starts a node if none is running, and the command's own proxy. The tool
   keeps its index, so that lock files do not change.
3. For `install` and `download`, dpip first tries to be that tool itself (`features/install/`). It
   sends pip's requests to the same proxy, so the following steps are the same.
4. The proxy sends requests for an index to the node, which relays them to the host that the tool
   has named (`node/relay/relay.py`).
5. If the tool has failed, `failure.py` asks the node why.

`temporary_home.py` is for `--no-cache-dir`.
"""
