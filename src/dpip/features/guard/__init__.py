"""Protection against bad releases: cooldown, blocks, malware feeds and alarms."""
