"""How the tools of a command connect to hosts without dpip, so that the node can do the same.

Each tool has settings of its own. That pip trusts a host without a certificate must not make uv
trust it. So the proxy chooses the settings for each request, by its User-Agent.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.errors import UsageError
from dpip.base.http.pip_config import connection_settings, settings_on
from dpip.client.command.command_files import read_text
from dpip.resolver.project_files import BadProject, script_metadata
from dpip.tools import TOOLS, user_agent
from dpip.tools.files import why_not_understood

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from dpip.base.http.connection_settings import ConnectionSettings
    from dpip.client.command.command_files import ToolCommand
    from dpip.tools import Tool

_LOOPBACK = "localhost,127.0.0.1,::1"


class ToolSettings(NamedTuple):
    """The connection settings of all tools, and those of each one that dpip knows.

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
    of_pip = connection_settings(command.environ)
    of_pip = of_pip._replace(no_proxy=f"{of_pip.no_proxy},{_LOOPBACK}")
    common = of_pip._replace(client_certificate="", trusted_hosts=())
    by_tool = {}
    for tool in TOOLS:
        own = of_pip.trusting(command.files.trusted_hosts) if tool.reads_pip_settings else common
        certificate = _path(command.folder, tool.client_certificate(command))
        own = own._replace(client_certificate=certificate or own.client_certificate)
        by_tool[tool] = own.trusting(tool.trusted_hosts(command))
    return ToolSettings(common, by_tool, max(_timeouts(command), default=0))


def has_own_certificates(command: ToolCommand) -> bool:
    """Return whether a tool has certificates with which the node cannot connect in its place."""
    return any(tool.has_own_certificates(command) for tool in TOOLS)


def own_proxy(command: ToolCommand) -> tuple[str, Path | str] | None:
    """Return a tool that a command may start, and what gives it a proxy that overrides dpip's."""
    scripts = {path: each.data for path, each in command.scripts().items()}
    for tool in TOOLS:
        if place := tool.own_proxy(command, scripts):
            return tool.name, place
    return None


def unknown_settings(command: ToolCommand) -> str:
    """Return a sentence about a file with settings of a tool that dpip cannot parse; else ""."""
    for tool in filter(command.may_start, TOOLS):
        for path in dict.fromkeys(tool.settings_files(command)):
            if reason := why_not_understood(path):
                return f"{path} cannot be read: {reason}"
    for path in command.files.scripts:
        try:
            script_metadata(read_text(path), str(path))
        except BadProject as error:
            return error.message
        except UsageError:
            continue  # Most scripts have no inline metadata.
    return ""


def _path(folder: Path, path: str) -> str:
    # The node has another working directory.
    return path and str(folder / Path(path).expanduser())


def _timeouts(command: ToolCommand) -> Iterator[float]:
    pip = settings_on(["timeout"], command.environ)
    strings = [command.environ.get(name) for tool in TOOLS for name in tool.timeout_variables]
    strings += [pip.get("timeout"), pip.get("default-timeout")]
    strings += command.values("--timeout", "--default-timeout")
    return (float(text) for text in strings if text and re.fullmatch(r"\d{1,9}(\.\d*)?", text))
