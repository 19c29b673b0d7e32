"""Applies the rules to copies outside the node: in environments, and in uv's cache."""
