"""A packed program links only to wheels that anybody can fetch and check."""

from __future__ import annotations

import io
from contextlib import closing
from pathlib import Path
from typing import Any

import msgspec
import pytest

from dpip.base.http.public_hosts import PublicHosts
from dpip.features.pack.wheels import WheelReader
from dpip.installer.download import AnonymousClient
from dpip.resolver import Resolver
from dpip.resolver.config import IndexConfig
from dpip.resolver.fetch.cache import ResolveCache
from dpip.resolver.search.facts import CandidateFile, Dependencies
from dpip.resolver.search.result import Pin

PUBLIC = CandidateFile(
    "lamp-1-py3-none-any.whl",
    "https://files.example/a",
    "wheel",
    "0" * 64,
    index="https://index.example/",
)


@pytest.mark.promise(name="secrets-in-urls")
@pytest.mark.parametrize(
    "change",
    [
        {},
        {"sha256": None},
        {"kind": "sdist"},
        {"url": "https://files.example/a?token=secret"},
        {"url": "https://me:secret@files.example/a"},
        {"url": "https://files.example/login"},
        {"url": "https://index.example/secret/a", "index": "https://index.example/secret/simple/"},
        {"url": "https://k3y9x7q2m5z8w1v4.example/a", "index": "https://k3y9x7q2m5z8w1v4.example/"},
        {"url": "https://secret.example/a", "index": "https://Secret.example/simple/"},
        {"url": "file:///a"},
    ],
)
def test_which_wheels_get_a_link(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, change: dict[str, Any]
) -> None:
    """No token of an index gets into the executable."""

    def answer(_client: object, url: str, *_: object) -> io.BytesIO:
        return io.BytesIO(b"<html>" if url.endswith("login") else b"PK")

    monkeypatch.setattr(AnonymousClient, "open", answer)
    monkeypatch.setenv("INDEX_TOKEN", "Secret")
    file = msgspec.structs.replace(PUBLIC, **change)
    pin = Pin("lamp", "1", file, (file,), Dependencies("lamp", "1"), file)
    with closing(ResolveCache(None)) as cache:
        resolver = Resolver(IndexConfig(()), cache, tmp_path, now=0)
        reader = WheelReader(resolver, PublicHosts([]), include=None)
        assert reader._link(pin) == ("" if change else PUBLIC.url)
        # `--no-include` adds only what needs a login, and no URL with a token.
        reader = WheelReader(resolver, PublicHosts([]), include=False)
        assert bool(reader._link(pin)) == (not change or file.url.endswith("login"))
