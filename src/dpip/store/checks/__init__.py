"""Finds damage in a home, and repairs what it can: at a start, and for `dpip store verify`."""
