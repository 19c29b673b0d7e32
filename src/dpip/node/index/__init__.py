"""The node's own index: where each project comes from, and which files its page lists.

`index.py` knows the source of each name. `pages.py` gets a page from there and runs the filters,
such as `deleted_files.py`. `private_index.py` is the index that a project's lock file can name.
"""
