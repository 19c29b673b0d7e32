"""Which releases an OSV record is about."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from dpip.features.guard.feeds.osv import Advisory


def between(*events: str, kind: str = "ECOSYSTEM") -> dict[str, Any]:
    return {"type": kind, "events": [dict([event.split()]) for event in events]}


@pytest.mark.parametrize(
    ("affected", "is_affected"),
    [
        ({}, True),
        ({"versions": ["2"]}, True),
        ({"versions": ["1"]}, False),
        ({"ranges": [between("introduced 1", kind="SEMVER")]}, True),
        ({"ranges": [between("introduced 1", kind="GIT")]}, False),
        ({"ranges": [between("introduced 5"), between("introduced 2")]}, True),
        ({"ranges": [between("introduced 1", "fixed soon")]}, True),
        ({"ranges": [between("introduced 0", "limit 1", "limit 3")]}, True),
        ({"ranges": [between("introduced 0", "limit 1", "limit *")]}, True),
        ({"package": {"ecosystem": "npm", "name": "oil-lamp"}}, False),
    ],
)
def test_version_two_in_a_record_about_several_packages(
    affected: dict[str, Any], is_affected: bool
) -> None:
    others = [
        {"package": {"ecosystem": "PyPI", "name": "Wick"}},
        {"package": {"ecosystem": "npm", "name": "left"}},
    ]
    package = {"package": {"ecosystem": "PyPI", "name": "Oil_Lamp"}}
    fields = {
        "id": "GHSA-1",
        "aliases": ["CVE-1", "MAL-1"],
        "affected": [*others, package | {"versions": ["9"]}, package | affected],
    }
    advisory = msgspec.convert(fields, Advisory)
    assert advisory.projects == {"oil-lamp", "wick"}
    assert advisory.affects("oil-lamp", "2.0") == is_affected
