"""Finds the environment that a `.venv` stands for. It may be a file with a path (PEP 832).

A cached `dpip resolve` imports this, so it does without `pathlib`.
https://peps.python.org/pep-0832/
"""

import os

VENV = ".venv"
_LONGEST_PATH = 4096


def venv_in(folder: "str | os.PathLike[str]", name: str = VENV) -> str:
    """Return the path of a folder's `.venv`, or if that is a file, the absolute path in it.

    The result may not exist. As in uv, a relative path starts at the folder of the file, and only
    the final line break is no part of it. A file that holds no path is returned itself.
    """
    path = os.path.join(folder, name)
    if not os.path.isfile(path):
        return path
    try:
        with open(path, "rb") as file:
            named = file.read(_LONGEST_PATH).decode().removesuffix("\n").removesuffix("\r")
    except (OSError, ValueError):
        return path
    if not named or not named.isprintable():
        return path
    if os.path.islink(path):
        path = os.path.realpath(path)
    return os.path.abspath(os.path.join(os.path.dirname(path), named))
