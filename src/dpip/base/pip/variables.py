"""Which environment variables a node gets from the command that starts it.

A node outlives that command, and serves other shells. `user_environment` separates what holds for
the user from what holds for one command, such as its PIP_INDEX_URL.
"""

from __future__ import annotations

import os
import re
from typing import TYPE_CHECKING

from dpip.base.pip.program import CONFIGURED_PYTHON
from dpip.base.system.places import expand_home

if TYPE_CHECKING:
    from collections.abc import Mapping

_PROXIES = ("HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "NO_PROXY")
INHERITED_VARIABLES = (
    *_PROXIES, *map(str.lower, _PROXIES), "PIP_PROXY",
    "PIP_CERT", "SSL_CERT_FILE", "SSL_CERT_DIR", "REQUESTS_CA_BUNDLE",
)  # fmt: skip
"""The network variables that even an automatic node gets from the command that starts it.

Without them, some machines reach no index at all.
"""
_NETWORK_VARIABLE = re.compile(
    r"(?ai)[a-z]\w*_proxy|SSL_CERT_(FILE|DIR)|REQUESTS_CA_BUNDLE|PIP_(\w*CERT|TRUSTED_HOST)"
)
_FILES = frozenset(
    {"PIP_CONFIG_FILE", "PIP_CERT", "PIP_CLIENT_CERT", "NETRC"}
    | {"SSL_CERT_FILE", "REQUESTS_CA_BUNDLE"}
)
"""Variables that name a file."""
_OF_ONE_COMMAND = (
    "PIP_",
    "UV_",
    "POETRY_",
    "PDM_",
    "VIRTUAL_ENV",
    "CONDA_PREFIX",
    CONFIGURED_PYTHON,
)
"""Prefixes of the variables that may be set for one command or one shell only."""


def is_network_variable(name: str) -> bool:
    """Return whether a variable says how to connect: by which proxy, with which certificates."""
    return _NETWORK_VARIABLE.fullmatch(name) is not None


def network_variables(environ: Mapping[str, str]) -> dict[str, str]:
    """Return the network variables that are set, with absolute paths."""
    return with_absolute_paths(
        {name: value for name, value in environ.items() if is_network_variable(name)}
    )


def without_network_variables(environ: Mapping[str, str]) -> dict[str, str]:
    """Return all variables but the network variables."""
    return {name: value for name, value in environ.items() if not is_network_variable(name)}


def absolute_path(path: str) -> str:
    """Return a path as it must be spelt in another working directory; "" stays as it is."""
    return path and str(expand_home(path).absolute())


def user_environment(environ: Mapping[str, str]) -> dict[str, str]:
    """Return `environ` without the variables of package tools and of the active environment."""
    return {name: value for name, value in environ.items() if _holds_for_user(name, value)}


def _holds_for_user(name: str, value: str) -> bool:
    if name in INHERITED_VARIABLES:
        # Even PIP_PROXY and PIP_CERT: without them, the node might reach no index at all.
        return True
    if (name, value) == ("PIP_CONFIG_FILE", os.devnull):
        # Without it, the node would read the files that the user has turned off.
        return True
    return not name.startswith(_OF_ONE_COMMAND)


def with_absolute_paths(environ: Mapping[str, str]) -> dict[str, str]:
    """Return `environ` for a node, which has another working directory."""
    return {
        name: absolute_path(value) if name in _FILES and value != os.devnull else value
        for name, value in environ.items()
    }
