"""Changes the environment: all or nothing, and with pip's result.

`placing.py` removes old versions (`uninstalling.py`), and moves the new ones to where pip would put
them (`destination.py`), in pip's order (`order.py`). The journal of `staging.py` undoes these moves
after an error or a kill (docs/design.md#replacing-packages).
"""
