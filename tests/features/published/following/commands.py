"""Commands in a home that publishes or follows an index."""

from __future__ import annotations

import contextlib
import io
import json
import os
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any
from unittest import mock

from tests.lib.nodes import node

from dpip.__main__ import main


def run(home: Path, *argv: str, code: int = 0) -> str:
    with (
        mock.patch.dict(os.environ, DPIP_HOME=str(home)),
        contextlib.redirect_stdout(io.StringIO()) as output,
    ):
        assert main(list(argv)) == code
    return output.getvalue()


def ask(home: Path, *argv: str, code: int = 0) -> Any:
    return json.loads(run(home, *argv, "--json", code=code))


def sync(home: Path) -> Any:
    """Sync a mirror. The command would start a node as a process, which takes much longer."""
    with node(home):
        return ask(home, "mirror", "sync")


def get(url: str) -> bytes:
    with urllib.request.urlopen(url, timeout=60) as response:
        return bytes(response.read())


def follow(home: Path, *argv: str) -> None:
    run(home, "index", "use", *argv)
    assert ask(home, "index", "refresh", "--wait")[0]["root"]
