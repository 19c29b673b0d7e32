"""Project pages: from memory, the catalog, an index, or uploads."""
