"""Make the small home and its backup that `test_upgrades.py` opens.

After adding a migration, run `python -m tests.contract.make_home`, and commit the folder `format-N`
that it writes: a copy of a home that was used, its backup, and what must be found in both. Those of
earlier formats are never made again. The keys and the token in them are for tests only.
"""

from __future__ import annotations

import gzip
import json
import re
import tarfile
import tempfile
import time
import urllib.request
from contextlib import closing
from pathlib import Path
from urllib.parse import urljoin

from tests.lib.fixture_index import FixtureIndex
from tests.lib.isolation import isolate
from tests.lib.nodes import dpip, node
from tests.lib.waiting import until
from tests.lib.wheels import Archive, noise, wheel

HERE = Path(__file__).parent
OLDEST_BACKUP = HERE / "format-7" / "backup.tar.gz"
OTHER_INDEX = "http://127.0.0.1:9/simple/"
BOUNDARY = "b0und4ry"
TEXT = b"".join(b"Line %d of a text that compresses well.\n" % line for line in range(3000))
RECIPE = wheel(
    "cold", "1.0", files={"cold/text.txt": TEXT, "cold/more.txt": noise(2000).hex().encode()}
)
WHOLE = wheel("warm", "2.0", requires=["cold"])
MALWARE = wheel("worm", "1.0")
PRIVATE = wheel("acme-tool", "1.0")
NEWER_PRIVATE = wheel("acme-tool", "2.0")


def upload(url: str, token: str, archive: Archive) -> None:
    """Upload an archive to a node, as twine does."""
    fields = {":action": "file_upload", "protocol_version": "1", "sha256_digest": archive.sha256}
    parts = [
        f'--{BOUNDARY}\r\nContent-Disposition: form-data; name="{name}"\r\n\r\n{value}\r\n'
        for name, value in fields.items()
    ]
    parts.append(
        f'--{BOUNDARY}\r\nContent-Disposition: form-data; name="content";'
        f' filename="{archive.filename}"\r\n\r\n'
    )
    body = "".join(parts).encode() + archive.content + f"\r\n--{BOUNDARY}--\r\n".encode()
    manager = urllib.request.HTTPPasswordMgrWithPriorAuth()
    manager.add_password(None, url, "__token__", token, is_authenticated=True)
    opener = urllib.request.build_opener(urllib.request.HTTPBasicAuthHandler(manager))
    content_type = f"multipart/form-data; boundary={BOUNDARY}"
    request = urllib.request.Request(f"{url}/legacy/", body, {"Content-Type": content_type})
    with opener.open(request, timeout=30) as response:
        assert response.status == 200


def fetch(url: str, name: str) -> bytes:
    """Return the newest file of a project, as pip gets it: from the page, by its link."""
    with urllib.request.urlopen(f"{url}/simple/{name}/", timeout=30) as response:
        links = re.findall(r'href="([^"#]+)', response.read().decode())
        link = urljoin(response.url, links[-1])
    with urllib.request.urlopen(link, timeout=30) as response:
        return bytes(response.read())


def fill(home: Path, index: FixtureIndex) -> dict[str, str]:
    """Use a home: a recipe, a whole file, an upload, routes, a published index, an identity."""
    from dpip.features.peers.blocked_nodes import BlockedNodes
    from dpip.store.archives.content_store import maintain, opened
    from dpip.store.state.state import State
    from koinode import KoiNetNode

    known = {"DPIP_HOME": str(home)}
    with node(home, "--index-url", index.url) as running:
        fetch(running.url, "cold")
        running.stop()
    with opened(home) as archives:
        assert maintain(archives, hot_size=0).taken == 1
        archives.store.clock = lambda: time.time() + 3600
        assert maintain(archives, hot_size=0).dropped == 1, (
            "the first archive stays as a recipe alone"
        )
    # Upstream has a project of this name too, so the token has to name it.
    token = dpip("private", "token", "add", "ci", "--project", "acme-tool", **known).stdout.strip()
    assert dpip("rules", "route", "set", "secret-*", "private", **known).returncode == 0
    assert dpip("rules", "route", "set", "torch", OTHER_INDEX, **known).returncode == 0
    assert dpip("block", "evil==1.0", "--why", "steals keys", **known).returncode == 0
    assert dpip("config", "set", "page_max_age", "600", **known).returncode == 0
    with node(home, "--index-url", index.url) as running:
        fetch(running.url, "warm")
        upload(running.url, token, PRIVATE)
        fetch(running.url, "acme-tool")
        until((home / "koi" / "identity.json").exists)
        running.stop()
    published = dpip("index", "publish", **known)
    assert published.returncode == 0, published.stderr
    with closing(State(home)) as state:
        BlockedNodes(state).add(KoiNetNode("peer", "f" * 64))
        state.set_route("their-tool", "private")
    return {
        "token": token,
        "rid": json.loads((home / "koi" / "identity.json").read_text())["rid"],
        "ipns": next((home / "indexes").glob("*.sqlite3")).stem,
        "blocked_node": "f" * 64,
        "recipe": RECIPE.sha256,
        "whole": WHOLE.sha256,
        "private": PRIVATE.sha256,
    }


def main() -> None:
    """Write the files of the current format."""
    from dpip.home import belongs_to_process
    from dpip.store.archives.content_store import maintain, opened
    from dpip.store.backup import backup
    from dpip.store.state.state import State

    with tempfile.TemporaryDirectory() as folder, FixtureIndex() as index:
        for archive in (RECIPE, WHOLE):
            index.add(archive.filename.split("-")[0], archive)
        home = Path(folder) / "home"
        facts = fill(home, index)
        with opened(home) as archives:
            maintain(archives, hot_size=0)
            archives.store.clock = lambda: time.time() + 3600
            maintain(archives, hot_size=0)
        with node(home, "--index-url", index.url, DPIP_PAGE_MAX_AGE="0") as running:
            upload(running.url, facts["token"], NEWER_PRIVATE)
            index.add("worm", MALWARE)
            fetch(running.url, "worm")
            index.status["worm"] = ("quarantined", "malware")
            assert "quarantine" in dpip("rules", "explain", "worm", DPIP_HOME=str(home)).stdout
        assert dpip("store", "pin", "warm==2.0", DPIP_HOME=str(home)).returncode == 0
        facts["newer_private"] = NEWER_PRIVATE.sha256

        with closing(State(home)) as state:
            into = HERE / f"format-{state.read('PRAGMA user_version')[0][0]}"
        into.mkdir()
        for name in ("backup.tar", "packages.tar"):
            backup(home, Path(folder, name), packages_only=name == "packages.tar")
            packed = gzip.compress(Path(folder, name).read_bytes(), mtime=0)
            (into / f"{name}.gz").write_bytes(packed)
        (into / "facts.json").write_text(json.dumps(facts, indent=2) + "\n")
        with tarfile.open(into / "home.tar.gz", "w:gz") as copy:
            for path in sorted(home.iterdir()):
                if path.name != "reserve" and not belongs_to_process(Path(path.name)):
                    copy.add(path, path.name)


if __name__ == "__main__":
    isolate()
    main()
