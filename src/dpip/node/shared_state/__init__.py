"""A node whose state other machines change too.

One of several servers of a team follows the rules in their database (`team_database.py`) and their
pins and snapshots (`pin_follower.py`). `shared_home.py` follows a home on a network file system.
"""
