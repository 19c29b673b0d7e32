"""One side of a case: a user with folders of their own, who runs commands with or without dpip."""

from __future__ import annotations

import base64
import dataclasses
import os
import re
import shutil
import subprocess
import time
import venv
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlsplit

from tests.lib.network import COMPANY, LOOPBACK, PUBLIC, PUBLIC_FILES, STORE, Network
from tests.lib.network_index import COMPANY_WHEELS, Gate, Index, public_index
from tests.lib.programs import INSTALLED_DPIP
from tests.lib.wheels import hash_and_size
from tests.parity import tools
from tests.parity.cases import PIPS, Case
from tests.parity.compare import Difference, Outcome
from tests.parity.servers import INDEX_PATHS, PATIENCE, Servers
from tests.parity.tools import Command

SECRET = "s3cr3t"
"""Every password has this in it."""
SLOW = 1.5
"""Seconds for a slow page."""
_QUIET_AND_PATIENT = {
    "PIP_DISABLE_PIP_VERSION_CHECK": "1",
    "PIP_ROOT_USER_ACTION": "ignore",
    "PIP_PROGRESS_BAR": "off",
    "PIP_RETRIES": "1",
    "UV_HTTP_RETRIES": "1",
    "UV_PYTHON_DOWNLOADS": "never",
    "PDM_CHECK_UPDATE": "false",
    "POETRY_KEYRING_ENABLED": "false",
    "NO_COLOR": "1",
    **dict.fromkeys(("PIP_TIMEOUT", "UV_HTTP_TIMEOUT", "UV_HTTP_CONNECT_TIMEOUT"), "120"),
    **dict.fromkeys(("POETRY_REQUESTS_TIMEOUT", "PDM_REQUEST_TIMEOUT"), "120"),
}


class NoNode(Exception):
    """dpip ran the tool without a node, so that the comparison would show nothing."""


class Side:
    """Puts the indexes of a case on the network. Steps change them, and run commands.

    Each command starts with no cache of the tool, nothing installed and no lock. Only dpip's home
    remembers earlier commands.

    If the server of the case is dpip, both sides run the plain tool: one asks a node, and the other
    an ordinary index with the same credentials.
    """

    def __init__(
        self, case: Case, folder: Path, network: Network, servers: Servers, *, is_dpip: bool
    ) -> None:
        self.case, self.folder, self.network = case, folder, network
        self.is_dpip = is_dpip and case.server != "dpip"
        self.outcomes: list[Outcome] = []
        self.differences: list[Difference] = []
        self.public = public_index()
        self.company = Index(list(COMPANY_WHEELS), case.page, case.hash, case.metadata, case.files)
        self.gate = Gate(
            self.company if case.server == "imitation" else servers.get(case.server),
            wants_certificate=case.credentials == "certificate",
            unknown_status=404 if case.answer == "slow" else int(case.answer),
            delays={"/lamp/": SLOW, ".html": SLOW} if case.answer == "slow" else {},
        )
        self.has_default_timeouts = case.answer == "slow"
        """Whether dpip has the time-outs of users, as a slow index needs. Else none expires."""
        self.password = ""
        if case.server == "dpip":
            self.password = servers.get("dpip").token
            if not is_dpip:
                self.gate = Gate(self.company, f"{tools.user_of(case)}:{self.password}")
        elif case.credentials not in {"none", "certificate"}:
            self.issue_password("first")
        self.host = COMPANY if case.connection == "proxy" else LOOPBACK
        scheme = "http" if case.connection == "http" else "https"
        origin = f"{scheme}://{COMPANY if self.host == COMPANY else network.address}"
        self.url = origin + INDEX_PATHS.get(case.server, "/simple/")
        network.hosts = dict.fromkeys((PUBLIC, PUBLIC_FILES), self.public)
        network.hosts |= {self.host: self.gate, STORE: self.company}
        asking = {self.host: network.certificates.asking}
        network.contexts, network.is_down = asking if self.gate.wants_certificate else {}, False

    def issue_password(self, name: str) -> None:
        """Give the user a new password; the index accepts no other."""
        self.password = f"{name}/{SECRET}@"
        self.gate.credentials = f"{tools.USER}:{self.password}"

    def command(self, *wanted: str, **changes: str) -> Command:
        """Return the command of the case, or of a case with other values."""
        case, url = self.case._replace(**changes), self.url
        if case.role == "find-links":
            url += "all_links.html" if case.server == "imitation" else "lamp/"
        names = list(wanted) or (["lamp"] if case.role == "default" else ["lamp", "desk"])
        return tools.configured(case, names, url, self.password, self.network.certificates.client)

    def run(self, command: Command, *, allowed: str = "", keep_lock: bool = False) -> Outcome:
        """Run a command whose outcome is compared."""
        outcome = dataclasses.replace(self._execute(command, keep_lock), allowed=allowed)
        self.outcomes.append(outcome)
        return outcome

    def prepare(self, command: Command) -> None:
        """Run an earlier command. It can leave nothing behind but in dpip's home."""
        if self.is_dpip:
            self._execute(command, keep_lock=False)

    def repeat(self, command: Command, state: str) -> None:
        """Run the last command again, "warm", in an "outage" or "offline": nothing may change."""
        if not self.is_dpip:
            self.outcomes.append(self.outcomes[-1])
            return
        self.network.is_down = state != "warm"
        if state == "outage":
            self.let_time_pass()
        elif state == "offline":
            self.configure("offline", "true")
        self.run(command, allowed="" if state == "warm" else state)

    def configure(self, setting: str, value: str) -> None:
        """Change a setting of dpip."""
        if self.is_dpip:
            self.stop()
            self._dpip("config", "set", setting, value).check_returncode()

    def let_time_pass(self) -> None:
        """Wait after a change of an index: a node may share one answer between commands at once."""
        if self.is_dpip:
            time.sleep(2.5)

    def stop(self) -> None:
        if self.is_dpip and (self.folder / "dpip").exists():
            self._dpip("node", "stop")

    def leaks(self) -> Iterator[Difference]:
        """Yield where dpip has written a password."""
        sent = {pair for each in self.outcomes for _, pair in each.credentials}
        forms = [SECRET.encode(), *(base64.b64encode(pair.encode()) for pair in sent)]
        lines = [x for each in self.outcomes for x in each.stderr.split("\n") if x[:5] == "dpip:"]
        paths = [*(self.folder / "dpip").rglob("*"), *(self.folder / "cache").rglob("*")]
        places = {str(x.relative_to(self.folder)): x.read_bytes() for x in paths if x.is_file()}
        for place, data in {**places, "a message": "".join(lines).encode()}.items():
            if any(form in data for form in forms):
                yield Difference("secret", f"the password is in {place}", len(self.outcomes) - 1)

    def _dpip(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        return self._call([INSTALLED_DPIP, *arguments], self.variables())

    def _call(
        self, argv: list[str | Path], variables: dict[str, str]
    ) -> subprocess.CompletedProcess[str]:
        (self.folder / "project").mkdir(parents=True, exist_ok=True)
        return subprocess.run(
            argv,
            cwd=self.folder / "project",
            env=variables,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=PATIENCE,
            check=False,
            # Without a terminal, nobody can be asked for a password.
            start_new_session=True,
        )

    def variables(self) -> dict[str, str]:
        folder, bundle = self.folder, str(self.network.certificates.bundle)
        caches = ("PIP_CACHE_DIR", "UV_CACHE_DIR", "POETRY_CACHE_DIR", "PDM_CACHE_DIR")
        proxies = ("HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy")
        return {
            **_QUIET_AND_PATIENT,
            **{name: str(folder / "tool-caches" / name) for name in caches},
            **dict.fromkeys(proxies, f"http://{self.network.address}"),
            **dict.fromkeys(("NO_PROXY", "no_proxy"), LOOPBACK),
            **dict.fromkeys(("SSL_CERT_FILE", "REQUESTS_CA_BUNDLE", "PIP_CERT"), bundle),
            "PATH": os.pathsep.join([str(folder / "user/bin"), os.defpath]),
            "HOME": str(folder / "user"),
            "XDG_CONFIG_HOME": str(folder / "user/.config"),
            "XDG_CACHE_HOME": str(folder / "cache"),
            "LC_ALL": "C.UTF-8",
            "DPIP_HOME": str(folder / "dpip"),
            "DPIP_PORT": "0",
            "DPIP_TIMEOUTS": "" if self.has_default_timeouts else "all=3600",
        }

    def _execute(self, command: Command, keep_lock: bool) -> Outcome:
        folder, program = self.folder, tools.program_of(command.tool)
        for name in ("user", "site", "venv", "tool-caches", *["project"] * (not keep_lock)):
            shutil.rmtree(folder / name, ignore_errors=True)
        for name, text in command.files.items():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / name).write_text(text)
            (folder / name).chmod(0o700)
        argv: list[str | Path] = (
            [INSTALLED_DPIP, "run", "--", program] if self.is_dpip else [program]
        )
        if command.tool == "own-pip":
            venv.create(folder / "venv", symlinks=True)
        if command.tool in PIPS:
            argv = [INSTALLED_DPIP] if self.is_dpip else [program, "-m", "pip"]
            active = {"VIRTUAL_ENV": str(program.parent.parent)}
        else:
            venv.create(folder / "venv", symlinks=True)
            active = dict.fromkeys(("VIRTUAL_ENV", "UV_PROJECT_ENVIRONMENT"), str(folder / "venv"))
        self.network.requests = []
        earlier_scripts = set(folder.glob("venv/bin/**/*"))
        variables = self.variables() | active | command.variables
        done = self._call([*argv, *command.arguments], {k: v for k, v in variables.items() if v})
        if "dpip: no node" in done.stderr:
            raise NoNode(done.stderr)
        # It would pass for the same failure as the plain tool's, or for a known difference.
        if "This is a fault of dpip" in done.stderr or f'File "{INSTALLED_DPIP}"' in done.stderr:
            raise RuntimeError(f"dpip crashed:\n{done.stderr[-1000:]}")
        scripts = set(folder.glob("venv/bin/**/*")) - earlier_scripts
        return self._outcome(done, [path for path in scripts if path.is_file()])

    def _outcome(self, done: subprocess.CompletedProcess[str], scripts: list[Path]) -> Outcome:
        sites = [self.folder / "site", *self.folder.glob("venv/lib/*/site-packages")]
        paths = {
            path.relative_to(site).as_posix(): path
            for site in sites
            for path in site.rglob("*")
            if path.is_file() and path.suffix != ".pyc" and path.name != ".lock"
        }
        paths |= {path.relative_to(self.folder).as_posix(): path for path in scripts}
        locks = [self.folder / "project" / name for name in tools.LOCKS]
        if self.case.server == "dpip":
            # The two servers have their files at different paths.
            locks = []
        seen = list(self.network.requests)
        credentials = {
            (urlsplit(request.origin).hostname or "", credential)
            for request, _ in seen
            for credential in (request.credentials, "a certificate" * request.has_certificate)
            # A user name alone is no secret; tools differ in whether they try it first.
            if credential not in {"", f"{tools.user_of(self.case)}:"}
        }
        return Outcome(
            done.returncode,
            {name: self._comparable(path, scripts) for name, path in paths.items()},
            b"".join(path.read_bytes() for path in locks if path.exists()),
            frozenset(credentials),
            done.stderr,
            tuple(
                f"{status} {x.method} {x.origin}{x.target} {x.credentials}" for x, status in seen
            ),
            modes={name: path.stat().st_mode for name, path in paths.items()},
        )

    def _comparable(self, path: Path, scripts: list[Path]) -> bytes:
        """Return the content of an installed file, without its installer and this side's folder."""
        if path.name == "INSTALLER":
            return b""
        data = path.read_bytes()
        if path in scripts:
            return data.replace(bytes(self.folder), b"FOLDER")
        if path.name == "RECORD":
            # Scripts name the folder, so their hashes differ. A wrong hash stays, and shows.
            for script in scripts:
                data = data.replace(hash_and_size(script.read_bytes()).encode(), b"right")
            return re.sub(rb"/INSTALLER,.*", b"", data)
        return data
