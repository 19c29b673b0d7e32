"""Step 3: gets the files of plans into the store, and says which of them cannot be had.

`fetch.py` plans and downloads in turns, through the node (`node_view.py`, `node_client.py`). For
`--check`, `check.py` plans from what is stored. Either way, each plan's files get the same check.

`protection.py` protects the files from the size limit, and `cooldown.py` lets locked files pass the
rule against new releases. `seeds.py` adds pip, setuptools and wheel, which new environments need.
"""
