"""Nodes as classes: components, their order, handlers, routes, and two nodes that meet."""

from __future__ import annotations

import json
import socket
import threading
import urllib.request
from contextlib import ExitStack
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

import pytest
from pydantic import SecretStr
from tests.interop.child import free_port
from tests.nodes import until

from koinode import RID, STOP_CHAIN, Bundle, Event, entrypoints
from koinode.components import (
    Cache,
    Effector,
    EventQueue,
    HandlerContext,
    KobjQueue,
    NetworkResolver,
    NodeIdentity,
    NodeServer,
)
from koinode.components.interfaces import (
    DerefHandler,
    HandlerType,
    KnowledgeHandler,
    ThreadedComponent,
)
from koinode.config import (
    CoordinatorConfig,
    FullNodeConfig,
    FullNodeProfile,
    KoiNetConfig,
    NodeContact,
    NodeProvides,
    PartialNodeConfig,
    PartialNodeProfile,
    PollerConfig,
    ServerConfig,
)
from koinode.core import Coordinator, FullNode, PartialNode
from koinode.errors import AlreadyRunning, InvalidConfig, InvalidNode, UnreadableKey
from koinode.infra import CompType, depends_on, provides
from koinode.nodes import component
from koinode.processor.default_handlers import coordinator_handlers
from koinode.processor.handler import KnowledgeHandler as FunctionHandler
from koinode.processor.inbox import Inbox
from koinode.protocol import EventType, KnowledgeObject
from koinode.testing import MemoryCache, Ring
from koinode.types import HackMDNote, KoiNetEdge, KoiNetNode, SlackUser

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

SECONDS = 20.0
NOTE = HackMDNote("n1")


class Config(FullNodeConfig):
    server: ServerConfig = ServerConfig(port=0)
    koi_net: KoiNetConfig = KoiNetConfig(
        node_name="sensor",
        node_profile=FullNodeProfile(provides=NodeProvides(event=[HackMDNote], state=[HackMDNote])),
    )


class PollingConfig(PartialNodeConfig):
    koi_net: KoiNetConfig = KoiNetConfig(
        node_name="reader",
        node_profile=PartialNodeProfile(),
        rid_types_of_interest=[KoiNetNode, HackMDNote],
    )
    poller: PollerConfig = PollerConfig(polling_interval=0.05)


@pytest.fixture
def nodes() -> Iterator[ExitStack]:
    """Closes the nodes whose `close` a test pushes."""
    with ExitStack() as stack:
        yield stack


def configure(root: Path, text: str) -> Path:
    (root / "config.yaml").write_text(text)
    return root


def made(nodes: ExitStack, kind: type[Any], root: Path, **first_contact: Any) -> Any:
    if first_contact:
        config = kind.config_schema.load_from_yaml(root / "config.yaml")
        config.koi_net.first_contact = NodeContact(**first_contact)
        config.save_to_yaml()
    node = kind(root_dir=root)
    nodes.callback(node.close)
    return node


@dataclass
class Previous(KnowledgeHandler):
    """Records what each phase sees."""

    cache: Cache
    identity: NodeIdentity

    seen: list[Any] = field(init=False, default_factory=list)

    handler_type = HandlerType.Network
    rid_types = (HackMDNote,)

    def handle(self, kobj: KnowledgeObject) -> None:
        before = None if kobj.prev_bundle is None else kobj.prev_bundle.contents
        self.seen.append((kobj.normalized_event_type, kobj.source, before, kobj.contents))


@dataclass
class Filter(KnowledgeHandler):
    handler_type = HandlerType.Bundle
    rid_types = (HackMDNote,)
    event_types = (EventType.NEW, None)

    def handle(self, kobj: KnowledgeObject) -> Any:
        assert kobj.contents is not None
        if "secret" in kobj.contents:
            return STOP_CHAIN
        return None


def test_handlers_are_classes_and_see_the_previous_bundle(nodes: ExitStack, tmp_path: Path) -> None:
    class Node(FullNode):
        config_schema = Config
        previous = Previous
        filter = Filter

    node = made(nodes, Node, tmp_path)
    node.start()
    node.kobj_queue.push(bundle=Bundle.generate(NOTE, {"v": 1}))
    node.kobj_queue.push(bundle=Bundle.generate(HackMDNote("n2"), {"secret": 1}))
    node.kobj_queue.push(bundle=Bundle.generate(NOTE, {"v": 2}))
    node.kobj_queue.push(rid=NOTE, event_type=EventType.FORGET)
    node.kobj_queue.wait()
    assert node.previous.seen == [
        (EventType.NEW, None, None, {"v": 1}),
        (EventType.UPDATE, None, {"v": 1}, {"v": 2}),
        (EventType.FORGET, None, None, {"v": 2}),
    ]
    assert node.previous.identity.rid == node.identity.rid
    assert not node.cache.exists(HackMDNote("n2"))


@pytest.mark.parametrize("way", ["moved", "added again", "in a new list"])
def test_a_component_can_put_itself_first(nodes: ExitStack, tmp_path: Path, way: str) -> None:
    order = []

    class Second(KnowledgeHandler):
        handler_type = HandlerType.Network

        def handle(self, kobj: KnowledgeObject) -> None:
            if kobj.rid == NOTE:
                order.append(type(self).__name__)

    class First(Second):
        def __post_init__(self) -> None:
            super().__post_init__()
            handlers = self.pipeline.knowledge_handlers
            if way == "moved":
                handlers.remove(self)
            if way == "in a new list":
                self.pipeline.knowledge_handlers = [self, *handlers[:-1]]
            else:
                handlers.insert(0, self)

    class Node(FullNode):
        config_schema = Config
        second = Second
        first = First

    node = made(nodes, Node, tmp_path)
    node.start()
    node.kobj_queue.push(bundle=Bundle.generate(NOTE, {}))
    node.kobj_queue.wait()
    assert order == ["First", "Second"]
    assert node.processor.failures == 0


def test_a_poller_does_not_wait_between_the_portions_of_a_burst(
    nodes: ExitStack, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    class SeldomConfig(PartialNodeConfig):
        koi_net: KoiNetConfig = KoiNetConfig(node_name="bot", node_profile=PartialNodeProfile())
        poller: PollerConfig = PollerConfig(polling_interval=3600)

    class Node(PartialNode):
        config_schema = SeldomConfig

    bundles = [Bundle.generate(HackMDNote(f"n{number}"), {}) for number in range(3)]
    portions = [[Event.from_bundle(EventType.NEW, bundle)] for bundle in bundles]
    node = made(nodes, Node, tmp_path)
    monkeypatch.setattr(node.network, "poll_neighbors", lambda: portions.pop() if portions else [])
    node.start()
    until(lambda: all(node.cache.exists(bundle.rid) for bundle in bundles), seconds=SECONDS)


def test_handlers_may_be_functions_with_a_context(nodes: ExitStack, tmp_path: Path) -> None:
    """The style of koi-net 1.2."""
    seen = []

    @FunctionHandler.create(HandlerType.Final, rid_types=[HackMDNote])
    def listen(ctx: HandlerContext, kobj: Any) -> None:
        seen.append((ctx.identity.rid, kobj.source, ctx.config.koi_net.node_name))
        if kobj.rid == NOTE:
            ctx.handle(bundle=Bundle.generate(HackMDNote("n2"), {}))

    class Node(FullNode):
        config_schema = Config
        knowledge_handlers = [*FullNode.knowledge_handlers, listen]  # noqa: RUF012

    node = made(nodes, Node, tmp_path)
    node.start()
    node.kobj_queue.push(bundle=Bundle.generate(NOTE, {}))
    node.kobj_queue.wait()
    assert seen == [(node.identity.rid, None, "sensor")] * 2


def test_an_attribute_replaces_or_removes_a_default_handler(
    nodes: ExitStack, tmp_path: Path
) -> None:
    class Everything(KnowledgeHandler):
        handler_type = HandlerType.Manifest

        def handle(self, kobj: KnowledgeObject) -> KnowledgeObject:
            kobj.normalized_event_type = EventType.UPDATE
            return kobj

    class Node(FullNode):
        config_schema = Config
        basic_manifest_handler = Everything
        node_contact_handler = None

    node = made(nodes, Node, tmp_path)
    names = [
        one.func.__name__ for one in node.processor.handlers if isinstance(one, FunctionHandler)
    ]
    assert "basic_rid_handler" in names
    assert not {"basic_manifest_handler", "coordinator_contact"} & set(names)
    node.start()
    bundle = Bundle.generate(NOTE, {"v": 1})
    for _ in range(2):  # the default would take the second one for no news
        node.kobj_queue.push(bundle=bundle)
    node.kobj_queue.wait()
    assert node.cache.read(NOTE) == bundle


def test_components_are_injected_by_name_and_start_in_order(
    nodes: ExitStack, tmp_path: Path
) -> None:
    order: list[str] = []

    class Part:
        def __init__(self, name: str) -> None:
            self.name = name

        def start(self) -> None:
            order.append(f"+{self.name}")

        def stop(self) -> None:
            order.append(f"-{self.name}")

    class Client(Part):
        def __init__(self, config: Config, settings: type) -> None:
            super().__init__(f"client of {config.koi_net.node_name}")
            assert settings is Settings

    class Loop(Part):
        def __init__(self, client: Client, kobj_queue: KobjQueue, unknown: int = 7) -> None:
            super().__init__("loop")
            assert (client.name, unknown) == ("client of sensor", 7)

        @depends_on("client", "kobj_worker")
        def start(self) -> None:
            super().start()

    class Early(Part):
        def __init__(self) -> None:
            super().__init__("early")

    @provides(CompType.OBJECT)
    class Settings:
        pass

    class Node(FullNode):
        config_schema = Config
        loop = Loop
        early = Early
        foreign = lambda config: Part("foreign")  # noqa: E731
        client = Client
        settings = Settings

        def helper(self) -> None:
            """Not a component."""

    node = made(nodes, Node, tmp_path)
    node.start()
    node.stop()
    started = ["+client of sensor", "+early", "+loop"]
    assert order == [*started, *(f"-{one[1:]}" for one in reversed(started))]


def test_components_that_do_not_fit_are_named(tmp_path: Path) -> None:
    class Unfit(FullNode):
        config_schema = Config
        client = lambda token: token  # noqa: E731

    class Circle(FullNode):
        config_schema = Config
        a = lambda b: b  # noqa: E731
        b = lambda a: a  # noqa: E731

    with pytest.raises(InvalidNode, match=r"Unfit\.client needs 'token'"):
        Unfit(root_dir=tmp_path / "1")
    with pytest.raises(InvalidNode, match="a -> b -> a"):
        Circle(root_dir=tmp_path / "2")
    with pytest.raises(InvalidNode, match="config_schema"):
        FullNode(root_dir=tmp_path / "3")


def test_a_failing_component_ends_the_program(nodes: ExitStack, tmp_path: Path) -> None:
    class Failing(ThreadedComponent):
        def run(self) -> None:
            raise ZeroDivisionError("no way")

    class Node(FullNode):
        config_schema = Config
        failing = Failing

    node = made(nodes, Node, tmp_path)
    with pytest.raises(ZeroDivisionError, match="no way"):
        node.run()


def test_dereferencing_asks_cache_handler_and_network(nodes: ExitStack, tmp_path: Path) -> None:
    class Users(DerefHandler):
        rid_types = (SlackUser,)

        def handle(self, rid: SlackUser) -> Bundle | None:
            asked.append(rid.user_id)
            return Bundle.generate(rid, {"name": "Ada"}) if rid.user_id == "U1" else None

    class Node(FullNode):
        config_schema = Config
        users = Users

    asked: list[str] = []
    node = made(nodes, Node, tmp_path)
    node.start()
    effector: Effector = node.effector
    ada = SlackUser("T", "U1")
    for _ in range(2):
        found = effector.deref(ada, write_through=True)
        assert found is not None
        assert found.contents == {"name": "Ada"}
    assert asked == ["U1"]
    effector.deref(ada, refresh_cache=True, handle_result=False)
    assert effector.deref(SlackUser("T", "U2"), use_network=True) is None
    assert asked == ["U1", "U1", "U2"]
    page = effector.deref(RID.from_string(f"{node.config.server.url}/node"), handle_result=False)
    assert page is not None
    assert page.contents["manifest"]["rid"] == str(node.identity.rid)
    assert effector.deref(RID.from_string(f"{node.config.server.url}/none")) is None
    assert effector.deref(RID.from_string(f"{node.config.server.url}/a b")) is None


def test_custom_routes_are_served_with_the_protocol(nodes: ExitStack, tmp_path: Path) -> None:
    class Server(NodeServer):
        def __post_init__(self) -> None:
            super().__post_init__()
            self.app.add_api_route("/hello", lambda: {"node": self.config.koi_net.node_name})

    class Node(FullNode):
        config_schema = Config
        server = component(Server)

    node = made(nodes, Node, tmp_path)
    node.start()
    url = node.config.server.url

    def get(address: str) -> Any:
        with urllib.request.urlopen(address, timeout=SECONDS) as answer:
            return json.load(answer)

    assert get(url.removesuffix("/koi-net") + "/hello") == {"node": "sensor"}
    assert get(url + "/node")["manifest"]["rid"] == str(node.identity.rid)


def test_the_server_may_be_an_entrypoint_as_in_koi_net_1_2(
    nodes: ExitStack, tmp_path: Path
) -> None:
    class Server(entrypoints.NodeServer):
        def __init__(self, config: Config, response_handler: Any, greeting: str) -> None:
            super().__init__(config, response_handler)

            @self.app.get("/hello")
            async def hello() -> str:
                return greeting

    class Node(FullNode):
        config_schema = Config
        greeting = "good morning"
        entrypoint = Server

    node = made(nodes, Node, tmp_path)
    node.start()
    url = node.config.server.url.removesuffix("/koi-net") + "/hello"
    with urllib.request.urlopen(url, timeout=SECONDS) as answer:
        assert json.load(answer) == "good morning"


def test_taken_port_is_skipped_and_the_profile_updated(nodes: ExitStack, tmp_path: Path) -> None:
    class Node(FullNode):
        config_schema = Config

    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        config = Config.load_from_yaml(tmp_path / "config.yaml")
        config.server.port = port
        config.koi_net.node_profile.base_url = config.server.url
        config.save_to_yaml()
        node = made(nodes, Node, tmp_path)
        node.start()
    assert node.config.server.port > port
    kept = Config.load_from_yaml(tmp_path / "config.yaml")
    assert kept.koi_net.node_profile.base_url == node.config.server.url
    assert node.identity.bundle.contents["base_url"] == node.config.server.url


def test_a_node_keeps_its_name_and_may_have_a_store_of_its_own(
    nodes: ExitStack, tmp_path: Path
) -> None:
    class Node(FullNode):
        config_schema = Config
        cache = component(MemoryCache)

    first = Node(root_dir=tmp_path)
    first.close()
    second = made(nodes, Node, tmp_path)
    assert second.identity.rid == first.identity.rid == second.config.koi_net.node_rid
    assert isinstance(second.cache, MemoryCache)


def test_partial_and_full_node_exchange_events(nodes: ExitStack, tmp_path: Path) -> None:
    """In both directions, through the coordinator of three lines."""
    heard = threading.Event()
    answered = threading.Event()

    @dataclass
    class Reader(KnowledgeHandler):
        kobj_queue: KobjQueue
        event_queue: EventQueue

        handler_type = HandlerType.Final
        rid_types = (HackMDNote,)

        def handle(self, kobj: KnowledgeObject) -> None:
            if kobj.source is not None:
                heard.set()
                answer = Bundle.generate(HackMDNote("answer"), {})
                self.event_queue.push(Event.from_bundle(EventType.NEW, answer), kobj.source)

    class Answers(KnowledgeHandler):
        handler_type = HandlerType.Final
        rid_types = (HackMDNote,)

        def handle(self, kobj: KnowledgeObject) -> None:
            if kobj.source == reader.identity.rid:
                answered.set()

    class Coordinator(FullNode):
        config_schema = Config
        knowledge_handlers = coordinator_handlers
        answers = Answers

    class Partial(PartialNode):
        config_schema = PollingConfig
        reader = Reader

    hub = made(nodes, Coordinator, tmp_path / "hub")
    hub.start()
    reader = made(nodes, Partial, tmp_path / "reader", url=hub.config.server.url)
    reader.start()
    hub.kobj_queue.push(bundle=Bundle.generate(NOTE, {"v": 1}))
    assert heard.wait(SECONDS)
    assert answered.wait(SECONDS)
    assert type(reader.cache.read(NOTE).rid) is HackMDNote
    assert {type(rid) for rid in reader.cache.list_rids([KoiNetEdge])} == {KoiNetEdge}


def test_the_password_of_the_key_comes_from_the_environment(
    nodes: ExitStack, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Node(FullNode):
        config_schema = Config

    monkeypatch.setenv("PRIV_KEY_PASSWORD", "secret")
    node = made(nodes, Node, tmp_path)
    node.config.save_to_yaml()
    assert b"ENCRYPTED" in (tmp_path / "priv_key.pem").read_bytes()
    assert "secret" not in (tmp_path / "config.yaml").read_text("utf-8")


def test_a_directory_runs_one_node_at_a_time(nodes: ExitStack, tmp_path: Path) -> None:
    first = made(nodes, Coordinator, configure(tmp_path, "server: {port: 0}"))
    first.start()
    saved = (tmp_path / "config.yaml").read_text()
    second = made(nodes, Coordinator, tmp_path)
    with pytest.raises(AlreadyRunning):
        second.start()
    assert (tmp_path / "config.yaml").read_text() == saved
    first.cache.write(Bundle.generate(NOTE, {}))
    journal = first.response_handler.journal
    assert journal.page(journal.page("-").cursor).known
    first.stop()
    second.start()


def test_objects_that_an_earlier_node_has_processed_are_not_waited_for(tmp_path: Path) -> None:
    with Ring(1, tmp_path) as ring:
        ring[0].processor.handle(bundle=Bundle.generate(NOTE, {}))
        later = Inbox(ring[0].store)
        assert later.waiting
        ring.settle()
        assert (later.take(), later.waiting) == (None, False)


def test_the_configured_path_is_served(nodes: ExitStack, tmp_path: Path) -> None:
    node = made(nodes, Coordinator, configure(tmp_path, "server: {port: 0, path: /hub}"))
    node.start()
    with urllib.request.urlopen(f"{node.identity.profile.base_url}/node") as response:
        assert str(node.identity.rid) in response.read().decode()


def test_responses_are_not_delayed(nodes: ExitStack, tmp_path: Path) -> None:
    node = made(nodes, Coordinator, configure(tmp_path, "server: {port: 0}"))
    with node.server._listen() as listener, socket.create_connection(listener.getsockname()):
        accepted = nodes.enter_context(listener.accept()[0])
        assert accepted.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)


def test_a_stale_base_url_causes_a_warning(
    nodes: ExitStack, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    node = made(nodes, Coordinator, tmp_path)
    node.config.server.port = free_port()
    caplog.set_level("INFO")
    node.start()
    assert f"listening at {node.config.server.url}; other nodes connect to" in caplog.text
    assert "peers will connect to http://127.0.0.1:8080/koi-net" in caplog.text


def test_unknown_settings_stay_in_the_file(nodes: ExitStack, tmp_path: Path) -> None:
    made(nodes, Coordinator, configure(tmp_path, "server: {port: 0, tls: 1}\nmine: 2")).start()
    saved = (tmp_path / "config.yaml").read_text()
    assert "tls: 1" in saved
    assert "mine: 2" in saved


def test_an_invalid_port_is_reported_by_name(tmp_path: Path) -> None:
    with pytest.raises(InvalidConfig, match=r"config\.yaml: server\.port"):
        Coordinator(root_dir=configure(tmp_path, "server: {port: 99999}"))


def test_handlers_count_wherever_and_whenever_they_register(
    nodes: ExitStack, tmp_path: Path
) -> None:
    class Node(FullNode):
        config_schema = Config

    node = made(nodes, Node, tmp_path)
    node.processor.register_handler(HandlerType.RID, [SlackUser])(lambda *_: STOP_CHAIN)
    node.start()
    late: Any = Filter(node.log, node.pipeline)
    late.rid_types = (KoiNetEdge,)
    rids = [SlackUser("T", "U"), KoiNetEdge("e"), NOTE]
    for rid in rids:
        node.kobj_queue.push(bundle=Bundle.generate(rid, {"secret": 1}))
    node.kobj_queue.wait()
    assert [rid for rid in rids if node.cache.exists(rid)] == [NOTE]


def test_the_effector_uses_the_resolver_of_its_node(nodes: ExitStack, tmp_path: Path) -> None:
    class Resolver(NetworkResolver):
        def fetch_remote_bundle(self, rid: RID) -> tuple[Bundle, None]:
            return Bundle.generate(rid, {}), None

    class Node(FullNode):
        config_schema = Config
        resolver = component(Resolver)

    assert made(nodes, Node, tmp_path).effector.deref(NOTE, use_network=True)


def test_the_poller_waits_for_room_in_the_queue(
    nodes: ExitStack, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Node(PartialNode):
        config_schema = PollingConfig

    node = made(nodes, Node, tmp_path)
    notes = [Bundle.generate(HackMDNote(str(number)), {}) for number in range(3)]
    answers = iter([[Event.from_bundle(EventType.NEW, note) for note in notes]])
    monkeypatch.setattr(node.network, "poll_neighbors", lambda: next(answers))
    monkeypatch.setattr("koinode.processor.inbox.MAX_QUEUED", 2)
    for _ in range(2):
        node.poller.poll()
        node.kobj_queue.wait()
    assert len(node.cache.list_rids([HackMDNote])) == 3


def test_saving_keeps_secrets_links_and_unknown_keys_of_the_profile(tmp_path: Path) -> None:
    class WithSecrets(CoordinatorConfig):
        given: SecretStr
        default: SecretStr = SecretStr("xyz")

    link = tmp_path / "link.yaml"
    text = "given: abc\nkoi_net: {node_name: a, node_profile: {node_type: FULL, mine: 2}}"
    link.symlink_to(configure(tmp_path, text) / "config.yaml")
    WithSecrets.load_from_yaml(link).save_to_yaml()
    again = WithSecrets.load_from_yaml(link)
    assert (again.given.get_secret_value(), again.default.get_secret_value()) == ("abc", "xyz")
    assert link.is_symlink()
    assert "mine: 2" in link.read_text()


def test_a_file_that_cannot_be_written_is_reported(tmp_path: Path) -> None:
    config = Config.load_from_yaml(tmp_path / "config.yaml")
    (tmp_path / "config.yaml").mkdir()
    with pytest.raises(InvalidConfig, match="cannot write"):
        config.save_to_yaml()


def test_the_remedy_for_another_key_names_the_setting(tmp_path: Path) -> None:
    configure(tmp_path, "server: {port: 0}")
    first = Coordinator(root_dir=tmp_path)
    first.config.koi_net.node_rid = KoiNetNode("a", "0" * 64)
    first.config.save_to_yaml()
    first.close()
    with pytest.raises(UnreadableKey, match=r"remove koi_net\.node_rid"):
        Coordinator(root_dir=tmp_path)
