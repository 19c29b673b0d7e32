"""Step 3: gets the files of plans into the store, and says which of them cannot be had.

`fetch.py` plans and downloads in turns, through the node (`node_view.py`, `node_client.py`). For
`--check`, `check.py` does without both. Either way, the files of each plan get the same check.

`kept.py` spares them from the size limit, and `seeds.py` adds what new environments need.
"""
