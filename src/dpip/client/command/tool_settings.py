"""Finds the proxy, certificates and trusted hosts with which each tool would connect without dpip.

The node connects to an index in place of a tool, and has to use the same settings. Each tool has
its own: a `--trusted-host` of pip must not turn off verification for uv. So dpip's proxy chooses
the settings for each request by its User-Agent.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.errors import UsageError
from dpip.base.files.text import text_of
from dpip.base.pip.config import connection_settings, settings_on
from dpip.base.system.places import expand_home
from dpip.resolver.formats.toml_document import BadProject, script_metadata
from dpip.tools import TOOLS, user_agent
from dpip.tools.calls import granted_by_all
from dpip.tools.files import why_not_understood
from dpip.tools.pip import PIP

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence
    from pathlib import Path

    from dpip.base.http.connection_settings import ConnectionSettings
    from dpip.client.command.command_files import ToolCommand
    from dpip.tools import Tool

_LOOPBACK = "localhost,127.0.0.1,::1"


class ToolSettings(NamedTuple):
    """The connection settings for each tool that dpip knows, and `common` ones for other programs.

    `timeout` is the longest time in seconds that the user has told a tool to wait for data.
    """

    common: ConnectionSettings
    by_tool: Mapping[Tool, ConnectionSettings] = {}
    timeout: float = 0.0

    def of(self, header: str) -> ConnectionSettings:
        """Return the settings of the tool that has sent a User-Agent header."""
        return self.by_tool.get(user_agent(header).tool, self.common)

    @property
    def unsupported_proxy(self) -> str:
        """The scheme of a proxy that only the tools can use, such as "socks5h"; else empty."""
        urls = (self.common.https_proxy, self.common.http_proxy)
        schemes = (url.partition("://")[0].lower() for url in urls if "://" in url)
        return next((scheme for scheme in schemes if scheme != "http"), "")


def tool_settings(command: ToolCommand) -> ToolSettings:
    """Return the settings in a command's options and files, in variables and in configuration."""
    pip_settings = _settings_of_pip(command)
    if pip_settings.http_proxy or pip_settings.https_proxy:
        # Not otherwise: any value would turn off the proxy in the settings of macOS and Windows.
        pip_settings = pip_settings._replace(no_proxy=f"{pip_settings.no_proxy},{_LOOPBACK}")
    # pip's client certificate and trusted hosts are only for tools that read pip's settings.
    common = pip_settings._replace(client_certificate="", trusted_hosts=())
    by_tool = {}
    for tool in TOOLS:
        if tool.reads_pip_settings:
            settings = pip_settings.trusting(command.files.trusted_hosts)
        else:
            settings = common
        certificate = _absolute_path(command.folder, tool.client_certificate(command))
        settings = settings._replace(client_certificate=certificate or settings.client_certificate)
        by_tool[tool] = settings.trusting(tool.trusted_hosts(command))
    return ToolSettings(common, by_tool, max(_timeouts(command), default=0))


def _settings_of_pip(command: ToolCommand) -> ConnectionSettings:
    """Return what pip's files and variables say. A host is trusted if it is so for each pip."""
    calls = command.calls_of(PIP)
    # Each command of pip has a section of its own in pip.conf.
    sections = {call.subcommand for call in calls if call.is_certain}
    section = sections.pop() if len(sections) == 1 else "install"
    usual = connection_settings(command.environ, command=section)
    grants: list[Sequence[str]] = []
    for call in calls:
        if call.may_have("isolated"):
            grants.append(())
        if call.variables:
            own = connection_settings(call.environ(command.environ), command=section)
            grants.append(own.trusted_hosts)
        if not (call.variables and call.is_certain):
            grants.append(usual.trusted_hosts)
    return usual._replace(trusted_hosts=tuple(granted_by_all(grants))) if calls else usual


def has_own_certificates(command: ToolCommand) -> bool:
    """Return whether a tool has certificates with which the node cannot connect in its place."""
    return any(tool.has_own_certificates(command) for tool in TOOLS)


def own_proxy(command: ToolCommand) -> tuple[str, Path | str] | None:
    """Return the name of a tool whose own proxy setting overrides dpip's, and where it is set."""
    scripts = {path: metadata.data for path, metadata in command.script_metadata().items()}
    for tool in TOOLS:
        if source := tool.own_proxy(command, scripts):
            return tool.name, source
    return None


def unknown_settings(command: ToolCommand) -> str:
    """Return an error message if dpip cannot parse a tool's settings file; else ""."""
    for tool in filter(command.may_start, TOOLS):
        for path in dict.fromkeys(tool.settings_files(command)):
            if reason := why_not_understood(path):
                return f"{path} cannot be read: {reason}"
    for path in command.files.scripts:
        try:
            script_metadata(text_of(path), str(path))
        except BadProject as error:
            return error.message
        except UsageError:
            continue  # Most scripts have no inline metadata.
    return ""


def _absolute_path(folder: Path, path: str) -> str:
    # The node has another working directory.
    return path and str(folder / expand_home(path))


def _timeouts(command: ToolCommand) -> Iterator[float]:
    pip = settings_on(["timeout"], command.environ)
    strings = [command.environ.get(name) for tool in TOOLS for name in tool.timeout_variables]
    strings += [pip.get("timeout"), pip.get("default-timeout")]
    strings += command.possible_values(PIP, "timeout")
    return (float(text) for text in strings if text and re.fullmatch(r"\d{1,9}(\.\d*)?", text))
