from dpip.api import (
    PinnedPackage,
    Resolution,
    ResolutionImpossible,
    download,
    resolve,
)
from dpip.base.errors import DpipError

__version__: str
__all__ = [
    "DpipError",
    "PinnedPackage",
    "Resolution",
    "ResolutionImpossible",
    "download",
    "resolve",
]
