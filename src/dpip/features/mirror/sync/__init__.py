"""Sync a mirror with its upstream index."""
