"""Runs the user's pip: for a whole command (`with_pip.py`), or only to build wheels (`builds.py`).

Both start it through `pip_hooks.py`.
"""
