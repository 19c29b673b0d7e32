"""Feeds of known malware in the OSV format: their records, their download and their copies."""
