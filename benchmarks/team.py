"""How fast a block reaches the members of a team, and what they cost its node. Needs Linux.

    make bench-team
    python -m benchmarks.team --real 0 --simulated 3000

Real members are nodes, each a process with a home. They are idle, and nobody asks them anything:
the benchmark watches their `state.db`. Simulated members share one process. Each has its own token
and connection, follows the rules with the code of a real member, and verifies every signature, but
keeps the rules in memory. The time begins just before `dpip block` changes anything.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import io
import itertools
import os
import re
import statistics
import sys
import tempfile
import time
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, cast

from tests.features.guard.records import command
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import node_process

from dpip.base.http.invitation import Invitation
from dpip.base.pip.config import connection_settings
from dpip.features.private.packages import PrivatePackages
from dpip.features.team.client import TeamClient
from dpip.features.team.membership import Membership
from dpip.features.team.protocol import MemberReport
from dpip.features.team.stored_rules import KeptRules, Teams
from dpip.node.http.limits import raise_file_limit
from dpip.settings import Settings
from dpip.store.databases import Databases

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from tests.lib.nodes import NodeProcess

    from dpip.features.guard.inventory import Holding
    from dpip.features.guard.rules import Subject

COLUMNS = (
    "members", "until the last has it, s", "slowest round, s", "budget, s",
    "server: peak memory, MB", "server: processor time per block, s",
    "server: idle, % CPU", "load",
)  # fmt: skip
BUDGETS = {"real": 2.0, "simulated": 5.0}
"""Seconds until every member has a block."""
MAX_MEMORY = 300
"""Megabytes of the team server."""
PATIENCE = 120.0


@dataclass
class RulesInMemory:
    """What `Membership` needs of `Teams`."""

    rules: KeptRules | None = None

    def kept(self) -> KeptRules | None:
        """Return the serial of the rules."""
        return self.rules

    def keep(self, _key: str, serial: int, _routes: Mapping[str, str], _: bytes, at: float) -> bool:
        """Note that rules have arrived."""
        self.rules = KeptRules(serial, at)
        return True

    def confirm(self, _at: float) -> None:
        """Do nothing."""


@dataclass
class Team:
    """A running node, and the stores of its members."""

    server: NodeProcess
    stack: contextlib.AsyncExitStack
    members: list[Teams] = field(default_factory=list)

    def invitations(self, count: int) -> list[Invitation]:
        """Return an invitation for each member."""
        first = Invitation.parse(quietly(self.server.home, "invite"))
        with Databases(self.server.home) as databases:
            tokens = [
                PrivatePackages(databases.state).add_token(f"m{n}", [], "", None)
                for n in range(count)
            ]
        return [first._replace(token=secret) for _, secret in tokens]

    def add_real(self, count: int, index_url: str) -> None:
        """Start nodes."""
        for number, invitation in enumerate(self.invitations(count)):
            home = self.server.home.with_name(str(number))
            self.stack.enter_context(
                node_process(home, "--index-url", index_url, DPIP_TEAM=invitation.text)
            )
            self.members.append(Teams(self.stack.enter_context(Databases(home)).state))

    def add_simulated(self, count: int) -> None:
        """Start tasks."""

        async def apply() -> None:
            pass

        async def copies(_: Subject) -> list[Holding]:
            return []

        raise_file_limit(2 * count)
        settings, connection = Settings(home=self.server.home), connection_settings()
        for invitation in self.invitations(count):
            store, client = (
                cast("Teams", RulesInMemory()),
                TeamClient(invitation, settings, connection),
            )
            membership = Membership(client, store, apply, copies, MemberReport)
            self.stack.push_async_callback(client.aclose)
            self.stack.push_async_callback(membership.aclose)
            self.stack.callback(asyncio.create_task(membership.follow()).cancel)
            self.members.append(store)

    async def newer_than(self, serial: int) -> int:
        """Wait until all members have newer rules, and return their serial."""
        newest = serial
        async with asyncio.timeout(PATIENCE):
            for member in self.members:
                while (kept := member.kept()) is None or kept.serial <= serial:
                    await asyncio.sleep(0.01)
                newest = kept.serial
        return newest

    def processor_time(self) -> float:
        """Return the seconds that the team server has run."""
        text = Path(f"/proc/{self.server.process.pid}/stat").read_text()
        return sum(map(int, text.rpartition(")")[2].split()[11:13])) / os.sysconf("SC_CLK_TCK")

    def peak_memory(self) -> float:
        """Return the largest resident size of the team server, in megabytes."""
        text = Path(f"/proc/{self.server.process.pid}/status").read_text()
        return int(re.findall(r"VmHWM:\s+(\d+)", text)[0]) * 1024 / 1e6


def quietly(home: Path, *argv: str) -> str:
    """Run a command in this process, without its warnings."""
    with contextlib.redirect_stderr(io.StringIO()):
        return str(command(home, *argv))


async def measure(kind: str, count: int, args: argparse.Namespace) -> tuple[Sequence[str], bool]:
    """Return one row of the table, and whether the budgets are met."""
    async with contextlib.AsyncExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        index = stack.enter_context(FixtureIndex())
        team = Team(
            stack.enter_context(node_process(folder / "server", "--index-url", index.url)), stack
        )
        names = (f"package{number}==1.0" for number in itertools.count())

        def block(count: int) -> None:
            quietly(team.server.home, "block", *itertools.islice(names, count), "--why", "malware")

        block(args.blocks)
        if kind == "real":
            team.add_real(count, index.url)
        else:
            team.add_simulated(count)
        serial, times = await team.newer_than(0), []
        await asyncio.sleep(5)
        used = team.processor_time()
        await asyncio.sleep(args.idle)
        idle = 100 * (team.processor_time() - used) / args.idle
        used = team.processor_time()
        for _ in range(args.rounds):
            began = time.monotonic()
            await asyncio.to_thread(block, 1)
            serial = await team.newer_than(serial)
            times.append(time.monotonic() - began)
            await asyncio.sleep(3)
        per_block = (team.processor_time() - used) / args.rounds
        memory = team.peak_memory()
        return (
            f"{count:,} {kind}", f"{statistics.median(times):.2f}", f"{max(times):.2f}",
            f"≤ {BUDGETS[kind]:.0f}", f"{memory:.0f}", f"{per_block:.2f}", f"{idle:.1f}",
            f"{os.getloadavg()[0]:.1f}",
        ), max(times) <= BUDGETS[kind] and memory < MAX_MEMORY  # fmt: skip


def main() -> None:
    """Print a Markdown table; exit with 1 if a round misses a budget."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--real", type=int, default=20)
    parser.add_argument("--simulated", type=int, default=1000)
    parser.add_argument("--blocks", type=int, default=100, help="blocks that exist beforehand")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--idle", type=float, default=30, help="seconds to measure an idle node")
    args = parser.parse_args()
    print("|", " | ".join(COLUMNS), "|\n" + "|---" * len(COLUMNS) + "|")
    all_met = True
    for kind in BUDGETS:
        if count := getattr(args, kind):
            row, is_met = asyncio.run(measure(kind, count, args))
            print("|", " | ".join(row), "|", flush=True)
            all_met &= is_met
    sys.exit(0 if all_met else 1)


if __name__ == "__main__":
    main()
