"""Applies the rules to the pages and files that leave a node."""
