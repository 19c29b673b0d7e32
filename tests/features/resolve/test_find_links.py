"""Where the links of --find-links and of redirected pages lead."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

import pytest
from tests.features.resolve.resolving import Resolve
from tests.lib.fixture_index import FixtureIndex, IndexHandler, Switches
from tests.lib.wheels import wheel

LAMP = wheel("lamp", "2.0")


@dataclass
class Redirects(FixtureIndex):
    """Sends each request to the same path at `target`."""

    target: str = ""

    def handler(self) -> type[IndexHandler]:
        outer = self

        class Handler(super().handler()):  # type: ignore[misc]
            def answer(self) -> None:
                self.send(302, "text/plain", b"", {"Location": outer.target + self.path})

        return Handler


@pytest.fixture(autouse=True)
def with_lamp(resolve: Resolve) -> None:
    resolve.index.switches.json = False
    resolve.index.add("lamp", LAMP)


def test_links_start_where_a_page_has_redirected_to(resolve: Resolve) -> None:
    with Redirects(target=resolve.index.origin) as front:
        resolve(f"lamp --no-index -f {front.url}lamp/ -o pylock.toml")
    assert f"{resolve.index.origin}/packages/" in Path("pylock.toml").read_text()


@pytest.mark.parametrize("etag", [True, False])
def test_a_cached_page_follows_a_new_redirect(resolve: Resolve, etag: bool, monkeypatch) -> None:
    with Redirects() as front, FixtureIndex(Switches(json=False, etag=etag)) as second:
        monkeypatch.setenv("DPIP_INDEXES_WITHOUT_LOGIN", front.url)
        second.add("lamp", LAMP)
        for number, host in enumerate((resolve.index, second)):
            front.target = host.origin
            resolve(f"lamp -i {front.url} --refresh -o pylock.v{number}.toml")
            assert f"{host.origin}/packages/" in Path(f"pylock.v{number}.toml").read_text()


@pytest.mark.parametrize("output", ["pylock.toml", "lock.json"])
def test_the_password_of_an_archive_is_sent_but_not_written(resolve: Resolve, output: str) -> None:
    resolve.index.switches.credentials = "me", "s3cr3ts3cr3t"
    host = resolve.index.origin.replace("//", "//me:s3cr3ts3cr3t@")
    resolve(f"lamp --no-index -f {host}/packages/{LAMP.filename} -o {output}")
    assert "s3cr3t" not in Path(output).read_text()


def test_the_hash_of_an_archive_is_checked(resolve: Resolve) -> None:
    start = f"lamp --no-index --download files -f {resolve.index.origin}/packages/{LAMP.filename}"
    assert "sha256 is" in resolve(f"{start}#sha256={'0' * 64}", code=1).err
    resolve(f"{start}#sha256={LAMP.sha256}")


def test_offline_no_page_is_requested(resolve: Resolve) -> None:
    printed = resolve(f"lamp --no-index -f {resolve.index.url}lamp/ --offline", code=1)
    assert "offline" in printed.err
    assert not resolve.index.requests


def test_the_pages_in_a_folder_are_read(resolve: Resolve) -> None:
    Path("links").mkdir()
    link = f'<a href="{resolve.index.origin}/packages/{LAMP.filename}">{LAMP.filename}</a>'
    Path("links/index.html").write_text(link)
    assert resolve("lamp --no-index -f links").pins == {"lamp": "2.0"}
