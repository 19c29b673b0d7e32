"""What differs between Linux, macOS and Windows.

Other packages call these functions instead of asking which system they run on. This package imports
nothing else of dpip except `backoff`. It reports failures as OSError, or for `databases.py` as
sqlite3.Error and two errors of its own.
"""
