"""Record what users, scripts and dashboards rely on, for `test_interface.py`.

`python -m tests.contract.interface` adds what is new since the last release to `interface.json`. It
never removes anything: a name that was released stays, if need be as an alias.
"""

from __future__ import annotations

import importlib
import json
import pkgutil
import re
import tempfile
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from tests.contract.make_home import HERE, OLDEST_BACKUP
from tests.features.peers.processes import rid
from tests.lib.nodes import node

import dpip
from dpip import command_table, settings
from dpip.base.errors import DpipError
from dpip.cli.command_tree import all_parsers
from dpip.store.backup import restore

RECORD = HERE / "interface.json"
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))
"""`urlopen` keeps the proxy that an earlier test had in its environment."""
JSON = "application/vnd.pypi.simple.v1+json"
WHOLE = "6ce6c9038be4a5f730fbfd74ffde2b01991a91fcbc5020d56092505c3a55f4c4"
PATHS = [
    "/",
    "/search",
    "/project/warm/",
    "/network",
    "/mirror",
    "/healthz",
    "/readyz",
    "/metrics",
    "/simple/",
    "/simple/warm/",
    "/simple/warm",
    "/simple/Warm/",
    "/simple/nowhere/",
    f"/files/{WHOLE}/warm-2.0-py3-none-any.whl",
    f"/files/{WHOLE}/warm-2.0-py3-none-any.whl.metadata",
    f"/files/{'0' * 64}/warm-2.0-py3-none-any.whl",
    "/ipfs/bafkqaaa",
    "/ipfs/nonsense",
    "/routing/v1/providers/bafkqaaa",
    "/legacy/",
    "/pypi/warm/json",
    "/packages/nowhere/warm-2.0-py3-none-any.whl",
    "/open",
    "/koi-net/rids/fetch",
    "/integrity/warm/2.0/warm-2.0-py3-none-any.whl/provenance",
    "/nowhere",
]


def settings_and_defaults() -> dict[str, str]:
    """Return each setting with its default, but for the home, which depends on the machine."""
    made = settings.Settings(home=Path("home"))
    return {name: repr(getattr(made, name)) for name in settings.names() if name != "home"}


def exit_codes() -> dict[str, int]:
    """Return the exit code of each error."""
    for module in pkgutil.walk_packages(dpip.__path__, "dpip."):
        if not module.name.endswith("__main__"):
            importlib.import_module(module.name)

    def below(kind: type[DpipError]) -> Iterator[type[DpipError]]:
        for child in kind.__subclasses__():
            yield child
            yield from below(child)

    return {kind.slug: kind.exit_code for kind in below(DpipError) if "dpip." in kind.__module__}


def options() -> dict[str, list[str]]:
    """Return the options of each command and sub-command."""
    return {
        name: sorted(each for action in parser._actions for each in action.option_strings)
        for name, parser in all_parsers(command_table).items()
    }


def answers(url: str) -> dict[str, str]:
    """Return status and type of what a node answers to each path, pages also as JSON."""
    found = {path: _answer(url + path, "*/*") for path in PATHS}
    pages = [path for path in PATHS if path.startswith("/simple/")]
    return found | {f"{path} as JSON": _answer(url + path, JSON) for path in pages}


def metrics(url: str) -> dict[str, str]:
    """Return each metric with its type."""
    with OPENER.open(f"{url}/metrics", timeout=30) as response:
        return dict(
            re.findall(r"^# TYPE (dpip_\S+) (\w+)$", response.read().decode(), re.MULTILINE)
        )


def current() -> dict[str, dict[str, Any]]:
    """Return the interface of this tree."""
    with tempfile.TemporaryDirectory() as made:
        restore(OLDEST_BACKUP, Path(made, "home"))
        with node(Path(made, "home"), "--offline") as running:
            rid(running.url)  # /koi-net answers only when the node has joined the network
            urls = answers(running.url)
        with node(Path(made, "home"), DPIP_UPSTREAM="http://127.0.0.1:9/simple/") as running:
            shown = metrics(running.url)
    return {
        "settings": settings_and_defaults(),
        "exit codes": exit_codes(),
        "options": options(),
        "urls": urls,
        "metrics": shown,
    }


def _answer(url: str, accept: str) -> str:
    request = urllib.request.Request(url, headers={"Accept": accept})
    try:
        with OPENER.open(request, timeout=30) as response:
            status, headers = response.status, response.headers
    except urllib.error.HTTPError as error:
        with error:
            status, headers = error.code, error.headers
    return f"{status} {headers.get('Content-Type')}"


def main() -> None:
    """Add what is new."""
    found = current()
    if RECORD.exists():
        for part, recorded in json.loads(RECORD.read_text("utf-8")).items():
            if part == "options":
                for command, names in recorded.items():
                    recorded[command] = sorted({*names, *found[part].get(command, ())})
            found[part] = {**found[part], **recorded}
    RECORD.write_text(json.dumps(found, indent=1, sort_keys=True) + "\n", "utf-8")


if __name__ == "__main__":
    main()
