"""Mirroring: the rules that select packages, the sync, and checks."""
