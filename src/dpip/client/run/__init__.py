"""Runs a package tool through the node, or says why not. Start with `tool_run.py`."""
