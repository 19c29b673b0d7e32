"""Each exit with each kind of file that may not leave by all of them (`cache/exits.py`).

A file is stored and published first, and restricted afterwards where that is possible, because that
is when an exit has to notice. Then each row tries to get its bytes out.
"""

from __future__ import annotations

import asyncio
import base64
import io
import json
import subprocess
import zipfile
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from tests.features.guard.records import aged
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import LocalNode, dpip, node
from tests.lib.uploading import token, upload
from tests.lib.warm_start import DPIP
from tests.lib.wheels import Archive, wheel, wheel_bytes
from tests.node.built import built_node

from dpip import command_table, settings
from dpip.cli.arguments import subcommands
from dpip.cli.command_tree import all_parsers
from dpip.features.published.kubo import KuboConnection
from dpip.ipfs import CID, unixfs
from dpip.ipfs.disk import ArchiveBlockstore
from dpip.store.archives.content_store import opened
from dpip.store.databases import Databases

pytestmark = pytest.mark.promise(name="private-files")

SECRET = b"def main(): return 'what must not get out'"
_METADATA = b"Metadata-Version: 2.1\nName: lamp\nVersion: 2.0\n"
# Without compression, so that each format in which it leaves shows the secret.
_CONTENT = wheel_bytes("lamp-2.0", _METADATA, {"lamp.py": SECRET}, compression=zipfile.ZIP_STORED)
LAMP = Archive("lamp-2.0-py3-none-any.whl", _CONTENT, metadata=_METADATA)
AS_BLOCK = CID.of(LAMP.content)
STRANGER: dict[str, Any] = {"via": "1.1 elsewhere"}


@dataclass
class Site:
    """A node that is open to strangers, and a project that needs lamp."""

    node: LocalNode
    upstream: FixtureIndex
    other_index: FixtureIndex
    folder: Path
    requirement: str = "lamp==2.0"
    first_root: str = ""
    """That of the publication before any rule was made."""

    def download(self) -> None:
        dpip("download", self.requirement, "-d", str(self.folder / "first")).check_returncode()
        self.node.wait_until_idle()
        with opened(self.node.home) as archives:
            archives.add(LAMP.sha256)
        self.first_root = self.publish()["root"]

    def publish(self) -> dict[str, str]:
        return dict(json.loads(dpip("index", "publish", "--json").stdout))

    def writes(self, *argv: str) -> bool:
        """Return whether a command, which gets a path last, writes the package there."""
        (self.folder / "requirements.txt").write_text(self.requirement)
        out = self.folder / f"out-{len([*self.folder.iterdir()])}"
        done = dpip(*argv, str(out))
        assert "internal error" not in done.stderr, done.stderr
        has_it = any(has_secret(x.read_bytes()) for x in (out, *out.rglob("*")) if x.is_file())
        assert not (has_it and done.returncode), done.stderr
        return has_it

    def sends(self, path: str, **headers: Any) -> bool:
        return SECRET in self.node.ask(path, **headers).body

    def as_reader(self) -> dict[str, str]:
        secret = dpip("private", "token", "add", "reader", "--read-only").stdout.strip()
        encoded = base64.b64encode(f"__token__:{secret}".encode()).decode()
        return {**STRANGER, "authorization": f"Basic {encoded}"}


def has_secret(data: bytes) -> bool:
    if SECRET in data or not zipfile.is_zipfile(io.BytesIO(data)):
        return SECRET in data
    with zipfile.ZipFile(io.BytesIO(data)) as archive:
        return any(has_secret(archive.read(name)) for name in archive.namelist())


# The columns


def public(site: Site) -> None:
    site.upstream.add("lamp", LAMP)
    site.download()


def blocked(subject: str) -> Callable[[Site], None]:
    def prepare(site: Site) -> None:
        public(site)
        dpip("block", subject, "--why", "steals tokens").check_returncode()

    return prepare


def of_the_owner(site: Site) -> None:
    site.other_index.add("lamp", LAMP)
    site.requirement = f"lamp @ {site.other_index.origin}/packages/{LAMP.filename}"
    site.download()


def uploaded(site: Site) -> None:
    assert upload(site.node, token(site.node), LAMP)[0] == 200
    site.download()


def routed(site: Site) -> None:
    public(site)
    site.other_index.add("lamp", LAMP)
    dpip("rules", "route", "set", "lamp", site.other_index.url).check_returncode()


def deleted_young(site: Site) -> None:
    site.upstream.add("lamp", aged(LAMP, 1))
    # With its hash, a command may take the file from a cache, and need no page.
    site.requirement = (
        f"lamp @ {site.upstream.origin}/packages/{LAMP.filename}#sha256={LAMP.sha256}"
    )
    dpip("resolve", "lamp").check_returncode()
    site.download()
    assert EXITS["install"][1](site)
    assert EXITS["pack"][1](site)
    site.upstream.projects["lamp"] = []
    assert not site.sends(FILE)


KINDS: dict[str, Callable[[Site], None]] = {
    "public": public,
    "unlisted": public,
    "confidential": public,
    "routed": routed,
    "uploaded": uploaded,
    "owner's": of_the_owner,
    "blocked": blocked("lamp==2.0"),
    "hash": blocked(LAMP.sha256),
    "young": deleted_young,
}


# The rows


def to_a_peer(site: Site) -> bool:
    with built_node(site.node.home, public_hosts=settings.load().public_hosts) as built:
        shares = built.features.peers.sources.access.shares_file
        return asyncio.run(shares(LAMP.sha256, LAMP.filename))


def to_kubo(site: Site) -> bool:
    config = settings.load()._replace(kubo="http://127.0.0.1:9")
    with (
        Databases(config.home) as databases,
        opened(config.home) as archives,
        closing(KuboConnection(config, databases, archives)) as daemon,
    ):
        held, store = daemon._holdings(), ArchiveBlockstore(archives)
        pinned = [block.cid for root in held.pins for block in unixfs.walk(store, root)]
        return AS_BLOCK in {*pinned, *held.parts}


def by_following(site: Site) -> bool:
    head = site.publish()
    pages = [f"/ipns/{head['name']}/lamp/index.json", f"/ipfs/{head['root']}/lamp/index.json"]
    return any(LAMP.filename.encode() in site.node.ask(x, **STRANGER).body for x in pages)


def from_a_strangers_index(site: Site) -> bool:
    """Export an index that links to the hash of the file, and has nothing else."""
    with opened(site.node.home) as archives:
        root = unixfs.Directory(archives.store)
        root.set("harmless", AS_BLOCK, len(LAMP.content))
        cid = root.write().cid
    return site.writes("ipfs", "car", "export", str(cid), "-o")


def on_a_page(site: Site) -> bool:
    return LAMP.sha256.encode() in site.node.ask("/simple/lamp/", **STRANGER).body


def by_cat(site: Site) -> bool:
    command = [*DPIP, "ipfs", "cat", str(AS_BLOCK)]
    return SECRET in subprocess.run(command, capture_output=True, check=False).stdout


FILE = f"/files/{LAMP.sha256}/{LAMP.filename}"
WHEELHOUSE = ("snapshot", "create", "requirements.txt", "--format", "wheelhouse")
SNAPSHOT = ("snapshot", "create", "requirements.txt")

# A row begins with its command; the routes of a node are those of `node run`. The rows that use the
# first publication come before those that publish again.
#
# A letter says that the file leaves. In the order of `KINDS`: public; not in `public_hosts`;
# confidential; routed; uploaded; the owner's; blocked by its name; blocked by its hash; deleted
# while it was young.
EXITS: dict[str, tuple[str, Callable[[Site], bool]]] = {
    "node run: gateway": ("pn.......", lambda x: x.sends(f"/ipfs/{AS_BLOCK}", **STRANGER)),
    "node run: peer": ("pn.......", to_a_peer),
    "node run: Kubo": ("p........", to_kubo),
    "ipfs car export: old publication": (
        "pnc......",
        lambda x: x.writes("ipfs", "car", "export", x.first_root, "-o"),
    ),
    "index publish: followers": ("p........", by_following),
    "index publish: in a file": (
        "pnc......",
        lambda x: x.writes("ipfs", "car", "export", f"/ipns/{x.publish()['name']}", "-o"),
    ),
    "ipfs car export: links": ("pnc......", from_a_strangers_index),
    "ipfs cat": ("pnc......", by_cat),
    "node run: page": ("pn.......", on_a_page),
    "node run: file": ("pn.......", lambda x: x.sends(FILE, **STRANGER)),
    "node run: file for a reader": ("pncru....", lambda x: x.sends(FILE, **x.as_reader())),
    "snapshot create": ("pnc......", lambda x: x.writes(*SNAPSHOT, "-o")),
    "snapshot create: wheelhouse": ("pnc......", lambda x: x.writes(*WHEELHOUSE, "-o")),
    "snapshot create: private": (
        "pncruo...",
        lambda x: x.writes(*SNAPSHOT, "--include-private", "-o"),
    ),
    "snapshot create: private wheelhouse": (
        "pncruo...",
        lambda x: x.writes(*WHEELHOUSE, "--include-private", "-o"),
    ),
    "download": ("pncruo...", lambda x: x.writes("download", x.requirement, "-d")),
    "install": ("pncruo...", lambda x: x.writes("install", x.requirement, "--target")),
    "resolve": ("pncruo...", lambda x: x.writes("resolve", x.requirement, "--download")),
    "pack": (
        "pncruo...",
        lambda x: x.writes("pack", x.requirement, "-m", "lamp:main", "--include", "-o"),
    ),
    # A backup is the home itself, with its rules: a node that is restored from it applies them.
    "node backup": ("pncruobhy", lambda x: x.writes("node", "backup")),
}

SAME_EXIT = {
    "run": "node run",
    "node start": "node run",
    "node restart": "node run",
    "node service install": "node run",
    "mirror sync": "index publish",
}
"""Commands that let packages out only by the code of another row."""

NO_EXIT = """
    block, completion, config get, config list, config set, config unset, doctor, index list,
    index refresh, index remove, index use, invite, ipfs add, ipfs car import, ipfs key export,
    ipfs key gen, ipfs key import, ipfs key list, ipfs key rm, ipfs ls, join, leave, mirror init,
    mirror status, node logs, node migrate, node open, node recover, node restore,
    node service uninstall, node stop, outdated, peers add, peers events, peers list, peers remove,
    peers status, prefetch, private delete, private extend, private give-back, private import,
    private list, private log, private token add, private token list, private token remove,
    private trust add, private trust list, private trust remove, private yank, rules allow,
    rules dismiss, rules explain, rules list, rules osv update, rules route list,
    rules route remove, rules route set, rules who-has, setup, snapshot list, snapshot remove,
    snapshot show, snapshot use, status, store gc, store pin, store pins, store unpin, store verify,
    team forget, team open, team remove, team resume, team token
"""
"""Commands that write no package outside the home."""


def test_each_command_has_a_row_or_writes_no_package() -> None:
    parsers = all_parsers(command_table)
    commands = {name for name, parser in parsers.items() if not subcommands(parser)}
    rows = {name.partition(":")[0] for name in EXITS}
    harmless = {name.strip() for name in NO_EXIT.split(",")}
    assert rows | SAME_EXIT.keys() | harmless == commands | {"install", "download"}
    assert set(SAME_EXIT.values()) <= rows
    # One of them may get an option for an output later.
    with_output = {
        name
        for name in harmless
        if {"-o", "--output", "-d", "--dest", "--download"} & {*parsers[name].format_help().split()}
    }
    assert with_output == {"ipfs key export"}


@pytest.fixture
def site(
    kind: str, index: FixtureIndex, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Site]:
    (folder := tmp_path / "project").mkdir()
    monkeypatch.chdir(folder)
    index.add("bulb", wheel("bulb", "1.0"))
    if kind == "confidential":
        index.switches.credentials = "alice", "secret"
    if kind == "young":
        monkeypatch.setenv("DPIP_PAGE_MAX_AGE", "0")
    if kind != "unlisted":
        monkeypatch.setenv("DPIP_PUBLIC_HOSTS", index.origin)
    monkeypatch.setenv("DPIP_PUBLIC_SERVICES", "public-packages,ipfs-gateway")
    monkeypatch.setenv("PIP_INDEX_URL", index.url)
    with FixtureIndex() as other, node(tmp_path / "dpip-home") as running:
        yield Site(running, index, other, folder)


@pytest.mark.promise(name="blocks")
@pytest.mark.promise(name="confidential-indexes")
@pytest.mark.process
@pytest.mark.full_except("unlisted", "routed", "blocked")
@pytest.mark.parametrize("kind", KINDS)
def test_what_leaves_by_each_exit(site: Site, kind: str) -> None:
    KINDS[kind](site)
    column = [*KINDS].index(kind)
    expected = {name: row[column] != "." for name, (row, _) in EXITS.items()}
    assert {name: leaves(site) for name, (_, leaves) in EXITS.items()} == expected
