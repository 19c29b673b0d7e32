"""Fetches pages and files from indexes, and caches them."""
