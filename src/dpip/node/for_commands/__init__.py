"""Jobs that commands ask for through the admin API, and that need several parts of the node."""
