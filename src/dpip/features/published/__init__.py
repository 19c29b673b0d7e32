"""Publish indexes under IPNS names, and subscribe to them.

`tree.py` has the layout of an index, and `project_page.py` reads a page of anybody's.
`own_index.py` and `publish.py` publish a home's packages, and `following/` uses the indexes of
others. `keep.py` says what a follower keeps for them, and `kubo.py` what an IPFS daemon holds. The
gateway itself is `ipfs/gateway/dispatch.py`.
"""
