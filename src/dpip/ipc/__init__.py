"""How the processes of one home find and trust each other.

Apart from requests for packages and health checks, a command reaches its node by `/admin/` only:
`admin.py` sends, and `node/admin/application.py` receives. It takes a token that is valid for one
process of the node, and is given to no tool or browser.

A change of `state.db` is a function, as in `features/private/changes.py`. The node runs it, and
applies the result before it answers; without a node, the command runs it itself
(`client/node/changes.py`). So the node polls neither `state.db` nor `config.toml`, unless other
machines share the home (`node/shared_state/shared_home.py`).

Other operations need a node. Each feature lists its own as `admin_handlers`, as in
`features/guard/service.py`. `node/admin/settings.py` applies changed settings; for those that it
cannot apply, `cli/commands/config.py` restarts the node.
"""
