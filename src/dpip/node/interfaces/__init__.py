"""The base classes that features implement. `node/extensions.py` lists all that they can add."""
