"""Publish indexes under IPNS names, and subscribe to them."""
