"""The web page of a node. Only `service.py` is imported before the first visit."""
