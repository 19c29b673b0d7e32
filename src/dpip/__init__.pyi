from dpip.api import (
    NodeAddress,
    PinnedPackage,
    Resolution,
    ResolutionImpossible,
    download,
    resolve,
    running_node,
)
from dpip.base.errors import DpipError

__version__: str
__all__ = [
    "DpipError",
    "NodeAddress",
    "PinnedPackage",
    "Resolution",
    "ResolutionImpossible",
    "download",
    "resolve",
    "running_node",
]
