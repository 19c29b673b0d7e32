"""Node classes `FullNode` and `PartialNode`, whose attributes are components.

A component is a class or any other callable. It is called once, and each parameter receives the
component of that name: `config`, `cache`, `kobj_queue`, `effector` and so on (see `BaseNode`), or
another attribute of the class. Components with `start` and `stop` are started and stopped with
the node. Needs the extra: `pip install './koinode[config]'`.
"""

from __future__ import annotations

import inspect
import logging
import signal
import sys
import threading
from pathlib import Path
from queue import Queue
from typing import TYPE_CHECKING, Any, ClassVar, TypeVar, cast

from .components import (
    Effector,
    EventQueue,
    HTTPDerefHandler,
    KnowledgePipeline,
    KobjQueue,
    NetworkResolver,
    NodePoller,
    NodeServer,
)
from .config import CoordinatorConfig
from .errors import InvalidNode
from .infra import COMPONENT_TYPE, DEPENDS_ON, CompType
from .node import NodeInterface
from .processor.default_handlers import coordinator_handlers, default_handlers
from .store import RunLock

if TYPE_CHECKING:
    from collections.abc import Callable
    from logging import Logger

    from .cache import BundleCache
    from .config import BaseNodeConfig
    from .identity import NodeIdentity
    from .knowledge import KnowledgeHandler
    from .network.graph import NetworkGraph
    from .network.interface import NetworkInterface
    from .network.request_handler import RequestHandler
    from .network.response_handler import ResponseHandler
    from .processor.interface import ProcessorInterface

T = TypeVar("T")

INBOUND = ("server", "entrypoint", "poller")
"""The components that receive events, in order of preference."""

REPLACED_BY = {"node_contact_handler": "coordinator_contact"}
"""Default handlers that have a different name in koi-net 2."""


def component(factory: Callable[..., T]) -> T:
    """Declare a component, so that type checkers know the type of the node's attribute."""
    return cast("T", factory)


class BaseNode:
    """The base class of both kinds of node. The annotated attributes exist in every node.

    `root_dir` contains `config.yaml` and all other files; the default is the program's first
    argument, or else the working directory. Setting an attribute to None in a subclass removes
    the component; an attribute with the name of a default handler replaces that handler. Handlers
    in `knowledge_handlers` may be functions `(ctx, kobj)`. As in koi-net, `.env` is always read
    from the working directory.
    """

    config_schema: Any = None
    knowledge_handlers: ClassVar[list[KnowledgeHandler]] = default_handlers

    node: NodeInterface
    config: Any
    root_dir: Path
    log: Logger
    cache: BundleCache
    identity: NodeIdentity
    graph: NetworkGraph
    network: NetworkInterface
    processor: ProcessorInterface
    kobj_queue: KobjQueue
    event_queue: EventQueue
    request_handler: RequestHandler
    response_handler: ResponseHandler
    resolver: NetworkResolver
    effector: Effector
    pipeline: KnowledgePipeline
    shutdown_signal: threading.Event
    exception_queue: Queue[Exception]

    def __init__(self, *, root_dir: str | Path | None = None) -> None:
        factories = dict(self._declared())
        root = Path(root_dir or next((arg for arg in sys.argv[1:2] if arg[:1] != "-"), "."))
        root.mkdir(parents=True, exist_ok=True)
        if self.config_schema is None:
            raise InvalidNode(f"{type(self).__name__} needs a config_schema")
        config: BaseNodeConfig = self.config_schema.load_from_yaml(root / "config.yaml")
        self._parts: dict[str, Any] = {
            "config": config,
            "config_schema": self.config_schema,
            "root_dir": root,
            "log": logging.getLogger(f"koinode.{config.koi_net.node_name}"),
            "shutdown_signal": threading.Event(),
            "exception_queue": Queue(),
        }
        cache = self._build("cache", factories, ()) if "cache" in factories else None
        node = NodeInterface(
            **config.node_arguments(root), cache=cache, handlers=[], use_kobj_processor_thread=True
        )
        config.adopt(node.identity)
        pipeline = KnowledgePipeline(node)
        provided = {
            "node": node,
            "cache": node.cache,
            "identity": node.identity,
            "graph": node.graph,
            "network": node.network,
            "processor": node.processor,
            "request_handler": node.network.request_handler,
            "response_handler": node.network.response_handler,
            "kobj_queue": KobjQueue(node),
            "event_queue": EventQueue(node),
            "resolver": NetworkResolver(node),
            "pipeline": pipeline,
        }
        replaced = {REPLACED_BY.get(name, name) for name in self._declared(removed=True)}
        for handler in self.knowledge_handlers:
            if handler.func.__name__ not in replaced:
                pipeline.add_function(handler)
        self._parts |= {k: v for k, v in provided.items() if k == "cache" or k not in factories}
        for name in ("effector", *factories):
            self._build(name, {"effector": Effector, **factories}, ())
        vars(self).update(self._parts)
        vars(pipeline.context).update(self._parts)
        # An object made by a function, such as a Slack client, may have an unrelated `start`.
        self._startable = {name for name, factory in factories.items() if hasattr(factory, "start")}
        self._custom = [name for name in factories if name not in {"cache", *INBOUND}]
        self._started: list[Any] = []

    # Assembly

    @classmethod
    def _declared(cls, *, removed: bool = False) -> dict[str, Any]:
        """Return the components declared by the class and its bases."""
        attributes: dict[str, Any] = {}
        for base in reversed(cls.__mro__):
            if base in {object, BaseNode}:
                continue
            attributes |= {name: value for name, value in vars(base).items() if name[:1] != "_"}
        known = {"config_schema", "config", "knowledge_handlers"}
        return {
            name: value
            for name, value in attributes.items()
            if name not in known and (removed or value is not None) and not _is_method(value)
        }

    def _build(self, name: str, factories: dict[str, Any], above: tuple[str, ...]) -> Any:
        if name in self._parts:
            return self._parts[name]
        factory = factories[name]
        if name in above:
            raise InvalidNode(
                f"circular dependency between components: {' -> '.join((*above, name))}"
            )
        kind = getattr(factory, COMPONENT_TYPE, None)
        if kind == CompType.OBJECT or not callable(factory):
            self._parts[name] = factory
            return factory
        arguments = {}
        for wanted, parameter in inspect.signature(factory).parameters.items():
            if wanted in self._parts or wanted in factories:
                arguments[wanted] = self._build(wanted, factories, (*above, name))
            elif parameter.default is parameter.empty and parameter.kind not in {
                parameter.VAR_POSITIONAL,
                parameter.VAR_KEYWORD,
            }:
                raise InvalidNode(
                    f"{type(self).__name__}.{name} needs {wanted!r}, which is not a component"
                )
        made = self._parts[name] = factory(**arguments)
        return made

    # Life cycle

    def start(self) -> None:
        """Start the components and the node; after an error, stop the started ones and raise it.

        Components start in the order of their declaration, after those named with `depends_on`. A
        component that depends on a part of the node itself, such as "kobj_worker" or "server",
        starts after the node.
        """
        if self._started:
            return
        self.shutdown_signal.clear()
        first, later = self._start_order()
        inbound = [self._parts[name] for name in INBOUND if name in self._parts][-1:]
        server = [one for one in inbound if isinstance(one, NodeServer)]
        for one in server:  # the constructor of koi-net 1.2 has no parameters for these
            one.node, one.log = self.node, self.log
            one.shutdown_signal, one.exception_queue = self.shutdown_signal, self.exception_queue
        pollers = [one for one in inbound if one not in server]
        try:
            for part in (
                RunLock(self.node.store.path),
                *first,
                *server,
                self.node,
                *pollers,
                *later,
            ):
                self._started.append(part)
                part.start()
            self.config.save_to_yaml()
        except BaseException:
            self.stop()
            raise
        self.log.info("%s", self.identity.rid)
        url = self.identity.profile.base_url
        address = self.config.server.url if server else url
        if address is None:
            self.log.info("polling for events")
        elif address == url:
            self.log.info("listening at %s", address)
        else:
            self.log.info("listening at %s; other nodes connect to %s", address, url)

    def stop(self) -> None:
        """Stop the started components in reverse order. Queued events stay queued."""
        self.shutdown_signal.set()
        while self._started:
            part = self._started.pop()
            if hasattr(part, "stop"):
                try:
                    part.stop()
                except Exception:
                    self.log.exception("%s did not stop properly", type(part).__name__)

    def close(self) -> None:
        """Stop, and close the database: for programs that continue without the node."""
        self.stop()
        self.node.close()

    def run(self) -> None:
        """Start the node, and stop it at Ctrl+C, SIGTERM, or an error in a component.

        Logs go to the console, unless logging is already configured.
        """
        log_to_console()
        if threading.current_thread() is threading.main_thread():
            signal.signal(signal.SIGTERM, lambda *_: self.shutdown_signal.set())
        try:
            self.start()
            while not self.shutdown_signal.wait(1.0):
                pass
        except KeyboardInterrupt:
            self.log.info("stopping")
        finally:
            self.stop()
        if not self.exception_queue.empty():
            raise self.exception_queue.get()

    def _start_order(self) -> tuple[list[Any], list[Any]]:
        """Return the components to start before the node, and those to start after it."""
        after: dict[str, bool] = {}

        def visit(name: str, above: tuple[str, ...]) -> bool:
            if name not in self._custom:
                return True
            if name in above:
                raise InvalidNode(f"circular start order of components: {' -> '.join(above)}")
            if name not in after:
                start = getattr(self._parts[name], "start", None)
                needs = getattr(start, DEPENDS_ON, ())
                needs_after = [visit(need, (*above, name)) for need in needs]
                after[name] = any(needs_after)
            return after[name]

        for name in self._custom:
            visit(name, ())
        startable = [
            (self._parts[name], late) for name, late in after.items() if name in self._startable
        ]
        return [part for part, late in startable if not late], [
            part for part, late in startable if late
        ]


class FullNode(BaseNode):
    """A node with a web server. `server` may be a subclass of `NodeServer`."""

    server: NodeServer = component(NodeServer)
    http_deref_handler: HTTPDerefHandler = component(HTTPDerefHandler)


class PartialNode(BaseNode):
    """A node without a web server, which polls the nodes that it subscribes to."""

    poller: NodePoller = component(NodePoller)
    http_deref_handler: HTTPDerefHandler = component(HTTPDerefHandler)


class Coordinator(FullNode):
    """The first contact of a network: it introduces the nodes to each other."""

    config_schema = CoordinatorConfig
    knowledge_handlers = coordinator_handlers


def log_to_console(level: int = logging.INFO) -> None:
    """Log to the console, unless logging is already configured; includes structlog's loggers."""
    logging.basicConfig(level=level, format="%(asctime)s %(levelname)-7s %(name)s: %(message)s")
    logging.getLogger("uvicorn.error").setLevel(logging.WARNING)
    structlog = sys.modules.get("structlog")
    if structlog is None or structlog.is_configured():
        return
    structlog.configure(
        processors=[
            structlog.stdlib.filter_by_level,
            structlog.stdlib.PositionalArgumentsFormatter(),
            structlog.processors.format_exc_info,
            structlog.processors.KeyValueRenderer(key_order=["event"]),
        ],
        logger_factory=structlog.stdlib.LoggerFactory(),
        wrapper_class=structlog.stdlib.BoundLogger,
    )


def _is_method(value: Any) -> bool:
    if isinstance(value, (property, classmethod, staticmethod)):
        return True
    return (
        inspect.isfunction(value) and next(iter(inspect.signature(value).parameters), "") == "self"
    )


__all__ = [
    "BaseNode",
    "Coordinator",
    "FullNode",
    "PartialNode",
    "component",
    "log_to_console",
]
