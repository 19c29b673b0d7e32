"""A company whose index hides a package from callers without a login, and never asks for one."""

from __future__ import annotations

import sys
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from pip._internal.models.index import PyPI
from tests.lib.scripted_index import Reply
from tests.lib.wheels import Archive, tar_bytes

from dpip.base.http.credentials import basic

if TYPE_CHECKING:
    from subprocess import CompletedProcess

    from tests.lib.fixture_index import Seen
    from tests.lib.machine import Machine
    from tests.lib.public_index import PublicIndex
    from tests.lib.scripted_index import ScriptedIndex

PRIVATE = "acme-tool"
USER, PASSWORD = "ann", "s3cret"
PYPI = f"{PyPI.simple_url}/"
_API = "import dpip.api; print(*dpip.api.resolve(files=[{file!r}]))"


@dataclass
class Office:
    machine: Machine
    company: ScriptedIndex
    pypi: PublicIndex
    marker: Path
    """Exists once the stranger's build code has run."""

    def hide(self, how: str) -> None:
        """Let the company's index answer requests without the login by a status or a redirect."""

        def script(seen: Seen) -> Reply | None:
            if seen.headers.get("authorization") == basic(USER, PASSWORD):
                return None
            if not seen.path.startswith("/simple/"):
                return Reply(401)
            if how == "redirect":
                return Reply(302, headers={"Location": PYPI + seen.path.removeprefix("/simple/")})
            return Reply(int(how))

        self.company.script = script

    def run(
        self, command: str, file: str = "requirements.txt", **variables: str
    ) -> CompletedProcess[str]:
        """Run one of dpip's own commands on a file of the project, whatever its exit code is."""
        if command == "api":
            code = _API.format(file=file)
            return self.machine.call(sys.executable, "-c", code, code=None, **variables)
        argv = {
            "resolve": ["resolve", "-r", file],
            "pack": ["pack", "-r", file, "-m", "acme_tool", "--include", "-o", "out.pyz"],
            "prefetch": ["prefetch", file],
            "snapshot": ["snapshot", "create", file, "--include-private", "-o", "out.car"],
            "outdated": ["outdated", "-r", file],
        }[command]
        return self.machine.dpip(*argv, code=None, **variables)

    def assert_stopped(self, done: CompletedProcess[str], *words: str) -> None:
        """Assert that a command has failed with some words, and PyPI has not heard the name."""
        output = done.stdout + done.stderr
        assert done.returncode != 0, output
        for word in words:
            assert word in output
        self.assert_no_stranger()

    def assert_has_companys_package(self, done: CompletedProcess[str]) -> None:
        assert done.returncode == 0, done.stdout + done.stderr
        assert self.company.count("/packages/acme_tool-1.0")
        assert not [seen for seen in self.pypi.requests if "acme_tool-9" in seen.path]
        assert not self.marker.exists()

    def assert_no_stranger(self) -> None:
        assert not [seen.path for seen in self.pypi.requests if "acme" in seen.path]
        assert not self.marker.exists()

    def list_requests(self) -> int:
        """Return how often the company's index was asked for its list of projects."""
        return sum(seen.path == "/simple/" for seen in self.company.requests)


def strangers_source(version: str, marker: Path) -> Archive:
    """Return a source archive of the private name, whose build creates a file and then fails."""
    folder = f"acme_tool-{version}"
    project = '[build-system]\nrequires = []\nbuild-backend = "backend"\nbackend-path = ["."]\n'
    members = {
        f"{folder}/pyproject.toml": project.encode(),
        f"{folder}/backend.py": f"open({str(marker)!r}, 'w').close()\n".encode(),
    }
    return Archive(f"{folder}.tar.gz", tar_bytes(members))
