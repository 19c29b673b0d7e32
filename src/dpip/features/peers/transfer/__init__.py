"""The one transfer between peers: files, deltas, metadata files and pages, all by hash."""
