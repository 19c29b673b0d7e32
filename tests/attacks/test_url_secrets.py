"""No command prints or writes a secret from a URL.

Each command of dpip has a row in `COMMANDS`. They run one after another on one machine, whose
settings, variables, files and index have marked secrets. Then all that they have printed, and every
file of that machine, is searched for the marks.
"""

from __future__ import annotations

import io
import re
import shlex
import tarfile
import zipfile
from collections.abc import Iterator
from fnmatch import fnmatch

import pytest
from tests.lib.fixture_index import FixtureIndex, IndexHandler
from tests.lib.machine import Machine
from tests.lib.nodes import dpip
from tests.lib.wheels import Archive, wheel

from dpip import command_table
from dpip.base.secrets import url_secrets
from dpip.cli.arguments import subcommands
from dpip.cli.command_tree import all_parsers

pytestmark = pytest.mark.promise(name="secrets-in-urls")

PASSWORD = "markpassword"
QUERY = "markquery"
VARIABLE = "markvar"
"""The value of ${PART}. Nothing but its origin tells it from the name of a folder."""
TOKEN = "markT0k3n9Zq7x41"
"""A token that is written into a path."""
LINK = "marklink"
"""The query of the index's links and redirects."""
ALL = {PASSWORD, QUERY, VARIABLE, TOKEN, LINK}

ADDRESSES = {VARIABLE, TOKEN, LINK}
MUST_HOLD = {
    # The user has asked dpip to keep the setting index_url.
    "dpip-home/config.toml": {PASSWORD, TOKEN},
    "project/backup.tar/config.toml": {PASSWORD, TOKEN},
    # The same goes for a route. And a stored or pinned page is found by the URL of its index or its
    # route, and has the links to its files.
    **dict.fromkeys(["dpip-home/state.db*", "dpip-home/cache.db*"], ADDRESSES | {PASSWORD}),
    **dict.fromkeys(["*/backup.tar/state.db", "*/backup.tar/cache.db"], ADDRESSES | {PASSWORD}),
    **dict.fromkeys(["*/packages.tar/state.db", "*/packages.tar/cache.db"], ADDRESSES),
    "*/resolve-*.sqlite*": ADDRESSES,
    # A lock file has to work. It repeats the user's own text, and the links of the index.
    "project/links.lock": {QUERY},
    "project/project.lock": {TOKEN},
    "project/pylock.toml": {LINK},
    # pip writes the same, as PEP 610 demands.
    "project/.venv/*/direct_url.json": {VARIABLE},
}
"""The files that need secrets in order to work, by their paths in the user's home directory."""

FILES = {
    "requirements.txt": "--index-url {by_variable}/simple/\nlamp\n",
    "including.txt": "-r {by_variable}/more.txt?k={query}\n",
    "direct.txt": "desk @ {by_variable}/packages/desk-1.0-py3-none-any.whl\n",
    "links.txt": "--find-links {by_variable}/simple/lamp/?k={query}\nlamp\n",
    "invalid.txt": "lamp @ {by_variable}/lamp.whl?k={query} >> 1\n",
    "pyproject.toml": (
        '[project]\nname = "app"\nversion = "1"\ndependencies = ["lamp"]\n'
        '[[tool.uv.index]]\nurl = "{index}"\ndefault = true\n'
    ),
}
COMMANDS: dict[str, list[str]] = {
    "config set": ["index_url {index}", "log_level debug", "port {url}", "kubo x{url}"],
    "config get": ["port"],  # Its job is to print the value that it is asked for.
    "config list": [""],
    "node start": [""],
    "node run": ["--index-url {index}"],
    "run": ["-- dpip-has-no-such-tool {url}", "-- python -c 'exit(1)' {url}"],
    "install": ["lamp", "-r direct.txt", "--force-reinstall -r requirements.txt"],
    "download": ["-d downloads --index-url {index} lamp"],
    "resolve": [
        "lamp --index-url {index} --generate-hashes",
        "-r requirements.txt",
        "-r requirements.txt -o requirements.lock --no-config",
        "-r requirements.txt -r direct.txt -o pylock.toml --no-config",
        "-r including.txt --no-config",
        "-r links.txt -o links.lock --no-config",
        "-r invalid.txt",
        "-r {url}",
        "absent --extra-index-url {index}",
        "pyproject.toml -o project.lock",
    ],
    "pack": ["-r requirements.txt -m lamp -o app --no-config"],
    "prefetch": ["requirements.txt", "including.txt", "direct.txt", "pyproject.toml", "{url}"],
    "snapshot create": [
        "direct.txt -o direct.car",
        "requirements.txt -o refused.car",
        "pyproject.toml -o packages.car",
        "requirements.txt -o wheels --format wheelhouse",
    ],
    "snapshot show": ["packages.car", "{url}"],
    "snapshot use": ["{url}"],
    "snapshot list": [""],
    "snapshot remove": ["{url}"],
    "rules route set": ["chair {index}", "desk private", "chair x{url}"],
    "rules route list": [""],
    "rules explain": ["chair", "lamp"],
    "rules route remove": ["{url}"],
    "rules list": ["", "--log"],
    "rules allow": ["{url} --why test"],
    "rules dismiss": ["{url}"],
    "rules who-has": ["lamp"],
    "rules osv update": [""],
    "block": ["{url} --why test"],
    "private import": ["{index} --project desk"],
    "private list": [""],
    "private log": [""],
    "private yank": ["desk==1.0 --url {url} --token none"],
    "private extend": ["lamp"],
    "private give-back": ["lamp"],
    "private delete": ["{url}"],
    "private token add": ["ci"],
    "private token list": [""],
    "private token remove": ["{url}"],
    "private trust add": ["ci --issuer {url} --claim sub=me"],
    "private trust list": [""],
    "private trust remove": ["ci"],
    "store pin": ["lamp", "{url}"],
    "store pins": [""],
    "store verify": [""],
    "index publish": [""],
    "index use": ["{url}"],
    "index refresh": [""],
    "index list": [""],
    "index remove": ["{url}"],
    "store unpin": ["{url}"],
    "ipfs add": ["{url}"],
    "ipfs cat": ["{url}"],
    "ipfs ls": ["{url}"],
    "ipfs car import": ["{url}"],
    "ipfs car export": ["{url}"],
    "ipfs key gen": ["{url}"],
    "ipfs key list": [""],
    "ipfs key import": ["key {url}"],
    "ipfs key export": ["{url}"],
    "ipfs key rm": ["{url}"],
    "outdated": ["", "-r {url}"],
    "peers": [""],
    "peers add": ["{url}"],
    "peers list": [""],
    "peers status": [""],
    "peers events": [""],
    "peers remove": ["{url}"],
    "invite": ["team --url x{url}"],  # Its job is to print a valid one, with a new secret.
    "join": ["{url} --no-browser"],
    "team": [""],
    "team open": ["--print"],
    "team token": [""],
    "team remove": ["ann --issuer {url}"],
    "team resume": [""],
    "team forget": ["{url}"],
    "leave": [""],
    "rules": [""],
    "mirror init": ["-r {url}", "--index-url {index} --allow lamp --yes"],
    "mirror sync": [""],
    "mirror status": [""],
    "setup": ["--dry-run --no-service"],
    "doctor": [""],
    "status": [""],
    "completion": ["{url}"],
    "node open": ["--print"],
    "node backup": ["backup.tar", "--packages-only packages.tar"],
    "node restart": [""],
    "node stop": [""],
    "node logs": ["--lines 10000"],
    "node restore": ["{url}"],
    "node recover": [""],
    "node migrate": [""],
    "store gc": [""],
    "config unset": ["log_level"],
    # They would change the service manager of the computer that runs the tests, and take no URL.
    "node service install": [],
    "node service uninstall": [],
}
"""The arguments of each call of a command. `install` and `download` stand for pip's commands."""


class MarkedIndex(FixtureIndex):
    """Has its pages below a secret folder. Its links have a query, and redirect to another."""

    def _file_url(self, archive: Archive) -> str:
        return f"{super()._file_url(archive)}?signature={LINK}"

    def handler(self) -> type[IndexHandler]:
        class Handler(IndexHandler):
            def answer(self) -> None:
                asked, self.path = self.path, re.sub(f"^/({VARIABLE}|{TOKEN})", "", self.path)
                if self.path.startswith("/more.txt"):
                    return self.send(200, "text/plain", b"bulb\n")
                if self.path.startswith("/packages/") and "redirected" not in asked:
                    target = f"{asked.partition('?')[0]}?redirected={LINK}"
                    return self.send(302, "text/plain", b"", {"Location": target})
                return super().answer()

            def _file(self, filename: str) -> None:
                # In place of wrong bytes, a refusal: its error names the URL.
                if self.fixture.switches.wrong_bytes:
                    return self.send(403, "text/plain", b"no")
                return super()._file(filename)

        return Handler


def test_each_command_has_a_row() -> None:
    parsers = all_parsers(command_table)
    leaves = {name for name, parser in parsers.items() if not subcommands(parser)}
    assert leaves - COMMANDS.keys() == set()
    assert COMMANDS.keys() - parsers.keys() == {"install", "download"}


@pytest.mark.process
@pytest.mark.parametrize(
    ("fault", "as_json", "skipped"),
    [
        ("none", False, ""),
        ("files", True, "mirror sync"),  # It retries for 15 seconds.
        pytest.param("none", True, "", marks=pytest.mark.full),
        pytest.param("files", False, "", marks=pytest.mark.full),
        pytest.param("all", False, "", marks=pytest.mark.full),
        pytest.param("all", True, "", marks=pytest.mark.full),
    ],
)
def test_no_command_prints_or_writes_a_secret(
    machine: Machine, monkeypatch: pytest.MonkeyPatch, fault: str, skipped: str, *, as_json: bool
) -> None:
    monkeypatch.chdir(machine.project)
    monkeypatch.delenv("DPIP_INDEX_URL", raising=False)
    with MarkedIndex() as index:
        for name in ("lamp", "bulb", "desk"):
            index.add(name, wheel(name, "1.0", files={f"{name}/__main__.py": b""}))
        index.switches.metadata = False
        index.switches.wrong_bytes = fault == "files"
        index.switches.status = 400 if fault == "all" else None
        server = index.origin.replace("//", f"//me:{PASSWORD}@")
        urls = {
            "index": f"{server}/{TOKEN}/simple/",
            "url": f"{server}/{TOKEN}/absent?key={QUERY}",
            "by_variable": f"{server}/${{PART}}",
            "query": QUERY,
        }
        machine.write({name: text.format(**urls) for name, text in FILES.items()})
        machine.environ |= {"PART": VARIABLE, "PIP_INDEX_URL": urls["index"]}
        places = dict(_printed(machine, urls, skipped, as_json=as_json))

    if fault == "none":
        made = {path.name for path in machine.project.iterdir()}
        assert made >= {"app", "pylock.toml", "packages.car", "backup.tar", "downloads"}
    for path in machine.home.rglob("*"):
        is_input = path.parent == machine.project and path.name in FILES
        if path.is_file() and not (path.is_symlink() or is_input):
            places |= _contents(path.relative_to(machine.home).as_posix(), path.read_bytes())
    leaks = [leak for place, data in places.items() for leak in _leaks(place, data)]
    assert not leaks, "\n".join(leaks)


def _printed(
    machine: Machine, urls: dict[str, str], skipped: str, *, as_json: bool
) -> Iterator[tuple[str, bytes]]:
    """Run all commands but `skipped`, and yield each line of `COMMANDS` with its output."""
    parsers = all_parsers(command_table)
    for command, calls in COMMANDS.items():
        if command == skipped:
            continue
        options = parsers[command].format_help() if command in parsers else ""
        # The debug log comes on top of the usual output. With pip's commands, pip would write one.
        added = ["-vv"] if "--verbose" in options else []
        added += ["--json"] if as_json and "--json" in options else []
        for call in calls:
            arguments = shlex.split(call.format(**urls))
            # Each command has to find out by itself that the variable is a secret.
            url_secrets._variables_in_urls.clear()
            done = dpip(*command.split(), *added, *arguments, **machine.environ)
            assert not re.search("unrecognized arguments|are required|fault of dpip", done.stderr)
            text = done.stdout + done.stderr
            if command not in parsers:
                # The other lines are pip's own, which shows all but the password.
                text = "\n".join(re.findall(r"(?m)^(?:dpip|debug|error|hint)\b.*", text))
            yield f"dpip {command} {call}", text.encode()


def _contents(name: str, data: bytes) -> Iterator[tuple[str, bytes]]:
    """Yield a file, or the files in it if it is an archive or a packed executable."""
    if data.startswith((b"PK", b"#!")) and zipfile.is_zipfile(io.BytesIO(data)):
        with zipfile.ZipFile(io.BytesIO(data)) as archive:
            for member in archive.namelist():
                yield from _contents(f"{name}/{member}", archive.read(member))
    elif name.endswith((".tar", ".tar.gz")):
        with tarfile.open(fileobj=io.BytesIO(data)) as tar:
            for entry in tar:
                if file := entry.isfile() and tar.extractfile(entry):
                    yield from _contents(f"{name}/{entry.name}", file.read())
    else:
        yield name, data


def _leaks(place: str, data: bytes) -> Iterator[str]:
    allowed = [secrets for pattern, secrets in MUST_HOLD.items() if fnmatch(place, pattern)]
    for secret in sorted(ALL.difference(*allowed)):
        if (start := (place.encode() + data).find(secret.encode())) >= 0:
            yield f"{place}: {(place.encode() + data)[max(0, start - 50) : start + 30]!r}"
