"""Which files the fast path accepts, from the requirements to the download, without pip."""

from __future__ import annotations

import contextlib
import io
import os
import tempfile
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest
from tests.features.install.sides import MARKERS, PIP, examined
from tests.lib.fixture_index import FixtureIndex
from tests.lib.stand_ins import returning
from tests.lib.wheels import wheel
from urllib3 import HTTPResponse

from dpip.base.errors import DpipError
from dpip.base.http.transport import Response
from dpip.base.packages.hashes import InvalidHash
from dpip.features.install.choosing.fetching import PipFetcher
from dpip.features.install.choosing.requirements import WantedPackages
from dpip.features.install.choosing.wheels import read_wheel
from dpip.features.install.pip_command.decision import check_sources
from dpip.features.install.pip_command.environment import (
    PipFacts,
    Scheme,
)
from dpip.features.install.pip_command.option_names import Option
from dpip.features.install.pip_command.options import FallbackToPip, parse_arguments
from dpip.features.install.placing.destination import Destination
from dpip.features.install.preparing.preparing import Preparation
from dpip.features.install.preparing.reuse import WheelReuse
from dpip.installer.wheel_install import FLAT, make_plan, opened
from dpip.resolver.installing import PipChoice
from dpip.resolver.search.facts import CandidateFile
from dpip.resolver.search.pip_candidates import PipMayDiffer, PipRequest

LAMP = wheel("lamp", "1.0")
RIGHT, WRONG, OTHER = (f"--hash=sha256:{each}" for each in (LAMP.sha256, "0" * 64, "1" * 64))
FILE, SCHEME = (
    CandidateFile(LAMP.filename, "", "wheel", LAMP.sha256),
    Scheme("", "lib", "lib", "bin"),
)


@pytest.fixture
def index() -> Iterator[FixtureIndex]:
    with FixtureIndex() as index:
        index.add("lamp", LAMP)
        yield index


def prepare(folder: Path) -> Path:
    """Keep one file of lamp as a prepared wheel; return where that file is linked to."""
    Path(os.environ["DPIP_HOME"]).mkdir()
    (archive := folder / LAMP.filename).write_bytes(LAMP.content)
    with opened(str(archive)) as files:
        plan = make_plan(files, FLAT, trusts_modes=True)
    plan = plan._replace(files=[plan.files[0]._replace(size=4)])
    reuse = WheelReuse(examined(), SCHEME, staging_in(folder))
    with reuse.new_entry(FILE, read_wheel(archive, to_install=True), plan) as entry:
        assert entry
        entry.write(plan.files[0], str(folder / "linked"), [b"good"])
    return folder / "linked"


def staging_in(folder: Path) -> Path:
    (staging := Path(tempfile.mkdtemp(dir=folder), "staging")).mkdir()
    return staging


def download(index: FixtureIndex, folder: Path, text: str, name: str = "wanted.txt") -> bytes:
    (folder / name).write_text(text)
    command = examined("-q", "-i", index.url, "-r", str(folder / name))
    wanted = WantedPackages(command.options, PIP, {})
    with contextlib.closing(PipFetcher(command, folder)) as fetcher:
        request = PipRequest(
            requirements=tuple(wanted.named),
            sources=fetcher.sources,
            markers=MARKERS,
            python="3.11.0",
            tags={"py3-none-any": 0},
            locked=wanted.locked,
            require_hashes=bool(wanted.options.get(Option.REQUIRE_HASHES)),
        )
        choices = fetcher.choose(request, lambda _: {})
        paths = fetcher.fetch_each(
            choices, lambda choice, file: fetcher.download(choice, file, folder)
        )
        return paths["lamp"].read_bytes()


@pytest.mark.parametrize("index_has_hashes", [True, False])
@pytest.mark.parametrize("hashes", ["", RIGHT, f"{WRONG} {RIGHT} {OTHER}"], ids=["0", "1", "3"])
def test_one_right_hash_is_enough(
    index: FixtureIndex, tmp_path: Path, hashes: str, index_has_hashes: bool
) -> None:
    index.switches.hashes = index_has_hashes
    assert download(index, tmp_path, f"lamp==1.0 {hashes}") == LAMP.content


@pytest.mark.parametrize("index_has_hashes", [True, False])
@pytest.mark.parametrize("hashes", [WRONG, f"{WRONG} {OTHER}"], ids=["1", "2"])
def test_a_file_with_none_of_the_hashes_is_refused(
    index: FixtureIndex, tmp_path: Path, hashes: str, index_has_hashes: bool
) -> None:
    index.switches.hashes = index_has_hashes
    with pytest.raises(PipMayDiffer if index_has_hashes else FallbackToPip):
        download(index, tmp_path, f"lamp==1.0 {hashes}")


@pytest.mark.parametrize(
    "text",
    [
        "--require-hashes\nlamp==1.0",
        "lamp>=1.0 {right}",
        "lamp==1.0,>0 {right}",
        "lamp==1.0 {right}\nwick==1.0",
        "lamp==1.0 {right}\nlamp==1.0 {wrong}",
    ],
)
def test_with_hashes_each_project_is_pinned_once(
    index: FixtureIndex, tmp_path: Path, text: str
) -> None:
    with pytest.raises(PipMayDiffer, match="hashes are required"):
        download(index, tmp_path, text.format(right=RIGHT, wrong=WRONG))


@pytest.mark.parametrize(
    "text",
    [
        "lamp==1.0\n-c constraints.txt",
        f"lamp==1.0 {RIGHT} --hash=md5:{'0' * 32}",
        "lamp==1.0 --pre",
    ],
)
def test_hashes_that_dpip_would_not_check_are_left_to_pip(
    index: FixtureIndex, tmp_path: Path, text: str
) -> None:
    (tmp_path / "constraints.txt").write_text(f"lamp==1.0 {WRONG}")
    with pytest.raises(FallbackToPip, match=r"a constraint has|another hash|options in line 1"):
        download(index, tmp_path, text)


def test_an_invalid_hash_is_an_error_with_its_file_and_line(
    index: FixtureIndex, tmp_path: Path
) -> None:
    (tmp_path / "base.txt").write_text(f"# pinned\nlamp==1.0 {RIGHT} --hash=sha256:../../notes")
    with pytest.raises(InvalidHash, match=r"^\S*base.txt, line 2: invalid sha256 hash"):
        download(index, tmp_path, "-r base.txt")


@pytest.mark.parametrize("constraint", ["lamp[oil]<2", "lamp @ https://files.example/lamp.zip"])
def test_a_constraint_with_more_than_versions_is_left_to_pip(
    tmp_path: Path, constraint: str
) -> None:
    (path := tmp_path / "constraints.txt").write_text(constraint)
    with pytest.raises(FallbackToPip, match="a constraint has"):
        WantedPackages(examined("lamp", "-c", str(path)).options, PIP, {})


def test_an_index_is_asked_for_no_constraint_no_url_and_nothing_of_another_python(
    tmp_path: Path,
) -> None:
    (path := tmp_path / "constraints.txt").write_text("wick<2\nmatch<2; python_version < '3'")
    given = ["lamp", "oil; python_version < '3'", "acme @ https://files.example/acme.zip"]
    wanted = WantedPackages(examined(*given, "-c", str(path)).options, PIP, {})
    assert [each.requirement.name for each in wanted.named] == wanted.lines == ["lamp"]
    assert [each.name for each in wanted.constraints] == ["wick"]
    assert [each.name for each in wanted.ignored] == ["oil"]
    assert [each.requirement.name for each, _ in wanted.direct] == ["acme"]


def test_other_bytes_than_the_index_has_listed_are_refused(
    index: FixtureIndex, tmp_path: Path
) -> None:
    index.switches.wrong_bytes = True
    with pytest.raises((DpipError, PipMayDiffer)):
        download(index, tmp_path, "lamp")


def test_a_file_from_an_earlier_download_is_checked(index: FixtureIndex, tmp_path: Path) -> None:
    (tmp_path / LAMP.filename).write_bytes(b"other")
    with pytest.raises(FallbackToPip, match="the folder has another"):
        download(index, tmp_path, "lamp")


def test_the_hash_of_a_lock_is_checked(index: FixtureIndex, tmp_path: Path) -> None:
    def locked(algorithm: str, digest: str) -> bytes:
        text = f"""
            lock-version = "1.0"
            created-by = "hand"
            [[packages]]
            name = "lamp"
            version = "1.0"
            [[packages.wheels]]
            url = "{index.origin}/files/{LAMP.filename}"
            hashes.{algorithm} = "{digest}"
        """
        return download(index, tmp_path, text, "pylock.toml")

    assert locked("sha256", LAMP.sha256) == LAMP.content
    with pytest.raises((DpipError, PipMayDiffer)):
        locked("sha256", "0" * 64)
    with pytest.raises(FallbackToPip, match="SHA-256"):
        locked("md5", "0" * 32)


SOURCE = f'sdist = {{path = "lamp-1.0.tar.gz", hashes.sha256 = "{LAMP.sha256}"}}'


def read_lock(folder: Path, package: str, *options: str, pip: PipFacts = PIP) -> WantedPackages:
    start = 'lock-version = "1.0"\ncreated-by = "hand"\n[[packages]]\nname = "lamp"\n'
    (path := folder / "pylock.toml").write_text(start + package)
    return WantedPackages(examined("-r", str(path), *options).options, pip, {})


def test_a_path_in_a_lock_is_relative_to_the_lock(tmp_path: Path) -> None:
    file = read_lock(tmp_path, f'version = "1.0"\n{SOURCE}').locked["lamp"]
    assert (file.url, file.kind) == ((tmp_path / "lamp-1.0.tar.gz").as_uri(), "sdist")


@pytest.mark.parametrize(
    "package", [SOURCE, 'directory.path = "."', "="], ids=["no version", "folder", "invalid"]
)
def test_a_lock_that_pins_no_file_is_left_to_pip(tmp_path: Path, package: str) -> None:
    with pytest.raises(FallbackToPip, match=r"^pylock\.toml"):
        read_lock(tmp_path, package)


@pytest.mark.parametrize(("version", "option"), [("25.0", "-q"), ("26.3", "--platform=win32")])
def test_a_lock_is_left_to_a_pip_that_may_choose_other_files(
    tmp_path: Path, version: str, option: str
) -> None:
    with pytest.raises(FallbackToPip, match="how this pip reads"):
        read_lock(tmp_path, SOURCE, option, pip=msgspec.structs.replace(PIP, version=version))


@pytest.mark.parametrize(
    ("switch", "value", "is_confirmed"),
    [
        ("status", None, True),
        ("status", 403, False),
        ("hangs_up", True, False),
        ("etag_is_hash", False, False),
        ("ranges", False, False),
    ],
)
def test_a_prepared_wheel_is_reused_only_if_the_same_file_is_still_served(
    index: FixtureIndex, tmp_path: Path, switch: str, value: object, is_confirmed: bool
) -> None:
    index.switches.etag_is_hash = True
    setattr(index.switches, switch, value)
    url = f"{index.origin}/files/{LAMP.filename}"
    with contextlib.closing(PipFetcher(examined("-i", index.url), tmp_path)) as fetcher:
        assert (
            fetcher.node_would_serve(CandidateFile(LAMP.filename, url, "wheel", LAMP.sha256))
            == is_confirmed
        )


@pytest.mark.parametrize(
    ("option", "filename", "is_found"),
    [
        ("-q", LAMP.filename, True),
        ("-q", "wick-1.0-py3-none-any.whl", False),
        ("--no-cache-dir", LAMP.filename, False),
        ("--force-reinstall", LAMP.filename, False),
    ],
)
def test_when_a_prepared_wheel_with_a_hidden_edit_is_found(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, option: str, filename: str, is_found: bool
) -> None:
    monkeypatch.setenv("DPIP_LINK_MODE", "hardlink")
    path = prepare(tmp_path)
    modified = path.stat().st_mtime
    path.write_bytes(b"evil")
    os.utime(path, (modified, modified))
    reuse = WheelReuse(examined(option), SCHEME, staging_in(tmp_path))
    assert (reuse.find(msgspec.structs.replace(FILE, filename=filename)) is not None) == is_found


@pytest.mark.parametrize("option", ["--index-url", "--extra-index-url", "--find-links"])
def test_plain_http_needs_a_trusted_host(option: str) -> None:
    arguments = ["install", option, "http://index.example/simple", "--trusted-host"]
    check_sources(parse_arguments([*arguments, "index.example"]), PIP)
    with pytest.raises(FallbackToPip):
        check_sources(parse_arguments([*arguments, "other.example"]), PIP)


def test_a_folder_whose_name_begins_with_http_needs_no_trusted_host() -> None:
    check_sources(parse_arguments(["install", "--find-links", "httpx-wheels", "httpx"]), PIP)


@pytest.mark.parametrize(
    ("status", "etag", "body"),
    [(206, "other", b"P"), (200, LAMP.sha256, b"P"), (206, LAMP.sha256, b"")],
    ids=["tag", "status", "body"],
)
def test_half_a_confirmation_is_none(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, status: int, etag: str, body: bytes
) -> None:
    raw = HTTPResponse(io.BytesIO(body), {"etag": f'"{etag}"'}, status, preload_content=False)
    monkeypatch.setattr(
        "dpip.features.install.choosing.fetching._PipTransport.send", returning(Response("", raw))
    )
    with contextlib.closing(PipFetcher(examined(), tmp_path)) as fetcher:
        assert not fetcher.node_would_serve(
            CandidateFile(LAMP.filename, "https://files.example/", "wheel", LAMP.sha256)
        )


@pytest.mark.parametrize(
    ("is_confirmed", "version", "is_reused"),
    [(True, "1.0", True), (False, "1.0", False), (True, "2.0", False)],
)
def test_a_prepared_wheel_needs_a_confirmation_and_the_metadata_that_was_resolved(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    is_confirmed: bool,
    version: str,
    is_reused: bool,
) -> None:
    prepare(tmp_path)
    monkeypatch.setattr(PipFetcher, "node_would_serve", returning(is_confirmed))
    monkeypatch.setattr(PipFetcher, "download", returning(archive := tmp_path / LAMP.filename))
    # Nothing is installed, so pip's source is not needed.
    monkeypatch.setattr(Preparation, "add", returning(None))
    monkeypatch.setattr("dpip.features.install.preparing.scripts.script_template", returning(""))
    resolved = msgspec.structs.replace(read_wheel(archive, to_install=True).parsed, version=version)
    destination = Destination("environment", tmp_path, SCHEME)
    with (
        contextlib.closing(PipFetcher(examined(), tmp_path)) as fetcher,
        Preparation(examined(), destination, staging_in(tmp_path), fetcher) as preparation,
    ):
        package = preparation.fetch(PipChoice(resolved, FILE, frozenset(), (), ()), FILE)
    assert (package.path != archive) == is_reused
