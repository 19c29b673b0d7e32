"""The bytes of packages: cached, uploaded and prepared. Start with `content_store.py`.

`uploads.py` keeps uploaded files out of the cache's reach. Cached archives may be kept as recipes
and shared chunks (`ipfs/disk/archives.py`). `Limit` in `content_store.py` says what the size limit
spares.
"""
