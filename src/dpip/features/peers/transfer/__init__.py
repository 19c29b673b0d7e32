"""The one transfer between peers: files and their deltas, by hash."""
