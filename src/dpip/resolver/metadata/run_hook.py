"""The start of the process in which a build backend runs. A script: it imports nothing of dpip.

    python -I -S run_hook.py PARENT_PID SITE_PACKAGES SCRIPT ARGUMENTS…

`SCRIPT` is the program of pyproject-hooks. Before it runs, this makes the build requirements
importable, and sees to it that the build ends when dpip is killed.
"""

import os
import runpy
import site
import sys
import threading
import time


def _exit_with_parent(parent_pid: int) -> None:
    while os.getppid() == parent_pid:
        time.sleep(1)
    os._exit(1)


def main() -> None:
    """Run the script that the arguments name."""
    own_path, parent_pid, site_packages, *sys.argv = sys.argv
    # Without isolation, Python has put this folder first, where it could hide a backend's module.
    own_folder = os.path.dirname(os.path.realpath(own_path))  # noqa: PTH120 - pathlib is slow
    sys.path[:] = [entry for entry in sys.path if os.path.realpath(entry) != own_folder]
    if os.name != "nt":  # there, the parent may be a launcher, and its ID outlives it
        threading.Thread(target=_exit_with_parent, args=[int(parent_pid)], daemon=True).start()
    # Unlike PYTHONPATH, this also runs `.pth` files, which setuptools needs for distutils.
    site.addsitedir(site_packages)
    try:
        runpy.run_path(sys.argv[0], run_name="__main__")
    except SystemExit as exited:
        # Some setup.py files print why they refuse to build, and then exit with 0.
        sys.exit(exited.code or 1)


if __name__ == "__main__":
    main()
