"""A laptop that moves, with a tool after `dpip setup` beside the same tool without dpip.

The test and the benchmark of the day share it. Both users are in a network of their own
(`tests/lib/lan.py`), where PyPI's names lead to a server of the test. Needs Linux and root.
"""

from __future__ import annotations

import contextlib
import re
import shutil
import ssl
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from http.server import ThreadingHTTPServer
from pathlib import Path
from typing import Any

from tests.lib.clock import WallClock
from tests.lib.fixture_index import IndexHandler
from tests.lib.lan import LanMachine, Network
from tests.lib.namespaces import ip
from tests.lib.programs import INSTALLED_DPIP, require
from tests.lib.public_index import PublicIndex
from tests.lib.waiting import until
from tests.lib.wheels import wheel

from dpip.ipc.certificates import certificate_for

TOOLS = {"uv": "uv pip install --python python3", "pip": "pip install"}
FIRST_ADDRESS, SECOND_ADDRESS, PORTAL = "10.47.0.251", "10.47.0.252", "10.47.0.253"
DEAD, AT_PORTAL = "requests on dead connections", "connections to the portal"
_PROXY_VARIABLES = ("HTTPS_PROXY", "https_proxy")


@dataclass(frozen=True)
class Run:
    installed: frozenset[str] | None
    """Such as "lamp-1.0"; None if the tool has failed."""
    output: str
    seconds: float
    events: Counter[str]
    """How often the network has seen `DEAD` and `AT_PORTAL`."""


@dataclass(frozen=True)
class Step:
    name: str
    wanted: frozenset[str]
    """The newest releases of what the tools were told to install."""
    with_dpip: Run
    plain: Run


class _Server(ThreadingHTTPServer):
    """Port 443 of an address. It is PyPI, unless the portal answers for every address."""

    daemon_threads = True

    def __init__(self, day: Day, address: str) -> None:
        handler = type("Handler", (_Handler,), {"fixture": day.index, "day": day})
        super().__init__((address, 443), handler)
        self._day = day

    def finish_request(self, request: Any, client_address: Any) -> None:
        day, context = self._day, self._day.index.context
        if day.address_of_pypi is None:
            return
        if PORTAL in {day.address_of_pypi, self.server_address[0]}:
            day.events[AT_PORTAL] += 1
            context = day.portal
        with contextlib.suppress(OSError), context.wrap_socket(request, server_side=True) as secure:
            super().finish_request(secure, client_address)


class _Handler(IndexHandler):
    day: Day

    def setup(self) -> None:
        super().setup()
        self._cuts = self.day.cuts

    def answer(self) -> None:
        if self._cuts == self.day.cuts:
            super().answer()
            return
        self.day.events[DEAD] += 1
        # Until the client gives up.
        self.rfile.read()
        self.close_connection = True


class Day:
    """`variables` are those of the user with dpip, whose node gets them too."""

    def __init__(
        self, network: Network, folder: Path, tool: str, variables: Mapping[str, str]
    ) -> None:
        self.index = network.index
        self.address_of_pypi: str | None = None
        self.portal = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.portal.load_cert_chain(certificate_for(["hotel.example"], folder / "portal"))
        self.cuts = 0
        """How often all open connections have died without a word."""
        self.events: Counter[str] = Counter()
        self._network, self._tool = network, tool
        self._clock = WallClock(folder / "clock")
        self._releases = 0
        self.shell_notes: dict[str, str] = {}
        """What a new shell has printed after each step."""
        self.advice = ""
        """What a new shell has printed when the proxy was lost."""
        self.laptop = network.machine("laptop", has_index=False)
        self._plain = network.machine("plain", has_index=False)
        self._machines = self.laptop, self._plain
        for machine in self._machines:
            machine.environ["PYTHONPATH"] = str(self._clock.folder)
        self.laptop.environ |= variables

    def steps(self) -> Iterator[Step]:
        """Live through the day. The first command after each change is the one through dpip."""
        self._lead_pypi_to(FIRST_ADDRESS)
        # Pages expire at once, as if the steps were minutes apart.
        self.laptop.run("dpip config set page_max_age 0; dpip setup --no-service")
        yield self._step("the morning")
        yield self._step("a sleep", self._sleep)
        yield self._step("a portal", lambda: self._enter_network(PORTAL))
        yield self._step("signed in", lambda: self._lead_pypi_to(FIRST_ADDRESS))
        yield self._step("a VPN", self._cut_connections)
        yield self._step("a changed address", self._move_pypi)
        yield self._step("a proxy", self._enter_office)
        yield self._step("a lost proxy", self._leave_office)
        self._install(self.laptop, ["lamp"])
        stored = frozenset({f"lamp-{self._releases}.0"})
        self._travel(has_network=False)
        yield self._compare("a train, for what is stored", stored)
        yield self._step("a train")
        yield self._step("the way back", lambda: self._travel(has_network=True))

    def _step(self, name: str, change: Callable[[], None] = lambda: None) -> Step:
        """Change the network, and install a new release of a stored project, and a new project.

        The node is used just before the change, so that it has open connections or a new failure.
        """
        if self._releases:
            self._install(self.laptop, ["lamp", self._add()])
        change()
        new_project = self._add()
        self.index.add("lamp", wheel("lamp", f"{self._releases}.0"))
        return self._compare(name, frozenset({f"lamp-{self._releases}.0", f"{new_project}-1.0"}))

    def _add(self) -> str:
        self._releases += 1
        name = f"bulb{self._releases}"
        self.index.add(name, wheel(name, "1.0"))
        return name

    def _compare(self, name: str, wanted: frozenset[str]) -> Step:
        names = sorted(release.partition("-")[0] for release in wanted)
        step = Step(name, wanted, *(self._install(machine, names) for machine in self._machines))
        self.shell_notes[name] = self._open_shell()
        return step

    def _open_shell(self) -> str:
        return self.laptop.call("sh", "-c", ". ~/.profile").stderr

    def _install(self, machine: LanMachine, names: list[str]) -> Run:
        target = machine.home / "target"
        shutil.rmtree(target, ignore_errors=True)
        self.events, began = Counter(), time.perf_counter()
        line = f"{TOOLS[self._tool]} --target {target} {' '.join(names)}"
        done = machine.call("bash", "-c", line, code=None)
        seconds = time.perf_counter() - began
        installed = None
        if done.returncode == 0:
            installed = frozenset(path.stem for path in target.glob("*.dist-info"))
        return Run(installed, done.stdout + done.stderr, seconds, self.events.copy())

    def _lead_pypi_to(self, address: str | None) -> None:
        self.address_of_pypi = address
        self._network.set_names(dict.fromkeys(PublicIndex.hosts, address))

    def _cut_connections(self) -> None:
        self.cuts += 1

    def _sleep(self) -> None:
        self._cut_connections()
        self._clock.advance(hours=1)

    def _enter_network(self, address_of_pypi: str | None) -> None:
        self._cut_connections()
        self._lead_pypi_to(address_of_pypi)

    def _travel(self, *, has_network: bool) -> None:
        self._enter_network(SECOND_ADDRESS if has_network else None)
        for machine in self._machines:
            machine.plug(connected=has_network)

    def _move_pypi(self) -> None:
        # Packets to the old address vanish.
        ip(f"addr del {FIRST_ADDRESS}/32 dev lan")
        self._lead_pypi_to(SECOND_ADDRESS)

    def _enter_office(self) -> None:
        """Enter a network in which nothing but a proxy leads to PyPI."""
        self._enter_network(None)
        for machine in self._machines:
            machine.environ |= dict.fromkeys(_PROXY_VARIABLES, self.index.origin)
        self.laptop.run("dpip node restart")

    def _leave_office(self) -> None:
        """Lose the proxy, and do what a new shell says after an install has failed."""
        self._enter_network(SECOND_ADDRESS)
        self.index.stop()
        for machine in self._machines:
            for name in _PROXY_VARIABLES:
                del machine.environ[name]
        self._install(self.laptop, [self._add()])
        self.advice = until(self._open_shell)
        [command] = re.findall("`(.+?)`", self.advice)
        self.laptop.run(command)


@contextlib.contextmanager
def laptop_day(folder: Path, tool: str, variables: Mapping[str, str]) -> Iterator[Day]:
    """Yield the day of one of the `TOOLS`. The node ends with its machine."""
    programs = {"dpip": INSTALLED_DPIP, "python3": Path(sys.executable)}
    programs |= {name: require(name) for name in TOOLS}
    with Network(folder, programs).connected() as network, contextlib.ExitStack() as stack:
        day = Day(network, folder, tool, variables)
        for address in (FIRST_ADDRESS, SECOND_ADDRESS, PORTAL):
            ip(f"addr add {address}/32 dev lan")
            server = stack.enter_context(_Server(day, address))
            threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
            stack.callback(server.shutdown)
        yield day
