"""PubGrub solver. Packages and versions are numbers here; it knows nothing of indexes."""
