"""A mirror and nodes that keep their archives in one S3 bucket."""

from __future__ import annotations

import json
import urllib.error
from pathlib import Path

import pytest
from tests.features.published.following.commands import ask, get, run
from tests.ipfs.s3 import s3_server
from tests.ipfs.stores import leaf_cids
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import node
from tests.lib.wheels import Archive, wheel

from dpip.store.archives.content_store import maintain, opened
from dpip.store.bucket import connect

pytestmark = pytest.mark.full


def download(url: str, file: Archive) -> bytes:
    get(f"{url}/simple/{file.filename.partition('-')[0]}/")
    return get(f"{url}/files/{file.sha256}/{file.filename}")


def test_files_come_from_upstream_while_the_bucket_is_down(tmp_path: Path) -> None:
    demo = wheel("demo", "1.0")
    with s3_server(tmp_path / "s3") as server, FixtureIndex() as index:
        index.add("demo", demo)
        bucket = server.bucket("down")
        run(tmp_path / "home", "config", "set", "archive_url", bucket)
        with node(tmp_path / "home", DPIP_INDEX_URL=index.url) as running:
            url = f"{running.url}/files/{demo.sha256}/{demo.filename}"
            assert download(running.url, demo) == get(url) == demo.content
            assert index.count("/packages/") == 1
            connect(bucket).put(f"{demo.sha256}/archive", demo.content[::-1])
            assert get(url) == demo.content
            name = ask(tmp_path / "home", "index", "publish")["name"]
            with opened(tmp_path / "home") as archives:
                leaf = next(leaf_cids(archives, archives.add(demo.sha256)))
            server.stop()
            assert get(url) == demo.content
            published = f"{running.url}/ipns/{name}/demo/{demo.filename}"
            assert get(published) == demo.content
            with pytest.raises(urllib.error.HTTPError, match="502") as failed:
                get(f"{running.url}/ipfs/{leaf}?format=raw")
            with failed.value:
                assert b"s3://" not in failed.value.read()
            assert b"Name: demo" in get(f"{url}.metadata")
            index.switches.status = 404
            with pytest.raises(urllib.error.HTTPError, match="503") as failed:
                get(url)
            with failed.value:
                assert b"object store" in failed.value.read()


def test_homes_share_the_files_of_a_public_host(tmp_path: Path) -> None:
    lamp = wheel("lamp", "1.0")
    with s3_server(tmp_path / "s3") as server, FixtureIndex() as index, FixtureIndex() as second:
        second.add("lamp", lamp)
        variables = {"DPIP_ARCHIVE_URL": server.bucket("hosts"), "DPIP_PUBLIC_HOSTS": second.origin}
        path = f"/upstream/{second.origin.removeprefix('http://')}/packages/{lamp.filename}"
        for home in ("one", "other"):
            with node(tmp_path / home, "--index-url", index.url, port=0, **variables) as running:
                assert get(running.url + path) == lamp.content
                running.wait_until_idle()
        assert second.count("/packages/") == 1


def test_homes_share_public_archives(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    demo, secret = wheel("demo", "1.0", size=1_500_000), wheel("secret", "1.0")
    mirror, home = tmp_path / "mirror", tmp_path / "home"
    with s3_server(tmp_path / "s3") as server, FixtureIndex() as index, FixtureIndex() as company:
        index.add("demo", demo)
        company.add("secret", secret)
        url = server.bucket("shared")
        monkeypatch.setenv("DPIP_ARCHIVE_URL", url)
        monkeypatch.setenv("DPIP_INDEX_URL", index.url)
        run(mirror, "mirror", "init", "--allow", "demo", "--publish", "self")
        name = ask(mirror, "mirror", "sync")["published"]["name"]
        run(home, "rules", "route", "set", "secret", company.url)
        with node(mirror) as first, node(home) as second:
            assert get(f"{first.url}/ipns/{name}/demo/{demo.filename}") == demo.content
            assert download(second.url, demo) == demo.content
            assert index.count("/packages/") == 1
            assert json.loads(get(f"{second.url}/healthz"))["savings"]["percent"] == 100
            assert download(second.url, secret) == secret.content
            shared = [path.parent.name for path in server.folder.rglob("public")]
            assert shared == [demo.sha256]

            connect(url).delete(f"{demo.sha256}/archive")
            assert download(second.url, demo) == demo.content
        with opened(home) as archives:
            # A new archive has a local copy until then, and this node has never been idle.
            maintain(archives, hot_size=2**30)
        run(home, "store", "gc", "--cache", "--grace", "0")
        run(mirror, "store", "verify")
        connect(url).delete(f"{demo.sha256}/archive")
        assert "lost-archive: demo" in run(mirror, "store", "verify", "--repair")
        run(mirror, "mirror", "sync")

        # Without the server there are errors, but no reason to discard archives.
        server.stop()
        output = run(mirror, "store", "verify", "--repair", "--json", code=9)
        assert "cannot be read: s3://shared" in output + capsys.readouterr().err
        assert ask(mirror, "mirror", "status")["stored"] == 1
    for folder in (mirror / "archives", mirror / "blocks", home / "archives"):
        assert sum(path.stat().st_size for path in folder.rglob("*")) < len(demo.content) / 2
