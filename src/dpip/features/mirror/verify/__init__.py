"""`dpip store verify`: the scan for damage (`store/scan.py`), and the check of a published index.

It belongs to the mirror because a repair has the next sync download again what was lost.
"""
