"""Entry point of a packed executable: starts the program in its virtual environment.

Modules in an archive are compiled again at every start, so this one is short and imports little;
`install.py` is loaded by the first start only.
"""

import os
import sys
import zlib

from .places import COMMAND, cache, environment_path, is_complete


def main(archive: str, key: str, sees_packages: bool) -> int:
    """Run the packed program, and return an exit code. `key` identifies the archive's contents.

    If the program `sees_packages` of this Python, it needs an environment for each virtual one.
    """
    if sees_packages:
        key += f"{zlib.crc32(os.fsencode(sys.prefix)):08x}"
    try:
        environment = environment_path(os.path.join(cache(), "packs"), key)
        if not is_complete(environment):
            from . import install

            environment = install.prepare(archive, environment, key)
        return _run(environment) if environment else 1
    except KeyboardInterrupt:
        return 130


def _run(environment: str) -> int:
    try:
        with open(os.path.join(environment, COMMAND), encoding="utf-8") as file:
            first, *script = (os.path.join(environment, line) for line in file.read().split("\n"))
        # VIRTUAL_ENV stays as it is: tools such as poetry look there for the user's environment.
        path = os.environ.get("PATH") or os.defpath
        os.environ["PATH"] = os.path.dirname(first) + os.pathsep + path
        options = _interpreter_options() if script else []
        return _become([first, *options, *script, *sys.argv[1:]], is_python=bool(script))
    except OSError as error:
        sys.stderr.write(
            f"error: cannot start the program in {environment}: {error.strerror}\n"
            "hint: delete this directory, or choose another one with DPIP_CACHE_DIR\n"
        )
        return 1


def _interpreter_options() -> "list[str]":
    """Return the options before the archive, as in `python -u app.pyz`. Needs Python 3.10."""
    original: list[str] = getattr(sys, "orig_argv", [])
    count = len(sys.argv)
    return original[1:-count] if original[-count:] == sys.argv else []


def _become(command: "list[str]", *, is_python: bool) -> int:
    """Replace this process. Windows cannot do that: there, wait and return the exit code."""
    if os.name == "nt":
        import signal
        import subprocess

        # The console sends Ctrl-C to the program too. SIG_IGN would be inherited.
        signal.signal(signal.SIGINT, lambda *_: None)
        code = subprocess.call(command)
        return code - 2**32 if code >= 2**31 else code
    if sys.platform != "win32" and not is_python:
        import signal

        # Python ignores these signals, and other programs would inherit that.
        signal.signal(signal.SIGPIPE, signal.SIG_DFL)
        signal.signal(signal.SIGXFSZ, signal.SIG_DFL)
    return os.execv(command[0], command)
