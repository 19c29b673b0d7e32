"""Project pages: from the catalog, an index, or uploads.

`cache.py` returns a page. If `freshness.py` says that the stored one will not do, one request goes
out for all waiting clients: to the team server or the index (`nearest.py`). A new page is stored as
one value, under the name of its sender (`store/catalog/senders.py`). `quarantines.py` notices when
an index begins or ends a quarantine.
"""
