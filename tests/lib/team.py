"""A team inside the test's process: an upstream index, a server, and members who have joined.

with Team(tmp_path) as team:
    team.start("server")
    alice = team.add_member("alice")
    team.run("server", "block", "lamp==2.0", "--why", "steals")
"""

from __future__ import annotations

import contextlib
import json
from pathlib import Path
from typing import Any

from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import Done, LocalNode, dpip, node


class Team(contextlib.ExitStack[bool | None]):
    """Each data directory has a name, `home`, and lies in `folder`. All nodes stop at the end."""

    def __init__(self, folder: Path) -> None:
        super().__init__()
        self.folder = folder
        self.index = self.enter_context(FixtureIndex())
        self.nodes: dict[str, LocalNode] = {}
        """The node that was started last for each name."""

    def variables(self, home: str) -> dict[str, str]:
        """Return the variables of a home's node and commands."""
        return {"DPIP_HOME": str(self.folder / home), "DPIP_INDEX_URL": self.index.url}

    def start(self, home: str, port: int = 0, **variables: str) -> LocalNode:
        """Start the node of a home."""
        variables = self.variables(home) | variables
        self.nodes[home] = self.enter_context(node(self.folder / home, port=port, **variables))
        return self.nodes[home]

    def add_member(self, home: str, server: str = "server") -> LocalNode:
        """Let a new home join a running server with an invitation, and start its node."""
        invitation = self.run(server, "invite", home, "--url", self.nodes[server].url)
        self.run(home, "join", invitation, "--no-setup")
        return self.start(home)

    def attempt(self, home: str, *argv: str, **variables: str) -> Done:
        """Run a command of dpip that may fail."""
        return dpip(*argv, **self.variables(home) | variables)

    def run(self, home: str, *argv: str, **variables: str) -> str:
        """Run a command of dpip that has to succeed, and return its standard output."""
        done = self.attempt(home, *argv, **variables)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    def json(self, home: str, *argv: str, **variables: str) -> Any:
        """Run a command with `--json`, and return its result."""
        return json.loads(self.run(home, *argv, "--json", **variables))
