"""Uses other people's indexes and snapshots beside upstream. Start with `layer.py`."""
