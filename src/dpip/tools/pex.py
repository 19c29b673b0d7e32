"""pex. It asks through pip, and so has pip's User-Agent."""

from dpip.tools.model import Tool


class _Pex(Tool):
    name = "pex"
    manual = "https://docs.pex-tool.org/"
    programs = ("pex",)


PEX = _Pex()
