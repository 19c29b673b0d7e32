"""What runs in a command: the proxy for package tools, starting the node, and the setup.

`run/` is where a command begins. It reads the tool's `command/`, starts the node with `control.py`,
and puts the `proxy/` between the two. `setup/` is for tools that run without dpip, `environments/`
for the place where packages go, and `git/` for dependencies in repositories.

`changes.py` makes a change of the state, through the node if one is running. `node_link.py`
restarts a node that ends during a command, and `node_users.py` knows which commands use it.
"""
