"""pex. It asks through pip, and so has pip's User-Agent.

https://docs.pex-tool.org/
"""

from dpip.tools.model import Tool


class _Pex(Tool):
    name = "pex"
    programs = ("pex",)


PEX = _Pex()
