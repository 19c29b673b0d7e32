"""Applies the rules to copies outside the node: in environments, and in the caches of tools."""
