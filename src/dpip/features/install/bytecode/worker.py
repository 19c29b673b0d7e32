"""A script that compiles Python sources to bytecode on request. `workers.py` starts it.

The user's Python runs this text with `-c`, so it must work on 3.8, and imports nothing of dpip.
`workers.py` appends the call of `main`.

Requests arrive on stdin and answers go to stdout, both in the format of `marshal`. A request has
the arguments of `compile_sources`. The answer is `("done", result)`, or `("OSError", (errno,
message))`. Any other error ends the process.
"""

from __future__ import annotations

import gc
import importlib.util
import marshal
import sys
import warnings


def compile_sources(paths: list[str], name: str) -> list[bytes]:
    """Return the contents of a .pyc file for each source; b"" for a source that has an error.

    `name` is written into the bytecode as the path of each source. `bytecode.py` replaces it later.
    """
    return [_compiled(path, name) for path in paths]


def _compiled(path: str, name: str) -> bytes:
    with open(path, "rb") as file:  # noqa: PTH123 - importing `pathlib` would slow the start
        source = file.read()
    try:
        code = compile(source, name, "exec", dont_inherit=True)
    except MemoryError:
        raise
    except Exception:  # noqa: BLE001 - pip passes over any error in a source
        return b""
    # The flags say that the header has a hash, and that Python is to check it (PEP 552).
    header = importlib.util.MAGIC_NUMBER + b"\3\0\0\0" + importlib.util.source_hash(source)
    return header + marshal.dumps(code)


def _answer(paths: list[str], name: str) -> tuple[str, list[bytes] | tuple[int | None, str]]:
    try:
        return "done", compile_sources(paths, name)
    except OSError as error:
        return "OSError", (error.errno, error.strerror or str(error))


def main() -> None:
    """Answer requests until there are no more."""
    warnings.simplefilter("ignore")
    gc.disable()
    requests = sys.stdin.buffer
    # With PYTHONUNBUFFERED, a signal could make `sys.stdout.buffer` write only a part of an answer.
    answers = open(sys.stdout.fileno(), "wb", closefd=False)  # noqa: SIM115
    while requests.peek():  # type: ignore[union-attr]
        # dpip may run in another Python, and every Python reads version 2 of the format.
        marshal.dump(_answer(*marshal.load(requests)), answers, 2)
        answers.flush()
