"""What a home keeps: its two databases, the archives and backups."""
