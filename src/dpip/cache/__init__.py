"""A cached index: when to ask for its pages, and how its files are downloaded.

`outages.py` knows whether a host answers, and lets the node of a closed machine do without hosts.
"""
