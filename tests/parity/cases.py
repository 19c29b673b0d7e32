"""The dimensions of a case, which combinations exist, and how they are selected."""

from __future__ import annotations

import itertools
import random
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from tests.lib import pairs

PIPS = ("pip", "old-pip", "own-pip")
"""The last is pip with a command that dpip does by itself, if nothing is in doubt."""
DIMENSIONS = {
    # `uv` is `uv sync`, `uv-pip` is `uv pip install`. The cheapest tool comes first.
    "tool": ("uv-pip", "uv", *PIPS, "pdm", "poetry"),
    # What the company's index is to the tool, and where the tool is told so.
    "role": ("default", "extra", "explicit", "find-links"),
    "where": ("option", "variable", "user-file", "project-file", "requirements"),
    # `expiring`: an earlier command had another password. `wrong`: the index refuses it.
    "credentials": (
        "none",
        "url",
        "netrc",
        "keyring",
        "variables",
        "certificate",
        "expiring",
        "wrong",
    ),
    # HTTPS through the user's proxy, HTTPS without a proxy, HTTP without a proxy.
    "connection": ("proxy", "direct", "http"),
    # With `dpip`, the plain tool asks a node, which is compared with the imitation.
    "server": ("imitation", "devpi", "pypiserver", "nginx", "dpip"),
    # `gzip` is compressed JSON, `latin-1` is chunked HTML, `own` is what a real server sends.
    "page": ("html", "json", "gzip", "latin-1", "own"),
    "hash": ("sha256", "sha512", "md5", "none", "sha1", "sha224", "sha384"),
    # Whether the index has metadata files (PEP 658).
    "metadata": ("no", "yes"),
    # `signed`: a download is redirected to a signed URL on another host.
    "files": ("same-host", "other-host", "signed"),
    # The status for names that the index lacks; `slow` is 404, and a page that takes its time.
    "answer": ("404", "401", "403", "slow"),
    # All but `cold` run the command twice. In the last two the network is then down;
    # `offline` also tells dpip so.
    "state": ("cold", "warm", "outage", "offline"),
}
RARE = {("hash", "sha1"), ("hash", "sha224"), ("hash", "sha384"), ("server", "dpip")}
"""Values that only scenarios and seeded cases have: each would add many pairwise cases."""

_PIP = ("option", "variable", "user-file", "requirements")
_UV = ("option", "variable", "user-file", "project-file")
_ANY_NAME = ("default", "extra", "find-links")
PLACES: dict[str, dict[str, tuple[str, ...]]] = {
    **{pip: dict.fromkeys(_ANY_NAME, _PIP) for pip in PIPS},
    "uv-pip": dict.fromkeys(_ANY_NAME, (*_UV, "requirements")),
    "uv": {**dict.fromkeys(_ANY_NAME, _UV), "explicit": ("project-file",)},
    "poetry": dict.fromkeys(("default", "extra", "explicit"), ("project-file",)),
    "pdm": {
        "default": ("variable", "user-file", "project-file"),
        "extra": ("user-file", "project-file"),
        "find-links": ("user-file", "project-file"),
        "explicit": ("project-file",),
    },
}
"""Where each tool can be told of an index in each role."""
HASH_OF_SERVER = {"devpi": "sha256", "pypiserver": "md5", "nginx": "none", "dpip": "sha256"}

Selection = Mapping[str, tuple[str, ...]]
"""The values that are wanted, by dimension."""


class Case(NamedTuple):
    """One value of each dimension. A scenario starts from such a case, and has its own steps."""

    tool: str = "pip"
    role: str = "default"
    where: str = "option"
    credentials: str = "none"
    connection: str = "proxy"
    server: str = "imitation"
    page: str = "html"
    hash: str = "sha256"
    metadata: str = "no"
    files: str = "same-host"
    answer: str = "404"
    state: str = "cold"
    scenario: str = ""

    def __str__(self) -> str:
        """Return the arguments that select this case alone."""
        if self.scenario:
            return f"scenario={self.scenario}"
        return " ".join(f"{name}={getattr(self, name)}" for name in DIMENSIONS)

    def has(self, **values: str) -> bool:
        """Return whether each dimension has one of the values, as in `has(tool="pip old-pip")`."""
        return self.is_in(parse({name: text.split() for name, text in values.items()}))

    def is_in(self, selection: Selection) -> bool:
        return all(getattr(self, name) in values for name, values in selection.items())


def parse(wanted: Mapping[str, list[str]]) -> Selection:
    """Raises ValueError for an unknown dimension or value: it would match nothing, silently."""
    for name, values in wanted.items():
        if name not in DIMENSIONS:
            raise ValueError(f"no dimension {name!r}; there are {', '.join(DIMENSIONS)}")
        if not set(values) <= set(DIMENSIONS[name]):
            raise ValueError(f"{name} is one of {', '.join(DIMENSIONS[name])}")
    return {name: tuple(values) for name, values in wanted.items()}


def is_refused(case: Case) -> bool:
    """Return whether the plain tool stops, or goes on to another index. So must it with dpip."""
    # Only in its own files can uv be told to ignore a status.
    has_no_file = case.tool.startswith("uv") and not case.where.endswith("file")
    is_stopped = has_no_file and case.role == "extra" and case.answer in {"401", "403"}
    return is_stopped or case.credentials == "wrong"


def _suits_server(case: Case) -> bool:
    if case.server == "imitation":
        is_json = case.page in {"json", "gzip"}
        return case.page != "own" and not (case.role == "find-links" and is_json)
    if case.server == "dpip":
        # A node has tokens for credentials, and no gate in front of it. The tool runs without a
        # cache.
        has_token = case.credentials in {"url", "netrc", "keyring", "variables"}
        if not has_token or (case.answer, case.state) != ("404", "cold"):
            return False
    own = "own", "no", "same-host", HASH_OF_SERVER[case.server]
    return (case.page, case.metadata, case.files, case.hash) == own


def exists(case: Case) -> bool:
    """Return whether the tool and the server can be set up that way."""
    if case.where not in PLACES[case.tool].get(case.role, ()) or not _suits_server(case):
        return False
    # pdm reaches all hosts as it reaches its default index: here, without the proxy that has them.
    is_unproxied = (case.tool, case.role) == ("pdm", "default") and case.connection != "proxy"
    if is_unproxied and case.files != "same-host":
        return False
    # uv rejects the whole page.
    is_html = case.page in {"html", "latin-1"}
    if case.tool.startswith("uv") and is_html and case.hash in {"sha1", "sha224"}:
        return False
    if is_refused(case) and case.state not in {"cold", "warm"}:
        return False
    match case.credentials:
        case "variables" if case.tool == "pdm":
            return case.role == "default"
        case "variables":
            is_named = case.role != "find-links" and case.where != "requirements"
            return is_named and case.tool not in PIPS
        case "certificate":
            return case.connection != "http"
        case "expiring":
            return case.state == "warm"
        case "keyring":
            # Old pip looks up the credentials of indexes only.
            return (case.tool, case.role) != ("old-pip", "find-links")
    return True


def _draw(chance: random.Random, choices: Selection) -> Iterator[Case]:
    """Yield random cases that exist; end when there seem to be none."""
    misses = 0
    while misses < 2000:
        values = {name: chance.choice(choices[name]) for name in DIMENSIONS}
        if values["server"] != "imitation":
            values |= {"page": "own", "metadata": "no", "files": "same-host"}
            values["hash"] = HASH_OF_SERVER[values["server"]]
        case = Case(**values)
        if exists(case) and case.is_in(choices):
            misses = 0
            yield case
        else:
            misses += 1


def seeded(count: int, seed: int, selection: Selection) -> list[Case]:
    """Return `count` different random cases, or fewer if the selection has no more."""
    # Real servers have few variants: most cases go to the imitation.
    choices = {**DIMENSIONS, "server": ("imitation",) * 8 + DIMENSIONS["server"], **selection}
    found: dict[Case, None] = {}
    for case in itertools.islice(_draw(random.Random(seed), choices), count * 20):
        found[case] = None
        if len(found) == count:
            break
    return list(found)


def pairs_of(case: Case) -> set[pairs.Pair]:
    return pairs.pairs_in(dict(zip(DIMENSIONS, case, strict=False)))


def pairwise() -> list[Case]:
    """Return few cases in which every two values meet that can; always the same ones."""
    common = {
        name: tuple(value for value in values if (name, value) not in RARE)
        for name, values in DIMENSIONS.items()
    }

    def cheapness(case: Case) -> tuple[int, int]:
        return case.state == "cold", -DIMENSIONS["tool"].index(case.tool)

    def neighbours(case: Case) -> Iterator[Case]:
        changes = ({name: value} for name in common for value in common[name])
        return filter(exists, (case._replace(**change) for change in changes))

    sample = seeded(4000, 0, common)
    return pairs.choose(sample, pairs_of, preference=cheapness, neighbours=neighbours)
