"""Whether pip, uv and poetry use the node when they are run without dpip. Pure."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple

from dpip.base.http.connection_settings import from_environment
from dpip.base.http.urls import origin_of, without_credentials
from dpip.tools.files import rows, table

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from dpip.base.http.pip_config import PipSettings

SETUP = "run `dpip setup`"
FIRST_UV = (0, 13, 13)
"""The first uv with proxy indexes. Older ones stop at a configuration file that has one."""
FIRST_UV_TEXT = ".".join(map(str, FIRST_UV))
FIRST_UV_WITH_INDEXES = (0, 4, 23)
"""The first uv that can read the key `index` in a configuration file."""
PROXY_VARIABLE = "UV_PROXY_INDEX"
"""uv's proxy indexes, each as NAME=URL. An older uv ignores it."""


class PlainTool(NamedTuple):
    """Whether a tool uses the node without dpip; if not, `reason` says why, and what to do."""

    tool: str
    uses_node: bool
    reason: str = ""

    def unless(self, obstacle: str) -> PlainTool:
        """Return the tool, which does not use the node after all if there is an obstacle."""
        return PlainTool(self.tool, False, obstacle) if self.uses_node and obstacle else self


class UvProgram(NamedTuple):
    """A uv that is installed or locked. `version` is None if it does not tell."""

    path: str
    version: tuple[int, ...] | None

    def is_older_than(self, version: tuple[int, ...]) -> bool:
        """Return whether it is known to be older than a version."""
        return self.version is not None and self.version < version

    @property
    def name(self) -> str:
        """Its version and path."""
        return f"uv {'.'.join(map(str, self.version or ()))} at {self.path}"


def broken_uv(program: UvProgram, documents: Sequence[Mapping[str, Any]]) -> PlainTool | None:
    """Return why a uv cannot read its configuration files; None if it can."""
    if not (program.is_older_than(FIRST_UV) and any("proxy-index" in each for each in documents)):
        return None
    reason = (
        f"{program.name} stops at the key proxy-index in uv.toml: update it to {FIRST_UV_TEXT} or"
        " later, or run `dpip setup --uv variables`"
    )
    return PlainTool("uv", uses_node=False, reason=reason)


def passing_uv(program: UvProgram) -> PlainTool:
    """Return what holds for a uv without proxy indexes."""
    reason = (
        f"it is older than {FIRST_UV_TEXT}, so it works as before and bypasses the node and its"
        " rules: update it, or use `dpip run`"
    )
    return PlainTool(program.name, uses_node=False, reason=reason)


def proxy_variable(name: str, key: str) -> str:
    """Return the variable for a key of the proxy index with a name."""
    return f"{PROXY_VARIABLE}_{name}_{key}".upper().replace("-", "_")


def plain_pip(pip: PipSettings, node_url: str) -> PlainTool:
    """Return whether pip uses the node."""
    index = pip.get("index-url")
    more = " ".join(map(without_credentials, (pip.get("extra-index-url") or "").split()))
    if pip.get("no-index"):
        reason = "its setting no-index forbids all indexes"
    elif index is None:
        reason = f"it is not set up: {SETUP}"
    elif not _is_at(node_url, index):
        reason = f"it uses {without_credentials(index)}, see `pip config debug`: {SETUP}"
    else:
        reason = f"it also uses {more}: see `dpip rules route`" if more else ""
    return PlainTool("pip", uses_node=not reason, reason=reason)


def plain_uv(
    documents: Sequence[Mapping[str, Any]],
    environ: Mapping[str, str],
    node_url: str,
    *,
    program: UvProgram | None = None,
    script: str = "",
) -> PlainTool:
    """Return whether uv uses the node.

    `documents` are its configuration files, those first that have priority. `script` is the
    command that sets the variables of `dpip setup`, if that has written any.
    """
    proxies: list[dict[str, Any]] = []
    for word in environ.get(PROXY_VARIABLE, "").split():
        name, _, url = word.partition("=")
        proxies.append({"url": url, "proxy-for": environ.get(proxy_variable(name, "proxy-for"))})
    if environ.get("UV_NO_CONFIG"):
        # Of all indexes, uv knows only the public one without its configuration.
        if len(proxies) != 1:
            reason = "UV_NO_CONFIG turns its configuration off"
            return PlainTool("uv", uses_node=False, reason=reason)
        documents = ()
    proxies += [row for document in documents for row in rows(document, "proxy-index")]
    proxied = {
        str(row.get("proxy-for")).rstrip("/")
        for row in proxies
        if _is_at(node_url, str(row.get("url")))
    }
    named = [environ.get("UV_DEFAULT_INDEX"), environ.get("UV_INDEX_URL")]
    for document in documents:
        named += [row.get("url") for row in rows(document, "index") if row.get("default")]
        named.append(document.get("index-url"))
    default = next(map(str, filter(None, named)), None)
    if default is None or default.rstrip("/") in proxied:
        if program is not None and program.is_older_than(FIRST_UV):
            reason = f"{program.name}: {passing_uv(program).reason}"
        elif proxied:
            reason = ""
        elif script:
            reason = f"this shell lacks the variables of `dpip setup`: run `{script}`"
        else:
            reason = f"it is not set up: {SETUP}, or use `dpip run -- uv`"
        return PlainTool("uv", uses_node=not reason, reason=reason)
    if _is_at(node_url, default):
        reason = "its lock files will name the node: use `dpip run -- uv` instead"
        return PlainTool("uv", uses_node=True, reason=reason)
    reason = f"it uses {without_credentials(default)}: use `dpip run -- uv`"
    return PlainTool("uv", uses_node=False, reason=reason)


def plain_poetry(document: Mapping[str, Any], node_url: str, *, has_plugin: bool) -> PlainTool:
    """Return whether poetry uses the node; `document` is its configuration file."""
    url = str(table(document, "plugins", "pypi_mirror").get("url"))
    uses_node = has_plugin and _is_at(node_url, url)
    return PlainTool("poetry", uses_node, "" if uses_node else "use `dpip run -- poetry`")


def proxy_problem(environ: Mapping[str, str], node_url: str, pip: PipSettings | None = None) -> str:
    """Return why a tool would ask a proxy for a node on this machine, and the remedy; else ""."""
    _, host, _ = origin_of(node_url)
    if host not in {"localhost", "::1"} and not host.startswith("127."):
        return ""
    if pip is not None and pip.get("proxy"):
        return "its setting proxy applies to the node, too: use the variable HTTPS_PROXY instead"
    shared = from_environment({**environ, "PIP_PROXY": ""})
    if shared.http_proxy and not shared.bypasses_proxy(node_url):
        return f"requests to the node would go to your proxy: add {host} to NO_PROXY"
    return ""


def _is_at(node_url: str, url: str) -> bool:
    return without_credentials(url).startswith(f"{node_url}/")
