"""Decides which environment variables a node starts with.

The node outlives the command that starts it, and its variables decide which index it asks, and
how. Each reason for a start has one function here. An *automatic* node (see `on_demand.py`) also
gets digests of the variables, which it copies into its record. They mark it as automatic, and later
commands compare them with their own.
"""

from __future__ import annotations

import json
import os
from hashlib import sha256
from typing import TYPE_CHECKING

from dpip.base.pip.variables import (
    INHERITED_VARIABLES,
    user_environment,
    with_absolute_paths,
    without_network_variables,
)
from dpip.ipc.process import (
    STARTED_WITH,
)
from dpip.settings import (
    COMMAND_ONLY_SETTINGS,
    ENVIRONMENT_PREFIX,
    SELECT_PACKAGES,
    names,
)

if TYPE_CHECKING:
    from collections.abc import Mapping


SETTINGS_WITHOUT_RESTART = frozenset(
    {"home", "port", "name", "log_level", "cache_extra_indexes", *COMMAND_ONLY_SETTINGS}
)
"""Settings that do not change what the node serves, and to whom."""
_CONFIG_PATH_VARIABLES = (
    "HOME",
    "APPDATA",
    "XDG_CONFIG_HOME",
    "XDG_CONFIG_DIRS",
    "PIP_CONFIG_FILE",
    "NETRC",
)
"""Variables that say where the user's own configuration files are."""


def for_command(environ: Mapping[str, str], of_setup: Mapping[str, str]) -> dict[str, str]:
    """Return the variables of an automatic node, for a command that has `environ`.

    They lack PIP_INDEX_URL and the like. `of_setup` are those that `dpip setup` has saved.
    """
    return {**user_environment(environ), **of_setup, **_mark(environ)}


def with_all_variables(environ: Mapping[str, str]) -> dict[str, str]:
    """Return the variables of an automatic node that has the same index as the command's pip."""
    return {**environ, **_mark(environ)}


def for_setup(environ: Mapping[str, str]) -> dict[str, str]:
    """Return the variables of the node that `dpip setup` starts: only saved settings count."""
    of_settings = {ENVIRONMENT_PREFIX + name.upper() for name in SELECT_PACKAGES}
    return {name: value for name, value in environ.items() if name not in of_settings}


def for_restart(
    earlier: Mapping[str, str],
    network: Mapping[str, str] | None,
    *,
    serves_plain_tools: bool,
    serves_others: bool,
) -> dict[str, str]:
    """Return the variables for a node that replaces one which had the `earlier` ones.

    `network` replaces its network variables, such as HTTPS_PROXY, unless it is None.
    """
    is_automatic = STARTED_WITH in earlier
    environ = dict(earlier)
    if network is not None:
        # Give an automatic node only the variables whose digests it records. Any other, such as
        # PIP_TRUSTED_HOST, would silently apply to later commands too. The exception is a node
        # after `dpip setup`, which gets all network variables.
        gets_all = serves_plain_tools or not is_automatic
        environ = without_network_variables(earlier)
        environ.update(network if gets_all else user_environment(network))
    if not is_automatic:
        return environ
    if serves_others:
        # DPIP_COOLDOWN=0 was for one install, and no later one could take it back.
        environ = {name: environ[name] for name in environ if name not in _setting_variables()}
    return environ | _mark(environ)


def _mark(environ: Mapping[str, str]) -> dict[str, str]:
    return {STARTED_WITH: json.dumps(variable_digests(environ))}


def variable_digests(environ: Mapping[str, str]) -> dict[str, str]:
    """Return digests of the variables that change what a node serves; values may hold secrets."""
    # SSL_CERT_FILE=ca.pem names another file in another folder, and must have another digest.
    environ = with_absolute_paths(user_environment(environ))
    return {
        name: sha256(os.fsencode(environ[name])).hexdigest()
        for name in (*_setting_variables(), *INHERITED_VARIABLES, *_CONFIG_PATH_VARIABLES)
        if environ.get(name)
    }


def _setting_variables() -> list[str]:
    relevant = (name for name in names() if name not in SETTINGS_WITHOUT_RESTART)
    return [ENVIRONMENT_PREFIX + name.upper() for name in relevant]
