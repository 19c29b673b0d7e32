"""A command's side of the node: finding it, starting it, and asking it.

`on_demand.py` decides whether a command uses the running node or replaces it, by who else uses it
(`users.py`) and by its code (`outdated.py`). `control.py` starts and stops it, with the variables
of `node_environment.py`, and `link.py` restarts one that ends during a command.

`queries.py`, `options.py` and `problems.py` ask it. `changes.py` makes a change of the state,
through the node if one is running, and `servers.py` says when that has not reached a whole team.
"""
