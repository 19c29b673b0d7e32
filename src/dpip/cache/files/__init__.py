"""Archives: downloaded, checked, stored and served.

1. `files.py` looks for the archive. If it is not stored, HEAD and small ranges are answered from
   its host: that is how tools read a wheel's metadata, which is then stored in place of the wheel.
2. Otherwise `downloads.py` starts one transfer for all who ask. `file_transfer.py` asks the sources
   in order (`sources.py`), and each continues where the previous one stopped.
3. `partial_download.py` hands the growing file to every client, and holds the last byte back until
   the hash is right (`verification.py`). Then the file is renamed into the store, and enters the
   catalog.

`metadata_files.py` serves their metadata, `origin_backoff.py` spares a host whose file stays wrong,
and `traffic.py` counts the savings. `restricted_files.py` knows which are not for everybody.
"""
