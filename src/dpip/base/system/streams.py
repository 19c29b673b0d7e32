"""Standard output and standard error."""

import io
import os
import sys


def use_utf8() -> None:
    """Write UTF-8 on Windows, unless PYTHONIOENCODING asks for something else.

    Into a file or a pipe, Python would write in a code page that lacks most letters. Elsewhere,
    a locale with ASCII gets other letters as escapes, in place of a crash.
    """
    if isinstance(sys.stdout, io.TextIOWrapper) and sys.stdout.encoding == "ascii":
        sys.stdout.reconfigure(errors="backslashreplace")
    if os.name != "nt" or os.environ.get("PYTHONIOENCODING"):
        return
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(encoding="utf-8", errors="backslashreplace")
