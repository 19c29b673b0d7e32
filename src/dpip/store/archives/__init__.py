"""The bytes of packages: cached, uploaded and compiled. Start with `content_store.py`."""
