"""The whole system on real packages: fast installs, a snapshot, and the three ideas behind dpip.

These are resolving from metadata, an index on IPFS, and KOI-net events. The demo uses only the
commands `dpip` and `pip`, and HTTP, and measures every figure that it prints. Packages come from
the index that your pip is configured with. Nodes get free ports, and homes in one temporary
directory; both are removed at the end, also after an interrupt.
"""

from __future__ import annotations

import importlib.util
import json
import os
import signal
import subprocess
import sys
import tempfile
import textwrap
import time
import urllib.request
import venv
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

from demo.bot import LocalIndex, write_bot
from demo.meter import LIMIT, Meter

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

T = TypeVar("T")

DPIP = (sys.executable, "-P", "-m", "dpip")
LARGE, SMALL = "torch", "flask"
NO_INDEX = "https://nowhere.invalid/simple/"
WIDTH = 100
UNITS = (("GB", 10**9), ("MB", 10**6), ("kB", 10**3))
TIMEOUT = 120.0
"""Seconds for one command or event."""
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))
SIGNALS: list[int] = []
"""The interrupts received. The demo stops at its next wait: an exception at any instant could come
just after a process has started, and leave it running."""


class DemoError(Exception):
    """A step has failed. The message is for the user."""


class Interrupted(Exception):
    """A signal has arrived. After a KeyboardInterrupt, `Popen` would not wait for its process."""


class Machine:
    """A folder with a home and an empty environment, in place of a computer."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.url = ""
        self.empty_environment()
        (folder / "no-links").mkdir()
        own = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith("DPIP_") or name == "DPIP_INDEX_URL"
        }
        # pip was compiled when it was installed. In a clone, dpip would be compiled at each start.
        own.pop("PYTHONDONTWRITEBYTECODE", None)
        self.environ = own | {
            "DPIP_HOME": str(folder / "home"),
            "DPIP_CACHE_DIR": str(folder / "cache"),
            "DPIP_NAME": folder.name,
            "DPIP_PORT": "0",
            # pip's index may be a mirror. The demo takes only well-known packages from it.
            "DPIP_SHARE_UPSTREAM": "on",
            "VIRTUAL_ENV": str(folder / ".venv"),
            # Files from the user's cache or folders would not pass through the node.
            "PIP_CACHE_DIR": str(folder / "pip-cache"),
            "PIP_FIND_LINKS": str(folder / "no-links"),
            "PIP_DISABLE_PIP_VERSION_CHECK": "1",
        }

    def empty_environment(self) -> None:
        """Make the virtual environment anew."""
        venv.create(self.folder / ".venv", clear=True, symlinks=os.name != "nt")

    def run(
        self, argv: Sequence[str], environ: dict[str, str] | None = None, *, program: str = "dpip"
    ) -> subprocess.CompletedProcess[str]:
        """Run a command of dpip or pip, whether it succeeds or not."""
        with subprocess.Popen(
            [*(DPIP if program == "dpip" else self._pip()), *argv],
            cwd=self.folder, env=self.environ | (environ or {}), stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
        ) as process:  # fmt: skip
            try:
                output = wait_for(f"the end of `{program} {argv[0]}`", partial(output_of, process))
            finally:
                # Not killed: it stops pip, which would go on writing to the folder.
                process.terminate()
        return subprocess.CompletedProcess(process.args, process.returncode, *output)

    def _pip(self) -> tuple[str, str]:
        """Return the command for pip in the environment, which has none of its own."""
        pip = importlib.util.find_spec("pip")
        assert pip is not None and pip.origin, "dpip requires pip"  # noqa: PT018
        python = self.folder / ".venv" / ("Scripts" if os.name == "nt" else "bin") / "python"
        # `pip --python` ends up here, but starts twice, which would count against pip.
        return str(python), str(Path(pip.origin).with_name("__pip-runner__.py"))

    def output(self, *argv: str, program: str = "dpip") -> str:
        """Return the output of a command. Raises DemoError."""
        done = self.run(argv, program=program)
        if done.returncode:
            raise DemoError(f"`{program} {' '.join(argv)}` failed:\n{done.stderr.strip()}")
        return done.stdout

    def ask(self, *argv: str) -> Any:
        """Return the JSON output of a command."""
        return json.loads(self.output(*argv, "--json"))

    def show(self, *argv: str) -> str:
        """Print a command, and return its output."""
        say(f"{self.folder.name}$ dpip {' '.join(argv)}")
        return self.output(*argv)

    def remove_upstream(self, other: str = NO_INDEX) -> None:
        """Give pip and the node one other index, by default one that does not exist."""
        self.environ.pop("PIP_EXTRA_INDEX_URL", None)
        self.environ |= dict.fromkeys(("DPIP_INDEX_URL", "PIP_INDEX_URL"), other)
        self.environ["PIP_CONFIG_FILE"] = os.devnull
        say(f"{self.folder.name}$ export DPIP_INDEX_URL={other} PIP_INDEX_URL=$DPIP_INDEX_URL")

    @contextmanager
    def node(self, *options: str) -> Iterator[None]:
        """Run the node until the end of the `with` block."""
        argv = ("node", "run", *options)
        say(f"{self.folder.name}$ dpip {' '.join(argv)} &")
        log = self.folder / "errors.log"
        with (
            log.open("w") as errors,
            subprocess.Popen(
                [*DPIP, *argv], env=self.environ, stdout=subprocess.PIPE, stderr=errors, text=True
            ) as process,
        ):
            try:
                assert process.stdout is not None
                self.url = process.stdout.readline().removeprefix("ready").strip()
                if not self.url:
                    raise DemoError(f"the node did not start:\n{log.read_text().strip()}")
                yield
            finally:
                process.terminate()

    @contextmanager
    def background(self, program: str, *argv: str) -> Iterator[Callable[[str], str | None]]:
        """Run dpip or Python; yield a function that finds a line of its output by its start."""
        say(f"{self.folder.name}$ {program} {' '.join(argv)} &")
        command, log = DPIP if program == "dpip" else [sys.executable], self.folder / program
        with (
            log.open("w") as output,
            subprocess.Popen(
                [*command, *argv], cwd=self.folder, env=self.environ, stdout=output, stderr=output
            ) as process,
        ):

            def line(start: str) -> str | None:
                if process.poll() is not None:
                    raise DemoError(f"`{program} {' '.join(argv)}` has ended:\n{log.read_text()}")
                return next((x for x in log.read_text().splitlines() if x.startswith(start)), None)

            try:
                yield line
            finally:
                process.terminate()

    def metric(self, name: str) -> int:
        """Return the sum of the node's metrics that begin with `name`."""
        with HTTP.open(f"{self.url}/metrics", timeout=TIMEOUT) as response:
            lines = response.read().decode().splitlines()
        values = [float(line.split()[-1]) for line in lines if line.startswith(name)]
        if not values:
            raise DemoError(f"the node has no metric {name}")
        return int(sum(values))

    def installed(self) -> list[str]:
        """Return the names and versions in the environment."""
        return sorted(path.stem.lower() for path in self.folder.glob(".venv/**/*.dist-info"))

    def install(self) -> list[str]:
        """Install the small package; returns the names and versions in the environment."""
        began = time.monotonic()
        self.show("install", SMALL)
        seconds = time.monotonic() - began
        found = self.installed()
        result(f"installed {len(found)} packages in {seconds:.1f} s: {' '.join(found)}")
        return found


def resolve(machine: Machine) -> None:
    """Pin a large package, and compare the bytes that were read with the size of its wheels."""
    argv = ["resolve", LARGE, "--python-platform", "linux", "--python-version", "3.12"]
    argv += ["--only-binary", ":all:"]
    began = time.monotonic()
    with Meter() as meter:
        done = machine.run([*argv, "--format", "json", "--json"], meter.variables)
    seconds = time.monotonic() - began
    if done.returncode and not meter.received:
        raise DemoError("the demo needs a package index, and pip's cannot be reached")
    heading("1. Resolve from metadata alone")
    say(f"$ dpip {' '.join(argv)}")
    if meter.received >= LIMIT:
        result(f"stopped after {size(meter.received)}: this index serves only whole wheels")
        return
    if done.returncode:
        raise DemoError(f"`dpip resolve` failed:\n{done.stderr.strip() or done.stdout.strip()}")
    pins = sorted(json.loads(done.stdout)["packages"], key=lambda pin: -pin.get("size", 0))
    largest = f"{pins[0]['name']}=={pins[0]['version']}"
    result(f"pinned {largest} and {len(pins) - 1} more in {seconds:.1f} s, with an empty cache")
    read = f"read {size(meter.received)} from the network"
    if all("size" in pin for pin in pins):
        wheels = sum(pin["size"] for pin in pins)
        result(f"{read}; the wheels are {size(wheels)}, {wheels / meter.received:,.0f} times that")
    else:
        result(f"{read}; this index does not give the size of the wheels")


def install_fast(plain: Machine, a: Machine, node_a: ExitStack) -> None:
    """Install with pip on one machine and with dpip on another; the stack stops the node."""
    heading("2. Install as pip does, but faster. P has only pip, A has dpip")
    node_a.enter_context(a.node())
    for machine, program in ((plain, "pip"), (a, "dpip")):
        say(f"{machine.folder.name}$ {program} install {SMALL}")
        seconds = []
        for _ in range(2):
            machine.empty_environment()
            began = time.monotonic()
            machine.output("install", SMALL, program=program)
            seconds.append(time.monotonic() - began)
        result("{:.1f} s with an empty cache, {:.1f} s into the next environment".format(*seconds))
    if (found := a.installed()) != plain.installed():
        raise DemoError("dpip has installed other packages than pip")
    result(f"the same {len(found)} packages: {' '.join(found)}")
    result(f"{size(a.metric('dpip_archive_bytes'))} stored, each file checked by its SHA-256")


def carry(a: Machine, closed: Machine) -> None:
    """Let A write a snapshot, and a machine without an index or peers install from it."""
    heading("3. A snapshot crosses an air gap. X has no index and no peers")
    (a.folder / "requirements.txt").write_text(f"{SMALL}\n")
    file = f"{SMALL}.car"
    root = a.show("snapshot", "create", "requirements.txt", "-o", file).strip()
    carried = (a.folder / file).rename(closed.folder / file)
    result(f"stored in one file of {size(carried.stat().st_size)}, {root}")
    closed.remove_upstream()
    if closed.show("snapshot", "use", file).strip() != root:
        raise DemoError("X has imported another snapshot than A has made")
    result("every byte checked, the same hash")
    with closed.node():
        if closed.install() != a.installed():
            raise DemoError("X has installed other packages than A")


def share(a: Machine, b: Machine, node_b: ExitStack) -> str:
    """Let A publish, and B install from A; return the index's name. The stack stops B's node."""
    heading("4. Node B has no upstream. It joins A over KOI-net, and follows a name of A")
    name = a.show("ipfs", "key", "gen", "demo").split()[-1]
    result(f"IPNS name {name}")
    b.remove_upstream()
    b.show("index", "use", "--only", name)
    node_b.enter_context(b.node("--first-contact", a.url))
    wait_for("B's subscription", lambda: any(p["tells_us"] == "approved" for p in b.ask("peers")))
    if head(b):
        raise DemoError("B has an index before A has published it")
    result("subscribed to the events of A; nothing is published yet")

    heading("5. A publishes an index on IPFS, and an event tells B")
    say("A$ dpip index publish --key demo")
    published = a.ask("index", "publish", "--key", "demo")
    began = time.monotonic()
    result(f"root {published['root']}")
    say("B$ dpip peers events")
    event = wait_for("the event", lambda: find_event(b, f"orn:ipns.name:{name}"))
    result(f"received {event['rid']}")
    wait_for("the new root", lambda: head(b) == f"/ipfs/{published['root']}")
    result(f"B has the signed record and the same root after {time.monotonic() - began:.1f} s")

    heading("6. B installs from A")
    before = a.metric("dpip_upstream_transfers")
    if b.install() != a.installed():
        raise DemoError("B has installed other packages than A")
    again = a.metric("dpip_upstream_transfers") - before
    result(
        f"{size(b.metric('dpip_archive_bytes'))} came from A; files that A fetched again: {again}"
    )
    return name


def outlive(b: Machine, c: Machine, name: str) -> None:
    """Let C install from B, after A has stopped."""
    heading("7. A is switched off. C is new, has no upstream, and installs from B under A's name")
    c.remove_upstream()
    c.show("index", "use", "--only", f"{name}@{b.url}")
    with c.node():
        if c.install() != b.installed():
            raise DemoError("C has installed other packages than B")
        result(f"{size(c.metric('dpip_archive_bytes'))} came from B, under the signature of A")


def watch(machine: Machine) -> None:
    """Let the bot of the manual hear of a release in a watched lock file."""
    heading("8. W watches a lock file, and its bot hears of a release on a small local index")
    with ExitStack() as stack:
        index = stack.enter_context(LocalIndex())
        index.release("lamp", "1.0")
        machine.remove_upstream(index.url)
        # By default, a page is asked for every five minutes.
        machine.environ["DPIP_PAGE_MAX_AGE"] = "1"
        stack.enter_context(machine.node())
        (machine.folder / "requirements.txt").write_text("lamp==1.0\n")
        machine.output("outdated", "-r", "requirements.txt")
        write_bot(machine.folder, machine.ask("peers", "status")["rid"], machine.url)
        heard = stack.enter_context(machine.background("python", "-u", "bot.py"))

        def has_subscribed() -> bool:
            heard("")  # This raises if the bot has ended.
            return any(peer["we_tell"] == "approved" for peer in machine.ask("peers"))

        wait_for("the bot", has_subscribed)
        # A block arrives after all earlier events, so the bot then knows the locked release.
        wait_for("the page", lambda: find_event(machine, "orn:pypi.project:lamp"))
        machine.show("block", "lamp==0.9", "--why", "flickers")
        result("bot: " + wait_for("the block", partial(heard, "block:")))
        command = "dpip", "outdated", "--follow", "-r", "requirements.txt"
        reported = stack.enter_context(machine.background(*command))
        say("lamp 1.1 is released")
        index.release("lamp", "1.1")
        result("command: " + wait_for("the report", partial(reported, "lamp 1.1")))
        result("bot: " + wait_for("the event", partial(heard, "new release:")))


def head(machine: Machine) -> str | None:
    """Return the root of the index that a machine follows, if it knows one."""
    return next((row["root"] for row in machine.ask("index", "list") if row["root"]), None)


def find_event(machine: Machine, rid: str) -> dict[str, Any] | None:
    """Return the first event that a node has received about an object."""
    lines = machine.output("peers", "events", "-n", "1000", "--json").splitlines()
    return next((event for event in map(json.loads, lines) if event["rid"] == rid), None)


def output_of(process: subprocess.Popen[str]) -> tuple[str, str] | None:
    """Return stdout and stderr of a process, or None if it does not end within a second."""
    try:
        return process.communicate(timeout=1)
    except subprocess.TimeoutExpired:
        return None


def wait_for(what: str, look: Callable[[], T | None]) -> T:
    """Return the first true result of `look`.

    Raises DemoError after TIMEOUT, and Interrupted after a signal.
    """
    deadline = time.monotonic() + TIMEOUT
    while not SIGNALS:
        if found := look():
            return found
        if time.monotonic() > deadline:
            raise DemoError(f"waited {TIMEOUT:.0f} s for {what}")
        time.sleep(0.01)
    raise Interrupted


def size(count: int) -> str:
    """Format a number of bytes."""
    unit, factor = next(each for each in UNITS if count >= each[1] or each == UNITS[-1])
    return f"{count / factor:.1f} {unit}"


def heading(text: str) -> None:
    """Print the title of a step."""
    print(f"\n{text}", flush=True)


def say(text: str, indent: int = 3) -> None:
    """Print a line of a step, wrapped to WIDTH."""
    lines = textwrap.wrap(text, WIDTH - indent, break_on_hyphens=False)
    print(textwrap.indent("\n".join(lines), " " * indent), flush=True)


def result(text: str) -> None:
    """Print what a command has done."""
    say(text, indent=6)


def main() -> int:
    """Run the demo and clean up after it."""
    for name in ("SIGINT", "SIGTERM", "SIGHUP"):
        if hasattr(signal, name):
            signal.signal(getattr(signal, name), lambda number, _: SIGNALS.append(number))
    began = time.monotonic()
    try:
        with ExitStack() as stack:
            scratch = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="dpip-demo-")))
            a, b, c, plain, watcher, closed = (Machine(scratch / name) for name in "ABCPWX")
            resolve(a)
            with ExitStack() as node_a:
                install_fast(plain, a, node_a)
                carry(a, closed)
                name = share(a, b, stack)
            outlive(b, c, name)
            watch(watcher)
    except (DemoError, OSError) as error:
        # A terminal interrupts commands and nodes too, and steps then fail.
        if not SIGNALS:
            print(f"error: {error}", file=sys.stderr)
        return 130 if SIGNALS else 1
    except Interrupted:
        return 130
    heading(f"Done in {time.monotonic() - began:.0f} s. All nodes and their data are removed.")
    return 0


if __name__ == "__main__":
    sys.exit(main())
