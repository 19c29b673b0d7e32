"""Readers and writers for requirements.txt, pyproject.toml, pylock.toml and JSON."""
