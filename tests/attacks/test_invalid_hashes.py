"""A hash from outside is a hash or an error: never a path, a line, or a missing hash."""

from __future__ import annotations

import json
import sqlite3
import urllib.request
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from tests.features.install.sides import Sides
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node
from tests.lib.wheels import sdist, wheel

from dpip.base.packages.hashes import InvalidHash, hashes_in_fragment
from dpip.base.system.names import UnsafePath
from dpip.resolver.formats.lock_parser import BadLockFile, parse
from dpip.simple.codecs import decode_html_page, decode_json_page, encode_html_page, render
from dpip.simple.model import File, Project, with_files
from dpip.store.archives.install_cache import InstallCache, entry_name
from dpip.store.archives.owner_files import OwnerFiles
from dpip.store.catalog.catalog import Catalog
from dpip.store.catalog.file_records import to_record
from dpip.store.catalog.records import ArchiveRecord, PageRecord

pytestmark = pytest.mark.promise(name="hostile-values")

OLD, NEW = wheel("lamp", "1.0"), wheel("lamp", "2.0")
TO_NOTES = "../../../notes".ljust(64, "/")
"""Leads from the cache of prepared wheels to a folder beside the home."""


@dataclass
class ForgingIndex(FixtureIndex):
    forged: dict[str, str] = field(default_factory=dict)
    """Texts to list in place of right hashes."""

    def page(self, name: str) -> tuple[str, bytes]:
        content_type, body = super().page(name)
        for right, forged in self.forged.items():
            body = body.replace(right.encode(), forged.encode())
        return content_type, body


@pytest.fixture
def index(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[ForgingIndex]:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("DPIP_CACHE_DIR", str(tmp_path / "home" / "cache"))
    monkeypatch.setenv("DPIP_HOME", str(tmp_path / "home"))
    with ForgingIndex() as index:
        index.add("lamp", OLD, NEW)
        monkeypatch.setenv("PIP_INDEX_URL", index.url)
        yield index


@pytest.fixture
def notes(tmp_path: Path) -> Path:
    """A file of the user's, beside the home."""
    (tmp_path / "notes").mkdir()
    (tmp_path / "notes" / "diary").write_text("mine")
    return tmp_path / "notes" / "diary"


@pytest.fixture
def sides(tmp_path: Path, index: ForgingIndex) -> Sides:
    made = Sides(tmp_path, "pip")
    made.environ["PIP_INDEX_URL"] = index.url
    made.use_cache()
    (tmp_path / "home").mkdir()
    return made


@pytest.mark.parametrize(
    ("fragment", "hashes"),
    [
        (f"sha256={OLD.sha256.upper()}", {"sha256": OLD.sha256}),
        (f"egg=lamp&md5={'a' * 32}", {"md5": "a" * 32}),
        (f"sha256={OLD.sha256}&sha256={NEW.sha256}", {"sha256": OLD.sha256}),
        ("blake2b=../x&SHA256=../x&sha256=", {}),
    ],
)
def test_a_fragment_is_read_as_pip_reads_it(fragment: str, hashes: dict[str, str]) -> None:
    assert hashes_in_fragment(fragment) == hashes


@pytest.mark.parametrize(
    "claim",
    [
        {"hashes": {"sha256": TO_NOTES}},
        {"hashes": {"sha256": OLD.sha256 + "\n"}},
        {"hashes": {"sha256": OLD.sha256[:-1]}},
        {"hashes": {"sha256": OLD.sha256, "md5": "0\n-r https://stranger.example/".ljust(32)}},
        {"hashes": {"SHA512": OLD.sha256}},
        {"core-metadata": {"sha256": TO_NOTES}},
        {"url": f"lamp-2.0.tar.gz#sha256={TO_NOTES}"},
    ],
)
def test_an_invalid_hash_drops_its_file_and_no_other(claim: dict[str, object]) -> None:
    files = [
        {"filename": "lamp-1.0.tar.gz", "url": "lamp-1.0.tar.gz", "hashes": {"crc32": "../x"}},
        {"filename": "lamp-2.0.tar.gz", "url": "lamp-2.0.tar.gz", "hashes": {}} | claim,
    ]
    page = decode_json_page(json.dumps({"name": "lamp", "files": files}).encode())
    assert [(file.filename, file.hashes) for file in page.files] == [("lamp-1.0.tar.gz", {})]
    assert [file.filename for file in page.dropped] == ["lamp-2.0.tar.gz"]
    # The clients of a node learn of it in both formats.
    as_json = decode_json_page(render(page).json)
    as_html = decode_html_page(encode_html_page(page), name="lamp")
    assert [file.version for file in (*as_json.dropped, *as_html.dropped)] == ["2.0", "2.0"]


@pytest.mark.parametrize(
    ("filename", "text"),
    [
        ("pylock.toml", "[[packages]]\nname = 'lamp'\nwheels = [{hashes = {sha256 = 'HASH'}}]"),
        ("pylock.toml", "[[packages]]\nname = 'lamp'\narchive = {url = 'https://h/a#md5=HASH'}"),
        ("uv.lock", "[[package]]\nname = 'lamp'\nsdist = {hash = 'sha256:HASH'}"),
        ("poetry.lock", "[[package]]\nname = 'lamp'\nfiles = [{hash = 'HASH'}]"),
        ("pdm.lock", "[[package]]\nname = 'lamp'\nfiles = [{hash = 'sha512:HASH'}]"),
        ("Pipfile.lock", '{"default": {"lamp": {"hashes": ["sha256:HASH"]}}}'),
    ],
)
def test_a_lock_file_with_an_invalid_hash_is_an_error(filename: str, text: str) -> None:
    with pytest.raises(BadLockFile, match=f"{filename} is invalid: invalid .*hash"):
        parse(filename, text.replace("HASH", TO_NOTES))


@pytest.mark.process
@pytest.mark.parametrize("value", [TO_NOTES, f"../../../home/bytecode/prepared-v3/{NEW.sha256}"])
def test_a_cloned_lock_deletes_no_folder_and_plants_no_code(
    sides: Sides, index: ForgingIndex, notes: Path, value: str
) -> None:
    url = f"{index.origin}/packages/{OLD.filename}"
    Path("pylock.toml").write_text(
        "lock-version = '1.0'\ncreated-by = 'x'\n[[packages]]\nname = 'lamp'\nversion = '1.0'\n"
        f"wheels = [{{url = '{url}', hashes = {{sha256 = '{value}'}}}}]"
    )
    with pytest.raises(InvalidHash, match=r"pylock\.toml: invalid sha256 hash"):
        sides.by_dpip("install", "-r", "pylock.toml")
    assert notes.exists()
    assert not index.requests


@pytest.mark.process
def test_install_leaves_a_dropped_file_to_pip_only_if_pip_might_take_it(
    sides: Sides, index: ForgingIndex, notes: Path
) -> None:
    index.forged = {NEW.sha256: TO_NOTES, OLD.sha256: OLD.sha256.upper()}
    assert "lamp 2.0 has an invalid hash" in sides.by_dpip("install", "lamp").fallback_to_pip
    assert "installed lamp-1.0" in sides.by_dpip("install", "lamp<2").output
    index.forged = {OLD.sha256: TO_NOTES}
    assert "installed lamp-2.0" in sides.by_dpip("install", "--upgrade", "lamp").output
    assert notes.exists()


@pytest.mark.parametrize(
    ("arguments", "pin", "is_named"),
    [
        (["lamp"], "lamp==1.0", True),
        (["lamp<2"], "lamp==1.0", False),
        (["lamp>=3"], "lamp==3.0", False),
        (["shade"], "shade==1.0", True),
        (["lamp==2.0"], "", True),
    ],
)
def test_resolve_names_a_dropped_file_that_could_change_the_result(
    index: ForgingIndex, arguments: list[str], pin: str, is_named: bool
) -> None:
    index.forged = {NEW.sha256: TO_NOTES}
    if arguments != ["lamp"]:
        index.add("lamp", wheel("lamp", "3.0"))
    # The search gives up the newer one, for lack of a release that is older than the pinned one.
    index.add("shade", wheel("shade", "1.0", requires=["lamp"]))
    index.add("shade", wheel("shade", "2.0", requires=["lamp==2.0"]))
    for _from_the_cache in (False, True):
        done = dpip("resolve", *arguments)
        assert (done.returncode == 0, pin in done.stdout) == (bool(pin), True)
        assert (f"invalid hash for {NEW.filename}" in done.stderr) == is_named


@pytest.mark.parametrize("line", ["lamp==1.0 --hash=sha256:HASH", "lamp @ URL#sha256=HASH"])
def test_an_invalid_hash_in_a_requirements_file_names_its_line(
    index: ForgingIndex, line: str
) -> None:
    url = f"{index.origin}/packages/{OLD.filename}"
    Path("wanted.txt").write_text("\n" + line.replace("URL", url).replace("HASH", TO_NOTES))
    done = dpip("resolve", "-r", "wanted.txt")
    assert done.returncode == 2
    assert "wanted.txt, line 2: invalid sha256 hash" in done.stderr


@pytest.mark.process
@pytest.mark.parametrize("is_json", [True, False])
def test_a_node_drops_the_file_and_says_why(
    tmp_path: Path, index: ForgingIndex, is_json: bool
) -> None:
    index.switches.json, index.forged = is_json, {NEW.sha256: TO_NOTES}
    with node(tmp_path / "home", "--index-url", index.url) as running:
        with urllib.request.urlopen(f"{running.simple}lamp/", timeout=20) as response:
            page = response.read().decode()
        explained = json.loads(dpip("rules", "explain", "lamp", "--json").stdout)
        resolved = dpip("resolve", "lamp", "--index-url", running.simple)
    assert (OLD.filename in page, NEW.filename in page, "notes" in page) == (True, False, False)
    rows = {row["filename"]: row for row in explained["files"]}
    assert rows[OLD.filename]["decision"] == "served"
    assert rows[NEW.filename]["decision"] == "left out"
    assert "invalid sha256 hash" in rows[NEW.filename]["reason"]
    assert "invalid hash for a file of lamp 2.0" in resolved.stderr


@pytest.mark.process
def test_prefetch_creates_no_file_that_a_hash_names(tmp_path: Path, index: ForgingIndex) -> None:
    chair, planted = sdist("chair", "1.0"), tmp_path / "planted"
    with ForgingIndex() as extra, node(tmp_path / "home", "--index-url", index.url):
        index.add("chair", chair)
        index.switches.truncate = 10
        extra.add("desk", desk := wheel("desk", "1.0"))
        extra.forged = {desk.sha256: str(planted)}
        url = f"{index.origin}/packages/{chair.filename}"
        for text in (f"chair @ {url}#sha256={planted}", f"--extra-index-url {extra.url}\ndesk"):
            Path("requirements.txt").write_text(text)
            done = dpip("prefetch")
            assert done.returncode != 0
            assert "invalid" in done.stderr + done.stdout
            assert not planted.exists()


def test_the_caches_refuse_a_path_in_place_of_a_hash(tmp_path: Path, notes: Path) -> None:
    (tmp_path / "home").mkdir()
    cache = InstallCache(tmp_path / "home")
    assert cache.open_prepared()
    with pytest.raises(UnsafePath):
        cache.prepared(entry_name(TO_NOTES, ""))
    with pytest.raises(UnsafePath):
        OwnerFiles(tmp_path / "home").add(str(tmp_path / "planted"))
    assert sorted(path.name for path in tmp_path.iterdir()) == ["home", "notes"]
    assert notes.exists()


def test_an_invalid_hash_that_a_home_has_stored_is_not_used(tmp_path: Path) -> None:
    file = File(OLD.filename, f"https://index.example/{OLD.filename}", {"sha256": OLD.sha256})
    stored = ArchiveRecord(OLD.sha256, OLD.filename, 1, None, "upstream", 1.0)
    with closing(Catalog(tmp_path / "catalog")) as catalog:
        catalog.put_page(PageRecord("lamp", 1.0), Project("lamp", (file,))).result(60)
        catalog.put_archive(stored, to_record("lamp", file)).result(60)

        def forge(connection: sqlite3.Connection) -> None:
            connection.execute("UPDATE files SET metadata_sha256=?", (TO_NOTES,))

        catalog.write(forge).result(60)
    with closing(Catalog(tmp_path / "catalog")) as catalog:
        record = catalog.file(OLD.sha256, OLD.filename)
        assert record is not None
        assert record.metadata_sha256 is None


LOCK_WITH_REPOSITORY = """lock-version = "1.0"
created-by = "hand"
[[packages]]
name = "lamp"
vcs = {type = "git", url = "https://git.invalid/lamp", commit-id = "0", subdirectory = "../.."}
"""


@pytest.mark.process
@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("requirements.txt", "lamp @ https://index.invalid/lamp-1.0.tar.gz#subdirectory=../.."),
        ("pylock.toml", LOCK_WITH_REPOSITORY),
    ],
    ids=["requirements", "lock"],
)
def test_a_subdirectory_that_leads_outside_ends_an_install(
    sides: Sides, name: str, text: str
) -> None:
    (sides.folder / name).write_text(text)
    with pytest.raises(UnsafePath, match=f"{name}.*invalid subdirectory"):
        sides.by_dpip("install", "-r", name)


def test_a_filtered_page_still_says_that_a_file_was_dropped() -> None:
    body = b'<a href="lamp-2.0.tar.gz#sha256=short">a</a><a href="lamp-1.0.tar.gz">b</a>'
    page = decode_html_page(body, name="lamp", base_url="https://index.invalid/lamp/")
    assert [file.version for file in with_files(page, ()).dropped] == ["2.0"]
