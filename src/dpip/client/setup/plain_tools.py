"""Tells whether *plain* pip, uv and poetry, which are run without dpip, use the node.

`dpip setup` points the tools to the node. `dpip doctor` shows the verdicts of this module, each
with a reason and a remedy. `setup.py` reads the tools' settings and passes them in: nothing here
opens a file or runs a program.

pip uses the node as its index. uv uses it as a *proxy index*: uv fetches from the proxy's URL, but
writes the URL of the real index (`proxy-for`) into lock files. poetry needs a plugin for mirrors.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple

from dpip.base.http.connection_settings import from_environment
from dpip.base.http.own_urls import OwnUrls
from dpip.base.http.urls import origin_of, without_credentials
from dpip.base.system import uv_preview
from dpip.base.units import OFF
from dpip.projects import uv
from dpip.tools.files import table
from dpip.tools.uv import PROXY_VARIABLE
from dpip.tools.uv_merge import UvSettings, is_variable_on

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from dpip.base.pip.config import PipSettings

SETUP = "run `dpip setup`"
FIRST_UV_WITH_PROXIES = (0, 13, 13)
"""The first uv with proxy indexes. Older ones fail on a configuration file that has one."""
FIRST_UV_TEXT = ".".join(map(str, FIRST_UV_WITH_PROXIES))
FIRST_UV_WITH_INDEXES = (0, 4, 23)
"""The first uv that can read the key `index` in a configuration file."""


class ToolVerdict(NamedTuple):
    """Whether a tool uses the node when run without dpip. `reason` has any problem and remedy."""

    tool: str
    uses_node: bool
    reason: str = ""
    copy_of: str | None = None
    """For a further copy of a tool, the tool's name. `tool` then also has a version and a path."""

    def unless(self, obstacle: str) -> ToolVerdict:
        """Return this verdict, but turn a yes into a no if `obstacle` gives a reason for that."""
        if self.uses_node and obstacle:
            return ToolVerdict(self.tool, uses_node=False, reason=obstacle)
        return self


class UvProgram(NamedTuple):
    """A uv that is installed, or pinned in a lock file. `version` is None if it is unknown."""

    path: str
    version: tuple[int, ...] | None

    def is_older_than(self, version: tuple[int, ...]) -> bool:
        """Return whether this uv is known to be older than a version."""
        return self.version is not None and self.version < version

    @property
    def name(self) -> str:
        """The name for messages, such as "uv 0.9.5 at /usr/bin/uv"."""
        return f"uv {'.'.join(map(str, self.version or ()))} at {self.path}"


def broken_uv(program: UvProgram, documents: Sequence[Mapping[str, Any]]) -> ToolVerdict | None:
    """Return the verdict on a uv that is too old for its parsed configuration files; else None."""
    if not program.is_older_than(FIRST_UV_WITH_PROXIES):
        return None
    if not any("proxy-index" in document for document in documents):
        return None
    reason = (
        f"{program.name} stops at the key proxy-index in uv.toml: update it to {FIRST_UV_TEXT} or"
        " later, or run `dpip setup --uv variables`"
    )
    return ToolVerdict("uv", uses_node=False, reason=reason)


def bypassing_uv(program: UvProgram) -> ToolVerdict:
    """Return the verdict on a uv that is too old for proxy indexes, and so bypasses the node."""
    reason = (
        f"it is older than {FIRST_UV_TEXT}, so it works as before and bypasses the node and its"
        " rules: update it, or use `dpip run`"
    )
    return ToolVerdict(program.name, uses_node=False, reason=reason, copy_of="uv")


def preview_problem(programs: Sequence[UvProgram], settings: UvSettings) -> str | None:
    """Return the harm that dpip's value in UV_PREVIEW_FEATURES does here; None if it does none."""
    for program in programs:
        if program.is_older_than(FIRST_UV_WITH_PROXIES):
            return f'{program.name} may stop with "{uv_preview.OLD_UV_ERROR}"'
    for path, document in settings.files.items():
        # `dpip setup --uv file` writes the last of these values.
        if document.get("preview-features") not in (None, False, [], [uv_preview.FEATURE]):
            return f"uv ignores preview-features in {path}"
    return None


def proxy_variable(name: str, key: str) -> str:
    """Return uv's variable for a key of a proxy index, such as UV_PROXY_INDEX_DPIP_PROXY_FOR."""
    return f"{PROXY_VARIABLE}_{name}_{key}".upper().replace("-", "_")


def plain_pip(pip: PipSettings, node_url: str, *, overridden_by: str = "") -> ToolVerdict:
    """Return whether pip uses the node.

    `overridden_by` names a variable or a file with an index that wins over that of `dpip setup`.
    """
    index = pip.get("index-url")
    commands = ("install", "download", "wheel")
    # The section of a command overrides [global], where `dpip setup` has its key.
    of_commands = ((each, pip.values.get(each, {}).get("index-url")) for each in commands)
    bypassing = [name for name, url in of_commands if url and not OwnUrls(node_url).is_node(url)]
    extra_urls = dict.fromkeys(
        url for each in commands for url in (pip.get("extra-index-url", each) or "").split()
    )
    extra_indexes = " ".join(map(without_credentials, extra_urls))
    if (pip.get("no-index") or "0").lower() not in OFF:
        reason = "its setting no-index forbids all indexes"
    elif index is None:
        reason = f"it is not set up: {SETUP}"
    elif not OwnUrls(node_url).is_node(index) and overridden_by:
        reason = f"it uses {without_credentials(index)}: remove {overridden_by}"
    elif bypassing and "index-url" not in pip.values.get(":env:", {}):
        reason = f"it has another index: remove {bypassing[0]}.index-url, see `pip config debug`"
    elif not OwnUrls(node_url).is_node(index):
        reason = f"it uses {without_credentials(index)}, see `pip config debug`: {SETUP}"
    elif extra_indexes:
        reason = f"it also uses {extra_indexes}: see `dpip rules route`"
    else:
        reason = ""
    return ToolVerdict("pip", uses_node=not reason, reason=reason)


def plain_uv(
    settings: UvSettings,
    environ: Mapping[str, str],
    node_url: str,
    *,
    program: UvProgram | None = None,
    source_command: str = "",
) -> ToolVerdict:
    """Return whether uv uses the node.

    `source_command` is the shell command that sets the variables of `dpip setup`, or "" if it has
    written no variables.
    """
    proxies: list[dict[str, Any]] = []
    for entry in environ.get(PROXY_VARIABLE, "").split():
        name, _, url = entry.partition("=")
        proxies.append({"url": url, "proxy-for": environ.get(proxy_variable(name, "proxy-for"))})
    if is_variable_on(environ, "UV_NO_CONFIG") and len(proxies) != 1:
        # Without its configuration files, uv knows only the public index, and fails on a proxy for
        # any other. So only a single proxy can work.
        return ToolVerdict("uv", uses_node=False, reason="UV_NO_CONFIG turns its configuration off")
    proxies += map(table, settings.joined("proxy-index"))
    proxied_indexes = {
        str(row.get("proxy-for")).rstrip("/")
        for row in proxies
        if OwnUrls(node_url).is_node(str(row.get("url")))
    }
    # `uv pip` may have a default index of its own.
    defaults = filter(None, (uv.default_index(settings), uv.default_index(settings.for_pip())))
    unproxied = (each.url for each in defaults if each.url.rstrip("/") not in proxied_indexes)
    if default_index := next(unproxied, ""):
        # The user has chosen a default index for which the node is no proxy.
        if OwnUrls(node_url).is_node(default_index):
            reason = "its lock files will name the node: use `dpip run -- uv` instead"
            return ToolVerdict("uv", uses_node=True, reason=reason)
        reason = f"it uses {without_credentials(default_index)}: use `dpip run -- uv`"
        return ToolVerdict("uv", uses_node=False, reason=reason)

    if program is not None and program.is_older_than(FIRST_UV_WITH_PROXIES):
        reason = f"{program.name}: {bypassing_uv(program).reason}"
    elif proxied_indexes:
        reason = ""
    elif source_command:
        reason = (
            f"this shell lacks the variables of `dpip setup`: run `{source_command}`. If a new"
            f" terminal lacks them too, its startup files have changed: {SETUP}"
        )
    else:
        reason = f"it is not set up: {SETUP}, or use `dpip run -- uv`"
    return ToolVerdict("uv", uses_node=not reason, reason=reason)


def plain_poetry(document: Mapping[str, Any], node_url: str, *, has_plugin: bool) -> ToolVerdict:
    """Return whether poetry uses the node; `document` is its configuration file."""
    url = str(table(document, "plugins", "pypi_mirror").get("url"))
    uses_node = has_plugin and OwnUrls(node_url).is_node(url)
    return ToolVerdict("poetry", uses_node, "" if uses_node else "use `dpip run -- poetry`")


def proxy_problem(environ: Mapping[str, str], node_url: str, pip: PipSettings | None = None) -> str:
    """Return a reason and a remedy if a tool would send requests for a local node to an HTTP proxy.

    The proxy cannot reach this machine's loopback address. Returns "" if there is no such problem.
    """
    _, host, _ = origin_of(node_url)
    if host not in {"localhost", "::1"} and not host.startswith("127."):
        return ""
    if pip is not None and pip.get("proxy"):
        return "its setting proxy applies to the node, too: use the variable HTTPS_PROXY instead"
    # Only the variables that all tools obey count here.
    connection = from_environment({**environ, "PIP_PROXY": ""})
    if connection.http_proxy and not connection.bypasses_proxy(node_url):
        return f"requests to the node would go to your proxy: add {host} to NO_PROXY"
    return ""
