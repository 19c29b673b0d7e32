"""pip. Its configuration is read by `base/pip/config.py`: all of dpip's requests obey that."""

from __future__ import annotations

import re
from itertools import pairwise
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.tools import pip_versions
from dpip.tools.model import CommandLine, Tool, UserAgent, option_values

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping, Sequence

LOCKING_MARK = "pipenv"
"""In the User-Agent of a pip that works for a tool with a lock file."""
_OWN_AGENT = r"pip/(\d{1,4})\.(\d{1,4})\S* \{"
"""The User-Agent of pip itself. Other clients that call themselves pip add no JSON."""

REFRESH_ALL = {"PIP_REFRESH_PACKAGE": ":all:"}
"""The variable with which pip has each page confirmed, as it always did before 26.3."""


class _Pip(Tool):
    name = "pip"
    manual = "https://pip.pypa.io/en/stable/topics/configuration/"

    programs = ("pip", "__pip-runner__", "get-pip")
    timeout_variables = ("PIP_TIMEOUT", "PIP_DEFAULT_TIMEOUT")
    index_variables = ("PIP_INDEX_URL", "PIP_EXTRA_INDEX_URL")
    is_set_up = True
    runs_as_module = True
    takes_pip_options = True
    reads_pip_settings = True

    agents = ("pip",)
    prefers_unyanked_in_installs = True
    # Older versions ask each time by themselves.
    trusts_cached_pages = True
    # https://github.com/pypa/pip/blob/main/src/pip/_internal/network/session.py
    caches_plain_http = False

    lock_name = "pylock.toml"
    lock_patterns = (lock_name, "pylock.*.toml")
    lock_format = "pylock"

    def user_agent(self, header: str) -> UserAgent:
        # `pip lock` does not name itself. It is known by its index, see `node/relay/host_links.py`.
        locks = f'"{LOCKING_MARK}"' in header
        own = re.match(_OWN_AGENT, header)
        version = (int(own[1]), int(own[2])) if own else ()
        return UserAgent(
            self,
            only_installs=not locks,
            keeps_no_lock_file=not locks,
            locks_all_files=locks,
            skips_placeholders=version >= pip_versions.FIRST_WITH_METADATA_IN_JSON,
            has_pip_cache=bool(own),
        )

    def lock_files(self, command: CommandLine) -> list[Path] | None:
        has_report = any(arg.startswith("--report") for arg in command.argv)
        return None if has_report or {"install", "download"}.isdisjoint(command.argv) else []

    def trusted_hosts(self, command: CommandLine) -> list[str]:
        return command.values("--trusted-host")

    def client_certificate(self, command: CommandLine) -> str:
        return next(iter(command.values("--client-cert")), "")

    def has_own_certificates(self, command: CommandLine) -> bool:
        return bool(command.values("--cert"))


PIP = _Pip()


def target_folders(argv: Sequence[str]) -> list[str]:
    """Return the values of `--target` in a command line, however the option is written.

    >>> target_folders(["pip", "install", "-Ut", "libs", "-tvendor", "--target=site"])
    ['site', 'libs', 'vendor']
    """
    folders = list(option_values(argv, "--target", "-t"))
    for arg, following in pairwise((*argv, "")):
        # The letter may follow those of flags, and may have its value attached.
        if match := re.fullmatch(r"-[IqUv]*t(.*)", arg):
            folders.append(match[1] or following)
    return list(dict.fromkeys(filter(None, folders)))


def is_cache_off(arguments: Collection[str] = (), names: Collection[str] = ()) -> bool:
    """Return whether pip's cache is turned off by an argument or by a setting.

    `names` are those of the settings or parsed options that are present. Their values do not
    matter: pip turns its cache off even for `no-cache-dir = no`.
    """
    return "--no-cache-dir" in arguments or "--no-cache" in arguments or "no-cache-dir" in names


def without_cert_option(argv: Sequence[str]) -> tuple[list[str], dict[str, str]]:
    """Return a command of pip without `--cert`, and the variable that means the same.

    With the option, pip would trust only that file, and so not the proxy. As a variable, the file
    can be replaced by one that has both. Other commands are returned as they are.
    https://pip.pypa.io/en/latest/topics/https-certificates/
    """
    first = [Path(arg).stem for arg in argv[:3]]
    # `uv pip` reads no PIP_CERT.
    if {"pip", "pip3"}.isdisjoint(first) or first[0] == "uv":
        return [*argv], {}
    arguments, variables, rest = [], {}, iter(argv)
    for arg in rest:
        name, equals, value = arg.partition("=")
        if name == "--cert" and (value := value if equals else next(rest, "")):
            variables["PIP_CERT"] = value
        else:
            arguments.append(arg)
    return arguments, variables


def is_run_as_module(argv: Sequence[str]) -> bool:
    """Return whether a command is `python -m pip`, as dpip's own commands start it."""
    return tuple(argv[1:3]) == ("-m", "pip")


def may_use_own_pip(program: str) -> bool:
    """Return whether a program, given by its path, may run the pip of its own environment."""
    name = Path(program).name.removesuffix(".exe")
    return re.fullmatch(r"(?:python|pip)[\d.]*|pip-\w+", name) is not None


def pythons_in_variables(arguments: Sequence[str], environ: Mapping[str, str]) -> list[str]:
    """Return what stands for `--python` if these arguments are for pip or for `uv pip`."""
    names = ("UV_PYTHON", "PIP_PYTHON") if "pip" in arguments else ()
    return [environ.get(name, "") for name in names]
