"""Snapshots: their CID, and their way through a CAR file into another home."""

from __future__ import annotations

import asyncio
import hashlib
import io
import json
import os
import shutil
import sys
import tracemalloc
from collections.abc import Callable
from contextlib import aclosing
from itertools import product
from pathlib import Path
from typing import Any

import pytest
from tests.features.private.uploads import NOW, upload
from tests.features.snapshots.exporting import export, state
from tests.ipfs.trees import add_tree, write_tree
from tests.lib.nodes import dpip, node
from tests.lib.stand_ins import returning, rows_read
from tests.lib.timeouts import patient
from tests.lib.wheels import Archive, noise, sdist, wheel

from dpip import settings
from dpip.__main__ import main
from dpip.base.errors import DiskFull
from dpip.features.private.packages import PrivatePackages
from dpip.features.published import ipfs_content
from dpip.features.published.following.fallback_files import fallback_files
from dpip.features.published.following.subscribed import PublishedIndex
from dpip.features.published.indexes import Subscription
from dpip.features.published.own_index import publish
from dpip.features.published.tree import FILE_LIST
from dpip.features.snapshots import commands, importing
from dpip.features.snapshots.updates import pin_of_file
from dpip.ipfs import car, unixfs
from dpip.ipfs.blockstore import Block, MemoryBlockstore
from dpip.ipfs.cid import CID, DAG_PB
from dpip.ipfs.disk.garbage import collect
from dpip.ipfs.disk.leaves import ArchiveBlockstore
from dpip.ipfs.remote import FetchingBlockstore
from dpip.ipfs.unixfs import dag, files
from dpip.ipfs.unixfs.traverse import walk
from dpip.simple.model import File, Project
from dpip.simple.routing import Routes
from dpip.store.archives.content_store import NotInStore, opened
from dpip.store.archives.owner_files import OwnerFiles
from dpip.store.catalog.records import PageRecord
from dpip.store.databases import Databases
from dpip.store.state.state import State

Use = Callable[..., str]
DATA = {"lamp/data": noise(200_000)}
LAMP, NEW_LAMP = (wheel("lamp", version, files=DATA) for version in ("1.0", "2.0"))
OIL, SECRET = sdist("oil", "1.0"), wheel("secret", "1.0", size=50_000)


@pytest.fixture
def use(capsys: pytest.CaptureFixture[str]) -> Use:
    def run(path: Path, *argv: str, code: int = 0) -> str:
        assert main(["snapshot", "use", str(path), *argv]) == code
        printed = capsys.readouterr()
        return printed.err if code else printed.out

    return run


def read(root: CID, path: str) -> bytes:
    """Return a file of a snapshot that the home has completely, after garbage collection."""
    with opened(settings.load().home) as archives:
        collect(archives, grace=-10)
        store = ArchiveBlockstore(archives)
        assert list(walk(store, root))
        return b"".join(files.read(store, dag.resolve(store, root, path.split("/")).cid))


def test_the_cid_never_changes(tmp_path: Path) -> None:
    """Snapshots are compared over years. The bytes are no archives, as zlib may change."""
    given = [Archive("lamp-1.0-py3-none-any.whl", b"one"), Archive("oil-2.0.tar.gz", b"two")]
    assert (
        str(export(tmp_path / "a.car", given).root)
        == "bafybeid2itd5mj7jvt2gfmmhlz6jujdj26abgmipkatzxmcjnffdm35j7i"
    )


def test_the_file_depends_on_the_packages_alone(tmp_path: Path) -> None:
    (tmp_path / "other").mkdir()
    export(tmp_path / "other/before.car", [NEW_LAMP, SECRET])
    export(tmp_path / "other/a.car", [OIL, LAMP])
    export(tmp_path / "a.car", [LAMP, OIL])
    assert (tmp_path / "a.car").read_bytes() == (tmp_path / "other/a.car").read_bytes()


def test_an_imported_snapshot_is_followed_and_kept(use: Use, tmp_path: Path) -> None:
    root = export(tmp_path / "a.car", [LAMP, OIL]).root
    assert use(tmp_path / "a.car") == use(tmp_path / "a.car") == f"{root}\n"
    use(Path(str(root)), "--only")
    [followed] = map(Subscription.parse, settings.load().followed_indexes)
    assert (followed.root, followed.only) == (str(root), True)
    assert read(root, f"lamp/{LAMP.filename}") == LAMP.content
    assert b"Name: lamp" in read(root, f"lamp/{LAMP.filename}.metadata")
    assert read(root, FILE_LIST).decode().splitlines() == [
        f"{LAMP.sha256}  lamp/{LAMP.filename}",
        f"{OIL.sha256}  oil/{OIL.filename}",
    ]
    assert main(["snapshot", "remove", str(root)]) == 0
    with pytest.raises(NotInStore):
        read(root, FILE_LIST)


def test_a_snapshot_behind_a_closed_one_gets_a_warning(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    def said(name: str, *argv: str) -> str:
        assert main(["snapshot", "use", "-q", str(tmp_path / name), *argv]) == 0
        return capsys.readouterr().err

    first = export(tmp_path / "a.car", [LAMP]).root
    export(tmp_path / "b.car", [NEW_LAMP])
    assert said("a.car", "--only") == ""
    for argv in ((), ("--only",)):
        assert f"{first} comes first and is used with --only" in said("b.car", *argv)
    assert said("b.car", "--only", "--first") == ""


def test_a_file_behind_another_of_the_same_name_gets_a_warning(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    def said(name: str, *argv: str) -> str:
        assert main(["snapshot", "use", "-q", str(tmp_path / name), *argv]) == 0
        return capsys.readouterr().err

    first = export(tmp_path / "a.car", [LAMP, OIL]).root
    export(tmp_path / "b.car", [wheel("lamp", "1.0"), OIL])
    assert said("a.car") == ""
    assert f"{first} comes first, and has other content for {LAMP.filename}\n" in said("b.car")
    assert said("b.car", "--first") == ""


@pytest.mark.parametrize("meanwhile", ["use", "remove"])
def test_an_import_keeps_what_another_command_has_changed_meanwhile(
    use: Use, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, meanwhile: str
) -> None:
    slow, other = export(tmp_path / "a.car", [LAMP]).root, export(tmp_path / "b.car", [OIL]).root
    if meanwhile == "remove":
        use(tmp_path / "b.car")

    def store_slowly(*given: Any) -> None:
        monkeypatch.setattr(commands, "store_index", importing.store_index)
        importing.store_index(*given)
        assert main(["snapshot", meanwhile, str(tmp_path / "b.car")]) == 0

    monkeypatch.setattr(commands, "store_index", store_slowly)
    use(tmp_path / "a.car")
    expected = [other, slow] if meanwhile == "use" else [slow]
    assert settings.load().followed_indexes == tuple(map(str, expected))


def test_an_interrupted_import_can_be_removed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupt(*_: object, **_options: object) -> None:
        raise KeyboardInterrupt

    root = export(path := tmp_path / "a.car", [OIL]).root
    monkeypatch.setattr(commands, "compare_and_warn", interrupt)
    assert main(["snapshot", "use", str(path)]) != 0
    assert read(root, FILE_LIST)
    assert main(["snapshot", "remove", str(path)]) == 0
    with pytest.raises(NotInStore):
        read(root, FILE_LIST)


def test_a_file_is_shown_without_being_imported(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    root, before = export(path := tmp_path / "a.car", [OIL, LAMP], [SECRET]).root, state()
    assert main(["snapshot", "show", str(path)]) == 0
    printed = capsys.readouterr()
    rows = [line.split() for line in printed.out.splitlines()]
    assert [row[0] for row in rows] == [LAMP.filename, OIL.filename, SECRET.filename]
    assert ["private" in row for row in rows] == [False, False, True]
    assert f"{root} has 3 files" in printed.err
    path.write_bytes(path.read_bytes().replace(OIL.content, OIL.content[::-1]))
    assert main(["snapshot", "show", str(path)]) == 1
    assert f"a.car is damaged: {OIL.filename}" in capsys.readouterr().err
    assert state() == before


def test_both_homes_list_show_and_remove_it(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    def snapshot(*argv: object) -> Any:
        assert main(["snapshot", *map(str, argv), "--json"]) == 0
        return json.loads(capsys.readouterr().out)

    root = str(export(path := tmp_path / "a.car", [OIL]).root)
    maker = ("--home", tmp_path / "maker")
    assert snapshot("use", path) == {"root": root, "private_root": None, "imported": [OIL.filename]}
    row = {"root": root, "only": False, "file_count": 1, "bytes": len(OIL.content)}
    assert snapshot("list") == [row | {"used": True, "made_here": False}]
    assert snapshot("list", *maker) == [row | {"used": False, "made_here": True}]
    assert snapshot("show", root) == snapshot("show", path) == snapshot("show", root, *maker)
    assert snapshot("show", root)["files"][0]["sha256"] == OIL.sha256
    for home in ((), maker):
        assert [snapshot("remove", path, *home)["removed"] for _ in range(2)] == [True, False]
        assert snapshot("list", *home) == []


def test_what_is_no_snapshot_gets_a_hint(
    use: Use, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert "`dpip index use`" in use(Path("packages.example.org"), code=2)
    root = export(path := tmp_path / "a.car", [OIL]).root
    assert main(["index", "use", str(path)]) == 2
    assert f"`dpip snapshot use {path}`" in capsys.readouterr().err
    assert main(["snapshot", "show", str(root)]) == 1
    assert "CID@URL" in capsys.readouterr().err


@pytest.mark.parametrize("action", ["use", "show", "remove"])
def test_a_pipe_is_refused(action: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    if sys.platform == "win32":
        pytest.skip("Windows has no pipes in folders")
    for name in ("stdin", "a.car"):
        os.mkfifo(tmp_path / name)
        assert main(["snapshot", action, str(tmp_path / name)]) == 2
        assert f"{name} is not a regular file" in capsys.readouterr().err


def test_a_later_snapshot_has_only_what_is_new(use: Use, tmp_path: Path) -> None:
    first = export(tmp_path / "a.car", [LAMP, OIL]).root
    second = export(tmp_path / "b.car", [NEW_LAMP, OIL], since=first).root
    assert (tmp_path / "b.car").stat().st_size < len(NEW_LAMP.content) / 20
    before = state()
    error = use(tmp_path / "b.car", code=1)
    assert f"b.car is an update, and its base is not stored here: {first}" in error
    assert "--since" in error
    assert state() == before
    use(tmp_path / "a.car")
    assert use(tmp_path / "b.car") == f"{second}\n"
    assert main(["snapshot", "remove", str(first)]) == 0
    assert read(second, f"lamp/{NEW_LAMP.filename}") == NEW_LAMP.content


def test_a_later_snapshot_does_not_overwrite_the_earlier_one(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    root = export(path := tmp_path / "a.car", [OIL]).root
    (link := tmp_path / "link.car").hardlink_to(path)
    for output, since in product((path, link, tmp_path / "maker/../a.car"), (path, root)):
        argv = [tmp_path, "-o", output, "--since", since, "--home", tmp_path / "maker"]
        assert main(["snapshot", "create", *map(str, argv)]) == 2
        assert f"-o would overwrite {since}" in capsys.readouterr().err


@pytest.mark.parametrize(("place", "name"), [("needs", "needs"), (".", "included.pip")])
def test_an_input_is_not_overwritten(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], place: str, name: str
) -> None:
    (path := tmp_path / name).write_text("# none")
    argv = [tmp_path / place, "-o", path, "--home", tmp_path / "maker"]
    assert main(["snapshot", "create", *map(str, argv)]) == 2
    assert "would be overwritten" in capsys.readouterr().err
    assert path.read_text() == "# none"


def test_an_unknown_earlier_snapshot_is_an_error(tmp_path: Path) -> None:
    with pytest.raises(NotInStore):
        export(tmp_path / "a.car", [LAMP], since=CID.of(b"", DAG_PB))


def test_damage_is_named_and_nothing_changes(use: Use, tmp_path: Path) -> None:
    path = tmp_path / "a.car"
    export(path, [LAMP, OIL])
    whole, before = path.read_bytes(), state()
    for content, message in {
        whole.replace(OIL.content, OIL.content[::-1]): f"a.car is damaged: {OIL.filename}",
        whole[: whole.index(OIL.content) + 5]: f"a.car is incomplete: {OIL.filename} is missing",
        whole.replace(b"Simple index", b"simple index"): "a.car is damaged: a page",
        whole + b"\x80": "a.car is damaged: CAR file is truncated",
        b"": "a.car is not a snapshot, or its header is damaged",
        b"version = 1\n" * 20: "a.car is not a snapshot, or its header is damaged",
        b"".join(car.write([CID.of(b"a")], [Block(CID.of(b"a"), b"a")])): "a.car is not a snapshot",
    }.items():
        path.write_bytes(content)
        assert message in use(path, code=1)
        assert state() == before
    assert "No such file" in use(tmp_path / "missing.car", code=1)


def test_every_changed_byte_and_every_cut_is_refused(use: Use, tmp_path: Path) -> None:
    path = tmp_path / "a.car"
    export(path, [OIL])
    whole, before = path.read_bytes(), state()
    for at in range(0, len(whole), len(whole) // 25):
        for content in (whole[:at], whole[:at] + bytes([whole[at] ^ 0x81]) + whole[at + 1 :]):
            path.write_bytes(content)
            assert "a.car is " in use(path, code=1)
    assert state() == before


def chunked_anew(tmp_path: Path, change: Callable[[Path], object]) -> CID:
    """Write a snapshot to disk, and make `other.car` of it as another IPFS program would."""
    root = export(tmp_path / "a.car", [LAMP]).root
    with opened(tmp_path / "maker") as archives:
        write_tree(ArchiveBlockstore(archives), root, tmp_path / "tree")
    change(tmp_path / "tree")
    store = MemoryBlockstore()
    root = add_tree(store, tmp_path / "tree").cid
    (tmp_path / "other.car").write_bytes(b"".join(car.write([root], walk(store, root))))
    return root


def test_an_index_with_another_layout_is_imported(use: Use, tmp_path: Path) -> None:
    root = chunked_anew(tmp_path, lambda _: None)
    use(tmp_path / "other.car")
    assert read(root, f"lamp/{LAMP.filename}") == LAMP.content


def test_a_file_must_have_the_hash_on_its_page(use: Use, tmp_path: Path) -> None:
    chunked_anew(tmp_path, lambda tree: (tree / "lamp" / LAMP.filename).write_bytes(b"other"))
    assert f"{LAMP.filename}: its SHA-256 differs" in use(tmp_path / "other.car", code=1)


def test_a_private_file_must_have_the_hash_on_its_page(use: Use, tmp_path: Path) -> None:
    """The blocks are intact, so that only the hash shows that the file is another one."""
    store = MemoryBlockstore()
    roots = []
    for name, archive in {"public": LAMP, "private": OIL}.items():
        made = export(tmp_path / "a.car", [archive]).root
        with opened(tmp_path / "maker") as archives:
            write_tree(ArchiveBlockstore(archives), made, tmp_path / name)
        if name == "private":
            (tmp_path / name / "oil" / OIL.filename).write_bytes(sdist("oil", "6.6").content)
        roots.append(add_tree(store, tmp_path / name).cid)
    blocks = [block for root in roots for block in walk(store, root)]
    (tmp_path / "other.car").write_bytes(b"".join(car.write(roots, blocks)))
    before = state()
    error = use(tmp_path / "other.car", "--include-private", code=1)
    assert f"{OIL.filename}: its SHA-256 differs" in error
    assert state() == before


LINK = f'<a href="https://files.example/{NEW_LAMP.filename}">new</a>'.encode()
FORGED = {
    "html": ("lamp/index.html", b"</body>", LINK + b"</body>"),
    "html that only some read": ("lamp/index.html", b"</body>", b"<script>" + LINK + b"</script>"),
    "base": ("lamp/index.html", b"<head>", b'<head><base href="https://files.example/">'),
    "root page": ("index.html", b"</body>", LINK + b"</body>"),
    "list": (FILE_LIST, b"lamp/", b"other/"),
    "metadata": (f"lamp/{LAMP.filename}.metadata", b"Name:", b"Requires-Dist: oil\nName:"),
    "unlisted": (f"lamp/{NEW_LAMP.filename}", b"", NEW_LAMP.content),
    "unlisted in the root": (NEW_LAMP.filename, b"", NEW_LAMP.content),
    "quarantine": ("lamp/index.json", b'"active"', b'"quarantined"'),
    "other spelling": ("Oil/index.html", b"", LINK),
}


def test_a_wheel_without_readable_metadata_has_no_metadata_file(
    use: Use, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    forged = b"Name: lamp\nRequires-Dist: oil\n"
    monkeypatch.setattr("dpip.features.snapshots.snapshot.read_metadata", lambda *_: forged)
    export(tmp_path / "a.car", [Archive(LAMP.filename, b"no zip file")])
    assert f"{LAMP.filename}.metadata does not match" in use(tmp_path / "a.car", code=1)


@pytest.mark.parametrize("kind", FORGED)
def test_a_snapshot_has_only_what_is_shown(kind: str, use: Use, tmp_path: Path) -> None:
    name, old, new = FORGED[kind]

    def forge(tree: Path) -> None:
        (file := tree / name).parent.mkdir(exist_ok=True)
        file.write_bytes(file.read_bytes().replace(old, new) if old else new)

    chunked_anew(tmp_path, forge)
    before = state()
    error = use(tmp_path / "other.car", code=1)
    assert "other.car is refused: " in error
    assert (kind if kind == "quarantine" else name.removesuffix("/index.html")) in error
    assert main(["snapshot", "show", str(tmp_path / "other.car")]) == 1
    assert state() == before


@pytest.mark.promise(name="snapshots")
@pytest.mark.process
def test_a_snapshot_by_its_cid_cannot_leave_a_quarantine(tmp_path: Path) -> None:
    def forge(tree: Path) -> None:
        page = tree / "lamp" / "index.json"
        page.write_bytes(page.read_bytes().replace(b'"active"', b'"quarantined"'))

    chunked_anew(tmp_path, forge)
    root = dpip("ipfs", "car", "import", str(tmp_path / "other.car")).stdout.strip()
    refused = dpip("snapshot", "use", "--only", root)
    assert (refused.returncode, "is refused" in refused.stderr) == (1, True)
    assert not settings.load().followed_indexes
    # The command cannot check a snapshot that only the node can reach.
    with node(settings.load().home, "--offline", DPIP_FOLLOWED_INDEXES=f"only:{root}") as running:
        page = running.ask("/simple/lamp/").json()
        assert [file["filename"] for file in page["files"]] == [LAMP.filename]
        running.wait_until_idle()
    assert "quarantine" not in dpip("rules").stdout


def test_both_pages_cannot_link_elsewhere(use: Use, tmp_path: Path) -> None:
    def forge(tree: Path) -> None:
        for name, link in {"index.html": 'href="', "index.json": '"url":"'}.items():
            page = tree / "lamp" / name
            page.write_text(page.read_text().replace(link, f"{link}https://files.example/"))

    chunked_anew(tmp_path, forge)
    assert "leads elsewhere" in use(tmp_path / "other.car", code=1)


def test_a_published_index_is_imported(use: Use, tmp_path: Path) -> None:
    """Its pages have upstream's facts, which those of a snapshot leave out."""
    maker, local = tmp_path / "maker", wheel("lamp", "2.0+cpu")
    stored = {"lamp": [LAMP, local], "oil": [OIL], "oil-can": [wheel("oil-can", "1.0")]}
    export(tmp_path / "a.car", [each for group in stored.values() for each in group])
    with Databases(maker) as databases:
        for name, group in stored.items():
            listed = tuple(
                File(
                    each.filename,
                    f"https://files.example/{each.filename}",
                    {"sha256": each.sha256, "md5": "0" * 32},
                    requires_python=">=3.8,<4",
                    upload_time="2026-01-01T00:00:00.000001Z",
                    yanked="" if each is local else 'a "bad" one',
                    gpg_sig=False,
                    provenance="https://files.example/provenance?a=1&b=2",
                )
                for each in group
            )
            page = Project(name, listed, status="archived", status_reason="old", last_serial=7)
            databases.catalog.put_page(PageRecord(name, 1.0, serial=7), page).result()
    config = settings.load()._replace(home=maker)
    root = publish(config, ipfs_content.keys(config).generate("index"), progress=print).head.root
    with opened(maker) as archives:
        blocks = walk(ArchiveBlockstore(archives), root)
        (tmp_path / "mirror.car").write_bytes(b"".join(car.write([root], blocks)))
    use(tmp_path / "mirror.car")
    assert b"Name: lamp" in read(root, f"lamp/{local.filename}.metadata")
    assert b"data-yanked" in read(root, "oil/index.html")


def test_only_a_snapshot_is_a_fallback_for_another_index(use: Use, tmp_path: Path) -> None:
    """Any other index may have a stranger's project under the name of a company's."""
    plain = chunked_anew(tmp_path, lambda tree: (tree / FILE_LIST).unlink())
    snapshot = export(tmp_path / "b.car", [OIL]).root
    for name in ("other.car", "b.car"):
        use(tmp_path / name)

    async def fallback_for(name: str, routes: dict[str, str]) -> object:
        with opened(settings.load().home) as archives:
            store = ArchiveBlockstore(archives)
            indexes = [
                PublishedIndex(str(cid), FetchingBlockstore(store), cid.__str__, patient())
                for cid in (plain, snapshot)
            ]
            source = Routes.from_patterns(routes).source_of(name)
            async with aclosing(indexes[0]), aclosing(indexes[1]):
                return await fallback_files(indexes, source, {}, name)

    assert asyncio.run(fallback_for("oil", {})) == {(OIL.filename, OIL.sha256)}
    assert not asyncio.run(fallback_for("oil", {"oil": "https://company.example/simple/"}))
    assert not asyncio.run(fallback_for("lamp", {}))


@pytest.mark.parametrize("is_snapshot", [True, False])
def test_a_check_counts_only_a_snapshot_for_another_index(
    use: Use, tmp_path: Path, *, is_snapshot: bool
) -> None:
    chunked_anew(tmp_path, lambda tree: None if is_snapshot else (tree / FILE_LIST).unlink())
    use(tmp_path / "other.car")
    for line, is_ready in {
        "lamp": True,
        "--index-url https://index.invalid/simple/\nlamp": is_snapshot,
        f"lamp @ https://files.invalid/{LAMP.filename}": is_snapshot,
    }.items():
        (wanted := tmp_path / "requirements.txt").write_text(line)
        assert (main(["prefetch", "--check", str(wanted)]) == 0) == is_ready, line


def test_an_import_does_not_take_a_name_that_was_given_back(use: Use, tmp_path: Path) -> None:
    export(path := tmp_path / "a.car", [], [LAMP])
    use(path, "--include-private")
    assert main(["private", "give-back", "lamp", "--delete"]) == 0
    assert "routed to upstream" in use(path, "--include-private", code=1)
    with Databases(settings.load().home) as databases:
        assert databases.routes().source_of("lamp") != "private"


@pytest.mark.parametrize("later", [LAMP, NEW_LAMP], ids=["the same", "a new one"])
def test_a_private_file_is_named_when_it_follows_a_deleted_one(
    use: Use, tmp_path: Path, capsys: pytest.CaptureFixture[str], later: Archive
) -> None:
    export(path := tmp_path / "a.car", [], [LAMP])
    use(path, "--include-private")
    assert main(["private", "delete", LAMP.filename]) == 0
    export(path, [], [later])
    assert main(["snapshot", "use", str(path), "--include-private"]) == 0
    assert f"Adding {later.filename}" in capsys.readouterr().err


def test_no_token_passes_for_a_snapshot(capsys: pytest.CaptureFixture[str]) -> None:
    """Any snapshot could add files to the projects that it has uploaded."""
    assert main(["private", "token", "add", "snapshot"]) == 2
    assert "choose another name" in capsys.readouterr().err


def test_private_packages_stay_private(use: Use, tmp_path: Path) -> None:
    made = export(tmp_path / "a.car", [LAMP], [SECRET])
    assert made.private_root is not None
    assert made.root == export(tmp_path / "public.car", [LAMP]).root
    before = state()
    assert "has private packages: secret" in use(tmp_path / "a.car", code=2)
    assert state() == before
    use(tmp_path / "a.car", "--include-private")
    home = settings.load().home
    with Databases(home) as databases:
        assert databases.routes().source_of("secret") == "private"
    for each in (home, tmp_path / "maker"):
        with opened(each) as archives:
            assert archives.files.find(SECRET.sha256)
            assert not archives.store.has(made.private_root)
    export(tmp_path / "b.car", [OIL], [Archive(SECRET.filename, LAMP.content)])
    before = state()
    error = use(tmp_path / "b.car", "--include-private", code=1)
    assert "different content" in error
    assert "use another DPIP_HOME" in error
    assert state() == before


def test_private_files_are_imported_all_or_none(use: Use, tmp_path: Path) -> None:
    export(tmp_path / "a.car", [], [OIL, Archive("oil-1.0.zip", b"other")])
    before = state()
    assert "two sdists" in use(tmp_path / "a.car", "--include-private", code=1)
    assert state() == before
    export(tmp_path / "b.car", [], [OIL, Archive("can-1.0.tar.gz", OIL.content)])
    use(tmp_path / "b.car", "--include-private")


def test_a_snapshot_reads_no_uploads_of_other_projects(use: Use, tmp_path: Path) -> None:
    export(car := tmp_path / "a.car", [], [SECRET])
    use(car, "--include-private")
    counts = []
    for others in (1, 5):
        with Databases(settings.load().home) as databases:
            for name in (f"tool-{others}.{number}-py3-none-any.whl" for number in range(others)):
                PrivatePackages(databases.state).add_file(upload(name, name.encode()), NOW)
        with rows_read(State, "read") as rows:
            use(car, "--include-private")
            assert main(["snapshot", "remove", str(car)]) == 0
        counts.append(len(rows))
        use(car, "--include-private")
    assert counts[0] == counts[1]


def test_a_private_file_cannot_be_moved_to_another_project(
    use: Use, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Its own project would be left without files, and so come from upstream."""
    export(tmp_path / "a.car", [], [SECRET])
    use(tmp_path / "a.car", "--include-private")
    monkeypatch.setattr(f"{export.__module__}.project_from_filename", lambda _: "other")
    export(tmp_path / "b.car", [], [SECRET])
    assert "already exists" in use(tmp_path / "b.car", "--include-private", code=1)
    main(["snapshot", "show", str(tmp_path / "b.car")])
    assert f"other/{SECRET.filename}" in capsys.readouterr().out


def test_the_printed_cids_cover_the_private_packages(
    use: Use, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    made = export(path := tmp_path / "a.car", [LAMP], [SECRET])
    assert use(path, "--include-private") == f"{made.root}\n{made.private_root}\n"
    assert main(["snapshot", "show", str(path), "--json"]) == 0
    printed = capsys.readouterr()
    assert json.loads(printed.out)["private_root"] == str(made.private_root)
    assert str(made.private_root) in printed.err


@pytest.mark.parametrize("earlier_private", [[], [SECRET]])
@pytest.mark.parametrize("later_private", [[], [wheel("secret", "2.0")]])
@pytest.mark.parametrize("later_public", [[LAMP], [LAMP, OIL]])
def test_an_update_outlives_the_snapshot_before_it(
    use: Use,
    tmp_path: Path,
    earlier_private: list[Archive],
    later_private: list[Archive],
    later_public: list[Archive],
) -> None:
    earlier = export(tmp_path / "a.car", [LAMP], earlier_private)
    later = export(tmp_path / "b.car", later_public, later_private, since=earlier.root)
    for name in ("a.car", "b.car"):
        use(tmp_path / name, "--include-private")
    for _ in range(2):  # A repeated command must not take the update for the earlier file.
        assert main(["snapshot", "remove", str(tmp_path / "a.car")]) == 0
    assert main(["store", "gc", "--cache", "--grace", "0s"]) == 0
    assert settings.load().followed_indexes == (str(later.root),)
    assert read(later.root, f"lamp/{LAMP.filename}") == LAMP.content
    assert main(["snapshot", "show", str(tmp_path / "b.car")]) == 0

    assert main(["snapshot", "remove", str(tmp_path / "b.car")]) == 0
    assert settings.load().followed_indexes == ()
    with pytest.raises(NotInStore):
        read(later.root, FILE_LIST)


def test_a_cid_that_several_files_have_removes_none(
    use: Use, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    earlier = export(tmp_path / "a.car", [LAMP], [SECRET])
    later = export(tmp_path / "b.car", [LAMP], [wheel("secret", "2.0")])
    for name in ("a.car", "b.car"):
        use(tmp_path / name, "--include-private")
    assert main(["snapshot", "remove", str(earlier.root)]) == 2
    assert main(["snapshot", "remove", str(earlier.private_root)]) == 0
    assert main(["snapshot", "list"]) == 0
    assert capsys.readouterr().out.endswith(f"; private packages: {later.private_root}\n")
    assert read(later.root, f"lamp/{LAMP.filename}") == LAMP.content
    assert main(["snapshot", "remove", str(later.root)]) == 0
    with pytest.raises(NotInStore):
        read(later.root, FILE_LIST)


def test_remove_offers_no_private_file_that_another_snapshot_has(
    use: Use, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    dropped = wheel("acme_old", "1.0")
    export(tmp_path / "base.car", [LAMP], [SECRET, dropped])
    export(tmp_path / "update.car", [LAMP, wheel("rug", "1.0")], [SECRET], tmp_path / "base.car")
    for name in ("base.car", "update.car"):
        use(tmp_path / name, "--include-private")
    capsys.readouterr()
    assert main(["snapshot", "remove", str(tmp_path / "base.car")]) == 0
    assert f"stay: {dropped.filename}\nhint:" in capsys.readouterr().err

    # An earlier dpip has not recorded the private files of its imports.
    use(tmp_path / "base.car", "--include-private")
    with Databases(settings.load().home) as databases:
        pin = pin_of_file(tmp_path / "update.car")
        databases.catalog.delete_mark(f"private files of {pin.name}").result()
    capsys.readouterr()
    assert main(["snapshot", "remove", str(tmp_path / "base.car")]) == 0
    assert "private delete" not in capsys.readouterr().err


def test_remove_says_what_goes_and_what_stays(
    use: Use, tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def remove(name: str, code: int = 0) -> str:
        assert main(["snapshot", "remove", str(tmp_path / name)]) == code
        return "".join(capsys.readouterr())

    monkeypatch.setattr("dpip.features.snapshots.removing.print_summary", print)
    export(tmp_path / "a.car", [LAMP])
    export(tmp_path / "b.car", [LAMP], [SECRET])
    use(tmp_path / "b.car", "--include-private")
    assert "its CID from `dpip snapshot list`" in remove("gone.car", code=2)
    assert "nothing is removed" in remove("a.car")
    said = remove("b.car")
    assert f"stay: {SECRET.filename}\nhint: remove one with `dpip private delete FILE`" in said
    assert "`dpip store gc --cache`" in said
    assert main(["private", "delete", SECRET.filename]) == 0
    assert main(["store", "gc", "--cache", "--grace", "0s"]) == 0
    with opened(settings.load().home) as archives:
        assert not archives.has(LAMP.sha256)
    use(tmp_path / "a.car")
    assert "private" not in remove("a.car")


def test_a_file_cannot_publish_what_only_the_owner_may_read(use: Use, tmp_path: Path) -> None:
    root = export(tmp_path / "a.car", [OIL]).root
    use(tmp_path / "a.car")
    OwnerFiles(settings.load().home).add(OIL.sha256)
    blocks = car.read(io.BytesIO((tmp_path / "a.car").read_bytes()))
    rest = (each for each in blocks if hashlib.sha256(each.data).hexdigest() != OIL.sha256)
    (tmp_path / "b.car").write_bytes(b"".join(car.write([root], rest)))
    assert f"{OIL.filename} is missing" in use(tmp_path / "b.car", code=1)


def test_archives_are_not_held_in_memory(use: Use, tmp_path: Path) -> None:
    large = Archive("large-1.0.tar.gz", hashlib.shake_128(b"large").digest(40 * 2**20))
    tracemalloc.start()
    try:
        export(tmp_path / "a.car", [large])
        use(tmp_path / "a.car")
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert peak < len(large.content) / 2


@pytest.mark.parametrize(
    ("old", "new", "reason"),
    [('"sha256":"', '"sha256":"../', "invalid hash"), ('"sha256"', '"sha3_256"', "no SHA-256")],
)
def test_a_page_needs_a_plain_hash_for_each_file(
    use: Use, tmp_path: Path, old: str, new: str, reason: str
) -> None:
    def forge(tree: Path) -> None:
        page = tree / "lamp" / "index.json"
        page.write_text(page.read_text().replace(old, new))

    chunked_anew(tmp_path, forge)
    assert reason in use(tmp_path / "other.car", code=1)


def test_a_snapshot_that_would_fill_the_disk_is_not_unpacked(
    use: Use, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    export(tmp_path / "a.car", [LAMP])
    monkeypatch.setattr(
        shutil, "disk_usage", returning(shutil.disk_usage(tmp_path)._replace(free=1))
    )
    assert "no space left" in use(tmp_path / "a.car", code=DiskFull.exit_code)


def test_a_file_name_cannot_leave_its_folder(use: Use, tmp_path: Path) -> None:
    def forge(tree: Path) -> None:
        page = tree / "lamp" / "index.json"
        page.write_text(page.read_text().replace(LAMP.filename, f"../{LAMP.filename}"))

    chunked_anew(tmp_path, forge)
    assert "is refused" in use(tmp_path / "other.car", code=1)


def test_a_third_root_is_refused(use: Use, tmp_path: Path) -> None:
    root = chunked_anew(tmp_path, lambda _: None)
    (tmp_path / "a.car").write_bytes(car.header([root] * 3))
    assert "it has 3 roots" in use(tmp_path / "a.car", code=1)


@pytest.mark.parametrize(("times", "reason"), [(2, "a name twice"), (100, "more than 99 files")])
def test_a_directory_cannot_repeat_its_entries(
    use: Use, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, times: int, reason: str
) -> None:
    export(tmp_path / "a.car", [LAMP])
    entries = unixfs.entries
    monkeypatch.setattr(unixfs, "entries", lambda *given: list(entries(*given)) * times)
    monkeypatch.setattr(importing, "MAX_CARRIED_FILES", 99)
    assert reason in use(tmp_path / "a.car", code=1)
