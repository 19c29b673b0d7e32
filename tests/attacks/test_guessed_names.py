"""A stranger who guesses a private name gets the same answers as for a name that does not exist."""

from __future__ import annotations

import http.client
from pathlib import Path

import pytest
from tests.attacks.routes import PATHS
from tests.features.guard.records import command
from tests.lib.fixture_index import FixtureIndex, IndexHandler
from tests.lib.nodes import node
from tests.lib.timeouts import expiring
from tests.lib.uploading import token, upload
from tests.lib.wheels import wheel

pytestmark = pytest.mark.promise(name="private-guesses")

PRIVATE = "acme"
UNKNOWN = "nope"
FILE = "NAME-1.0-py3-none-any.whl"
AT_A_HOST = [
    *("simple/NAME/", "simple/NAME", "simple/TITLE/", "simple/NAME/?a=b", "whl/cpu/NAME/"),
    *("pypi/NAME/json", "pypi/TITLE/1.0/json", "simple/NAME/FILE", "packages/TITLE-1.0.tar.gz"),
    *("packages/FILE", "packages/FILE.metadata", "packages/FILE?sha256=SHA256"),
    *("packages/FILE?sha256=0", "packages/NAME-1-0withheld-py3-none-any.whl"),
    "packages/NAME.whl",
    *(f"packages/NAME-{'1' * length}.zip" for length in (170, 230, 300)),
]
GUESSES = [
    *(path for path in PATHS if ("NAME" in path or "FILE" in path) and "proof" not in path),
    *("/simple/TITLE/", "/search/?q=NAME", "/project/TITLE/"),
    *(f"/upstream/{host}/{path}" for host in ("HOST", "LISTED", "a.example") for path in AT_A_HOST),
]


class Host(FixtureIndex):
    """`manner` is how it answers for a project that it does not have."""

    manner = ""

    def handler(self) -> type[IndexHandler]:
        host = self

        class Handler(IndexHandler):
            def _page(self, name: str) -> None:
                if host.manner == "redirect":
                    return self.send(302, "text/plain", b"", {"Location": f"/other/{name}/"})
                if ".whl" in self.path:
                    return self.send(404, "text/plain", b"")
                if host.manner == "empty":
                    host.add(name)
                return super()._page(name)

        return Handler


def answer(address: str, method: str, path: str, name: str) -> str:
    """Return status, headers and body, without the name and what is computed from it."""
    connection = http.client.HTTPConnection(address)
    connection.request(
        method,
        path.replace("NAME", name).replace("TITLE", name.title()),
        headers={"cache-control": "no-cache"},
    )
    with connection.getresponse() as response:
        headers = [
            (key, "" if key.lower() in {"date", "etag", "retry-after"} else value)
            for key, value in response.getheaders()
        ]
        text = f"{response.status} {response.reason} {headers} {response.read()!r}"
    connection.close()
    return text.replace(name, "NAME").replace(name.title(), "TITLE")


@pytest.mark.process
@pytest.mark.full_except("404", "403", "503", "redirect", "empty", "offline")
@pytest.mark.parametrize("manner", ["404", "403", "503", "redirect", "empty", "down", "offline"])
def test_the_relay_answers_alike_for_private_and_unknown_names(tmp_path: Path, manner: str) -> None:
    with Host() as upstream, Host() as listed:
        options = ["--index-url", upstream.url, *["--offline"] * (manner == "offline")]
        environ = {
            "DPIP_PRIVATE_READERS": "192.0.2.0/24",
            "DPIP_PUBLIC_HOSTS": listed.origin,
            "DPIP_PUBLIC_SERVICES": "public-packages",
        }
        # Otherwise a back-off or a cached 404 could end between the two requests of a pair.
        environ |= expiring(page_retry=0, confirmed_page=0)
        with node(tmp_path, *options, port=0, **environ) as running:
            assert upload(running, token(running), wheel(PRIVATE, "1.0"))[0] == 200
            command(tmp_path, "block", f"{PRIVATE}==1.0", "--why", "has a password in it")
            command(tmp_path, "rules", "route", "set", f"{PRIVATE}-*", "private")
            for host in (upstream, listed):
                host.manner = manner
                host.switches.status = int(manner) if manner.isdigit() else None
                host.switches.hangs_up = manner == "down"
            address = running.url.removeprefix("http://")
            different = []
            for number, guess in enumerate(GUESSES):
                if manner == "empty" and guess.startswith(("/project/", "/search/")):
                    # To the web page, every name is then a public project: a documented limit.
                    page = answer(address, "GET", guess, PRIVATE)
                    assert "NAME-1.0" not in page
                    assert "password in it" not in page
                    continue
                path = guess.replace("FILE", FILE).replace("SHA256", f"{number:064}")
                path = path.replace("HOST", upstream.origin.removeprefix("http://"))
                path = path.replace("LISTED", listed.origin.removeprefix("http://"))
                for method in ("GET", "HEAD"):
                    answers = {answer(address, method, path, name) for name in (PRIVATE, UNKNOWN)}
                    if len(answers) > 1:
                        different += [f"{method} {guess}", *answers]
        assert not different, "\n".join(different)
        for host in (upstream, listed):
            asked = " ".join(seen.path.lower() for seen in host.requests)
            assert PRIVATE not in asked
            assert (UNKNOWN in asked) == (manner != "offline")


@pytest.mark.process
def test_a_private_hash_leaves_the_same_trace_as_an_unknown_one(tmp_path: Path) -> None:
    private = wheel(PRIVATE, "1.0")
    with (
        FixtureIndex() as upstream,
        node(
            tmp_path,
            "--index-url",
            upstream.url,
            DPIP_PRIVATE_READERS="192.0.2.0/24",
            DPIP_PUBLIC_SERVICES="public-packages",
        ) as running,
    ):
        assert upload(running, token(running), private)[0] == 200
        address, answers = running.url.removeprefix("http://"), set()
        for name, sha256 in (("first", private.sha256), ("other", "0" * 64)):
            refusal = answer(address, "GET", f"/files/{sha256}/{FILE}", name)
            answers.add((refusal.replace(sha256, ""), upstream.count(f"/simple/{name}/")))
    assert len(answers) == 1, answers
