"""Which parts of a URL are hidden from the user, in logs, and from other clients."""

from __future__ import annotations

import json
import sys

import pytest

from dpip.base.errors import UsageError
from dpip.base.secrets.url_secrets import (
    expand_variables,
    hide_secrets,
    hide_secrets_in_log,
    hide_urls,
    may_hold_token,
    show_in_full,
    with_variables,
)
from dpip.cli.streams import hiding_secrets, verbatim

TOKEN = "k3y9x7q2m5z8w1v4"


@pytest.mark.promise(name="secrets-in-urls")
@pytest.mark.parametrize(
    ("url", "for_user", "in_log"),
    [
        ("https://me:p@ss@a.example/simple/lamp/?k=1", "https://a.example/simple/lamp/?***", ""),
        ('https://me:pä"ss@a.example:8/', "https://a.example:8/", ""),
        ("https://me:two words@a.example/", "https://a.example/", ""),
        ("https://me:pa/ss@a.example/", "https://***", ""),
        ("https://to/ken@a.example/", "https://***", ""),
        ("https:/me:pass@a.example/a.txt", "https:/a.example/a.txt", ""),
        (f"https://a.example/{TOKEN}/simple/", "https://a.example/***/simple/", ""),
        (f"https://{TOKEN}.example/ at {TOKEN}.example", "https://***.example/ at ***.example", ""),
        (f"/upstream/a.example/{TOKEN}/lamp-1.zip", "/upstream/a.example/***/lamp-1.zip", ""),
        (f"https://{'q' * 20}.example/{'q' * 20}/", "https://***.example/***/", ""),
        ("https://a.example/simple/djangorestframeworkcamelcase/", "", ""),
        ("https://a.example/GHSA-8q59-q68h-6hv4", "", "https://a.example/***"),
        ("base.txt?token=1", "base.txt?***", ""),
        ("https://a.example/GoogleCloudPlatform/", "", "https://a.example/***/"),
        ("https://a.example/PyPI-RemoteCache/simple/", "", "https://a.example/***/simple/"),
        ("https://a.example/QxvbzKdfgWrtpLmn/simple/", "https://a.example/***/simple/", ""),
        ("https://a.example/?r=https://b.example/k", "https://a.example/?***", ""),
        (
            "https://a.example/a?a=b c&sig=k",
            "https://a.example/a?*** c&***",
            "https://a.example/***?*** c&***",
        ),
        ("https://a.example/2024-12-11-an-attack/", "", "https://a.example/***/"),
        ("https://a.example: ask sec@corp.example", "", ""),
        ("http://[::1]:4747 or ann@corp.example", "", ""),
        ("../upstream/lamp[development]", "", ""),
        ("https://a.example/team-a/simple/", "", "https://a.example/***/simple/"),
        ("https://a.example/feed@Local/simple/", "", "https://a.example/***/simple/"),
        ("git+ssh://git@a.example/My-Company/a.git@v1", "", "git+ssh://git@a.example/***/a.git@v1"),
        ("https://a.example/${ORG}-aB3xK9mQ2p/simple/", "https://a.example/***/simple/", ""),
        ("https://a.example/lamp-1.zip#sha256=00", "", ""),
        ("postgresql://USER:PASSWORD@HOST/NAME", "", "postgresql://USER:PASSWORD@HOST/***"),
        (f"file:///{TOKEN}/a@b", "", ""),
    ],
)
def test_what_is_hidden(url: str, for_user: str, in_log: str) -> None:
    """An empty result is the same as the column before it."""
    text, expected = f"cannot use '{url}', sorry", f"cannot use '{for_user or url}', sorry"
    assert hide_secrets(text) == hide_secrets(expected) == expected
    assert hide_secrets_in_log(url) == (in_log or for_user or url)
    as_json = json.dumps({"lines": f"{text}\n{text}", "to": "ann@a.example"})
    assert json.loads(hide_secrets(as_json))["lines"] == f"{expected}\n{expected}"


def test_a_variable_is_hidden_once_a_url_has_used_it(monkeypatch: pytest.MonkeyPatch) -> None:
    environ = {"ONE_PART": "Cactus", "ITS_BASE": "https://me:pw@a.example/tulips"}
    for name, value in environ.items():
        monkeypatch.setenv(name, value)
    expand_variables("https://${ONE_PART}.example/ ${ITS_BASE}/simple/", environ)
    assert hide_secrets("https://cactus.example/Cactus/") == (
        "https://${ONE_PART}.example/${ONE_PART}/"
    )
    assert hide_secrets("https://a.example/tulips/simple/") == "https://a.example/***/simple/"


@pytest.mark.parametrize(
    ("name", "value", "is_hidden"),
    [
        ("INDEX_TOKEN", "Cactus7", True),
        ("INDEX_TOKEN", "postgres/ x", True),
        ("AUTH_HOST", "127.0.0.1", False),
        ("GIT_AUTHOR_NAME", "Cactus7", False),
        ("POSTGRES_PASSWORD", "postgres", False),
    ],
)
def test_only_a_variable_that_holds_a_secret_is_hidden(
    name: str, value: str, is_hidden: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(name, value)
    url = "http://127.0.0.1/Cactus7/postgres/ x"
    assert (hide_secrets(url) != url) is is_hidden


def test_a_value_is_not_replaced_within_the_name_of_another_variable() -> None:
    written = with_variables("https://a.example/wheels/3/", {"S3_BUCKET": "wheels", "N": "3"})
    assert written == "https://a.example/${S3_BUCKET}/${N}/"


def test_a_public_url_is_shown_in_full_but_never_a_password() -> None:
    link = f"https://bugs.example/{TOKEN}/show?id=7"
    assert hide_secrets(show_in_full(f"see {link}.")) == f"see {link}."
    assert TOKEN not in hide_secrets_in_log(link)
    assert hide_secrets(show_in_full("https://me:pw@bugs.example/")) == "https://bugs.example/"


def test_new_code_is_safe_by_default(capsys: pytest.CaptureFixture[str]) -> None:
    url = "https://me:pw@a.example/"
    assert str(UsageError(url)) == UsageError("", hint=url).hint == "https://a.example/"
    stream = hiding_secrets(sys.stderr)
    print(url, file=stream)
    verbatim(stream).write(url)
    assert capsys.readouterr().err == f"https://a.example/\n{url}"


@pytest.mark.parametrize(
    ("message", "shown"),
    [
        ("https://a.example/t/x/: too many redirects", "[hidden URL]: too many redirects"),
        ("sent to 'ftp://me:pw@a.example/it's/', no HTTP", "sent to '[hidden URL]', no HTTP"),
        ("http://[::1]:80/t?a=b returned 500", "[hidden URL] returned 500"),
        (
            "https://t.example:8/x/ cannot be fetched: cannot connect to t.example:8",
            "[hidden URL] cannot be fetched: cannot connect to [hidden host]:8",
        ),
        (f"https://{TOKEN}.a.example/: no {TOKEN}.a.example", "[hidden URL]: no [hidden host]"),
        ("cannot get http://box/feed@Local/: no box", "cannot get [hidden URL]"),
    ],
)
def test_a_message_keeps_its_reason(message: str, shown: str) -> None:
    assert hide_urls(UsageError(message).message) == shown


@pytest.mark.parametrize(
    ("url", "index", "expected"),
    [
        ("https://a.example/t0k/lamp.whl", "https://a.example/t0k/simple/", True),
        ("https://cdn.example/lamp.whl?key=t0k", "https://a.example/team/t0k/simple/", True),
        ("https://a.example/t0k==/lamp.whl", "https://a.example/t0k==/simple/", True),
        ("https://a.example/t0k%3D/lamp.whl", "https://a.example/key=t0k=/simple/", True),
        ("https://a.example/dl-0123456789ab/lamp.whl", "https://a.example/0123456789ab/", True),
        (f"https://{TOKEN}.cdn.example/lamp.whl", f"https://{TOKEN}.a.example/simple/", True),
        ("https://cdn.example/lamp.whl", f"https://{TOKEN}.a.example/simple/", False),
        ("https://cdn.example/packages/lamp.whl", "https://a.example/t0k/simple/", False),
        ("https://a.example/simple/lamp/lamp.whl", "https://a.example/simple/", False),
    ],
)
def test_urls_that_may_hold_a_token(url: str, index: str, expected: bool) -> None:
    assert may_hold_token(url, index) is expected
