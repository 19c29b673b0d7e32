"""Property tests: any request gets a valid response."""

from __future__ import annotations

import asyncio
import hashlib
import tempfile
from pathlib import Path

from hypothesis import example, given, settings
from hypothesis import strategies as st
from tests.simple.asking import ask
from tests.simple.fakes import FakeFiles, FakePages, application

from dpip.base.handlers.conditions import Unsatisfiable, parse_range
from dpip.simple.model import Project

CONTENT = b"0123456789"
KEY = hashlib.sha256(CONTENT).hexdigest()
STATUSES = {200, 206, 301, 304, 400, 404, 405, 406, 416}

latin = st.text(st.characters(max_codepoint=255), max_size=40)
numbers = st.one_of(st.just(""), st.integers(0, 30).map(str))
ranges = st.one_of(latin, st.builds("bytes={}-{}".format, numbers, numbers))
accepts = st.lists(
    st.builds(
        "{};q={}".format,
        st.sampled_from(["text/html", "*/*", "text/*", "application/vnd.pypi.simple.v1+json", "x"]),
        st.sampled_from(["1", "0", "0.5", "7", "", "nan", "inf", "-1"]),
    ),
    max_size=3,
).map(", ".join)
headers = st.fixed_dictionaries(
    {},
    optional={
        "Range": ranges,
        "Accept": st.one_of(accepts, latin),
        "Accept-Encoding": st.one_of(latin, st.sampled_from(["gzip", "*;q=0", "gzip;q=nan"])),
        "If-None-Match": st.one_of(latin, st.just("*")),
        "If-Range": latin,
    },
)
names = st.one_of(
    latin, st.sampled_from(["demo", "Demo", "..", "", "demo/", "demo/../demo/", f"{KEY}/a.whl"])
)
paths = st.builds(
    "{}{}".format, st.sampled_from(["/simple/", "/files/", f"/files/{KEY}/", "/", "/simple"]), names
)


@settings(max_examples=150)
@given(
    path=paths,
    headers=headers,
    query=latin.filter(str.isascii),
    method=st.sampled_from(["GET", "HEAD", "POST"]),
)
@example(path="/simple/demo/", headers={"If-None-Match": "", "Accept": ""}, query="", method="GET")
def test_any_request_gets_a_valid_response(
    path: str, headers: dict[str, str], query: str, method: str
) -> None:
    pages = FakePages()
    pages.add(Project("demo"))
    with tempfile.TemporaryDirectory() as folder:
        files = FakeFiles(Path(folder))
        files.add(CONTENT)
        answer = asyncio.run(
            ask(application(pages, files), path, headers, method=method, query=query)
        )
    assert answer.status in STATUSES
    assert not answer.broken
    assert all("\n" not in value and "\r" not in value for value in answer.headers.values())
    if answer.status in {200, 206} and method == "GET" and "content-length" in answer.headers:
        assert int(answer.headers["content-length"]) == len(answer.body)


def test_a_range_may_end_at_the_largest_integer() -> None:
    assert parse_range(f"bytes=2-{2**63 - 1}", 10) == parse_range("bytes=2-", 10)


@given(first=numbers, last=numbers, size=st.integers(0, 20))
def test_ranges_are_inside_the_file(first: str, last: str, size: int) -> None:
    try:
        span = parse_range(f"bytes={first}-{last}", size)
    except Unsatisfiable:
        assert not first or int(first) >= size
        return
    if span is not None:
        assert 0 <= span.start < span.end <= size
