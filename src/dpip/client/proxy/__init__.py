"""The proxy through which package tools reach the node. Start with `proxy.py`."""
