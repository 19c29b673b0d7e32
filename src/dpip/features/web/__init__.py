"""The web page of a node. Only `service.py` is imported before the first visit.

`application.py` has the routes, `views.py` the pages, and `visitors.py` who may see what.
`search.py` is for the search and "Required by", and `readme.py` renders descriptions.
"""
