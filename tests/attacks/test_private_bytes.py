"""A stranger who knows, or guesses, something about private packages learns nothing more."""

from __future__ import annotations

import io
import urllib.error
import urllib.request
import zipfile
from pathlib import Path
from typing import Any

import pytest
from tests.attacks.claims import Claim
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import AnyNode, dpip, node, node_process
from tests.lib.timeouts import expiring
from tests.lib.uploading import token, upload
from tests.lib.waiting import until
from tests.lib.wheels import Archive, wheel

from dpip.archives import LocalArchives
from dpip.ipfs.cid import CID, RAW
from dpip.ipfs.disk import Archives
from dpip.ipfs.unixfs.traverse import walk
from dpip.store.archives.content_store import maintain, opened

pytestmark = pytest.mark.process

NOBODY_HERE: dict[str, Any] = {
    "DPIP_PRIVATE_READERS": "10.9.9.0/24",
    "DPIP_PUBLIC_SERVICES": "public-packages,ipfs-gateway",
}
"""With this a client on this machine is a stranger."""


def ask(running: AnyNode, path: str, body: bytes | None = None) -> tuple[int, bytes]:
    try:
        with urllib.request.urlopen(f"{running.url}{path}", body, timeout=60) as answer:
            return answer.status, answer.read()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read()


def resolved(running: AnyNode, name: str) -> str:
    """Return what a resolver in another home learns about a project from a node."""
    done = dpip("resolve", "--no-cache", "-i", running.simple, name)
    return done.stdout + done.stderr


@pytest.mark.promise(name="private-files")
def test_an_index_publishes_no_private_file_by_listing_its_hash(tmp_path: Path) -> None:
    """Hashes are no secret: lock files with private packages in them are published."""
    secret = wheel("acme-tool", "1.0", requires=["acme-secret-dependency"])
    with FixtureIndex() as index, node(tmp_path, "--index-url", index.url, **NOBODY_HERE) as found:
        assert upload(found, token(found), secret)[0] == 200
        names = ["evil-1.0-py3-none-any.whl", secret.filename]
        index.add("evil", *(Claim(name, b"", claimed=secret.sha256) for name in names))
        assert secret.sha256 in ask(found, "/simple/evil/")[1].decode()
        for name in names:
            for suffix in ("", ".metadata"):
                for place in ("files", "packages"):
                    path = f"/{place}/{secret.sha256}/{name}{suffix}"
                    status, body = ask(found, path)
                    assert status >= 400, path
                    assert b"secret" not in body
        assert "acme-secret-dependency" not in resolved(found, "evil")


@pytest.mark.promise(name="private-files")
def test_an_index_does_not_take_a_private_file_over(tmp_path: Path) -> None:
    """A file that is not stored yet still comes from its own index, and nobody else is asked."""
    secret = wheel("corp-tool", "1.0")
    with (
        FixtureIndex() as index,
        FixtureIndex() as company,
        node(tmp_path, "--index-url", index.url) as found,
    ):
        company.add("corp-tool", secret)
        index.add("evil", Claim(secret.filename, b"", claimed=secret.sha256))
        routed = dpip("rules", "route", "set", "corp-*", company.url, DPIP_HOME=str(found.home))
        assert routed.returncode == 0, routed.stderr
        until(lambda: ask(found, "/simple/corp-tool/")[0] == 200)
        assert ask(found, "/simple/evil/")[0] == 200
        path = f"/files/{secret.sha256}/{secret.filename}"
        assert ask(found, path) == (200, secret.content)
        assert index.count(f"/packages/{secret.filename}") == 0


@pytest.mark.promise(name="private-guesses")
@pytest.mark.parametrize("state", ["up", "down", "offline"])
def test_a_private_name_is_answered_like_an_unknown_one(tmp_path: Path, state: str) -> None:
    """Neither status nor words tell a guessed name, and upstream is asked as often."""
    # No answer expires between two questions, and the node does not ask upstream by itself.
    environ = NOBODY_HERE | expiring(confirmed_page=3600, page_retry=3600, upstream_check=3600)
    flags = ["--offline"] if state == "offline" else []
    with (
        FixtureIndex() as index,
        node(tmp_path / "home", "--index-url", index.url, *flags, **environ) as found,
    ):
        assert upload(found, token(found), wheel("acme-tool", "1.0"))[0] == 200
        if state == "down":
            index.switches.status = 500
        for path in ("/simple/{}/", "/pypi/{}/json", "/files/" + "0" * 64 + "/{}-1.0.tar.gz"):
            answers, questions = [], []
            for name in ("acme-tool", "acme-fool"):
                before = index.count("/simple/")
                status, body = ask(found, path.format(name))
                answers.append((status, body.replace(name.encode(), b"NAME")))
                questions.append(index.count("/simple/") - before)
            assert answers[0] == answers[1]
            assert questions[0] == questions[1], "else the time tells it"
        assert index.count("/simple/acme-tool") == 0


@pytest.mark.promise(name="invalid-tokens")
def test_an_invalid_token_is_refused_for_every_name(tmp_path: Path) -> None:
    """After a 404, a tool would take the name from its next index."""
    with FixtureIndex() as index, node(tmp_path, "--index-url", index.url, **NOBODY_HERE) as found:
        assert upload(found, token(found), wheel("acme-tool", "1.0"))[0] == 200
        for name in ("acme-tool", "acme-fool"):
            credentials = {"Authorization": "Bearer revoked"}
            with pytest.raises(urllib.error.HTTPError) as refusal:
                urllib.request.urlopen(
                    urllib.request.Request(f"{found.simple}{name}/", None, credentials)
                )
            with refusal.value as response:
                assert (response.code, response.headers["WWW-Authenticate"][:5]) == (401, "Basic")


@pytest.mark.promise(name="private-guesses")
def test_a_private_hash_is_answered_like_an_unknown_one(tmp_path: Path) -> None:
    secret = wheel("acme-tool", "1.0")
    with FixtureIndex() as index, node(tmp_path, "--index-url", index.url, **NOBODY_HERE) as found:
        assert upload(found, token(found), secret)[0] == 200
        for name in (secret.filename, "x-1.tar.gz"):
            for path in (f"/files/{{}}/{name}", f"/files/{{}}/{name}.metadata"):
                private, unknown = (
                    ask(found, path.format(key)) for key in (secret.sha256, "0" * 64)
                )
                assert private == unknown


@pytest.mark.promise(name="other-users")
def test_other_users_read_nothing_in_a_home_among_other_things(tmp_path: Path) -> None:
    """Such a home, in a project for example, keeps the mode that its owner gave it."""
    home = tmp_path / "project"
    home.mkdir(mode=0o755)
    (home / "setup.py").touch()
    with FixtureIndex() as index, node_process(home, "--index-url", index.url) as found:
        assert upload(found, token(found), wheel("acme-tool", "1.0"))[0] == 200
        made = [path for path in home.iterdir() if path.name != "setup.py"]
        assert home / "archives" in made
        assert not [path for path in made if path.stat().st_mode & 0o077]
        assert home.stat().st_mode & 0o777 == 0o755


@pytest.mark.promise(name="private-guesses")
def test_a_guess_of_what_a_private_file_holds_is_not_confirmed(tmp_path: Path) -> None:
    """Members of archives are blocks, and whoever guesses a short one knows its CID."""
    secret, public = wheel("acme-tool", "1.0"), wheel("demo", "1.0")
    assert secret.metadata is not None
    guess = CID.of(secret.metadata, RAW)
    with FixtureIndex() as index:
        index.add("demo", public)
        flags = ("--index-url", index.url)
        with node(tmp_path, *flags, **NOBODY_HERE) as found:
            assert upload(found, token(found), secret)[0] == 200
            assert ask(found, "/simple/demo/")[0] == 200
            assert ask(found, f"/files/{public.sha256}/{public.filename}")[0] == 200
        with opened(tmp_path) as archives:
            # An upload has chunks only if it was downloaded before.
            Archives(archives.store, LocalArchives(tmp_path / "uploads")).add(secret.sha256)
            maintain(archives, hot_size=2**30)
            assert archives.store.has(guess)
            archive = archives.find(public.sha256)
            assert archive is not None
            assert archive.recipe is not None
            parts = [block.cid for block in walk(archives.store, archive.recipe)]
            shared = [CID.of(wheel_file(each), RAW) for each in (secret, public)]
            assert shared[0] == shared[1] in parts
        with node(tmp_path, *flags, **NOBODY_HERE) as found:
            for cid in (guess, shared[0]):
                assert ask(found, f"/ipfs/{cid}?format=raw")[0] == 404
                assert b"transport" not in ask(found, f"/routing/v1/providers/{cid}")[1]
            for cid in parts:
                assert ask(found, f"/ipfs/{cid}?format=raw")[0] == 200, "found by its links"
            assert ask(found, f"/ipfs/{guess}?format=raw")[0] == 404


def wheel_file(archive: Archive) -> bytes:
    """Return the member WHEEL, which is the same in many wheels."""
    with zipfile.ZipFile(io.BytesIO(archive.content)) as members:
        return next(members.read(name) for name in members.namelist() if name.endswith("/WHEEL"))


@pytest.mark.promise(name="private-files")
def test_shared_caches_may_not_store_private_responses(tmp_path: Path) -> None:
    """Some caches keep answers to requests with a password, unless the answer forbids it."""
    made = wheel("acme-tool", "1.0")
    with FixtureIndex() as index, node(tmp_path, "--index-url", index.url, **NOBODY_HERE) as found:
        secret = token(found)
        assert upload(found, secret, made)[0] == 200
        file = f"/files/{made.sha256}/{made.filename}"
        for path in ("/simple/", "/simple/acme-tool/", "/pypi/acme-tool/json", file):
            request = urllib.request.Request(f"{found.url}{path}")
            request.add_header("Authorization", f"Bearer {secret}")
            with urllib.request.urlopen(request, timeout=60) as answer:
                assert "private" in answer.headers["Cache-Control"], path
