"""Files that users and other programs own too: outputs, caches, configuration and tar archives.

What differs between operating systems, such as permissions, is in `base/system/files.py`.
"""
