"""pip. Its configuration is read by `base/pip/config.py`: all of dpip's requests obey that.

https://pip.pypa.io/en/stable/topics/configuration/
"""

from __future__ import annotations

import re
from pathlib import Path
from types import MappingProxyType
from typing import TYPE_CHECKING

from dpip.tools import pip_versions
from dpip.tools.calls import PIP_PROGRAMS, Call, calls_in, calls_of, granted_by_all
from dpip.tools.model import CommandLine, Tool, UserAgent
from dpip.tools.uv_commands import group_of

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

LOCKING_MARK = "pipenv"
"""In the User-Agent of a pip that works for a tool with a lock file."""
_OWN_AGENT = r"pip/(\d{1,4})\.(\d{1,4})\S* \{"
"""The User-Agent of pip itself. Other clients that call themselves pip add no JSON."""
_PIP_TOOLS = ("pip-compile", "pip-sync", "piptools")
_ASKING_AS_PIP = (*PIP_PROGRAMS, *_PIP_TOOLS, "pex")
"""The programs that have pip's User-Agent, and pass options such as `--trusted-host` on to it."""

PIP_FILE_OPTIONS = ("requirement", "constraint", "build-constraint", "requirements-from-script")
PIP_FILE_VARIABLES = ("PIP_REQUIREMENT", "PIP_CONSTRAINT", "PIP_BUILD_CONSTRAINT")
REFRESH_ALL = {"PIP_REFRESH_PACKAGE": ":all:"}
"""The variable with which pip has each page confirmed, as it always did before 26.3."""


class _Pip(Tool):
    name = "pip"

    programs = PIP_PROGRAMS
    timeout_variables = ("PIP_TIMEOUT", "PIP_DEFAULT_TIMEOUT")
    is_set_up = True
    index_switch = MappingProxyType({"PIP_NO_INDEX": "1"})
    reads_pip_settings = True

    agents = ("pip",)

    lock_name = "pylock.toml"
    lock_patterns = (lock_name, "pylock.*.toml")
    lock_format = "pylock"
    may_omit_locked_groups = True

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
            hides_page_errors=bool(own),
            prefers_unyanked_in_installs=True,
            # Older versions ask each time by themselves.
            trusts_cached_pages=True,
            # https://github.com/pypa/pip/blob/main/src/pip/_internal/network/session.py
            caches_only_https=True,
        )

    def lock_files(self, command: CommandLine) -> list[Path] | None:
        call = command.call
        only_installs = call.subcommand in {"install", "download"} and not call.may_have("report")
        return [] if only_installs else None

    def trusted_hosts(self, command: CommandLine) -> list[str]:
        calls = calls_of(command.argv, _ASKING_AS_PIP)
        grants = [call.values("trusted-host") if call.is_certain else [] for call in calls]
        if all(call.is_alone for call in calls):
            # These are one run, such as pip-compile and the pip that gets its `--pip-args`.
            return [host for hosts in grants for host in hosts]
        return granted_by_all(grants)

    def client_certificate(self, command: CommandLine) -> str:
        calls = [call for call in calls_of(command.argv, _ASKING_AS_PIP) if call.is_certain]
        return next(filter(None, (call.value("client-cert") for call in calls)), "")

    def has_own_certificates(self, command: CommandLine) -> bool:
        # The node shows only the one client certificate above. A pip with another needs its own.
        calls = calls_of(command.argv, _ASKING_AS_PIP)
        shown = {"", self.client_certificate(command)}
        has_other = any(call.value("client-cert") not in shown for call in calls)
        # `uv pip` has `--cert` too.
        return has_other or any(call.has("cert") for call in command.calls)


PIP = _Pip()


def inputs_of_pip_tools(call: Call) -> list[str]:
    """Return the files that a call of pip-compile or pip-sync reads; [] for other programs."""
    if call.program not in _PIP_TOOLS:
        return []
    syncs = call.program == "pip-sync" or call.subcommand == "sync"
    return call.operands or ["requirements.txt" if syncs else "requirements.in"]


def files_read_by_pip(command: CommandLine) -> Iterator[str]:
    """Yield the requirements files that pip certainly reads, also if it works for another tool."""
    calls = calls_of(command.argv, _ASKING_AS_PIP)
    # A file must not grant anything to the other calls of a script.
    if len(calls) == 1 or all(call.is_alone for call in calls):
        for call in (each for each in calls if each.is_certain):
            yield from call.values(*PIP_FILE_OPTIONS)
            yield from inputs_of_pip_tools(call)
    for variable in PIP_FILE_VARIABLES:
        yield from command.environ.get(variable, "").split()


def without_cert_option(argv: Sequence[str]) -> tuple[list[str], dict[str, str]]:
    """Return a command of pip without `--cert`, and the variable that means the same.

    With the option, pip would trust only that file, and so not the proxy. As a variable, the file
    can be replaced by one that has both. Other commands are returned as they are.
    https://pip.pypa.io/en/latest/topics/https-certificates/
    """
    calls = calls_in(argv)
    call = next((each for each in calls if each.program in PIP_PROGRAMS), None)
    # The variable counts for all tools, and uv must not get it from the pip that it runs.
    if call is None or not call.is_certain or calls[0].program == "uv":
        return [*argv], {}
    start = len(argv) - len(call.argv)
    # In a script, the words are not those of the command line.
    if not call.value("cert") or tuple(argv[start:]) != call.argv:
        return [*argv], {}
    return [*argv[:start], *call.argv_without("cert")], {"PIP_CERT": call.value("cert")}


def may_use_own_pip(program: str) -> bool:
    """Return whether a program, given by its path, may run the pip of its own environment."""
    name = Path(program).name.removesuffix(".exe")
    return re.fullmatch(r"(?:python|pip)[\d.]*|pip-\w+", name) is not None


def pythons_in_variables(argv: Sequence[str], environ: Mapping[str, str]) -> list[str]:
    """Return what stands for `--python` if a command line starts pip or `uv pip`."""
    calls = calls_in(argv)
    has_pip = any(x.program in PIP_PROGRAMS or group_of(x.subcommand) == "pip" for x in calls)
    return [environ.get(name, "") for name in ("UV_PYTHON", "PIP_PYTHON") if has_pip]
