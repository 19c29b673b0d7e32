"""The code inside a packed executable, which creates a virtual environment at the first start.

These modules are copied into each archive, so they use only each other and the standard library of
Python 3.9. `dpip install` and isolated builds use `wheel_install.py` too.
"""
