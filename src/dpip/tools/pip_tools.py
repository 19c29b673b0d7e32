"""pip-tools. Its two programs ask through pip, and so have pip's User-Agent."""

from dpip.tools.model import Tool


class _PipCompile(Tool):
    name = "pip-compile"
    manual = "https://pip-tools.readthedocs.io/en/stable/"
    programs = ("pip-compile", "piptools")
    copies_pip_settings = True


class _PipSync(Tool):
    name = "pip-sync"
    manual = _PipCompile.manual
    programs = ("pip-sync",)


PIP_COMPILE, PIP_SYNC = _PipCompile(), _PipSync()
