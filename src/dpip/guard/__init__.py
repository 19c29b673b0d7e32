"""Protection against bad releases: cooldown, blocks, alarms, and audits with local data."""
