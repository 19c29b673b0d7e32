"""Runs git (`program.py`), and names the repository of a git dependency (`sources.py`)."""
