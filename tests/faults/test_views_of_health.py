"""Whichever way upstream breaks, each view of the node's health names the cause, and recovers."""

from __future__ import annotations

import contextlib
import html
import json
import re
from dataclasses import dataclass, replace

import pytest
from tests.faults.asking import ask, parts
from tests.features.mirror.syncing import sync_in_running_node
from tests.lib.fixture_index import FixtureIndex, IndexHandler, Switches
from tests.lib.nodes import dpip, node
from tests.lib.ports import free_port
from tests.lib.timeouts import expiring
from tests.lib.waiting import until
from tests.lib.wheels import wheel

pytestmark = pytest.mark.process
PROMPT = expiring(upstream_check=0.01, page_retry=0, index_retry=0, confirmed_page=0)
PROMPT["DPIP_UPSTREAM_TIMEOUT"] = "1"


@dataclass(frozen=True)
class Fault:
    switches: Switches | None
    """None for an index that refuses connections."""
    summary: str
    """What everybody is told about upstream."""
    cause: str
    """A pattern for what the owner is told besides."""


FAULTS = {
    "503": Fault(Switches(status=503), "does not answer", "503"),
    "401": Fault(Switches(status=401), "refuses this node", "401"),
    "403": Fault(Switches(status=403), "refuses this node", "403"),
    "notice": Fault(Switches(notice=True), "such as a notice", "notice"),
    "silence": Fault(Switches(delay=3600), "does not answer", "in time|not respond"),
    "refused": Fault(None, "does not answer", "[Cc]annot connect"),
}
MIRRORS = {"whole": [], "pattern": ["--allow", "la*"], "named": ["--allow", "lamp"]}
BASIC = {("whole", "503"), ("pattern", "notice"), ("pattern", "403")}
"""A sync repeats a failing project for seconds, so the other rows are of the full level."""


class Upstream:
    """An index that can be broken and mended, and keeps its port."""

    def __init__(self, stack):
        self._stack, self._port = stack, free_port()
        self._projects = {name: [wheel(name, "1.0")] for name in ("bulb", "lamp")}
        self._index = None
        self.mend()
        self.url = self._index.url

    def suffer(self, fault):
        if fault.switches is None:
            # Open connections outlast the server.
            self._index.switches.hangs_up = True
            self._stack.close()
            self._index = None
        else:
            self._index.switches = replace(fault.switches)

    def mend(self):
        if self._index is None:
            index = FixtureIndex(projects=self._projects, port=self._port)
            self._index = self._stack.enter_context(index)
        self._index.switches = Switches()


@pytest.fixture
def upstream():
    with contextlib.ExitStack() as stack:
        yield Upstream(stack)


def page(running, path):
    owner = f"Bearer {running.node.core.owner.token()}"
    return html.unescape(running.ask(path, Authorization=owner).body.decode().partition("<main")[2])


def metric(running, name):
    found = re.search(rf"(?m)^{re.escape(name)} (\S+)$", running.ask("/metrics").body.decode())
    return found and float(found[1])


def command(running, *argv):
    return dpip(*argv, DPIP_HOME=str(running.home))


def assert_upstream_is_shown(running, fault):
    until(lambda: "upstream" in parts(running))
    overview, status = page(running, "/"), command(running, "status").stdout
    assert "Needs attention" in overview
    for view in (overview, status):
        assert fault.summary in view
        assert re.search(fault.cause, view), view
    assert ">failing<" in page(running, "/network")
    assert metric(running, "dpip_upstream_up") == 0
    assert metric(running, 'dpip_problem{part="upstream"}') == 1
    answers = {
        path: running.ask(path).status for path in ("/readyz", "/readyz/database", "/healthz")
    }
    assert answers == {"/readyz": 503, "/readyz/database": 200, "/healthz": 200}


def assert_all_is_well(running):
    until(lambda: parts(running) == [])
    assert ">Ready<" in page(running, "/")
    assert json.loads(command(running, "status", "--json").stdout)["status"] == "ok"
    assert metric(running, "dpip_upstream_up") == 1


@pytest.mark.parametrize("has_pages", [True, False], ids=["used", "new"])
@pytest.mark.parametrize("fault", FAULTS.values(), ids=FAULTS)
def test_a_plain_node(upstream, tmp_path, fault, has_pages):
    with node(tmp_path, "--index-url", upstream.url, **PROMPT) as running:
        if has_pages:
            assert running.ask("/simple/bulb/").status == 200
            running.wait_until_idle()
        upstream.suffer(fault)
        # Without a stored page, one name with 403 may be one that an object store lacks.
        names = ["lamp", "desk"] if fault == FAULTS["403"] and not has_pages else ["lamp"]
        for name in names:
            assert running.ask(f"/simple/{name}/").status >= 400
        assert_upstream_is_shown(running, fault)
        assert metric(running, "dpip_package_failures_total") == len(names)
        if has_pages:
            assert running.ask("/simple/bulb/").status == 200
        upstream.mend()
        assert_all_is_well(running)
        assert running.ask("/simple/lamp/").status == 200


@pytest.mark.parametrize(
    ("kind", "fault"),
    [
        pytest.param(kind, fault, marks=() if (kind, fault) in BASIC else pytest.mark.full)
        for kind in MIRRORS
        for fault in FAULTS
    ],
)
def test_a_mirror(upstream, tmp_path, kind, fault):
    fault = FAULTS[fault]
    dpip("mirror", "init", *MIRRORS[kind], DPIP_HOME=str(tmp_path)).check_returncode()
    with node(tmp_path, "--index-url", upstream.url, **PROMPT) as running:
        command(running, "mirror", "sync").check_returncode()
        succeeded = metric(running, "dpip_mirror_last_success_timestamp_seconds")
        assert metric(running, "dpip_mirror_last_failure_timestamp_seconds") is None

        upstream.suffer(fault)
        assert command(running, "mirror", "sync").returncode != 0
        status, shown = command(running, "mirror", "status"), page(running, "/mirror")
        assert status.returncode == 1
        assert ("Sync fails" in shown, "Complete" in shown) == (True, False)
        assert re.search(f"last failed sync: .*({fault.cause})", status.stdout), status.stdout
        assert re.search(fault.cause, shown.partition("Last failure")[2])
        assert_upstream_is_shown(running, fault)
        assert "Every sync of the mirror has failed since" in page(running, "/")
        assert metric(running, "dpip_mirror_last_success_timestamp_seconds") == succeeded
        assert metric(running, "dpip_mirror_last_failure_timestamp_seconds") > succeeded

        upstream.mend()
        until(lambda: parts(running) == ["mirror"])
        assert ask(f"{running.url}/readyz")[0] == 200
        # A project that has failed is due again only after its delay.
        until(lambda: command(running, "mirror", "sync").returncode == 0)
        assert command(running, "mirror", "status").returncode == 0
        assert metric(running, "dpip_mirror_last_success_timestamp_seconds") > succeeded
        until(lambda: ">Complete<" in page(running, "/mirror"))
        assert_all_is_well(running)


def test_a_notice_fails_the_first_sync_of_a_pattern(upstream, tmp_path):
    dpip("mirror", "init", *MIRRORS["pattern"], DPIP_HOME=str(tmp_path)).check_returncode()
    upstream.suffer(FAULTS["notice"])
    with node(tmp_path, "--index-url", upstream.url, **PROMPT) as running:
        assert "may be a notice" in command(running, "mirror", "sync").stderr
        assert_upstream_is_shown(running, FAULTS["notice"])


class Denying(FixtureIndex):
    """Answers some paths with a status of their own."""

    def handler(self):
        statuses = self.statuses = {}

        class Handler(IndexHandler):
            def send(self, status, *response):
                if self.path in statuses:
                    return super().send(statuses[self.path], "text/html", b"<p>Not for you</p>")
                return super().send(status, *response)

        return Handler


@pytest.mark.parametrize("was_stored", [True, False], ids=["stored", "new"])
@pytest.mark.parametrize("status", [401, 403, 200])
def test_one_denied_name_is_no_outage(tmp_path, status, was_stored):
    with Denying() as index, node(tmp_path, "--index-url", index.url, **PROMPT) as running:
        for name in ("bulb", "lamp"):
            index.add(name, wheel(name, "1.0"))
        for name in ("bulb", "lamp") if was_stored else ("lamp",):
            assert running.ask(f"/simple/{name}/").status == 200
        running.wait_until_idle()
        index.statuses |= {"/simple/": 403, "/simple/bulb/": status}
        # The node checks once for each refusal, so it has judged the first when it asks again.
        for checks in (1, 2):
            running.ask("/simple/bulb/", cache_control="no-cache")
            until(lambda checks=checks: index.count("/simple/lamp/") > checks)
        assert parts(running) == []
        assert metric(running, "dpip_upstream_up") == 1


@pytest.mark.parametrize(("of_name", "of_list"), [(403, 403), (403, 404), (403, 200), (200, 404)])
def test_nor_is_it_for_a_new_node_whose_index_has_no_list(tmp_path, of_name, of_list):
    with Denying() as index, node(tmp_path, "--index-url", index.url, **PROMPT) as running:
        index.statuses |= {"/simple/": of_list, "/simple/bulb/": of_name}

        def checks():
            return [seen.path for seen in list(index.requests)].count("/simple/")

        for number in (1, 2):
            running.ask("/simple/bulb/")
            until(lambda number=number: checks() >= number)
        assert parts(running) == []


def test_a_failed_page_is_requested_again_once_another_has_come(index, tmp_path):
    index.add("lamp", wheel("lamp", "1.0"))
    index.add("bulb", wheel("bulb", "1.0"))
    waits = expiring(page_retry=3600, upstream_check=3600, index_retry=0)
    with node(tmp_path, "--index-url", index.url, DPIP_PAGE_MAX_AGE="0", **waits) as running:
        assert running.ask("/simple/lamp/").status == 200
        index.switches.hangs_up = True
        assert running.ask("/simple/lamp/").status == 200
        index.switches.hangs_up = False
        index.add("lamp", wheel("lamp", "2.0"))
        assert running.ask("/simple/bulb/").status == 200
        assert b"lamp-2.0" in running.ask("/simple/lamp/").body


def test_an_open_list_does_not_hide_that_all_pages_are_denied(tmp_path):
    with Denying() as index, node(tmp_path, "--index-url", index.url, **PROMPT) as running:
        index.add("lamp", wheel("lamp", "1.0"))
        assert running.ask("/simple/lamp/").status == 200
        running.wait_until_idle()
        index.statuses |= {"/simple/lamp/": 403, "/simple/bulb/": 403}
        assert running.ask("/simple/bulb/").status == 403
        assert_upstream_is_shown(running, FAULTS["403"])


def test_a_member_sees_what_its_server_sees(team):
    team.index.add("lamp", wheel("lamp", "1.0"))
    assert team.nodes["alice"].ask("/simple/lamp/").status == 200
    team.index.switches.status = 403
    assert team.nodes["alice"].ask("/simple/bulb/").status == 403
    until(lambda: all(parts(running) == ["upstream"] for running in team.nodes.values()))


def test_a_mirror_keeps_its_projects_if_upstream_lacks_everything(upstream, tmp_path):
    dpip("mirror", "init", *MIRRORS["named"], DPIP_HOME=str(tmp_path)).check_returncode()
    with node(tmp_path, "--index-url", upstream.url, **PROMPT) as running:
        command(running, "mirror", "sync").check_returncode()
        upstream.suffer(Fault(Switches(status=404), "", ""))
        done, covered = sync_in_running_node(tmp_path, upstream)
        assert (done.changed, covered.failing, covered.stored) == (0, 1, 1)


def test_a_mirror_with_dependencies_fails_if_a_new_release_is_forbidden(tmp_path):
    home = {"DPIP_HOME": str(tmp_path)}
    dpip("mirror", "init", "--allow", "lamp", "--with-dependencies", **home).check_returncode()
    with Denying() as index, node(tmp_path, "--index-url", index.url, **PROMPT) as running:
        index.add("lamp", wheel("lamp", "1.0"), new := wheel("lamp", "2.0"))
        index.statuses |= {f"/packages/{new.filename}{end}": 403 for end in ("", ".metadata")}
        done = dpip("mirror", "sync", DPIP_INDEX_URL=index.url, **home)
        assert (done.returncode, new.filename in done.stderr) == (1, True)
        assert parts(running) == ["mirror"]


def test_a_sync_that_cannot_read_its_rules_has_failed(upstream, tmp_path):
    (tmp_path / "mirror.toml").write_text("[mirror]\nallow = [\n")
    with node(tmp_path, "--index-url", upstream.url, **PROMPT) as running:
        assert command(running, "mirror", "sync").returncode == 2
        assert "mirror" in parts(running)
