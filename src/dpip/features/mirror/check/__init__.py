"""Check a home against its index and its disk; backups."""
