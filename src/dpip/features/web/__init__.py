"""The web page of a node. Only `site.py` is imported before the first visit."""
