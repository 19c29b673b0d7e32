"""dpip: pip over a network of peers.

The names in `__all__` are its Python API. They are in `api.py`, which is imported when one of them
is first used, because every command imports this module. Type checkers read `__init__.pyi`.
"""

__version__ = "0.1.0"
__all__ = [
    "DpipError",
    "PinnedPackage",
    "Resolution",
    "ResolutionImpossible",
    "download",
    "resolve",
]


def __getattr__(name: str) -> object:
    if name not in __all__:
        raise AttributeError(f"module 'dpip' has no attribute {name!r}")
    from importlib import import_module  # noqa: PLC0415 - slow

    return getattr(import_module("dpip.api"), name)


def __dir__() -> list[str]:
    return [*globals(), *__all__]
