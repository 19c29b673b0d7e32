"""`python -P` for every Python: runs `-m MODULE` or `-c CODE` without the current directory.

Plain `python -m pip` would run a `pip.py` in a repository that the user has only cloned. The option
`-P` needs Python 3.11, and PYTHONSAFEPATH would also reach build backends. So the user's Python
runs this file as a script, which therefore imports nothing of dpip.
"""

import sys


def with_safe_path(python: object, *arguments: object) -> "list[str]":
    """Return the command for a Python with these arguments, which start with `-m` or `-c`."""
    options = []
    if sys.dont_write_bytecode and not sys.flags.dont_write_bytecode:
        # Root runs a user's installation (see `dpip/__main__.py`), and no child inherits that.
        options.append("-B")
    return [str(python), *options, __file__, *map(str, arguments)]


if __name__ == "__main__":
    if not getattr(sys.flags, "safe_path", False):
        del sys.path[0]
    option, target = sys.argv[1:3]
    del sys.argv[1:3]
    if option == "-c":
        exec(target, {})
    else:
        import os
        import runpy

        if sys.path[0] == os.getcwd():
            # This entry is from PYTHONPATH, but pip removes it, taking it for the one that -m adds.
            sys.path.insert(0, sys.path[0])
        runpy.run_module(target, run_name="__main__", alter_sys=True)
