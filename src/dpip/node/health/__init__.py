"""What is wrong with a node. `problems.py` has the one list, and the other modules feed it."""
