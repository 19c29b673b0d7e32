"""hatch. It has no `programs` here: it starts pip or uv, and so is treated like any script.

https://hatch.pypa.io/latest/how-to/environment/select-installer/
"""

from dpip.tools.model import Tool


class _Hatch(Tool):
    name = "hatch"
    needs_dpip_run = True


HATCH = _Hatch()
