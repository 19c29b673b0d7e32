from __future__ import annotations

import sys

import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.machine import Machine
from tests.lib.wheels import wheel
from tests.simple.asking import request_for

from dpip.base.errors import DpipError
from dpip.base.handlers.requests import CROSS_SITE
from dpip.node.monitoring.refusals import (
    MAX_REQUESTS,
    RecentRequests,
    refused,
    unsuitable,
)
from dpip.simple.repository import ProjectNotFound, UpstreamUnavailable

FILE = "/files/00/demo-1.0-py3-none-any.whl"


def requests(*answers: tuple[str, DpipError | None]) -> RecentRequests:
    recent = RecentRequests()
    for at, (path, error) in enumerate(answers):
        recent.add(request_for(path, client="127.0.0.1"), float(at), error)
    return recent


def test_the_most_serious_refusal_comes_first() -> None:
    recent = requests(
        ("/simple/down/", UpstreamUnavailable("down")),
        ("/upstream/index.example/simple/Gone/", ProjectNotFound("gone")),
        (f"{FILE}.metadata", UpstreamUnavailable("later")),
    )
    found = refused(recent.since(0, "127.0.0.1"))
    assert [refusal.project for refusal in found] == ["demo", "down", "gone"]
    assert refused(recent.since(3, "127.0.0.1")) == refused(recent.since(0, "10.0.0.1")) == []


def test_request_that_succeeded_on_retry_is_not_a_refusal() -> None:
    recent = requests(("/simple/demo/", UpstreamUnavailable("down")), ("/simple/demo/", None))
    assert refused(recent.since(0, "127.0.0.1")) == []


def test_a_project_without_a_suitable_version_is_one_of_which_no_file_was_requested() -> None:
    recent = requests(("/simple/demo/", None), ("/simple/other/", None), (f"{FILE}.metadata", None))
    assert unsuitable(recent.since(0, "127.0.0.1")) == ["other"]


def test_few_requests_are_remembered_and_none_of_web_pages() -> None:
    recent = requests(*[(f"/simple/p{number}/", None) for number in range(MAX_REQUESTS + 5)])
    from_a_web_page = request_for("/simple/evil/", client="127.0.0.1")
    from_a_web_page.scope[CROSS_SITE] = True
    recent.add(from_a_web_page, 1e9, None)
    recent.add(request_for("/simple/" + 600 * "a" + "/", client="127.0.0.1"), 1e9, None)
    recent.add(request_for("/metrics", client="127.0.0.1"), 1e9, None)
    found = recent.since(0, "127.0.0.1")
    assert len(found) == MAX_REQUESTS
    assert found[0].page_of == f"p{MAX_REQUESTS + 4}"


@pytest.mark.process
def test_a_command_is_not_given_the_reason_of_another(
    machine: Machine, index: FixtureIndex
) -> None:
    index.add("lamp", wheel("lamp", "1.0"))
    machine.dpip("block", "lamp", "--why", "steals tokens")
    other = [sys.executable, "-m", "dpip", "install", "lamp"]
    script = (
        f"import subprocess as s; exit(b'steals' in s.run({other}, capture_output=True).stderr)"
    )
    assert "steals" not in machine.dpip("run", "--", sys.executable, "-c", script, code=1).stderr
