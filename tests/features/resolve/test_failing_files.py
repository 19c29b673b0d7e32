"""A file that cannot be had, or is not the listed one, changes no pin without a word."""

from __future__ import annotations

import hashlib
import os
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import pytest
from tests.cli.projects import project
from tests.faults.upstream import FaultyIndex
from tests.features.resolve.resolving import Resolve, built_sdist
from tests.lib.fixture_index import FixtureIndex
from tests.lib.machine import Machine
from tests.lib.nodes import node
from tests.lib.wheels import Archive, sdist, wheel

OLD, NEW = wheel("lamp", "1.0"), wheel("lamp", "2.0", files={"lamp/__main__.py": b""})
LONG_NUMBER = "9" * 5000


@dataclass
class Claims(FixtureIndex):
    """Lists each file with these `hashes`."""

    hashes: dict[str, str] = field(default_factory=dict)

    def _row(self, archive: Archive) -> dict[str, Any]:
        return super()._row(archive) | {"hashes": self.hashes}


def test_an_outage_of_the_file_host_ends_the_run(resolve: Resolve) -> None:
    with FaultyIndex(retry_after=0) as index:
        index.add("lamp", OLD, NEW)
        index.fail("503", under="/packages/lamp-2.0", chance=1.0)
        assert "status 503" in resolve(f"lamp -i {index.url}", code=1).err


def test_a_changed_source_archive_ends_the_run(resolve: Resolve, tmp_path: Path) -> None:
    resolve.index.add("lamp", OLD, built_sdist(NEW, tmp_path / "log"))
    resolve.index.switches.wrong_bytes = True
    assert "sha256 is" in resolve("lamp", code=1).err


@pytest.mark.process
@pytest.mark.parametrize("command", ["resolve", "pack"])
def test_a_build_that_fails_ends_the_run(resolve: Resolve, command: str) -> None:
    resolve.index.add("lamp", OLD, built_sdist(NEW, Path("/no/such/folder/log")))
    resolve.index.add("desk", wheel("desk", "1.0", requires=["lamp"]))
    options = "-o out" + (" -m desk:__version__" if command == "pack" else "")
    said = resolve(f"desk {options}", code=1, command=command).err
    assert "build failed" in said
    assert "needed by desk (the command line) > desk 1.0\n" in said
    assert not Path("out").exists()
    for way_out in ("'lamp!=2.0'", "--only-binary lamp"):
        assert way_out in said
        resolve(f"desk {way_out} {options}", command=command)


@pytest.mark.process
def test_a_build_that_fails_in_a_trial_does_not_end_the_run(resolve: Resolve) -> None:
    """To keep the pin of bulb, dpip tries the older lamp."""
    new = wheel("lamp", "2.0", requires=["bulb>1"])
    resolve.index.add("lamp", built_sdist(OLD, Path("/no/such/folder/log")), new)
    resolve.index.add("bulb", wheel("bulb", "1.0"), wheel("bulb", "2.0"))
    Path("out.txt").write_text("bulb==1.0\n")
    assert "bulb moves from 1.0 to 2.0" in resolve("lamp -o out.txt").err


def test_a_release_that_was_deleted_since_its_page_was_cached(resolve: Resolve) -> None:
    resolve.index.switches.max_age = 600
    resolve.index.add("lamp", OLD, NEW)
    resolve("lamp==1.0")
    resolve.index.projects["lamp"] = [OLD]
    assert resolve("lamp").pins == {"lamp": "1.0"}


@pytest.mark.parametrize("status", [403, 404, 410])
def test_a_dead_link_of_the_chosen_release_ends_the_run(resolve: Resolve, status: int) -> None:
    with FaultyIndex(retry_after=0) as index:
        index.add("lamp", OLD, NEW)
        index.fail(str(status), under="/packages/lamp-2.0", chance=1.0)
        said = resolve(f"lamp -i {index.url}", code=1).err
        assert f"{NEW.filename} responded with status {status}" in said
        assert "'lamp!=2.0'" in said
        assert resolve(f"'lamp!=2.0' -i {index.url}").pins == {"lamp": "1.0"}


@pytest.mark.parametrize(
    "newest",
    [
        replace(NEW, content=b"no zip file", metadata=None),
        wheel("lamp", "2.0", requires=[f"bulb>={LONG_NUMBER}"]),
        wheel("lamp", "2.0", requires=[f"bulb; python_version > '{LONG_NUMBER}'"]),
        replace(wheel("lamp", LONG_NUMBER), filename=NEW.filename),
    ],
)
def test_an_unreadable_release_is_skipped_with_a_warning(resolve: Resolve, newest: Archive) -> None:
    resolve.index.add("lamp", OLD, newest)
    resolve.index.add("bulb", wheel("bulb", "1.0"))
    printed = resolve("lamp")
    assert printed.pins == {"lamp": "1.0"}
    assert "lamp 2.0 was skipped" in printed.err


def test_a_broken_wheel_that_installers_would_choose_is_named(resolve: Resolve) -> None:
    broken = replace(NEW, content=b"no zip file", metadata=None)
    resolve.index.add("lamp", broken, sdist("lamp", "2.0"))
    printed = resolve("lamp")
    assert printed.pins == {"lamp": "2.0"}
    assert f"installers will choose {NEW.filename}, which cannot be read" in printed.err


@pytest.mark.process
@pytest.mark.parametrize("command", ["resolve", "pack"])
def test_a_skipped_build_requirement_is_named(
    resolve: Resolve, tmp_path: Path, command: str
) -> None:
    broken = replace(wheel("tool", "2.0"), content=b"no zip file", metadata=None)
    resolve.index.add("tool", wheel("tool", "1.0"), broken)
    resolve.index.add("lamp", built_sdist(NEW, tmp_path / "log", ["tool"]))
    if command == "pack":
        # With the dependencies in the cache, the only build comes after the resolve.
        resolve("lamp")
    printed = resolve("lamp -m lamp -o a.pyz" if command == "pack" else "lamp", command=command)
    assert "in the build of lamp-2.0.tar.gz: tool 2.0 was skipped" in printed.err


def test_a_number_that_python_cannot_read_is_an_invalid_requirement(resolve: Resolve) -> None:
    resolve.index.add("lamp", OLD)
    Path("r.txt").write_text(f"lamp=={LONG_NUMBER}")
    assert "invalid version specifier" in resolve("-r r.txt", code=2).err


@pytest.mark.process
@pytest.mark.parametrize(
    ("requirement", "constraint"),
    [
        ("lamp @ {url} --hash=sha256:{hash}", ""),
        ("{url} --hash=sha256:{hash}", ""),
        ("lamp @ {url}", "lamp==2.0 --hash=sha256:{hash}"),
        ("{url}", "lamp==2.0 --hash=sha256:{hash}"),
        ("./app", "lamp==2.0 --hash=sha256:{hash}"),
    ],
)
def test_an_archive_at_a_url_is_hashed_before_it_is_built(
    resolve: Resolve, tmp_path: Path, requirement: str, constraint: str
) -> None:
    source = built_sdist(NEW, log := tmp_path / "log")
    resolve.index.add("lamp", source)
    url = f"{resolve.index.origin}/packages/{source.filename}"
    resolve.add_to_folder("app", replace(source, filename="main.tar.gz"))
    unnamed = Path("app/main.tar.gz").absolute().as_uri()
    Path("app/pyproject.toml").write_text(project("app", f"lamp @ {unnamed}"))
    for digest, code in (("0" * 64, 1), (source.sha256, 0)):
        Path("r.txt").write_text(requirement.format(url=url, hash=digest))
        Path("c.txt").write_text(constraint.format(hash=digest))
        resolve("-r r.txt -c c.txt", code=code)
        assert log.exists() == (code == 0)


@pytest.mark.process
@pytest.mark.parametrize(
    ("algorithm", "use"),
    [
        ("sha512", "build"),
        ("sha512", "download"),
        ("sha512", "download with sha256"),
        ("md5", "pack"),
        ("blake2b", "download"),
        ("sha3_256", "build"),
    ],
)
def test_each_listed_hash_is_checked(
    resolve: Resolve, tmp_path: Path, algorithm: str, use: str
) -> None:
    file = built_sdist(NEW, tmp_path / "log") if use == "build" else NEW
    command = "pack" if use == "pack" else "resolve"
    more = {"build": "", "pack": "-m lamp -o a.pyz"}.get(use, "--download files")
    has_sha256 = "sha256" in use
    for content, code in ((b"other", 1), (file.content, 0)):
        hashes = {algorithm: hashlib.new(algorithm, content).hexdigest()}
        with Claims(hashes=hashes | ({"sha256": file.sha256} if has_sha256 else {})) as index:
            index.add("lamp", file)
            printed = resolve(f"lamp -i {index.url} {more}", code=code, command=command)
        if code:
            assert f"{algorithm} is" in printed.err
            assert not [*tmp_path.glob("log"), *tmp_path.glob("files/*")]


def test_offline_an_index_that_was_never_asked_may_have_the_project(resolve: Resolve) -> None:
    resolve.index.add("lamp", NEW)
    resolve("lamp")
    with FixtureIndex() as company:
        company.add("desk")
        both = f"lamp --extra-index-url {company.url}"
        assert "offline" in resolve(f"{both} --offline", code=1).err
        resolve(both)
        assert resolve(f"{both} --offline --no-header").pins == {"lamp": "2.0"}


@pytest.mark.process
def test_offline_a_node_tells_an_unknown_project_from_a_missing_one(resolve: Resolve) -> None:
    resolve.index.add("lamp", NEW)
    home = Path(os.environ["DPIP_HOME"])
    with FixtureIndex() as company, node(home, "--index-url", resolve.index.url):
        company.add("bulb", wheel("bulb", "1.0"))
        resolve("lamp")
        company_first = f"lamp --extra-index-url {company.url}"
        assert "offline" in resolve(f"{company_first} --offline", code=1).err
        upstream_first = f"bulb -i {company.url} --extra-index-url {resolve.index.url}"
        for arguments in (company_first, upstream_first):
            assert resolve(arguments).pins == resolve(f"{arguments} --offline").pins


def test_a_node_that_was_started_offline_lets_no_namesake_in(resolve: Resolve) -> None:
    resolve.index.add("lamp", NEW)
    home = Path(os.environ["DPIP_HOME"])
    with node(home, "--index-url", resolve.index.url):
        resolve("lamp")
    with FixtureIndex() as company, node(home, "--index-url", resolve.index.url, "--offline"):
        company.add("lamp", wheel("lamp", "1.0"))
        assert "offline" in resolve(f"lamp --extra-index-url {company.url}", code=1).err


def test_offline_an_index_that_has_no_chosen_file_is_passed_over(resolve: Resolve) -> None:
    resolve.index.add("lamp", NEW)
    home = Path(os.environ["DPIP_HOME"])
    with FixtureIndex() as company, node(home, "--index-url", resolve.index.url) as running:
        company.add("lamp", wheel("lamp", "1.0"))
        best_match = f"--extra-index-url {company.url} --index-strategy unsafe-best-match"
        for options in (best_match, f"--extra-index-url {running.url}/private/"):
            assert resolve(f"lamp {options}").pins == resolve(f"lamp {options} --offline").pins


def test_a_download_never_deletes_the_file_that_it_copies(resolve: Resolve) -> None:
    resolve.add_to_folder("wheels", replace(NEW, content=b"no zip file"))
    resolve.add_to_folder("wheels", sdist("lamp", "2.0"))
    resolve("lamp --no-index -f wheels --download wheels", code=1)
    assert Path("wheels", NEW.filename).exists()


@pytest.mark.process
@pytest.mark.parametrize("option", ["--no-cache-dir", "--no-compile"], ids=["alone", "with a node"])
@pytest.mark.parametrize("is_source", [False, True])
def test_an_install_checks_a_rare_algorithm(machine: Machine, option: str, is_source: bool) -> None:
    with Claims(hashes={"blake2b": "0" * 128}) as index:
        index.add("lamp", built_sdist(NEW, machine.project / "log") if is_source else NEW)
        machine.dpip("install", option, "--retries=0", "-i", index.url, "lamp", code=1)
    assert not (machine.project / "log").exists()
