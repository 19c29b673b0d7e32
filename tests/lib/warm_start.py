"""Starts `dpip` by a fork of a process that has imported it already. Only Linux has this.

    subprocess.run([*DPIP, "install", "lamp"], cwd=project, env=variables)

Importing takes most of the time of a short command, and nearly all of a node's start. So each
process of pytest has a *warm process*, which imports dpip once and then does nothing but fork.

`DPIP` runs this file as a small *stand-in*, which tests and shells start like any other program. It
sends its arguments, variables, folder, umask and open files to the warm process. Then it passes
signals on to the fork, and ends as that does. A node that the command starts is a fork too.

A fork cannot take over the rest, such as another user, a limit or PYTHONPATH. If any of that
differs, or if there is no warm process, the stand-in becomes a real `python -m dpip`.

A fork has another process ID than its stand-in, and the command line of the warm process. It also
has all modules loaded, as a command inside the test's process has. For a test about these things,
use `dpip_process`, `node_process` and the mark `unforked`. The parity suite and the tutorials never
use forks.
"""

# Each import up here, even of `pathlib` or `typing`, would slow down each stand-in.
# ruff: noqa: PTH110, PTH115, PTH123, PTH208
import marshal
import os
import signal
import socket
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from subprocess import Popen
    from typing import Any, NoReturn

_ADDRESS = sys.argv[1] if __name__ == "__main__" else f"dpip-tests-{os.urandom(8).hex()}"
"""The name of the warm process's socket. It is an abstract one, and so leaves no file behind."""
DPIP: tuple[str, ...] = (sys.executable, "-P", "-m", "dpip")
"""The start of a command line that runs dpip."""
_REAL_DPIP = DPIP
if sys.platform == "linux":
    DPIP = (sys.executable, "-IS", __file__, _ADDRESS)
NODE_ARGUMENTS = [*DPIP[1:], "node", "run", "--json"]
"""Takes the place of `_RUN_ARGUMENTS` in `dpip.client.node.control`."""

_SERVE = "--be-the-warm-process"
_MOST_FILES = 250
_warm: "Popen[bytes] | None" = None
_started_under: list[object] = []
"""The `_conditions` of pytest's process when it started the warm one."""


def start() -> None:
    """Make sure that there is a warm process that can serve. It imports dpip at the first command.

    A test can change the conditions of pytest's process for good: a library only has to handle a
    signal that was ignored so far. The old warm process would then decline all later commands.
    """
    import subprocess

    global _warm, _started_under
    if sys.platform != "linux" or not os.path.exists("/proc/self/ns"):
        return
    conditions = _conditions(os.getpid())
    if _warm is not None and _warm.poll() is None and conditions == _started_under:
        return
    stop()
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(f"\0{_ADDRESS}")
        listener.listen(128)
        # It ends with its input, also if pytest is killed. In its own group, it gets no Ctrl-C.
        _warm = subprocess.Popen(
            [sys.executable, "-P", __file__, _ADDRESS, _SERVE, str(listener.fileno())],
            stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, pass_fds=[listener.fileno()],
            env={name: text for name, text in os.environ.items() if not _changes_python(name)},
            cwd="/", process_group=0,
        )  # fmt: skip
    _started_under = conditions


def stop() -> None:
    """Stop the warm process, if there is one. Its forks go on."""
    global _warm
    if _warm is not None:
        _warm.kill()  # A fork of pytest may still keep the input open.
        _warm.communicate()
        _warm = None


def processor_seconds() -> float:
    """Return the processor time of the warm process, and of its forks that have ended."""
    if sys.platform != "linux" or _warm is None:
        return 0
    with open(f"/proc/{_warm.pid}/stat", "rb") as file:
        ticks = file.read().rpartition(b")")[2].split()[11:15]
    return sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK")


def _changes_python(variable: str) -> bool:
    """Return whether a variable is read while Python starts, and so is too late for a fork."""
    # `make PYTHON=…` exports the first one, and `_take_over` applies the second one.
    return variable.startswith(("PYTHON", "LD_")) and variable not in {"PYTHON", "PYTHONUNBUFFERED"}


if sys.platform == "linux":

    def _stand_in(arguments: list[str]) -> "NoReturn":
        """Have the warm process run a command, or else become a real dpip."""
        files = [int(name) for name in os.listdir("/proc/self/fd")]
        files = [number for number in files if os.path.lexists(f"/proc/self/fd/{number}")]
        connection = socket.socket(socket.AF_UNIX)
        if (
            not {0, 1, 2} <= set(files)
            or any(map(os.isatty, files))
            or any(map(_changes_python, os.environ))
            or sys.getfilesystemencoding() != "utf-8"
            or connection.connect_ex(f"\0{_ADDRESS}")
            or not connection.recv(1)  # the warm process has declined
        ):
            os.execv(sys.executable, [*_REAL_DPIP, *arguments])
        umask = os.umask(0)
        request = marshal.dumps((arguments, dict(os.environ), umask, files, sys.stdout.errors))
        socket.send_fds(connection, [b"!"], [os.open(".", os.O_PATH), *files])
        connection.sendall(request)
        passed_on = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT)
        for each in passed_on:
            signal.signal(each, lambda number, _: connection.send(bytes([number])))
        code = int(connection.recv(16))
        if code < 0:
            for each in passed_on:
                signal.signal(each, signal.SIG_DFL)
            os.kill(os.getpid(), -code)
        os._exit(code)

    def _conditions(pid: int) -> list[object]:
        """Return what a fork cannot take over from a process: user, rights, limits, namespaces."""
        kept = ("Uid", "Gid", "Groups", "Cap", "NoNewPrivs", "SigIgn", "SigBlk", "Cpus_allowed")
        with open(f"/proc/{pid}/status") as status, open(f"/proc/{pid}/limits") as limits:
            found: list[object] = [line for line in status if line.startswith(kept)]
            found.append(limits.read())
        links = ("root", "ns/ipc", "ns/mnt", "ns/net", "ns/pid", "ns/user", "ns/uts")
        return [*found, *(os.readlink(f"/proc/{pid}/{name}") for name in links)]

    def _import_dpip() -> None:
        import gc
        from importlib import import_module

        from dpip import command_table
        from dpip.client.node import control

        for name in command_table.COMMANDS:
            command_table.import_command(name)
        for name in ("__main__", "compose", "node.run", "cli.commands.pip", "client.proxy.server"):
            import_module(f"dpip.{name}")
        import_module("dpip.features.install.commands")
        control._RUN_ARGUMENTS = NODE_ARGUMENTS
        gc.freeze()  # or the collector of each fork would copy all pages

    def _serve(listener: socket.socket) -> socket.socket:
        """Fork for each stand-in, and return its connection in the fork. Exit with pytest."""
        import contextlib
        import select
        import threading

        def collect_ended(*_: object) -> None:
            with contextlib.suppress(ChildProcessError):
                while os.waitpid(-1, os.WNOHANG)[0]:
                    pass

        signal.signal(signal.SIGCHLD, collect_ended)
        while 0 not in select.select([0, listener.fileno()], [], [])[0]:
            if "dpip" not in sys.modules:
                _import_dpip()
            assert threading.active_count() == 1, "a fork could inherit a lock that is held"
            connection, _ = listener.accept()
            if os.fork() == 0:
                signal.signal(signal.SIGCHLD, signal.SIG_DFL)
                listener.close()
                return connection
            connection.close()
        os._exit(0)

    def _supervise(connection: socket.socket) -> "tuple[Any, list[int]]":
        """Fork once more, and return the request there. This process reports how the fork ends."""
        import contextlib
        import resource
        import struct
        import threading

        def pass_signals_on() -> None:
            with contextlib.suppress(OSError):
                while number := reader.read(1):
                    os.kill(child, number[0])
            # The stand-in is gone: it was killed, unless the fork has just ended.
            with contextlib.suppress(ProcessLookupError):
                os.kill(child, signal.SIGKILL)

        # An OSError means that the stand-in is gone, or that it belongs to another user.
        with contextlib.suppress(OSError, EOFError):
            peer = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12)
            pid, open_files = struct.unpack("3i", peer)[0], resource.RLIMIT_NOFILE
            # A node inside the test's process raises this limit, for all later commands too.
            limits = resource.prlimit(pid, open_files), resource.getrlimit(open_files)
            resource.prlimit(0, open_files, max(limits))
            if _conditions(pid) == _conditions(os.getpid()):
                connection.sendall(b"!")
                files = socket.recv_fds(connection, 1, _MOST_FILES)[1]
                reader = connection.makefile("rb")
                request = marshal.load(reader)
                if (child := os.fork()) == 0:
                    reader.close()
                    connection.close()
                    return request, files
                threading.Thread(target=pass_signals_on, daemon=True).start()
                connection.sendall(b"%d" % os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
        os._exit(0)

    def _take_over(request: "Any", received: list[int]) -> None:
        """Give this process the surroundings of the stand-in."""
        import fcntl
        import io
        import tempfile
        import time

        arguments, variables, umask, numbers, errors = request
        os.setsid()  # so that no tool can ask the developer's terminal for a password
        os.fchdir(received[0])
        os.umask(umask)
        # First out of the way, because a file may have arrived under the number of another one.
        moved = [fcntl.fcntl(each, fcntl.F_DUPFD, max(numbers) + 1) for each in received[1:]]
        for each in received:
            os.close(each)
        for each, number in zip(moved, numbers, strict=True):
            os.dup2(each, number)
            os.close(each)
        os.environ.clear()
        os.environ.update(variables)
        time.tzset()
        tempfile.tempdir = None
        sys.argv = ["dpip", *arguments]
        for number, name in enumerate(("stdin", "stdout", "stderr")):
            at_once = number > 0 and bool(variables.get("PYTHONUNBUFFERED"))
            stream = io.TextIOWrapper(
                open(number, "wb" if number else "rb", 0 if at_once else -1, closefd=False),  # noqa: SIM115
                "utf-8", "backslashreplace" if name == "stderr" else errors, "\n",
                line_buffering=name == "stderr", write_through=at_once,
            )  # fmt: skip
            setattr(sys, name, stream)
            setattr(sys, f"__{name}__", stream)

    def _be_warm(listener: socket.socket) -> None:
        import atexit

        def exit_at_once() -> None:
            """Skip Python's last step, the deletion of all modules. A real dpip has far fewer."""
            if isinstance(code, int):
                for stream in (sys.stdout, sys.stderr):
                    if not stream.closed:
                        stream.flush()
                os._exit(code)

        code: object = None
        atexit.register(exit_at_once)  # as the first one, it runs last
        _take_over(*_supervise(_serve(listener)))
        try:
            sys.modules["dpip.__main__"].entry()
        except SystemExit as exited:
            code = exited.code
            raise

    if __name__ == "__main__":
        if sys.argv[2:3] == [_SERVE]:
            _be_warm(socket.socket(fileno=int(sys.argv[3])))
        else:
            _stand_in(sys.argv[2:])
