"""A node together with a Kubo daemon."""

from __future__ import annotations

import datetime as dt
import ipaddress
import json
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import patch

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from tests.features.published.following.commands import ask, run
from tests.features.published.with_kubo import fetching_kubo, install, mounted
from tests.ipfs.kubo import daemon as scratch
from tests.ipfs.kubo.kubo_client import KuboClient
from tests.ipfs.swarms import pair
from tests.lib import programs
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import AnyNode, dpip, node
from tests.lib.ports import free_port
from tests.lib.stand_ins import recorded_calls, returning
from tests.lib.waiting import until
from tests.lib.wheels import wheel

from dpip.features.published.kubo import FULL_INTERVAL, KuboConnection
from dpip.home import Home
from dpip.ipfs.cid import CID
from dpip.ipfs.kubo.engine import KuboEngine
from dpip.settings import Settings
from dpip.store.archives.content_store import opened
from dpip.store.archives.owner_files import OwnerFiles
from dpip.store.databases import Databases

pytestmark = pytest.mark.process


@contextmanager
def publisher(home: Path, *flags: str, **environ: str) -> Iterator[AnyNode]:
    """A node that has fetched one package from an upstream, with a port that it knows."""
    with FixtureIndex() as index:
        index.add("demo", wheel("demo", "1.0", size=3_000_000))
        port = free_port()
        run(home, "config", "set", "share_upstream", "on")
        with node(home, "--index-url", index.url, *flags, port=port, **environ) as running:
            if "DPIP_KUBO" in environ:
                running.schedule_tasks("IPFS daemon")
            install(running.simple, home.parent / "first")
            yield running


def published(running: AnyNode, **environ: str) -> tuple[str, str]:
    done = dpip("index", "publish", "--json", DPIP_HOME=str(running.home), **environ)
    assert done.returncode == 0, done.stderr
    answer = json.loads(done.stdout)
    return answer["name"], answer["root"]


def certificate(folder: Path) -> tuple[str, str]:
    """Write a self-signed certificate for 127.0.0.1; return the paths of chain and key."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "node")])
    now = dt.datetime.now(dt.UTC)
    address = x509.IPAddress(ipaddress.ip_address("127.0.0.1"))
    made = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(1)
        .not_valid_before(now - dt.timedelta(1))
        .not_valid_after(now + dt.timedelta(1))
        .add_extension(x509.SubjectAlternativeName([address]), critical=False)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .sign(key, hashes.SHA256())
    )
    (folder / "cert.pem").write_bytes(made.public_bytes(serialization.Encoding.PEM))
    private = key.private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.NoEncryption(),
    )
    (folder / "key.pem").write_bytes(private)
    return str(folder / "cert.pem"), str(folder / "key.pem")


@pytest.mark.full_except("http")
@pytest.mark.parametrize("secure", [False, True], ids=["http", "tls-h2"])
def test_kubo_fetches_our_index_over_http_and_pip_installs_from_its_gateway(
    tmp_path: Path, secure: bool
) -> None:
    environ = {}
    if secure:
        cert, key = certificate(tmp_path)
        environ = {
            "DPIP_TLS_FILES": f"{cert},{key}",
            "DPIP_TLS_PORT": str(free_port()),
        }
    with publisher(tmp_path / "home", **environ) as running:
        name, root = published(running)
        with fetching_kubo(tmp_path / "kubo", running.url) as daemon, KuboClient(daemon.api) as rpc:
            assert rpc.name_resolve(name) == f"/ipfs/{root}"
            assert rpc.name_inspect(rpc.name_get(name), name)["Validation"]["Valid"] is True
            install(f"{daemon.gateway}/ipns/{name}/", tmp_path / "into")
            assert (tmp_path / "into" / "demo-1.0.dist-info").is_dir()
            held = {cid.multihash for cid in rpc.refs_local()}
            assert CID.parse(root).multihash in held


def test_kubo_publishes_names_through_our_node(tmp_path: Path) -> None:
    with (
        publisher(tmp_path / "home") as running,
        fetching_kubo(tmp_path / "kubo", running.url) as daemon,
        KuboClient(daemon.api) as rpc,
    ):
        cid = rpc.block_put(b"published by the daemon")
        key = rpc.key_gen("theirs")
        rpc.name_publish(cid, "theirs")
        url = f"{running.url}/ipns/{key.id}?format=ipns-record"
        with urllib.request.urlopen(url, timeout=60) as response:
            record = response.read()
        assert rpc.name_inspect(record, key.id)["Validation"]["Valid"] is True


@pytest.mark.promise(name="closed-services")
def test_new_content_is_sent_to_the_daemon_also_after_an_outage(tmp_path: Path) -> None:
    """Also checks that an open gateway gives strangers nothing that only the daemon has."""
    program = programs.require("kubo")
    daemon = scratch.create(program, tmp_path / "kubo", Routing={"Type": "none"})
    api = free_port()
    daemon.configure({"Addresses": {"API": f"/ip4/127.0.0.1/tcp/{api}", "Swarm": []}})
    settings = {"DPIP_KUBO": f"http://127.0.0.1:{api}"}
    try:
        with publisher(tmp_path / "home", **settings) as running:
            # Nobody listens yet: the work waits on the disk.
            name, root = published(running, **settings)
            daemon.start()
            with KuboClient(daemon.api) as rpc:
                until(lambda: rpc.is_pinned(CID.parse(root)))
                until(lambda: mounted(rpc, name) == CID.parse(root))
                path = f"{daemon.gateway}/ipfs/{root}/demo/index.html"
                with urllib.request.urlopen(path, timeout=60) as response:
                    assert b"demo-1.0-py3-none-any.whl" in response.read()
                cid = rpc.block_put(b"only the daemon has this")
                url = f"{running.url}/ipfs/{cid}?format=raw"
                with urllib.request.urlopen(url, timeout=60) as response:
                    assert response.read() == b"only the daemon has this"
                # Behind a proxy, the client is a stranger. Publishing has opened the gateway.
                stranger = {"x-forwarded-for": "192.0.2.7"}
                public = urllib.request.Request(
                    f"{running.url}/ipfs/{root}?format=raw", None, stranger
                )
                urllib.request.urlopen(public, timeout=60).close()
                with pytest.raises(urllib.error.HTTPError, match="404") as refusal:
                    urllib.request.urlopen(urllib.request.Request(url, None, stranger), timeout=60)
                refusal.value.close()
    finally:
        daemon.stop()


def test_a_follower_gets_a_new_head_from_its_daemon_over_pubsub(tmp_path: Path) -> None:
    """No gateway, no DHT: the name, the head and the blocks come from daemon to daemon."""
    with pair(tmp_path, pubsub=True) as (first, second):
        settings = {"DPIP_KUBO": first.api}
        with publisher(tmp_path / "home", **settings) as running:
            name, _ = published(running, **settings)
            with node(
                tmp_path / "other", "--index-url", "http://127.0.0.1:9/",
                DPIP_KUBO=second.api, DPIP_FOLLOWED_INDEXES=name,
            ) as follower:  # fmt: skip
                follower.schedule_tasks("IPNS over PubSub", "index heads")
                until(lambda: b"demo-1.0" in page(follower.simple + "demo/"))
                install(follower.simple, tmp_path / "into")
                assert (tmp_path / "into" / "demo-1.0.dist-info").is_dir()


def page(url: str) -> bytes:
    try:
        with urllib.request.urlopen(url, timeout=30) as response:
            return bytes(response.read())
    except urllib.error.HTTPError as error:
        error.close()
        return b""


@pytest.mark.promise(name="confidential-indexes")
def test_daemon_holds_what_the_home_holds(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """No more: nothing private or deleted. No less: also after its repository is replaced."""
    home, api = tmp_path / "home", free_port()
    monkeypatch.setenv("DPIP_KUBO", f"/ip4/127.0.0.1/tcp/{api}")
    public, private = wheel("demo", "1.0"), wheel("secret", "1.0")

    @contextmanager
    def daemon(name: str) -> Iterator[KuboClient]:
        made = scratch.create(programs.require("kubo"), tmp_path / name)
        made.configure({"Addresses": {"API": f"/ip4/127.0.0.1/tcp/{api}"}})
        try:
            made.start()
            with KuboClient(made.api) as rpc:
                yield rpc
        finally:
            made.stop()

    def pins(rpc: KuboClient) -> set[str]:
        return {str(cid) for cid, name in rpc.pins().items() if name}

    with daemon("first") as rpc:
        OwnerFiles(home).add(private.sha256)
        with opened(home) as archives:
            for file in (public, private):
                (part := archives.files.scratch / "part").write_bytes(file.content)
                archives.files.put(part, file.sha256, file.filename)
        run(home, "store", "pin", private.sha256)
        (root,) = ask(home, "store", "pin", public.sha256)["pinned"]
        assert pins(rpc) == {root}
        Home(home).upstream_credentials_mark.touch()
        run(home, "store", "pin", public.sha256)
        assert pins(rpc) == set()
        run(home, "config", "set", "share_upstream", "on")
    with node(home, "--offline") as running:
        running.schedule_tasks("IPFS daemon")
        until(lambda: not page(f"{running.url}/readyz"))
        with daemon("second") as rpc:
            until(lambda: pins(rpc) == {root} and bool(page(f"{running.url}/readyz")))
            run(home, "store", "unpin", root)
            run(home, "store", "gc", "--cache", "--grace", "0")
            assert pins(rpc) == set()


def test_the_daemon_is_checked_in_full_after_a_sleep(tmp_path: Path) -> None:
    settings = Settings(home=tmp_path, kubo=f"http://127.0.0.1:{free_port()}")
    with (
        Databases(tmp_path) as databases,
        opened(tmp_path) as archives,
        patch.object(KuboEngine, "is_known", returning(True)),
        patch.object(KuboEngine, "own_names", returning([])),
        patch.object(KuboEngine, "sync", returning(None)),
        recorded_calls(KuboEngine, "forget") as full_checks,
        patch("dpip.features.published.kubo.REST", 0),
    ):
        connection = KuboConnection(settings, databases, archives)
        for slept, checks in ((0, 1), (1, 1), (FULL_INTERVAL + 1, 2)):
            with patch("time.time", returning(time.time() + slept)):
                connection.sync(if_due=True)
            assert len(full_checks) == checks
        connection.close()


def test_a_publisher_without_a_server_hands_its_index_to_kubo(tmp_path: Path) -> None:
    """The steps of "Publish without a server", with a trustless gateway."""
    laptop = tmp_path / "laptop"
    with publisher(laptop):
        pass
    head = ask(laptop, "index", "publish", "--lifetime", "52w")
    run(laptop, "ipfs", "car", "export", head["root"], "-o", str(tmp_path / "index.car"))
    trustless = {"NoFetch": True, "DeserializedResponses": False}
    daemon = scratch.create(programs.require("kubo"), tmp_path / "kubo", Gateway=trustless)
    daemon.run("config", "profile", "apply", "unixfs-v1-2025")
    daemon.start()

    def installs(follower: str, index: str) -> bool:
        run(tmp_path / follower, "index", "use", "--only", f"{index}@{daemon.gateway}")
        with node(tmp_path / follower, "--index-url", "http://127.0.0.1:9/") as running:
            install(running.simple, tmp_path / f"of-{follower}")
        return (tmp_path / f"of-{follower}" / "demo").is_dir()

    try:
        daemon.run("dag", "import", str(tmp_path / "index.car"))
        assert installs("by-root", head["root"])
        demo = wheel("demo", "1.0", size=3_000_000)
        added = daemon.run("add", "-Q", "--only-hash", stdin=demo.content).decode().strip()
        assert added in run(laptop, "ipfs", "ls", f"{head['root']}/demo")
        dpip("index", "publish", DPIP_HOME=str(laptop), DPIP_KUBO=daemon.api).check_returncode()
        assert added in daemon.run("pin", "ls", "--type=recursive").decode()
        assert installs("by-name", head["name"])
    finally:
        daemon.stop()
