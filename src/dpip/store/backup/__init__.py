"""Backups of a home: plain tar files with a manifest.

`manifest.py` describes and verifies such a file, `writing.py` makes one while the node is running,
and `restoring.py` makes a home of it. `file_table.py` keeps their lists of files out of memory.
"""

from dpip.store.backup.manifest import BackupDamaged, BackupFailed, Manifest, is_backup
from dpip.store.backup.restoring import HomeNotEmpty, Restored, restore
from dpip.store.backup.writing import BackupWouldLoseData, backup

__all__ = [
    "BackupDamaged",
    "BackupFailed",
    "BackupWouldLoseData",
    "HomeNotEmpty",
    "Manifest",
    "Restored",
    "backup",
    "is_backup",
    "restore",
]
