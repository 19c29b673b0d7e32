"""Machines with a network, processes and a home directory of their own. Needs Linux and root.

    with Network(folder, programs).connected() as network:
        network.machine("alice").run("dpip install flask")

A machine is a set of namespaces. It lasts as long as its first process, which waits for the end of
its input, so nothing is left behind. The calling thread is moved to the switch, where it serves the
public index. Machines reach that through a proxy, as in a company.
"""

from __future__ import annotations

import contextlib
import os
import subprocess
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from tests.lib.machine import Machine
from tests.lib.namespaces import SWITCH, inside, ip
from tests.lib.public_index import PublicIndex

TEAM_HOST = "packages.example"
_UNSHARE = ["unshare", "--net", "--uts", "--pid", "--mount-proc", "--kill-child"]
_BOOT = """
ip link set lo up
mount --bind "$0" /etc/hosts
mount -t tmpfs none /run  # hides this machine's service manager
echo
cat
exit  # not exec: process 1 has to collect nodes that have stopped
"""
_NAT = "table ip nat { chain out { type nat hook postrouting priority 100; masquerade; }; }"


@dataclass
class LanMachine(Machine):
    """A machine whose commands run in the namespaces that the process `pid` holds."""

    pid: int
    address: str

    @property
    def launcher(self) -> list[str]:
        processes = f"--pid=/proc/{self.pid}/ns/pid_for_children"
        namespaces = ["nsenter", f"-t{self.pid}", "-n", "-m", "-u", processes]
        return [*namespaces, "env", "-C", str(self.project)]

    def plug(self, *, connected: bool) -> None:
        """Connect or disconnect the network cable."""
        self.run(f"ip link set eth0 {'up' if connected else 'down'}")


class Network:
    """A switch with the public `index`. Machines have these `programs`, and those of the system."""

    index: PublicIndex

    def __init__(self, folder: Path, programs: Mapping[str, Path]) -> None:
        self._folder = folder
        self._stack = contextlib.ExitStack()
        self._hosts = folder / "hosts"
        self._hosts.write_text("127.0.0.1 localhost\n")
        self._count = 0
        (folder / "bin").mkdir()
        for name, path in programs.items():
            (folder / "bin" / name).symlink_to(path.resolve())

    @contextlib.contextmanager
    def connected(self) -> Iterator[Self]:
        with self._stack as stack:
            stack.enter_context(inside(self._boot()))
            ip("link add lan type bridge", f"addr add {SWITCH}/24 dev lan")
            # Otherwise the bridge changes its address with its ports.
            ip("link set lan address 02:00:00:00:00:fe up")
            hosts = (*PublicIndex.hosts, TEAM_HOST)
            self.index = stack.enter_context(
                PublicIndex(folder=self._folder, host=SWITCH, hosts=hosts)
            )
            yield self

    @property
    def certificate(self) -> Path:
        """A certificate for TEAM_HOST that machines trust, together with its key."""
        [path] = (self._folder / "tls").glob("*.pem")
        return path

    def machine(
        self,
        name: str,
        *,
        has_index: bool = True,
        behind_nat: bool = False,
        home_of: LanMachine | None = None,
    ) -> LanMachine:
        """Add a machine, which others know as NAME.example. Its tools have no caches.

        With `home_of`, it shares the home folder of that machine.
        """
        self._count += 1
        pid, address, port = self._boot(), f"10.47.0.{self._count}", f"port{self._count}"
        ip(f"link add {port} type veth peer name eth0 netns {pid}")
        ip(f"link set {port} master lan up")
        with inside(pid):
            ip(f"addr add {address}/24 dev eth0", "link set eth0 up")
        with self._hosts.open("a") as hosts:
            hosts.write(f"{address} {name}.example\n")
        home, temporary = (
            home_of.home if home_of else self._folder / name,
            self._folder / f"{name}.tmp",
        )
        for folder in (home, temporary):
            folder.mkdir(exist_ok=True)
        variables = self.index.variables.items()
        environ = {
            **{key: text for key, text in variables if has_index or "proxy" not in key.lower()},
            **dict.fromkeys(("NO_PROXY", "no_proxy"), "127.0.0.1,localhost,.example"),
            "HOME": str(home), "PATH": f"{self._folder / 'bin'}:{os.defpath}:/usr/sbin:/sbin",
            "PIP_NO_CACHE_DIR": "1", "PIP_DISABLE_PIP_VERSION_CHECK": "1", "UV_NO_CACHE": "1",
            "TMPDIR": str(temporary),
            "BASH_ENV": str(home / ".bashrc"),  # each command runs as in a new terminal
        }  # fmt: skip
        pid = self._behind(pid) if behind_nat else pid
        subprocess.run(["nsenter", f"-t{pid}", "-u", "hostname", name], check=True)
        return LanMachine(home, home, environ, pid, address, dpip_command=("dpip",))

    def set_names(self, addresses: Mapping[str, str | None]) -> None:
        """Let host names lead to addresses on all machines, or with None to nothing."""
        lines = self._hosts.read_text().splitlines()
        kept = [line for line in lines if line.split()[1] not in addresses]
        added = [f"{address} {name}" for name, address in addresses.items() if address]
        self._hosts.write_text("".join(f"{line}\n" for line in kept + added))

    def _behind(self, router: int) -> int:
        """Start a machine to which nobody has a route, and which has the address of its router."""
        pid = self._boot()
        with inside(router):
            ip(f"link add home type veth peer name eth0 netns {pid}")
            ip("addr add 192.168.1.1/24 dev home", "link set home up")
            Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
            subprocess.run(["nft", "-f", "-"], input=f"{_NAT}\n", text=True, check=True)
        with inside(pid):
            ip("addr add 192.168.1.2/24 dev eth0", "link set eth0 up")
            ip("route add default via 192.168.1.1")
        return pid

    def _boot(self) -> int:
        command = [*_UNSHARE, "bash", "-ec", _BOOT, str(self._hosts)]
        first = self._stack.enter_context(
            subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        )
        assert first.stdout is not None
        assert first.stdout.readline()
        return first.pid
