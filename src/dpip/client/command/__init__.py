"""Finds the files, hashes, indexes, settings and caches that a package tool's command uses."""
