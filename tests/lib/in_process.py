"""A node inside the test's process, with a thread and an event loop of its own.

It is built and served by the same functions as in `dpip node run`, and commands find it through its
home. The difference is that nothing happens behind the test's back: periodic tasks run only when
the test says so.
"""

from __future__ import annotations

import asyncio
import contextvars
import copy
import threading
from concurrent.futures import Future
from functools import partial
from typing import TYPE_CHECKING, Any

from tests.lib import surroundings

from dpip import command_table, settings
from dpip.cli.command_tree import parser_of
from dpip.cli.commands.node.process import settings_in
from dpip.compose import build
from dpip.home import Home
from dpip.ipc.starting import locked_home
from dpip.node.admin.settings import Launch
from dpip.node.health.supervisor import Supervisor, Task
from dpip.node.run import new_runner, serve_until_stopped

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence

    from dpip.compose import CompleteNode

_is_for_request = contextvars.ContextVar("started by a request", default=False)


class ManualSupervisor(Supervisor):
    """Starts the tasks that wait for events, and holds the periodic ones back."""

    def __init__(self) -> None:
        super().__init__()
        self.held: dict[str, tuple[Callable[[], Awaitable[object]], dict[str, Any]]] = {}

    def start(self, name: str, work: Any, **options: Any) -> Any:
        if options.get("every") is None:
            return super().start(name, work, **options)
        self.held[name] = work, options
        self.tasks[name] = Task(name, work, None, 0.0)
        return None

    async def run_once(self, name: str) -> None:
        await self.held[name][0]()

    async def schedule(self, name: str) -> None:
        work, options = self.held[name]
        super().start(name, work, **options)


class NodeThread:
    """Runs a node from its construction until `stop`. An error of the node fails the test."""

    node: CompleteNode

    def __init__(self, argv: Sequence[str], environ: Mapping[str, str]) -> None:
        """`argv` has the arguments of `dpip node`, and `environ` all variables of the node."""
        self._supervisor = ManualSupervisor()
        self._busy: set[asyncio.Future[Any]] = set()
        """The requests that are being answered, and the tasks that requests have started."""
        self._ready, self._ended = Future[str](), Future[None]()
        flags = settings_in(parser_of("node", command_table, list(argv)).parse_args(argv))
        threading.Thread(target=self._run, args=(flags, environ), name="node", daemon=True).start()
        self.url = self._ready.result()

    @property
    def periodic_tasks(self) -> list[str]:
        """The names that `run_tasks` takes."""
        self.wait_until_idle()
        return list(self._supervisor.held)

    def run_tasks(self, *names: str) -> None:
        """Run one round of these periodic tasks, or of all, once the node is idle.

        The error of a round is raised here, and not logged.
        """
        self.wait_until_idle()
        held = self._supervisor.held
        for name in names or list(held):
            assert name in held, f"the periodic tasks of this node are: {', '.join(held)}"
            self._call(self._supervisor.run_once(name))
        self._wait_for_catalog()

    def schedule_tasks(self, *names: str) -> None:
        """Let these periodic tasks run at their intervals from now on."""
        for name in names:
            self._call(self._supervisor.schedule(name))

    def wait_until_idle(self) -> None:
        """Wait until all requests are answered, and the work that they have started is done.

        That excludes events for peers. An open event stream or query of a member never ends.
        """

        async def idle() -> None:
            while self._busy:
                await asyncio.wait(self._busy)

        self._call(idle())
        self._wait_for_catalog()

    def _wait_for_catalog(self) -> None:
        # Some work only queues its write. Writes are done in order, so this one waits for them. It
        # fails in a test of a full disk.
        self.node.stored.catalog.write(lambda _: None).exception()

    def stop(self) -> None:
        """Stop the node as a signal would, unless it has stopped already."""
        if not self._ended.done():
            self._loop.call_soon_threadsafe(self.node.stop.set)
        self._ended.result()

    def _call(self, work: Coroutine[None, None, None]) -> None:
        start = partial(asyncio.run_coroutine_threadsafe, work, self._loop)
        self._context.copy().run(start).result()

    def _run(self, flags: dict[str, Any], environ: Mapping[str, str]) -> None:
        surroundings.use_variables(environ)
        self._context = contextvars.copy_context()
        try:
            config = settings.load(flags)
            with (
                locked_home(config),
                surroundings.own_log(Home(config.home).log, config.log_level),
                new_runner() as runner,
            ):
                runner.run(self._serve(config, Launch(flags)))
        except BaseException as error:  # noqa: BLE001 - the test's thread raises it
            (self._ended if self._ready.done() else self._ready).set_exception(error)
        else:
            self._ended.set_result(None)

    async def _serve(self, config: settings.Settings, launch: Launch) -> None:
        self._loop = asyncio.get_running_loop()
        self._loop.set_task_factory(self._new_task)
        self.node = build(config, launch=launch, supervisor=self._supervisor)
        watched = copy.copy(self.node)
        watched.application = self._answer
        await serve_until_stopped(watched, on_ready=self._ready.set_result)

    async def _answer(self, scope: Any, receive: Any, send: Any) -> None:
        answered, token = self._loop.create_future(), _is_for_request.set(True)
        self._note(answered)
        try:
            await self.node.application(scope, receive, send)
        finally:
            _is_for_request.reset(token)
            answered.set_result(None)

    def _new_task(self, loop: asyncio.AbstractEventLoop, work: Any, **options: Any) -> Any:
        task = asyncio.Task(work, loop=loop, **options)
        if _is_for_request.get():
            self._note(task)
        return task

    def _note(self, work: asyncio.Future[Any]) -> None:
        self._busy.add(work)
        work.add_done_callback(self._busy.discard)
