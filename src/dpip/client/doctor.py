"""Find settings with which package tools bypass the node."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit, urlunsplit

from dpip.client.project_indexes import rows, table

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

    from dpip.base.http.pip_config import PipSettings


@dataclass(frozen=True, slots=True)
class Finding:
    """A setting; `bypasses` is true if packages can be installed without the node."""

    where: str
    what: str
    effect: str
    bypasses: bool


_EXTRA = ("cached as an extra index, and never asked for private packages", False)
_PIP_OPTIONS: dict[str, tuple[str, bool]] = {
    "index-url": ("the node uses it as its upstream", False),
    "extra-index-url": _EXTRA,
    "find-links": ("pip installs files from there without the node", True),
    "no-index": ("pip uses no index, not even the node", True),
}
_INDEXES = ("UV_DEFAULT_INDEX", "UV_INDEX_URL", "PDM_PYPI_URL", "PIPENV_PYPI_MIRROR")
"""Variables that replace a tool's default index."""
_ANOTHER = ("cached as an extra index, but without private packages, routes and peers", True)
_OWN_PROXY = ("uv connects without the node; use the variable HTTPS_PROXY instead", True)
_VARIABLES: dict[str, tuple[str, bool]] = {
    "UV_FIND_LINKS": ("uv installs files from there without the node", True),
    "UV_INDEX": _EXTRA,
    "UV_EXTRA_INDEX_URL": _EXTRA,
    "UV_NO_INDEX": ("uv uses no index, not even the node", True),
    "UV_OFFLINE": ("uv uses only its own cache", True),
    "UV_CONFIG_FILE": ("indexes in this file are used instead of the node", True),
}
_LINE = re.compile(
    r"(?P<option>--index-url|--extra-index-url|--find-links|--no-index|-i|-f)(?:[=\s]+(?P<v>\S+))?"
)
_DIRECT = re.compile(r"^[A-Za-z0-9._-]+(?:\[[^\]]*\])?\s*@\s*(\S+)|^((?:git|hg|svn|bzr)\+\S+)")


def find_bypasses(
    settings: PipSettings,
    environ: Mapping[str, str],
    requirements: Mapping[str, Iterable[str]],
    node_url: str,
    *,
    upstream: str = "",
    uv_files: Iterable[str] = (),
    uv_proxies: Iterable[str] = (),
) -> list[Finding]:
    """Return all findings, first those that bypass the node.

    `upstream` is the node's upstream if it is known, which variables may name. `uv_files` are
    configuration files of uv that name an index, `uv_proxies` those that name a proxy.
    """
    found = [
        *_in_pip(settings, node_url, upstream),
        *_in_environment(environ, node_url, upstream),
        *(Finding(name, "an index", *_ANOTHER) for name in uv_files),
        *(Finding(name, "a proxy", *_OWN_PROXY) for name in uv_proxies),
        *(f for name, lines in requirements.items() for f in _in_lines(name, lines, node_url)),
    ]
    return sorted(found, key=lambda finding: not finding.bypasses)


def _in_pip(settings: PipSettings, node_url: str, upstream: str) -> Iterator[Finding]:
    for section, values in settings.values.items():
        for key, value in values.items():
            effect, bypasses = _PIP_OPTIONS.get(key, ("", False))
            if not effect or _shown(value).startswith(node_url):
                continue
            if key == "index-url" and names_another_index(value, upstream):
                if value != settings.get(key):
                    continue  # installs do not use it
                effect, bypasses = _ANOTHER
            where = f"PIP_{_variable(key)}" if section == ":env:" else f"pip config {section}.{key}"
            yield Finding(where, _shown(value), effect, bypasses)


def _in_environment(environ: Mapping[str, str], node_url: str, upstream: str) -> Iterator[Finding]:
    for name in _INDEXES:
        url = environ.get(name, "")
        if node_url not in url and names_another_index(url, upstream):
            yield Finding(name, _shown(url), *_ANOTHER)
    for name, (effect, bypasses) in _VARIABLES.items():
        if value := environ.get(name):
            yield Finding(name, _shown(value), effect, bypasses)


def _in_lines(name: str, lines: Iterable[str], node_url: str) -> Iterator[Finding]:
    for number, line in enumerate(lines, 1):
        text = line.strip()
        where = f"{name}:{number}"
        if (option := _LINE.match(text)) and node_url not in text:
            is_index = option["option"].endswith(("index-url", "-i"))
            effect = _ANOTHER if is_index else ("this line overrides the node", True)
            yield Finding(where, _shown(text), *effect)
        elif option is None and (direct := _DIRECT.match(text)):
            target = direct[1] or direct[2]
            yield Finding(where, _shown(target), "fetched from there without the node", True)


def _variable(key: str) -> str:
    return key.replace("-", "_").upper()


def _shown(text: str) -> str:
    """Remove the credentials of URLs from a text."""
    return " ".join(_without_credentials(word) for word in text.split())


def _without_credentials(word: str) -> str:
    scheme, separator, _ = word.partition("://")
    if not separator or "@" not in word:
        return word
    prefix = scheme.rpartition("=")[0]
    url = urlsplit(word[len(prefix) + 1 :] if prefix else word)
    clean = urlunsplit(url._replace(netloc=url.netloc.rpartition("@")[2]))
    return f"{prefix}={clean}" if prefix else clean


def names_another_index(url: str, upstream: str) -> bool:
    """Return whether a URL names another index than a node's upstream, if both are known."""
    return bool(url and upstream) and _plain_url(url) != _plain_url(upstream)


def _plain_url(url: str) -> str:
    """Normalize an index URL, without credentials and uv's prefix `NAME=`."""
    name, equals, rest = url.strip().partition("=")
    parts = urlsplit(rest if equals and "/" not in name else url.strip())
    return f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}{parts.path.rstrip('/')}".lower()


def names_index(document: Mapping[str, Any]) -> bool:
    """Return whether a configuration file of uv sets its default index."""
    keys = {"index-url", "no-index"}
    return bool(
        document.keys() & keys
        or table(document, "pip").keys() & keys
        or any(row.get("default") for row in rows(document, "index"))
    )
