"""Searches for a solution, and explains why there is none. Does no I/O."""
