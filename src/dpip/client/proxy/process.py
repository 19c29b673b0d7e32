"""Keeps a command's proxy running until the last program that may use it has ended.

`dpip run` must end with its command, but a server that the command has left running still has the
proxy in its environment, and perhaps open connections. So the proxy runs in a forked process, in a
session of its own. That also keeps its port if dpip is killed.

A program may use the proxy if it holds a pipe that the command has inherited, or if it was started
with the proxy's password in its environment. Either alone would miss some: Python closes unknown
descriptors for its children, and servers overwrite their environment to change their title.

The two processes take these steps:

1. dpip forks the proxy's process, and runs the command.
2. After the command, dpip asks that process for its report: the notes for the user (`report.py`).
3. dpip looks for programs that may still use the proxy, and tells the process whether to stay.
4. If the process stays, it waits for the end of those programs, and then cleans up. Otherwise it
   ends at once, and dpip cleans up.

Only Linux has /proc, and only there do the system's libraries work after a fork. Elsewhere the
proxy runs in threads, and ends with the command.
"""

from __future__ import annotations

import contextlib
import os
import selectors
import socket
import sys
import threading
import time
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base import debug_log
from dpip.base.system.processes import HAS_PROC, started_with

if sys.platform == "linux":
    import fcntl

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from dpip.client.proxy.proxy import Proxy
    from dpip.ipc.certificates import ProxyCertificates

CHECK_INTERVAL = 1.0
"""Seconds between searches for programs that have outlived their command."""
_FIRST_DESCRIPTOR = 100
"""The lowest file descriptor for the inherited pipe. Shell scripts use low numbers themselves."""
# dpip sends these to the proxy's process after the command: first the request for its report, and
# then whether it has to keep running.
_REPORT, _STAYS, _ENDS = b"?", b"+", b"-"


@contextlib.contextmanager
def serving(
    proxy: Proxy,
    certificates: ProxyCertificates,
    clean_up: Callable[[], None],
    at_end: contextlib.ExitStack | None,
    *,
    may_fork: bool = True,
) -> Iterator[None]:
    """Run a proxy for the programs that are started in the block; call `clean_up` when it ends.

    After the block, the routing's report has what happened. The proxy's process takes a moment
    to end. A caller that has other work meanwhile passes `at_end`, whose exit then waits for it.

    Without `may_fork`, the proxy runs in threads. That is for a caller in the middle of other work,
    whose locks and pipes a forked process would keep open.
    """
    with contextlib.ExitStack() as stack:
        stack.callback(clean_up)
        stack.callback(proxy.listener.close)
        # A fork copies only one thread, so a lock that another thread holds would never be freed.
        can_fork = HAS_PROC and may_fork and threading.active_count() == 1
        if sys.platform == "linux" and can_fork:
            # The channel carries the report. The command's programs inherit the pipe's write end,
            # so the read end shows when the last of them has ended.
            channel, child_channel = socket.socketpair()
            read_end, write_end = os.pipe()
            if (pid := os.fork()) == 0:
                # This is the proxy's process. It never returns from this block.
                try:
                    channel.close()
                    os.close(write_end)
                    _run_detached(proxy, certificates, clean_up, child_channel, read_end)
                finally:
                    os._exit(0)
            # This is dpip's process. Programs do not inherit the descriptors of `os.pipe`, but they
            # do inherit a duplicate that F_DUPFD has made.
            lowest_descriptor = min(_FIRST_DESCRIPTOR, os.sysconf("SC_OPEN_MAX") // 2)
            inherited = fcntl.fcntl(write_end, fcntl.F_DUPFD, lowest_descriptor)
            os.close(write_end)
            child_channel.close()
            proxy.listener.close()  # the port stays open in the other process
            try:
                yield
            finally:
                os.close(inherited)
                with contextlib.suppress(OSError):
                    channel.sendall(_REPORT)
                # dpip searches for remaining programs itself. In the proxy's process, the search
                # would be slowed down by a thread that may still be loading libraries.
                stays = _is_used(proxy, read_end)
                if stays:
                    # After a very short command, the proxy's process may itself still have the
                    # pipe's write end. It has closed that by the time it sends its report.
                    with contextlib.suppress(OSError):
                        channel.recv(1, socket.MSG_PEEK)
                    stays = _is_used(proxy, read_end)
                os.close(read_end)
                if report := _read_report(channel, _STAYS if stays else _ENDS):
                    proxy.routing.report.add_encoded(report)
                if report and stays:
                    stack.pop_all()  # The proxy's process calls `clean_up` when it ends.
                else:
                    (at_end or stack).callback(_wait_for_end, pid)
        else:
            with in_threads(proxy, certificates):
                yield


def _run_detached(
    proxy: Proxy,
    certificates: ProxyCertificates,
    clean_up: Callable[[], None],
    channel: socket.socket,
    read_end: int,
) -> None:
    """Do the work of the forked process: serve until no program needs the proxy any longer."""
    debug_log.use_copy_of_stderr()
    _detach()
    with in_threads(proxy, certificates):
        stays = _report_at_end(proxy, channel)
        debug_log.stop()
        if stays:
            _wait_for_programs(proxy, read_end)
    if stays:
        clean_up()


@contextlib.contextmanager
def in_threads(proxy: Proxy, certificates: ProxyCertificates) -> Iterator[Proxy]:
    """Run a proxy in threads of this process, until the end of the block."""
    with contextlib.closing(proxy):
        threading.Thread(target=_serve, args=(proxy, certificates), daemon=True).start()
        yield proxy


def _serve(proxy: Proxy, certificates: ProxyCertificates) -> None:
    # However this thread ends, no tool may be left waiting at the port.
    with contextlib.closing(proxy):
        try:
            # Only here, so that the server and h11 are loaded while the tool starts.
            from dpip.client.proxy.server import ProxyServer  # noqa: PLC0415

            ProxyServer(proxy, certificates).run()
        except (ImportError, OSError) as error:
            # A short command may have ended already, and removed the certificate.
            if not proxy.closed.is_set():
                proxy.routing.report.node_errors.add(f"the proxy could not start: {error}")


def _read_report(channel: socket.socket, decision: bytes) -> bytes:
    """Tell the proxy whether it stays; return its report, or nothing if it has died."""
    with channel, contextlib.suppress(OSError), channel.makefile("rb") as answer:
        channel.sendall(decision)
        return answer.read()
    return b""


def _wait_for_end(pid: int) -> None:
    # If the caller of dpip ignores SIGCHLD, the system leaves nothing to wait for.
    with contextlib.suppress(ChildProcessError):
        os.waitpid(pid, 0)


def _report_at_end(proxy: Proxy, channel: socket.socket) -> bool:
    """Send the report when the command has ended; return whether the proxy stays."""
    with channel, contextlib.suppress(OSError):
        # dpip first asks for the report, and meanwhile finds out whether the proxy is still used.
        channel.recv(1)
        channel.sendall(proxy.routing.report.encode())
        channel.shutdown(socket.SHUT_WR)
        return channel.recv(1) != _ENDS
    return True  # dpip was killed, and its command may still run


def _wait_for_programs(proxy: Proxy, read_end: int) -> None:
    """Return when no program may use the proxy."""
    # A search can miss a program that is just forking, so it takes two in a row.
    misses = 0
    while misses < 2:
        time.sleep(CHECK_INTERVAL)
        misses = 0 if _is_used(proxy, read_end) else misses + 1


def _is_used(proxy: Proxy, read_end: int) -> bool:
    with selectors.DefaultSelector() as selector:
        # Nobody writes to the pipe: it becomes readable when the last program has closed it.
        selector.register(read_end, selectors.EVENT_READ)
        is_pipe_held = not selector.select(0)
        # `started_with` finds the processes that have the URL in their environment.
        return is_pipe_held or any(started_with(proxy.url))


def _detach() -> None:
    """Leave the terminal and close inherited files, on which dpip's caller may wait for EOF."""
    if sys.platform == "linux":
        os.setsid()
    null = os.open(os.devnull, os.O_RDWR)
    for descriptor in {0, 1, 2, *(int(entry.name) for entry in Path("/proc/self/fd").glob("*"))}:
        with contextlib.suppress(OSError):
            if os.get_inheritable(descriptor):
                os.dup2(null, descriptor)
