"""`dpip store verify`: the scan for damage (`store/scan.py`), and comparisons with upstream.

It belongs to the mirror because what a home ought to have depends on the rules of its mirror.
"""
