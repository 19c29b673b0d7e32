"""The event API of a node: the bot of `docs/manual/events.md`, and who learns private names."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from contextlib import closing, contextmanager
from typing import TYPE_CHECKING

import pytest
from interop.peers import require
from tests.faults.disks import lose_cache
from tests.features.peers.processes import filenames, rid, stored_rids
from tests.features.private.old_index import import_archives
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import AnyNode, dpip, node
from tests.lib.programs import ROOT
from tests.lib.waiting import until
from tests.lib.wheels import wheel

from dpip.features.peers.events.rids import PrivateRelease, PypiSignedRule
from dpip.features.peers.status import KoiState
from dpip.store.databases import Databases
from koinode import RID, KnowledgeSource, NodeInterface
from koinode.errors import UnusableAnswer
from koinode.journal import NO_CURSOR, JournalRid, Page
from koinode.protocol.api_models import FetchBundles, FetchManifests, FetchRids
from koinode.protocol.edge import EdgeStatus
from koinode.protocol.node import NodeProfile, NodeType

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

pytestmark = pytest.mark.process

GUIDE = (ROOT / "docs" / "manual" / "events.md").read_text("utf-8")
(PROGRAM,) = re.findall(r"```python\n(.*?)```", GUIDE, re.DOTALL)
(CONFIG,) = re.findall(r"```yaml\n(.*?)```", GUIDE, re.DOTALL)


@pytest.fixture
def index() -> Iterator[FixtureIndex]:
    with FixtureIndex() as index:
        yield index


@pytest.fixture
def office(tmp_path: Path, index: FixtureIndex) -> Iterator[AnyNode]:
    with node(tmp_path / "office", "--index-url", index.url, DPIP_PAGE_MAX_AGE="0") as running:
        yield running


def command(office: AnyNode, *argv: str) -> str:
    done = dpip(*argv, DPIP_HOME=str(office.home))
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


def new_token(office: AnyNode) -> str:
    return command(office, "private", "token", "add", "bot", "--read-only")


def upload(office: AnyNode, name: str, version: str) -> None:
    import_archives(office.home, wheel(name, version))


def stored(office: AnyNode) -> set[str]:
    return stored_rids(office.home)


def wait_for_queues(office: AnyNode) -> None:
    """Wait until all earlier events are in the subscribers' queues; they are handled in order."""
    marker = f"marker-{len(stored(office))}"
    command(office, "block", marker, "--why", "bad")
    until(lambda: any(each.endswith(marker) for each in stored(office)))


@contextmanager
def bot(office: AnyNode, python: str, program: str, **environ: str) -> Iterator[Callable[[], str]]:
    """Run a program as the guide says; yield a function that returns its output so far."""
    folder = office.home.parent / "bot"
    folder.mkdir(exist_ok=True)
    (folder / "bot.py").write_text(program, "utf-8")
    # Not the URL in the node's profile, which has 127.0.0.1.
    url = office.url.replace("127.0.0.1", "localhost")
    config = (
        CONFIG.replace("orn:koi-net.node:office+9c1e…", rid(office.url))
        .replace("http://127.0.0.1:4747", url)
        .replace("polling_interval: 5", "polling_interval: 1")
    )
    if not (folder / "config.yaml").exists():
        (folder / "config.yaml").write_text(config, "utf-8")
    with (
        (folder / "output").open("w") as output,
        subprocess.Popen(
            [python, "-u", "bot.py"],
            cwd=folder,
            env=os.environ | environ,
            stdout=output,
            stderr=output,
        ) as process,
    ):

        def printed() -> str:
            text = (folder / "output").read_text("utf-8")
            assert process.poll() is None, text
            return text

        try:
            yield printed
        finally:
            process.kill()


def cause_public_events(office: AnyNode, index: FixtureIndex, printed: Callable[[], str]) -> None:
    """Cause one public event of each kind, and wait until the bot has printed them."""

    def is_subscribed() -> bool:
        printed()  # fails if the bot has ended
        return any(each["we_tell"] == "approved" for each in KoiState(office.home / "koi").peers())

    until(is_subscribed)
    index.add("flask", wheel("flask", "3.1.0"))
    assert filenames(office.url, "flask")
    until(lambda: "orn:pypi.project:flask" in stored(office))
    command(office, "block", "lamp==2.0", "--why", "steals tokens")
    until(lambda: "block: lamp==2 steals tokens\n" in printed())
    index.add("flask", wheel("flask", "3.2.0"))
    assert filenames(office.url, "flask")
    until(lambda: "new release: flask 3.2.0\n" in printed())
    assert "new release: flask 3.1.0" not in printed()
    # Nobody asks for the page but the command that watches a lock file.
    (locked := office.home.parent / "requirements.txt").write_text("flask==3.1.0\n")
    index.projects["flask"][0] = wheel("flask", "3.1.0", yanked="")
    index.add("flask", wheel("flask", "3.3.0"))
    assert dpip("outdated", "-r", str(locked), DPIP_HOME=str(office.home)).returncode == 1
    until(lambda: "new release: flask 3.3.0\n" in printed())
    until(lambda: "yanked: flask/flask-3.1.0-py3-none-any.whl\n" in printed())
    command(office, "index", "publish")
    until(lambda: re.search(r"new head: k51\w+ /ipfs/baf", printed()))


def test_the_bot_of_the_guide_has_about_twenty_lines() -> None:
    assert len([line for line in PROGRAM.splitlines() if line]) <= 24


def test_the_bot_of_the_guide_prints_all_events(office: AnyNode, index: FixtureIndex) -> None:
    upload(office, "acme-tool", "0.9")
    with bot(office, sys.executable, PROGRAM, FIRST_CONTACT_TOKEN=new_token(office)) as printed:
        cause_public_events(office, index, printed)
        upload(office, "acme-tool", "1.0")
        command(office, "block", "acme-tool==0.9", "--why", "leaks")
        until(lambda: "block: acme-tool==0.9 leaks\n" in printed())
        until(lambda: printed().count("private release:") == 2)
        command(office, "private", "yank", "acme-tool==1.0")
        until(lambda: "yanked: acme-tool/1.0\n" in printed())
        assert sorted(re.findall("private release: (.*)", printed())) == [
            "acme-tool 0.9",
            "acme-tool 1.0",
        ]


def test_a_bot_that_gets_a_token_later_catches_up(office: AnyNode) -> None:
    with subscriber(office, "other"):  # a node without peers creates no events
        upload(office, "acme-tool", "1.0")
        until(lambda: "orn:pypi.private:acme-tool/1.0" in stored(office))
    wait_for_queues(office)
    with bot(office, sys.executable, PROGRAM) as printed:
        until(lambda: "block: marker" in printed())
        assert "acme" not in printed()
    token = new_token(office)
    with bot(office, sys.executable, PROGRAM, FIRST_CONTACT_TOKEN=token) as printed:
        until(lambda: "private release: acme-tool 1.0\n" in printed())
    files = [each for each in (office.home.parent / "bot").rglob("*") if each.is_file()]
    assert not any(token.encode() in each.read_bytes() for each in files)


@pytest.mark.full
def test_the_bot_explains_a_wrong_token_and_a_wrong_type(office: AnyNode) -> None:
    with bot(office, sys.executable, PROGRAM, FIRST_CONTACT_TOKEN="dpip-wrong") as printed:
        until(lambda: "check FIRST_CONTACT_TOKEN" in printed())
    config = office.home.parent / "bot/config.yaml"
    config.write_text(config.read_text().replace("orn:pypi.verdict", "orn:pypi.block"))
    with bot(office, sys.executable, PROGRAM) as printed:
        until(lambda: "does not provide orn:pypi.block; it provides: orn:" in printed())


@pytest.mark.full
def test_with_koi_net_the_bot_prints_public_events(office: AnyNode, index: FixtureIndex) -> None:
    python = str(require("koi-net", "koi-net-2.1.2/bin/python"))
    upload(office, "acme-tool", "1.0")
    command(office, "block", "acme-tool", "--why", "bad")
    program = PROGRAM.replace("koinode", "koi_net")
    with bot(office, python, program, PRIV_KEY_PASSWORD="secret") as printed:
        cause_public_events(office, index, printed)
        assert "acme" not in printed()


@contextmanager
def subscriber(office: AnyNode, name: str, token: str = "") -> Iterator[NodeInterface]:
    """Yield a partial node whose subscription to private releases and blocks is approved."""
    folder = office.home.parent / name
    folder.mkdir()
    made = NodeInterface(
        name,
        NodeProfile(node_type=NodeType.PARTIAL),
        folder / "identity.json",
        folder / "queues.json",
        folder / "cache",
        first_contact=f"{rid(office.url)}@{office.url}/koi-net",
        first_contact_token=token,
        rid_types_of_interest=[PrivateRelease, PypiSignedRule],
    )

    def is_approved() -> bool:
        for event in made.network.poll_neighbors():
            made.processor.handle(event=event, source=KnowledgeSource.External)
        made.processor.flush_kobj_queue()
        return bool(made.graph.get_neighbors("in", EdgeStatus.APPROVED))

    with closing(made):
        made.start()
        until(is_approved)
        yield made


def answers(asker: NodeInterface, office: AnyNode, guessed: list[RID]) -> list[str]:
    """Return what a poll, the lists, requests by RID and the journal show, each as text."""
    ask, host = asker.network.request_handler, asker.graph.get_neighbors("in")[0]
    assert str(host) == rid(office.url)
    (start,) = ask.fetch_bundles(host, req=FetchBundles([JournalRid(NO_CURSOR)])).bundles
    journal = JournalRid(Page.read(start.contents).first_cursor)
    found = (
        asker.network.poll_neighbors(),
        ask.fetch_rids(host, req=FetchRids()).rids,
        ask.fetch_manifests(host, req=FetchManifests()).manifests,
        ask.fetch_manifests(host, req=FetchManifests(rids=guessed)).manifests,
        ask.fetch_bundles(host, req=FetchBundles(guessed)).bundles,
        ask.fetch_bundles(host, req=FetchBundles([journal])).bundles,
    )
    return [repr(each) for each in found]


@pytest.mark.promise(name="private-files")
@pytest.mark.parametrize("end", ["revoked", "expired"])
def test_private_events_need_a_token_in_each_request(office: AnyNode, end: str) -> None:
    # Both are on loopback, which `private_readers` has by default.
    with (
        subscriber(office, "reader", new_token(office)) as reader,
        subscriber(office, "stranger") as stranger,
    ):

        def announce(version: str) -> list[RID]:
            """Cause private events, then a public one; return their RIDs once they are queued."""
            upload(office, "acme-tool", version)
            until(lambda: f"orn:pypi.private:acme-tool/{version}" in stored(office))
            command(office, "block", f"acme-tool=={version}", "--why", "bad")
            command(office, "block", f"lamp=={version}", "--why", "bad")
            wait_for_queues(office)
            return [RID.from_string(each) for each in stored(office)]

        guessed = announce("1.1")
        for answer in answers(reader, office, guessed):
            assert "acme-tool/1.1" in answer
            assert "private/acme-tool==1.1" in answer
        for answer in answers(stranger, office, guessed):
            assert "lamp==1.1" in answer
            assert "acme" not in answer

        guessed = announce("1.2")
        if end == "revoked":
            command(office, "private", "token", "remove", "bot")
        else:
            with Databases(office.home) as databases:
                databases.state.write("UPDATE tokens SET expires='2000-01-01T00:00:00Z'")
        assert reader.network.poll_neighbors() == []
        with pytest.raises(UnusableAnswer, match="401"):
            answers(reader, office, guessed)
        # Nor do the events that are waiting for it come if it leaves the token out.
        reader.network.caller._contact = None
        for answer in answers(reader, office, guessed):
            assert "lamp==1.2" in answer
            assert "acme" not in answer


def assert_only_for_readers(office: AnyNode, secret: str) -> None:
    """Assert that a string is in the signed rules for a reader, and in none for a stranger."""
    guessed = [RID.from_string(each) for each in stored(office)]
    with (
        subscriber(office, "reader", new_token(office)) as reader,
        subscriber(office, "stranger") as stranger,
    ):
        assert any(secret in answer for answer in answers(reader, office, guessed))
        assert not any(secret in answer for answer in answers(stranger, office, guessed))


@pytest.mark.parametrize("version", ["1.0+acme1", "1.7"])
def test_the_block_of_an_upload_to_a_public_project_is_private(
    office: AnyNode, index: FixtureIndex, version: str
) -> None:
    rid(office.url)
    index.add("lamp", wheel("lamp", "1.0"))
    command(office, "private", "extend", "lamp")
    upload(office, "lamp", version)
    command(office, "block", f"lamp=={version}", "--why", "has our password")
    # The first of these includes 1.0+acme1, but it does not name it.
    command(office, "block", "lamp==1.0", "--why", "bad")
    command(office, "block", "lamp==2.0", "--why", "bad")
    wait_for_queues(office)
    for public in ("/public/lamp==1", "/public/lamp==2"):
        assert any(each.endswith(public) for each in stored(office))
    assert_only_for_readers(office, "has our password")


def test_the_block_of_an_unknown_hash_is_private_if_a_route_may_have_the_file(
    office: AnyNode, index: FixtureIndex
) -> None:
    rid(office.url)
    index.add("lamp", public := wheel("lamp", "1.0"))
    assert filenames(office.url, "lamp")
    command(office, "rules", "route", "set", "acme-*", "https://company.example/simple/")
    command(office, "block", "a" * 64, "--why", "has our password")
    command(office, "block", public.sha256, "--why", "bad")
    wait_for_queues(office)
    assert any("/public/" in each and public.sha256 in each for each in stored(office))
    assert_only_for_readers(office, "has our password")


def test_blocks_are_private_if_upstream_needs_credentials(
    tmp_path: Path, index: FixtureIndex
) -> None:
    index.switches.credentials = ("bob", "secret")
    index.add("acme-tool", wheel("acme-tool", "1.0"))
    with node(tmp_path / "office", "--index-url", index.url) as office:
        rid(office.url)
        assert filenames(office.url, "acme-tool")
        command(office, "block", "acme-tool==1.0", "--why", "bad")
        wait_for_queues(office)
        assert_only_for_readers(office, "acme-tool")


def test_a_private_block_stays_private_when_its_name_is_given_back(tmp_path: Path) -> None:
    with node(tmp_path / "office", "--offline") as office:
        rid(office.url)
        upload(office, "acme-tool", "1.0")
        command(office, "block", "acme-tool==1.0", "--why", "has our password")
        wait_for_queues(office)
        command(office, "private", "give-back", "acme-tool", "--delete")
    with node(office.home, "--offline") as office:
        rid(office.url)
        wait_for_queues(office)
        assert_only_for_readers(office, "has our password")


@pytest.mark.parametrize("was_lifted", [False, True])
def test_why_a_private_block_was_lifted_is_private(office: AnyNode, was_lifted: bool) -> None:
    rid(office.url)
    command(office, "block", "lamp==1.0", "--why", "bad")
    wait_for_queues(office)
    if was_lifted:
        command(office, "block", "lamp==1.0", "--undo")
        wait_for_queues(office)
    upload(office, "lamp", "2.0")
    command(office, "block", "lamp==1.0", "--why", "worse")
    command(office, "block", "lamp==1.0", "--undo", "--why", "incident closed")
    wait_for_queues(office)
    assert_only_for_readers(office, "incident closed")
    # The block that peers have from the time when the name was public must end all the same.
    (public,) = [RID.from_string(each) for each in stored(office) if "/public/lamp" in each]
    with subscriber(office, "peer") as peer:
        assert any("unblock" in answer for answer in answers(peer, office, [public]))


def test_a_release_is_new_once_and_forgotten_when_deleted(
    office: AnyNode, index: FixtureIndex
) -> None:
    with subscriber(office, "reader", new_token(office)) as reader:
        upload(office, "acme-tool", "1.0")
        until(lambda: "orn:pypi.private:acme-tool/1.0" in stored(office))
        index.add("acme-tool")
        command(office, "private", "extend", "acme-tool")
        del index.projects["acme-tool"]  # its page would be a public event with the same name
        upload(office, "acme-tool", "1.0+patch")
        until(lambda: "orn:pypi.private:acme-tool/1.0+patch" in stored(office))
        command(office, "private", "give-back", "acme-tool", "--delete")
        until(lambda: not any("acme" in each for each in stored(office)))
        wait_for_queues(office)
        events = [each for each in reader.network.poll_neighbors() if "acme" in str(each.rid)]
        assert [f"{each.event_type} {each.rid.reference}" for each in events] == [
            "NEW acme-tool/1.0",
            "NEW acme-tool/1.0+patch",
            "FORGET acme-tool/1.0",
            "FORGET acme-tool/1.0+patch",
        ]


def test_the_token_is_sent_to_the_first_contact_alone(office: AnyNode, tmp_path: Path) -> None:
    with (
        node(tmp_path / "other", "--offline") as other,
        subscriber(office, "reader", new_token(office)) as reader,
    ):
        rid(other.url)
        # That node would answer 401 to a token that it does not know.
        found = reader.network.request_handler.fetch_rids(url=f"{other.url}/koi-net")
        assert rid(other.url) in map(str, found.rids)


def test_a_deleted_upload_is_no_public_event_after_the_loss_of_the_catalog(
    tmp_path: Path, index: FixtureIndex
) -> None:
    with node(tmp_path / "office", "--index-url", index.url) as office:
        upload(office, "acme", "1.0")
        command(office, "private", "give-back", "acme", "--delete")
    lose_cache(office.home)
    index.add("lamp", wheel("lamp", "1.0"))
    with (
        node(office.home, "--index-url", index.url) as office,
        subscriber(office, "stranger") as stranger,
    ):
        assert filenames(office.url, "lamp")
        until(lambda: "orn:pypi.project:lamp" in stored(office))
        wait_for_queues(office)
        guessed = [RID.from_string(each) for each in stored(office)]
        told = " ".join(answers(stranger, office, guessed))
    assert "lamp" in told
    assert "acme" not in told
