"""Maintenance of the store, in a process of its own."""
