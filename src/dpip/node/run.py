"""`dpip node run`: run a node in this process."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import logging
import os
import sys
from functools import partial
from typing import TYPE_CHECKING

from dpip.base.system.allocator import use_one_heap
from dpip.base.system.processes import on_stop_request
from dpip.client.ipc import process
from dpip.home import Home
from dpip.node.http.server import serve
from dpip.node.locked_home import locked_home
from dpip.node.monitoring.logs import logging_to

if TYPE_CHECKING:
    from collections.abc import Callable

    from dpip.node.admin.settings import Launch
    from dpip.node.lifecycle import Node
    from dpip.settings import Settings

log = logging.getLogger(__name__)
TRIM_INTERVAL = 15.0
"""Seconds after which free memory is returned. glibc keeps over 100 MB after large downloads."""


def run(settings: Settings, launch: Launch, build: Callable[[Settings, Launch], Node]) -> int:
    """Run the node of a home until it is asked to stop; return the exit code.

    `build` is the composition root. Prints one line, `ready URL`, on standard output when the node
    answers. Raises AlreadyRunning, PortTaken, HomeNotWritable, DiskFull.
    """
    log_file = Home(settings.home).log
    # Other users may have access to the home, but not to what the node writes.
    before = os.umask(0o077)
    try:
        with locked_home(settings) as config, logging_to(log_file, settings.log_level):
            if config.home != settings.home:
                text = "%s is read-only: the node works on a copy in %s"
                log.warning(text, settings.home, config.home, extra={"fault": "read-only-home"})
            with new_runner() as runner:
                runner.run(_run_as_process(partial(build, config, launch)))
    finally:
        os.umask(before)
    return 0


def new_runner() -> asyncio.Runner:
    """Return a runner with the fastest event loop that this system has."""
    loop_factory = None
    with contextlib.suppress(ImportError):
        import uvloop  # noqa: PLC0415 - not on Windows

        loop_factory = uvloop.new_event_loop
    return asyncio.Runner(loop_factory=loop_factory)


async def _run_as_process(build: Callable[[], Node]) -> None:
    """Build and serve a node, with the steps that concern the whole process."""
    trim = use_one_heap()
    node = build()
    # The collector need not visit modules and parts again and again.
    gc.freeze()
    on_stop_request(asyncio.get_running_loop(), node.stop.set)
    if trim is not None:
        node.supervisor.start("memory", lambda: asyncio.to_thread(trim), every=TRIM_INTERVAL)
    await serve_until_stopped(node, on_ready=_print_ready)


def _print_ready(url: str) -> None:
    sys.stdout.write(f"ready {url}\n")
    sys.stdout.flush()


async def serve_until_stopped(node: Node, on_ready: Callable[[str], None]) -> None:
    """Answer requests and run the background tasks until `node.stop` is set; then close the node.

    `on_ready` gets the URL as soon as commands can find the node. Raises PortTaken, HomeNotWritable
    and DiskFull.
    """
    settings = node.settings
    with contextlib.ExitStack() as until_stopped:

        def ready(url: str) -> None:
            node.prepare(url)
            until_stopped.enter_context(process.node_record(settings.home, url))
            log.info("ready at %s", url)
            on_ready(url)
            node.start_background(url)

        try:
            await serve(
                node.application,
                host=settings.host,
                port=settings.port,
                ready=ready,
                stop=node.stop,
            )
        finally:
            await node.aclose()
            log.info("stopped")
