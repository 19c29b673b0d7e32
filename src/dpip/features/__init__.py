"""What dpip does beyond caching. Each folder has its own commands, routes, tasks and queries.

The core and the libraries import none of them. Only `compose.py`, the table of commands and the
Python API name them.
"""

DATABASE_DRIVER = "dpip.features.servers.driver"
"""What each entry point passes to `settings.register_driver`."""
