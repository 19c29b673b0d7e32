"""What runs in a command: the proxy for package tools, starting the node, and the setup.

`run/` is where a command begins. It reads the tool's `command/`, starts the node with `node/`,
and puts the `proxy/` between the two. `setup/` is for tools that run without dpip, `environments/`
for the place where packages go, and `git/` for dependencies in repositories.
"""
