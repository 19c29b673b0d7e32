"""How the tools of a command connect to hosts without dpip, so that the node can do the same.

Each tool has settings of its own. That pip trusts a host without a certificate must not make uv
trust it. So the proxy chooses the settings for each request, by its User-Agent.
"""

from __future__ import annotations

import contextlib
import os
import re
from itertools import takewhile
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple
from urllib.parse import urlsplit

from dpip.base.http.pip_config import connection_settings, settings_on
from dpip.base.system.places import poetry_folder
from dpip.client.command_files import ToolCommand, option_values, read_text
from dpip.client.processes import may_start
from dpip.client.project_indexes import pdm_sources, read_toml, table, uv_documents, uv_table

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

    from dpip.base.http.connection_settings import ConnectionSettings

_TIMEOUTS = (
    *("PIP_TIMEOUT", "PIP_DEFAULT_TIMEOUT", "UV_HTTP_TIMEOUT"),
    *("POETRY_REQUESTS_TIMEOUT", "PDM_REQUEST_TIMEOUT"),
)
_PROXY_VARIABLE = r"(?im)^\s*(?:export\s+)?(?:https?|no|pip)_proxy\s*="
UV_SYNC_DOWNLOADS = 16
"""Files that `uv sync` downloads at a time through the proxy."""
_UV_DOWNLOADS = "UV_CONCURRENT_DOWNLOADS"
_LOOPBACK = "localhost,127.0.0.1,::1"


class ToolSettings(NamedTuple):
    """The connection settings of all tools, and those of some by the name in their User-Agent.

    `timeout` is the longest time in seconds that the user has told a tool to wait for data.
    """

    common: ConnectionSettings
    by_tool: Mapping[str, ConnectionSettings] = {}
    timeout: float = 0.0

    def of(self, user_agent: str) -> ConnectionSettings:
        """Return the settings of the tool that has sent a request."""
        return self.by_tool.get(user_agent.partition("/")[0], self.common)

    @property
    def unsupported_proxy(self) -> str:
        """The scheme of a proxy that only the tools can use, such as "socks5h"; else empty."""
        urls = (self.common.https_proxy, self.common.http_proxy)
        schemes = (url.partition("://")[0].lower() for url in urls if "://" in url)
        return next((scheme for scheme in schemes if scheme != "http"), "")


def tool_settings(command: ToolCommand) -> ToolSettings:
    """Return the settings in a command's options and files, in variables and in configuration."""
    folder, environ = command.folder, command.environ
    pip = connection_settings(environ)
    pip = pip._replace(no_proxy=f"{pip.no_proxy},{_LOOPBACK}")
    common = pip._replace(client_certificate="", trusted_hosts=())
    trusted = command.values("--trusted-host")
    pip = pip.trusting([*trusted, *command.files.trusted_hosts])
    if paths := command.values("--client-cert"):
        pip = pip._replace(client_certificate=_path(folder, paths[0]))
    trusted += command.values("--allow-insecure-host")
    trusted += environ.get("UV_INSECURE_HOST", "").split()
    for document in uv_documents(folder, environ).values():
        if isinstance(hosts := document.get("allow-insecure-host"), list):
            trusted += map(str, hosts)
    uv = common.trusting(_hosts(trusted))
    uv = uv._replace(client_certificate=_path(folder, environ.get("SSL_CLIENT_CERT", "")))
    return ToolSettings(common, {"pip": pip, "uv": uv}, max(_timeouts(command), default=0))


def has_own_certificates(command: ToolCommand) -> bool:
    """Return whether a tool has certificates with which the node cannot connect in its place."""
    if command.values("--cert"):
        return True
    if any(name.startswith("POETRY_CERTIFICATES_") for name in command.environ):
        return True
    tools = {Path(arg).stem for arg in command.argv[:3]}
    if "poetry" in tools:
        return bool(table(read_toml(poetry_folder(command.environ) / "auth.toml"), "certificates"))
    sources = pdm_sources(command.folder, command.environ) if "pdm" in tools else ()
    return any({"client_cert", "ca_certs"} & source.keys() for source in sources)


def own_proxy(command: ToolCommand) -> tuple[str, Path | str] | None:
    """Return a tool that a command may start, and what gives it a proxy that overrides dpip's."""
    folder, environ = command.folder, command.environ
    if command.tool == "pipenv" and not environ.get("PIPENV_DONT_LOAD_ENV"):
        path = Path(environ.get("PIPENV_DOTENV_LOCATION") or command.project / ".env")
        if re.search(_PROXY_VARIABLE, read_text(path)):
            return "pipenv", path
    if not may_start("uv", command.argv):
        return None
    own = _argv_of_uv(command)
    names = [arg.partition("=")[0] for arg in own if arg.startswith("--")]
    names += [name for name, value in environ.items() if name.startswith("UV_") and value]
    if name := next(filter(_is_about_proxy, names), None):
        return "uv", name
    # An option among the other arguments may be for uv or not, as in `uv run mypy --config-file a`.
    documents = settings_of_uv(own, folder, environ)
    documents |= settings_of_uv(command.argv, folder, environ)
    documents |= settings_in_scripts(command)
    return next((("uv", path) for path, each in documents.items() if _names_proxy(each)), None)


def fewer_downloads(command: ToolCommand) -> dict[str, str]:
    """Return the variable that limits the downloads of `uv sync`, unless the user has a limit.

    uv reaches an index over one connection, with HTTP/2. Through the proxy it would open fifty, and
    the node as many to the index. Their handshakes take longer than the files of most projects.
    """
    own = _argv_of_uv(command)
    # To resolve, uv needs many small pages, and those do gain from more connections.
    if "sync" not in own or not (command.project / "uv.lock").exists():
        return {}
    documents = settings_of_uv(own, command.folder, command.environ).values()
    if _UV_DOWNLOADS in command.environ or any(
        "concurrent-downloads" in each for each in documents
    ):
        return {}
    return {_UV_DOWNLOADS: str(UV_SYNC_DOWNLOADS)}


def _names_proxy(document: Mapping[str, object]) -> bool:
    """Return whether a configuration file of uv has a proxy, so that uv ignores the variables."""
    # `no-proxy` only limits the proxies in uv's own settings.
    return any(_is_about_proxy(key) for key in document if key != "no-proxy")


def _is_about_proxy(name: str) -> bool:
    """uv gains settings too often to list the safe ones, so a new one is judged by its name.

    A proxy index is an index like any other, and is reached through the proxy of dpip.
    """
    return "proxy" in name.lower() and "index" not in name.lower()


def _argv_of_uv(command: ToolCommand) -> list[str]:
    """Return the arguments that are certainly for uv, and not for a program that it runs."""
    if command.tool != "uv":
        return []
    argv, is_uvx = command.argv, command.program == "uvx"
    end = 1 if is_uvx else argv.index("run") + 1 if "run" in argv else len(argv)
    return [*argv[:end], *takewhile(lambda arg: arg.startswith("-"), argv[end:])]


def settings_of_uv(
    arguments: Sequence[str], folder: Path, environ: Mapping[str, str]
) -> dict[Path, dict[str, Any]]:
    """Return the configuration files that uv may read with these arguments."""

    def named(option: str, *variables: str) -> str:
        values = (*option_values(arguments, option), *map(environ.get, variables))
        return next(filter(None, values), "")

    working = folder / named("--directory", "UV_WORKING_DIR", "UV_WORKING_DIRECTORY")
    if name := named("--config-file", "UV_CONFIG_FILE"):
        return {path: read_toml(path) for path in (folder / name, working / name)}
    if "--no-config" in arguments or environ.get("UV_NO_CONFIG", "").lower() in {"1", "true"}:
        return {}
    project = Path(os.path.normpath(working / named("--project", "UV_PROJECT")))
    for parent in project.parents:
        # The members of a workspace have the settings of its root.
        if "workspace" in uv_table(parent):
            return uv_documents(project, environ) | uv_documents(parent, environ)
    return uv_documents(project, environ)


def settings_in_scripts(command: ToolCommand) -> dict[Path, dict[str, Any]]:
    """Return the settings for uv in the inline metadata of a command's scripts."""
    return {path: table(each.data, "tool", "uv") for path, each in command.scripts().items()}


def without_cert_option(command: Sequence[str]) -> tuple[list[str], dict[str, str]]:
    """Return pip's command without `--cert`, and the variable that means the same.

    The option would keep pip from trusting the proxy.
    """
    arguments, variables, rest = [], {}, iter(command)
    for arg in rest:
        name, equals, value = arg.partition("=")
        if name == "--cert" and (value := value if equals else next(rest, "")):
            variables["PIP_CERT"] = value
        else:
            arguments.append(arg)
    return arguments, variables


def _hosts(strings: Iterable[str]) -> Iterator[str]:
    """Yield `host` or `host:port` for values that may also be URLs."""
    for text in strings:
        with contextlib.suppress(ValueError):
            # uv limits a URL to its scheme.
            if not text.startswith("http://"):
                yield urlsplit(text).netloc if "://" in text else text


def _path(folder: Path, path: str) -> str:
    # The node has another working directory.
    return path and str(folder / Path(path).expanduser())


def _timeouts(command: ToolCommand) -> Iterator[float]:
    pip = settings_on(["timeout"], command.environ)
    strings = [*map(command.environ.get, _TIMEOUTS), pip.get("timeout"), pip.get("default-timeout")]
    strings += command.values("--timeout", "--default-timeout")
    return (float(text) for text in strings if text and re.fullmatch(r"\d{1,9}(\.\d*)?", text))
