"""Whatever a module of dpip logs, the debug log has no secret and no control character."""

from __future__ import annotations

import io
import logging
from typing import TYPE_CHECKING

import pytest

from dpip.base import debug_log
from dpip.base.errors import UsageError
from dpip.cli.debug_format import DebugHandler

if TYPE_CHECKING:
    from collections.abc import Iterator

log = logging.getLogger("dpip.any.module")


@pytest.fixture
def written() -> Iterator[io.StringIO]:
    stream = io.StringIO()
    debug_log.start(DebugHandler(stream, {"UV_PUBLISH_TOKEN": "in-a-variable"}))
    yield stream
    debug_log.stop()


@pytest.mark.parametrize(
    "text",
    [
        "https://me:swordfish@host/simple/",
        "https://swordfish@host/simple/",
        "https://me:sword@fish@host/simple/",
        "https://me:sword/fish@host/simple/",
        "https://me:sword fish@host/simple/",
        "https://me:sword#fish@host/simple/",
        "https://me:swordfish",
        "git+ssh://me:swordfish@host/lamp.git@main",
        "https://host/swordfish/simple/lamp/",
        "https://host/simple/swordfish/lamp/",
        "https://host/swordfish/",
        "https://host/simple/5word0fish1234/",
        "https://host/lamp-1.0.tar.gz?signature=swordfish",
        "https://host/lamp-1.0.tar.gz?user=me@swordfish",
        "https://host/lamp-1.0.tar.gz#swordfish",
        "https://host/lamp-1.0.tar.gz;signature=swordfish.tar.gz",
        "/lamp-1.0.tar.gz?signature=swordfish",
        "me:swordfish@proxy:3128",
        "Authorization: token swordfish",
        "{'Cookie': 'session=swordfish'}",
        "Bearer swordfish",
        "dpip-" + "swordfish" * 5,
        "postgresql://host/name?password=swordfish",
        "in-a-variable",
        pytest.param("https://" + "swordfish" * 1000 + "@host/", id="long"),
    ],
)
def test_no_secret_is_written(written: io.StringIO, text: str) -> None:
    debug_log.debug("as an argument: %s", text)
    log.warning("in an error: %s", UsageError(f"cannot use {text}, sorry"))
    log.info("in a list: %r", [text])
    log.debug(text)

    assert len(written.getvalue().splitlines()) == 4
    for part in ("word", "fish", "in-a-variable"):
        assert part not in written.getvalue()


@pytest.mark.parametrize(
    ("url", "shown"),
    [
        ("https://me:pw@host:8443/simple/s3transfer/", "https://host:8443/simple/s3transfer/"),
        ("http://[::1]/ab/cd/lamp-1.0.tar.gz?a=b", "http://[::1]/***/lamp-1.0.tar.gz?***"),
    ],
)
def test_host_and_package_are_kept(written: io.StringIO, url: str, shown: str) -> None:
    debug_log.debug("GET %s directly", url)
    assert written.getvalue().endswith(f"] GET {shown} directly\n")


def test_a_hidden_cause_shows_only_its_type_and_frames(written: io.StringIO) -> None:
    try:
        try:
            int("swordfish")
        except ValueError as cause:
            raise UsageError(f"invalid port: {cause}") from None
    except UsageError as error:
        log.exception("failed: %s", error)  # noqa: TRY401 - both ways to pass an error

    text = written.getvalue()
    assert "failed: invalid port: ValueError" in text
    assert text.count("in test_a_hidden_cause") == 2
    assert "swordfish" not in text


def test_a_server_can_neither_steer_the_terminal_nor_forge_a_line(written: io.StringIO) -> None:
    debug_log.debug("chose %s", "lamp\x1b[2J\x9b\nerror: forged")
    assert written.getvalue().endswith("] chose lamp?[2J??error: forged\n")


def test_other_libraries_stay_silent(written: io.StringIO) -> None:
    logging.getLogger("urllib3").warning("GET /swordfish")
    assert written.getvalue() == ""
