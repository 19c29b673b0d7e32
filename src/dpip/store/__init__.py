"""What a home keeps: its two databases, the archives, backups and upgrades."""
