"""Running blocking calls in threads: `workers.py` without an event loop, `storage.py` with one."""
