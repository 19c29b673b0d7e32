"""What the command of a package tool names: its files, hashes, indexes, settings and caches."""
