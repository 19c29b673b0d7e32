"""Snapshots: the packages of a project in one file, for a machine without a network."""
