"""Applies the user's rules, such as blocks and the cooldown, to packages outside dpip's own store.

The node can withhold only what a tool asks it for. This package deals with the rest: packages that
are already installed in an environment, or that pip or uv has in its own cache. Such a package is
called a *copy*. Start with `tool_runs.py`, and then read `copies.py`.
"""
