"""The index that the user's pip asks, and its default, PyPI. dpip itself contains no index URL.

pip may be configured to use the node, by `dpip setup` or by hand. A node that followed that would
ask itself, so `pip_index` finds the index that pip had before.
"""

from __future__ import annotations

import contextlib
import os
import re
import sys
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import urlsplit

from dpip.base.errors import DpipError
from dpip.base.http.own_urls import OwnUrls
from dpip.base.http.urls import index_root
from dpip.base.pip.config import connection_settings, pip_settings, settings_on
from dpip.base.pip.output_cache import cached_output
from dpip.base.pip.program import PipMissing, environment_python, last_line, run_pip, run_python

if TYPE_CHECKING:
    from collections.abc import Mapping

    from dpip.base.http.connection_settings import ConnectionSettings


_PUBLIC = """
try:
    from pip._internal.models.index import PyPI
    print()
    print(PyPI.simple_url, PyPI.file_storage_domain)
except (ImportError, AttributeError):
    print("\\nunknown")
"""
"""Does not fail if pip has changed this private module, so that this result is cached too.

See https://github.com/pypa/pip/blob/main/src/pip/_internal/models/index.py
"""


class PublicIndex(NamedTuple):
    """pip's default index: its URL, and the host of its files."""

    url: str
    files: str


def public_index(python: Path | None = None) -> PublicIndex:
    """Return the index that pip uses without any configuration.

    Only a private module of pip names the host of the files. If the pip of `python` lacks it,
    dpip's own pip is asked. Raises PipMissing if both do; `public_index_url` works even then.
    """
    arguments = ("-c", _PUBLIC)
    for candidate in (python or environment_python(), Path(sys.executable)):
        ask = partial(run_python, [candidate, *arguments], os.environ)
        # No variable changes this answer, so commands with other variables share it.
        with contextlib.suppress(PipMissing):
            words = last_line(cached_output(candidate, arguments, {}, ask)).split()
            if len(words) == len(PublicIndex._fields):
                return PublicIndex(*words)
    raise PipMissing(
        "this version of pip does not tell dpip where PyPI has its files",
        hint="upgrade dpip, or install an earlier pip in dpip's environment",
    )


def public_index_url(python: Path | None = None) -> str:
    """Return the URL of `public_index`, if necessary from pip's help. Raises PipMissing."""
    python = python or environment_python()
    with contextlib.suppress(PipMissing):
        return public_index(python).url

    def ask() -> str:
        # The help shows a configured index as the default, so all configuration is turned off.
        environ = {name: value for name, value in os.environ.items() if not name.startswith("PIP_")}
        environ["PIP_CONFIG_FILE"] = os.devnull
        text = run_pip(python, "install", "--help", environ=environ)
        if default := re.search(r"--index-url.*\(default:? (https://[^\s)]+)\)", text):
            return default[1]
        raise PipMissing("pip does not name its default index", hint="upgrade dpip")

    return cached_output(python, ["default index"], {}, ask)


def is_public_index(url: str) -> bool:
    """Return whether a URL is that of `public_index`; False if pip cannot be asked."""
    root = index_root(url)
    try:
        return root is not None and root == index_root(public_index_url())
    except DpipError:
        return False


def is_at_public_index(url: str) -> bool:
    """Return whether a URL is on the host with PyPI's pages; False if pip cannot be asked."""
    try:
        return urlsplit(url).hostname == urlsplit(public_index_url()).hostname
    except (DpipError, ValueError):
        return False


def is_open_to_anybody(url: str) -> bool:
    """Return whether a URL is at PyPI, at TestPyPI below it, or at their old names."""
    try:
        host = f".{urlsplit(url).hostname}".rstrip(".")
        public = urlsplit(public_index_url()).hostname
    except (DpipError, ValueError):
        return False
    return host.endswith((f".{public}", ".python.org", ".pypi.io"))


class PipIndexes(NamedTuple):
    """Where to look for packages, and how to connect."""

    index_url: str
    connection: ConnectionSettings


def pip_indexes(own_url: str, environ: Mapping[str, str] = os.environ) -> PipIndexes:
    """Return `pip_index`, else the public index, and how pip connects."""
    url = pip_index(own_url, environ) or public_index_url(environment_python(environ))
    return PipIndexes(url, connection_settings(environ))


def pip_index(
    own_url: str,
    environ: Mapping[str, str],
    *,
    undo_setup: bool = False,
    environment: Path | None = None,
) -> str | None:
    """Return the index that `pip install` uses without dpip, with credentials; None if default.

    Every command gets it from here. The node at `own_url` must not become its own upstream, so if
    pip names it, this is the index that pip had before. With `undo_setup`, that holds for any node
    that `dpip setup` has named, such as that of a deleted home.
    """
    named, is_node = environ.get("PIP_INDEX_URL"), OwnUrls(own_url).is_node
    if named and not is_node(named):
        return named
    # If the variable names the node, the files decide. pip must not see it, or it would win again.
    environ = {name: value for name, value in environ.items() if name != "PIP_INDEX_URL"}
    index_url = settings_on(["index-url"], environ, environment).get("index-url")
    if index_url and (undo_setup or is_node(index_url)):
        before = pip_settings(environ, before_setup=True, environment=environment)
        index_url = before.get("index-url")
    if index_url is None or is_node(index_url):
        # If the user has written the node's URL by hand, nothing says what was there before.
        return None
    return index_url
