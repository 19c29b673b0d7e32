"""`dpip node run`: run a node in this process."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import logging
import os
import sys
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from dpip.base.errors import DpipError
from dpip.base.system.allocator import use_one_heap
from dpip.base.system.processes import on_stop_request
from dpip.home import Home
from dpip.ipc import process
from dpip.node.access.public_services import describe_clients, is_reachable
from dpip.node.http.server import serve
from dpip.node.lifecycle import RELOAD_INTERVAL
from dpip.node.monitoring.logs import logging_to
from dpip.settings import load

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

    from dpip.node.admin.settings import Launch
    from dpip.node.lifecycle import Node
    from dpip.settings import Settings

log = logging.getLogger(__name__)
TRIM_INTERVAL = 15.0
"""Seconds after which free memory is returned. glibc keeps over 100 MB after large downloads."""


def run(
    settings: Settings,
    launch: Launch,
    build: Callable[[Settings, Launch], Node],
    is_lock_lost: Callable[[], bool],
) -> int:
    """Run the node of a home until it is asked to stop; return the exit code.

    Call it inside `locked_home`, which gives `is_lock_lost`. `build` is the composition root.
    Prints one line, `ready URL`, on standard output when the node answers. Raises PortTaken,
    HomeNotWritable and DiskFull.
    """
    # In the background, standard error is a deleted file that nobody reads or rotates. If it was
    # closed at the start, its descriptor may belong to any file by now.
    to_stderr = not launch.is_background and sys.__stderr__ is not None
    urls: list[str] = []

    def on_ready(url: str) -> None:
        # Whoever has started the process reads one line only.
        if not urls:
            _print_ready(url)
        urls.append(url)

    def exit_if_lock_is_lost() -> None:
        if is_lock_lost():
            if to_stderr:
                with contextlib.suppress(OSError):
                    sys.stderr.write(f"error: {Home(settings.home).node_lock} is gone\n")
            # The home may be another node's by now, and an orderly stop would write to it.
            os._exit(1)

    next_launch = launch
    # Another round follows whenever `shared_state/shared_home.py` asks for a restart.
    while True:
        with _logging(settings, to_stderr=to_stderr):
            with new_runner() as runner:
                build_node = partial(build, settings, next_launch)
                if not runner.run(_run_as_process(build_node, on_ready, exit_if_lock_is_lost)):
                    return 0
            gc.unfreeze()  # or the parts of each former node would stay in memory
            settings, next_launch = _for_restart(settings.home, launch, urls[-1])


@contextlib.contextmanager
def _logging(settings: Settings, *, to_stderr: bool) -> Iterator[None]:
    """Write the node's log, with the error that ends the block."""
    with logging_to(Home(settings.home).log, settings.log_level, to_stderr=to_stderr):
        try:
            yield
        except Exception as error:
            # The command prints the error by itself, but hints lead to `dpip node logs`.
            is_bug = not isinstance(error, DpipError)
            log.error("the node ends: %s", error, exc_info=is_bug, extra={"only_in_file": True})  # noqa: TRY400
            raise


def _for_restart(home: Path, launch: Launch, url: str) -> tuple[Settings, Launch]:
    """Return the settings and the options with which the node at `url` starts again."""
    if load({**launch.flags, "home": home}).port == 0:
        # Commands that are running know the node by its port.
        launch = replace(launch, flags={**launch.flags, "port": urlsplit(url).port})
    return load({**launch.flags, "home": home}), launch


def new_runner() -> asyncio.Runner:
    """Return a runner with the fastest event loop that this system has."""
    loop_factory = None
    with contextlib.suppress(ImportError):
        import uvloop  # noqa: PLC0415 - not on Windows

        loop_factory = uvloop.new_event_loop
    return asyncio.Runner(loop_factory=loop_factory)


async def _run_as_process(
    build: Callable[[], Node], on_ready: Callable[[str], None], check_lock: Callable[[], None]
) -> bool:
    """Build and serve a node, with the steps that concern the whole process.

    `check_lock` is called before each request, each round of a task, and the stop. Returns whether
    the node has stopped for a restart.
    """
    trim = use_one_heap()
    node = build()
    # The collector need not visit modules and parts again and again.
    gc.freeze()
    gc.enable()

    node.supervisor.before_work = check_lock

    def stop() -> None:
        check_lock()
        node.core.restarts = False
        node.stop.set()

    on_stop_request(asyncio.get_running_loop(), stop)
    if trim is not None:
        node.supervisor.start("memory", lambda: asyncio.to_thread(trim), every=TRIM_INTERVAL)
    await serve_until_stopped(node, on_ready)
    return node.core.restarts


def _print_ready(url: str) -> None:
    # The command that has started the node may have stopped waiting for it.
    with contextlib.suppress(OSError):
        sys.stdout.write(f"ready {url}\n")
        sys.stdout.flush()


async def serve_until_stopped(node: Node, on_ready: Callable[[str], None]) -> None:
    """Answer requests and run the background tasks until `node.stop` is set; then close the node.

    `on_ready` gets the URL as soon as commands can find the node. Raises PortTaken, HomeNotWritable
    and DiskFull.
    """
    settings = node.settings

    async def announce_after_https(url: str) -> None:
        # A script that has started a server will connect to it right away.
        await node.https_tried.wait()
        on_ready(url)

    with contextlib.ExitStack() as until_stopped:

        def ready(url: str) -> None:
            node.prepare(url)
            restore_record = until_stopped.enter_context(
                process.node_record(settings.home, url, settings.stop_timeout)
            )
            with contextlib.suppress(OSError):
                Home(settings.home).start_failure.unlink()
            log.info("ready at %s", url)
            if is_reachable(settings):
                log.info("%s", describe_clients(settings))
            if node.core.certificate is None:
                on_ready(url)
            else:
                until_stopped.callback(asyncio.create_task(announce_after_https(url)).cancel)
            node.start_background(url)

            async def keep_record() -> None:
                # Not in a thread, which might write the file after the node has deleted it.
                restore_record()

            node.supervisor.start("record of the node", keep_record, every=RELOAD_INTERVAL)

        try:
            await serve(
                node.application,
                host=settings.http_host,
                port=settings.port,
                ready=ready,
                stop=node.stop,
                budget=node.core.stranger_budget,
                grace=settings.stop_timeout,
            )
        finally:
            await node.aclose()
            log.info("stopped")
