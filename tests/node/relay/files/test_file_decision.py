"""The plan for a file: each way in, in each situation."""

from __future__ import annotations

import inspect
import re
from collections.abc import Iterator
from dataclasses import fields, replace
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from dpip.features.guard.rules import PackageBlocked
from dpip.node.relay.files import decision
from dpip.node.relay.files.file_claims import ClaimDecision
from dpip.node.relay.files.model import (
    Audience,
    FilePlan,
    FileQuery,
    FileState,
    LastDownload,
    Listing,
    Lookup,
    RequestKind,
    SourceKind,
)
from dpip.simple.repository import FileNotFound, UpstreamUnavailable
from dpip.store.catalog.file_records import OWN_INDEX, OWNER_URLS, UNVERIFIED, FileRecord

Facts = dict[str, Any]
NAME = "lamp-1.0+cpu-py3-none-any.whl"
URL = "https://host.example/files/lamp-1.0%2Bcpu-py3-none-any.whl"
EXTRA = "https://host.example/simple/"
SHA256 = "a" * 64
OF_UPSTREAM = FileRecord(key=SHA256, filename=NAME, project="lamp", url=URL, sha256=SHA256)
OF_EXTRA = OF_UPSTREAM._replace(index_url=EXTRA)
COPY = LastDownload(sha256=SHA256)

REVEALS = {
    Lookup.BLOCK: {"refusal": "block"},
    Lookup.NAME: {"is_closed": "is_closed", "is_on_upstreams_page": "is_on_upstreams_page"},
    Lookup.HASH_AND_DIGEST: {"is_hash_refuted": "is_hash_refuted"},
    Lookup.COPY_BY_DIGEST: {"stored_sha256": "stored_sha256"},
    Lookup.STORED_PAGE: {"is_on_stored_page": "is_on_stored_page"},
    Lookup.PAGE: {"listing": "listing", "closed_index_error": "outage"},
    Lookup.DELETION: {"deleted": "deleted"},
    Lookup.LAST_DOWNLOAD: {"last_download": "copy", "host_error": "host_error", "refusal": "gone"},
}
"""The fields of `FileState` that each lookup sets, and the facts of a test that they are set to."""
AT_HAND = {"is_host_down", "is_stored", "is_stored_file_private"}
OF_QUERY = {field.name for field in fields(FileQuery)}


def run(facts: Facts) -> tuple[FilePlan, frozenset[Lookup]]:
    """Return the plan in a world with some facts, and the lookups that it has taken."""
    assert facts.keys() <= OF_QUERY.union(AT_HAND, *(each.values() for each in REVEALS.values()))
    facts = {"url": URL, "filename": NAME, "project": "lamp", **facts}
    query = FileQuery(**{name: facts[name] for name in OF_QUERY & facts.keys()})
    known = FileState(**{name: facts[name] for name in AT_HAND & facts.keys()})
    while isinstance(plan := decision.decide(query, known), Lookup):
        assert plan not in known.done
        new = {field: facts[fact] for field, fact in REVEALS.get(plan, {}).items() if fact in facts}
        known = replace(known, done=known.done | {plan}, **new)
    return plan, known.done


def outline(facts: Facts) -> str:
    """Return a plan as "who gives the hash, who may have the file: sources, error"."""
    plan, _ = run(facts)
    ends = ", ".join([*plan.sources, *([type(plan.error).__name__] if plan.error else [])])
    if (download := plan.download) is None:
        return ends
    return f"{download.hash_source.name.lower()}, {download.audience.name.lower()}: {ends}"


def listed(file: FileRecord, trust: ClaimDecision = ClaimDecision.USE) -> Facts:
    return {"listing": Listing(file=file, trust=trust)}


LOCK: Facts = {"kind": RequestKind.INDEX, "sha256": SHA256}
PAGE: Facts = {"kind": RequestKind.INDEX, "has_read_page": True}
DIRECT: Facts = {"kind": RequestKind.DIRECT_URL}
PLAIN_UV: Facts = {"kind": RequestKind.PYPI}
IMAGE: Facts = {"kind": RequestKind.LISTED_HOST}
MEMBER: Facts = {"kind": RequestKind.MEMBER, "sha256": SHA256}

UPSTREAM: Facts = {"is_at_default_host": True, **listed(OF_UPSTREAM)}
PYPI: Facts = UPSTREAM | {
    "is_at_pypi": True,
    "is_public_url": True,
    "has_pypi_upstream": True,
    "digest_key": "blake2b-0",
}
COMPANY: Facts = {"indexes": (EXTRA,), **listed(OF_EXTRA)}
LISTED: Facts = COMPANY | {"is_public_url": True}
PRIVATE: Facts = {"is_private": True}
UNLISTED: Facts = {"listing": None}
OFFLINE: Facts = {"is_offline": True, "is_host_down": True}

SITUATIONS: dict[str, Facts] = {
    "public": PYPI,
    "listed host": LISTED,
    "credentials": LISTED | {"has_credentials": True},
    "private": PYPI | PRIVATE,
    "blocked": LISTED | {"block": PackageBlocked("lamp is blocked")},
    "deleted": LISTED | UNLISTED | {"gone": FileNotFound("it is not pinned")},
    "snapshot": LISTED | UNLISTED | {"has_snapshots": True, "is_host_down": True},
    "snapshot for PyPI": PYPI | {"has_snapshots": True, "is_replaced": True},
    "offline": PYPI | OFFLINE,
    "offline, unknown": LISTED | UNLISTED | OFFLINE,
}
WAYS: dict[str, Facts] = {
    "lock file": LOCK,
    "page": PAGE,
    "direct URL": DIRECT,
    "no proxy": IMAGE,
    "member": MEMBER,
}
# A blocked file of an index is refused by the guard around its download; see `rules_of` below.
TABLE = """
public            | lock file  | caller, everybody: store, peers, host, tool
public            | page       | page, everybody: store, peers, host, tool
public            | direct URL | url, everybody: store, peers, host, page
public            | no proxy   | url, everybody: store, peers, host, page
public            | member     | caller, everybody: own index, store, peers, host
listed host       | lock file  | caller, everybody: store, peers, host, tool
listed host       | page       | page, everybody: store, peers, host, tool
listed host       | direct URL | nobody, everybody: host, tool
listed host       | no proxy   | page, everybody: store, peers, host
listed host       | member     | caller, everybody: store, peers, host
credentials       | lock file  | caller, owner: store, host, tool
credentials       | page       | page, owner: store, host, tool
credentials       | direct URL | nobody, owner: host, tool
credentials       | no proxy   | page, everybody: host
credentials       | member     | caller, everybody: host
private           | lock file  | own index
private           | page       | own index
private           | direct URL | own index
private           | no proxy   | own index
private           | member     | FileNotFound
blocked           | lock file  | caller, everybody: store, peers, host, tool
blocked           | page       | page, everybody: store, peers, host, tool
blocked           | direct URL | PackageBlocked
blocked           | no proxy   | PackageBlocked
blocked           | member     | PackageBlocked
deleted           | lock file  | caller, everybody: store, peers, host, tool
deleted           | page       | tool
deleted           | direct URL | FileNotFound
deleted           | no proxy   | nobody, everybody: host
deleted           | member     | caller, everybody: store, peers, host
snapshot          | lock file  | caller, everybody: store, peers, host, snapshot, tool
snapshot          | page       | snapshot, tool
snapshot          | direct URL | nobody, everybody: host, snapshot, tool
snapshot          | no proxy   | nobody, everybody: host, snapshot
snapshot          | member     | caller, everybody: store, peers, host
snapshot for PyPI | lock file  | own index, snapshot
snapshot for PyPI | page       | own index, snapshot
snapshot for PyPI | direct URL | own index, snapshot
snapshot for PyPI | no proxy   | own index
snapshot for PyPI | member     | own index
offline           | lock file  | caller, everybody: store, peers
offline           | page       | page, everybody: store, peers
offline           | direct URL | url, everybody: store, peers, page
offline           | no proxy   | url, everybody: store, peers, page
offline           | member     | caller, everybody: own index, store, peers
offline, unknown  | lock file  | caller, everybody: store, peers
offline, unknown  | page       | NotStored
offline, unknown  | direct URL | NotStored
offline, unknown  | no proxy   | NotStored
offline, unknown  | member     | caller, everybody: store, peers
"""
ROWS = [[cell.strip() for cell in line.split("|")] for line in TABLE.strip().splitlines()]
EXPECTED = {(situation, way): plan for situation, way, plan in ROWS}


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("situation", SITUATIONS)
def test_each_way_in_each_situation(situation: str, way: str) -> None:
    facts = SITUATIONS[situation] | WAYS[way]
    if facts["kind"] is RequestKind.LISTED_HOST and facts.get("is_at_pypi"):
        facts |= PLAIN_UV
    if not facts["kind"].has_proxy:
        # These callers' credentials are dropped. But the owner may have stored the file with some.
        facts["is_stored_file_private"] = facts.pop("has_credentials", False)
        facts.pop("gone", None)
    assert outline(facts) == EXPECTED[situation, way]


OWNERS = "owner: store, host, tool"
SHARED = "everybody: store, peers, host, tool"
OF_PRIVATE = COMPANY | PRIVATE | UNLISTED
HIDDEN: Facts = {"is_stored_file_private": True}
RESTRICTED: Facts = {"is_restricted": True, "is_at_default_host": True}
PRIVACY: dict[str, tuple[Facts, str]] = {
    "a host that is not listed": (LOCK | COMPANY, f"caller, {OWNERS}"),
    "an unchecked certificate": (LOCK | LISTED | {"verify_tls": False}, f"caller, {OWNERS}"),
    "another repository on upstream's host": (LOCK | UPSTREAM | UNLISTED, f"caller, {OWNERS}"),
    "upstream needs credentials": (
        PAGE | UPSTREAM | RESTRICTED,
        "page, readers: store, peers, host, tool",
    ),
    "PyPI is taken off the list": (PLAIN_UV | PYPI | {"is_public_url": False}, "own index"),
    "upstream is not PyPI": (PLAIN_UV | PYPI | {"has_pypi_upstream": False}, "own index"),
    "a private name with a hash at PyPI": (
        LOCK | PYPI | OF_PRIVATE | {"route": EXTRA},
        "FileNotFound",
    ),
    "a private name at a listed host": (
        LOCK | LISTED | PRIVATE,
        "caller, everybody: store, host, tool",
    ),
    "a private name by its URL": (
        DIRECT | PRIVATE | {"is_requirement": True},
        "nobody, owner: host, tool",
    ),
    "a private name at a stranger's index": (PAGE | OF_PRIVATE, "FileNotFound"),
    "a private name at its route": (PAGE | OF_PRIVATE | {"route": EXTRA}, "tool"),
    "a private name at an explicit index": (
        PAGE | OF_PRIVATE | {"has_explicit_index": True},
        "tool",
    ),
    "a private name for dpip resolve": (LOCK | OF_PRIVATE | {"is_own_command": True}, "own index"),
    "the same at its route": (
        LOCK | OF_PRIVATE | {"is_own_command": True, "route": EXTRA},
        f"caller, {OWNERS}",
    ),
    "a name that is routed to upstream": (
        PAGE | OF_PRIVATE | UPSTREAM,
        "page, readers: store, host, tool",
    ),
    "a private name for an image": (IMAGE | LISTED | PRIVATE, "own index"),
    "a private name for a member": (MEMBER | LISTED | PRIVATE, "FileNotFound"),
    "a closed index is down": (
        PAGE | COMPANY | {"outage": UpstreamUnavailable("down"), "has_snapshots": True},
        "snapshot, UpstreamUnavailable",
    ),
    "a closed name for an image": (IMAGE | LISTED | {"is_closed": True}, "own index"),
    "a closed name for a member": (MEMBER | LISTED | {"is_closed": True}, "FileNotFound"),
    "a restricted upstream for an image": (IMAGE | LISTED | RESTRICTED, "own index"),
    "a restricted upstream for a member": (
        MEMBER | LISTED | RESTRICTED,
        "caller, everybody: store, peers, host",
    ),
    "an upload by its digest": (PLAIN_UV | PYPI | HIDDEN | {"stored_sha256": SHA256}, "own index"),
    "an upload by its URL": (
        IMAGE | LISTED | UNLISTED | HIDDEN | {"copy": COPY},
        "nobody, everybody: host",
    ),
    "the metadata of an upload": (
        IMAGE | LISTED | HIDDEN | listed(OF_EXTRA._replace(sidecar=True)) | {"is_metadata": True},
        "page, owner: host",
    ),
}
OTHER_HASH: Facts = {"sha256": "b" * 64}
METADATA: Facts = {"is_metadata": True}
UNCONFIRMED = listed(OF_EXTRA, ClaimDecision.CONFIRM)
HASHES: dict[str, tuple[Facts, str]] = {
    "the digest refutes the lock": (
        LOCK | PYPI | {"is_hash_refuted": True},
        "url, everybody: store, peers, host, page",
    ),
    "a cooldown needs the page": (LOCK | PYPI | {"rules_need_page": True}, f"page, {SHARED}"),
    "also for a digest": (PLAIN_UV | PYPI | {"rules_need_page": True}, "own index"),
    "a bucket needs the SHA-256": (PLAIN_UV | PYPI | {"has_bucket": True}, "own index"),
    "a stored page has it": (PLAIN_UV | PYPI | {"is_on_stored_page": True}, "own index"),
    "a mirror's page makes a file public": (LOCK | UPSTREAM, f"page, {SHARED}"),
    "also after its deletion": (
        LOCK | UPSTREAM | UNLISTED | {"deleted": OF_UPSTREAM},
        f"caller, {SHARED}",
    ),
    "a page that was read beats the lock": (PAGE | COMPANY | OTHER_HASH, f"page, {OWNERS}"),
    "any other does not": (LOCK | UPSTREAM | OTHER_HASH, f"caller, {OWNERS}"),
    "a doubtful page": (PAGE | LISTED | UNCONFIRMED, "page, owner: host, tool"),
    "a doubtful page and a lock": (PAGE | LOCK | LISTED | UNCONFIRMED, f"page, {SHARED}"),
    "a doubtful page for an image": (IMAGE | LISTED | UNCONFIRMED, "page, everybody: host"),
    "a page without hashes": (
        PAGE | listed(OF_EXTRA, ClaimDecision.REVALIDATE),
        "page, owner: host, stale copy, tool",
    ),
    "an unchanged URL": (DIRECT | {"copy": COPY}, f"last_download, {OWNERS}"),
    "a URL that refuses": (DIRECT | {"host_error": "403"}, "tool"),
    "a URL with a hash": (DIRECT | {"sha256": SHA256, "project": ""}, f"caller, {OWNERS}"),
    "no download for an offline tool": (LOCK | PYPI | {"only_stored": True}, "tool"),
    "no metadata file": (PAGE | PYPI | METADATA, "tool"),
    "metadata in an outage": (PAGE | PYPI | METADATA | {"is_host_down": True}, f"page, {SHARED}"),
    "metadata for a tool that locks": (
        PAGE | PYPI | METADATA | {"locks_all_files": True},
        f"page, {SHARED}",
    ),
    "also in an image": (
        IMAGE | LISTED | METADATA | {"locks_all_files": True},
        "page, owner: store, host",
    ),
    "no metadata by a member's hash": (MEMBER | LISTED | METADATA, "FileNotFound"),
}


@pytest.mark.parametrize("case", PRIVACY)
def test_what_is_private_stays_so(case: str) -> None:
    facts, expected = PRIVACY[case]
    assert outline(facts) == expected


@pytest.mark.parametrize("case", HASHES)
def test_whose_hash_counts(case: str) -> None:
    facts, expected = HASHES[case]
    assert outline(facts) == expected


CALLERS: list[tuple[Facts, bool]] = [
    ({}, False),
    ({"has_credentials": True}, True),
    ({"has_credentials": True, "has_nodes_credentials": True}, False),
    ({"url": f"{URL}?signature=1"}, True),
]


@pytest.mark.parametrize(("caller", "as_node"), CALLERS)
def test_a_tools_credentials_fetch_nothing_that_others_can_read(
    caller: Facts, as_node: bool
) -> None:
    download = run(PAGE | UPSTREAM | caller)[0].download
    assert download is not None
    assert download.as_node is as_node


RULES = [
    (LOCK | PYPI, OWN_INDEX),
    (PLAIN_UV | PYPI, OWN_INDEX),
    (PAGE | LISTED, EXTRA),
    (LOCK | COMPANY, OWNER_URLS),
    (LOCK | COMPANY | {"verify_tls": False}, OWNER_URLS + UNVERIFIED),
]


@pytest.mark.parametrize(("facts", "rules_of"), RULES)
def test_a_file_is_sent_under_the_rules_of_its_index(facts: Facts, rules_of: str) -> None:
    download = run(facts)[0].download
    assert download is not None
    assert download.rules_of == rules_of


def test_a_locked_file_does_not_wait_for_its_page() -> None:
    plan, lookups = run(LOCK | PYPI)
    assert plan.fetches_page_later
    assert lookups == {Lookup.HASH_AND_DIGEST}


def test_the_plan_says_why_peers_are_not_asked() -> None:
    assert str(run(LOCK | COMPANY)[0]) == (
        "the client gives its hash; its URL is not in the setting public_hosts"
        " (for the owner; sources: store, host, tool)"
    )


ANY_FACTS = st.fixed_dictionaries(
    {field.name: st.booleans() for field in fields(FileQuery) if field.type == "bool"}
    | {name: st.booleans() for name in (*sorted(AT_HAND), "is_hash_refuted", "is_closed")}
    | dict[str, st.SearchStrategy[Any]](
        kind=st.sampled_from(RequestKind),
        sha256=st.sampled_from(["", SHA256]),
        digest_key=st.sampled_from(["", "blake2b-0"]),
        indexes=st.sampled_from([(), (EXTRA,)]),
        copy=st.sampled_from([None, COPY]),
        listing=st.sampled_from([None, COMPANY["listing"], UNCONFIRMED["listing"]]),
    )
)


@settings(max_examples=500)
@given(ANY_FACTS)
def test_in_any_situation(facts: Facts) -> None:
    plan, _ = run(facts)
    assert plan.reason
    if facts["is_private"] or (plan.download and plan.download.audience is Audience.OWNER):
        assert SourceKind.PEERS not in plan.sources
    if facts["is_offline"]:
        assert SourceKind.HOST not in plan.sources
    if not facts["kind"].has_proxy:
        assert SourceKind.TOOL not in plan.sources
        assert not (facts["is_stored_file_private"] and SourceKind.STORE in plan.sources)
        assert not (facts["is_private"] and SourceKind.HOST in plan.sources)


WITHOUT_CHECK = {
    "is_private": False,
    "is_closed": False,
    "is_restricted": False,
    "is_stored_file_private": False,
    "has_credentials": False,
    "has_signature": False,
    "verify_tls": True,
    "is_public_url": True,
    "is_shareable": True,
    "is_publicly_downloadable": True,
    "has_other_credentials": False,
    "_must_download_again": False,
}
"""The facts and functions about privacy, each with the value that lets everything pass."""


def without_each_check() -> Iterator[Any]:
    """Yield the source of the decision once for each use of such a fact, with that removed."""
    source = inspect.getsource(decision)
    names = "|".join(WITHOUT_CHECK)
    for use in re.finditer(rf"(?<!def )\b(?:\w+\.)?({names})\b(?! =)(\([\w, ]+\))?", source):
        changed = f"{source[: use.start()]}{WITHOUT_CHECK[use[1]]}{source[use.end() :]}"
        yield pytest.param(changed, id=f"{use[1]} in line {len(source[: use.end()].splitlines())}")


def check_all_tables() -> None:
    for situation, way in EXPECTED:
        test_each_way_in_each_situation(situation, way)
    for case in PRIVACY:
        test_what_is_private_stays_so(case)
    for case in HASHES:
        test_whose_hash_counts(case)
    for caller, as_node in CALLERS:
        test_a_tools_credentials_fetch_nothing_that_others_can_read(caller, as_node)
    for facts, rules_of in RULES:
        test_a_file_is_sent_under_the_rules_of_its_index(facts, rules_of)


@pytest.mark.parametrize("source", [*without_each_check()])
def test_the_tables_notice_a_missing_check_of_privacy(
    source: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    damaged: dict[str, Any] = {}
    exec(source, damaged)
    monkeypatch.setattr(decision, "decide", damaged["decide"])
    with pytest.raises(AssertionError):
        check_all_tables()


@pytest.mark.parametrize(
    ("facts", "plan"),
    [
        pytest.param(
            PAGE | COMPANY | {"is_synthetic_url": True}, "own index", id="a link of the node"
        ),
        pytest.param(
            PAGE | COMPANY | {"is_replaced": True, "is_nearer_to_extra_index": True},
            "page, owner: store, host, tool",
            id="beside a named index",
        ),
        pytest.param(
            LOCK | PAGE | listed(OF_EXTRA._replace(sha256=None)),
            "caller, owner: store, host, tool",
            id="a page without hashes",
        ),
        pytest.param(
            LOCK | PAGE | listed(OF_EXTRA._replace(sha256="b" * 64), ClaimDecision.CONFIRM),
            "caller, owner: store, host, tool",
            id="an unconfirmed other hash",
        ),
        pytest.param(
            PAGE | listed(OF_UPSTREAM._replace(key="url-1", sha256=None)),
            "page, everybody: store, host, tool",
            id="nothing to check peers with",
        ),
        pytest.param(DIRECT | {"filename": "../lamp.whl"}, "tool", id="a name with a path"),
        pytest.param(DIRECT | {"only_stored": True}, "tool", id="only if stored"),
        pytest.param(PLAIN_UV | PYPI | {"digest_key": ""}, "own index", id="no digest"),
        pytest.param(
            PLAIN_UV | PYPI | {"only_stored": True}, "own index", id="a digest that is not stored"
        ),
        pytest.param(
            IMAGE | UPSTREAM | {"is_on_upstreams_page": True}, "own index", id="a file of upstream"
        ),
        pytest.param(
            IMAGE | UPSTREAM | {"is_replaced": True}, "own index", id="a replaced upstream"
        ),
        pytest.param(
            IMAGE | LISTED | {"is_metadata": True},
            "FileNotFound",
            id="metadata that is not offered",
        ),
    ],
)
def test_one_fact_that_changes_the_plan(facts: Facts, plan: str) -> None:
    assert outline(facts) == plan
