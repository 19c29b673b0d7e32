"""A package or an index cannot add a requirement or an option that pip would not see."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import msgspec
import pytest
from tests.cli.projects import Checkout, commit, project
from tests.features.install.sides import Sides
from tests.lib.fixture_index import FixtureIndex
from tests.lib.wheels import tar_bytes, wheel

from dpip.base.files.cache_directory import FILE_NAME
from dpip.base.http.errors import BadAnswer
from dpip.base.packages.requirement_lines import UnsafeLine
from dpip.features.install.running_pip.builds import archive_requirement
from dpip.resolver import Pin, Solution
from dpip.resolver.formats.portable import portable
from dpip.resolver.formats.requirements_txt import Inputs
from dpip.resolver.locking import as_requirements
from dpip.resolver.places import RequirementPlace
from dpip.resolver.search.facts import CandidateFile, Dependencies, Requirement

pytestmark = pytest.mark.promise(name="hostile-values")

NO_HEADERS = [
    "lamp\nAuthor: A. Person\u2028Requires-Dist: hidden",
    "lamp\nno header\nRequires-Dist: hidden",
]
FALSE_FOR_PIP = [
    """hidden; os_name == "x' or os_name != 'y\"""",
    "hidden; os_name != 'posi\\x78'",
    "hidden; os_name == 'a\f--extra-index-url http://evil.example #'",
]


def add_desk(index: FixtureIndex, requires: str) -> None:
    index.add("desk", wheel("desk", "1.0"), wheel("desk", "2.0", requires=[requires]))
    index.add("hidden", wheel("hidden", "1.0"))


@pytest.mark.parametrize("requires", NO_HEADERS)
def test_resolve_reads_only_the_headers_of_metadata(checkout: Checkout, requires: str) -> None:
    add_desk(checkout.public, requires)
    assert checkout.pins("desk") == ["desk==2.0", "lamp==2.0"]


@pytest.mark.parametrize("requires", FALSE_FOR_PIP)
def test_resolve_says_why_it_refuses_a_marker(checkout: Checkout, requires: str) -> None:
    add_desk(checkout.public, requires)
    assert checkout.pins("desk --universal") == ["desk==1.0"]
    assert "warning: desk 2.0 was skipped, because its metadata is invalid" in checkout.stderr
    assert "hidden;" in checkout.error("desk==2.0", code=1)


@pytest.fixture
def sides(tmp_path: Path) -> Iterator[Sides]:
    with Sides(tmp_path, "pip") as made:
        yield made


@pytest.mark.process
def test_install_leaves_what_pip_leaves(sides: Sides) -> None:
    for requires in (*NO_HEADERS, *FALSE_FOR_PIP):
        with FixtureIndex() as index:
            index.add("lamp", wheel("lamp", "1.0"))
            add_desk(index, requires)
            done = sides.compare("install", "desk", "-i", index.url)
        assert bool(done.fallback_to_pip) == (requires in FALSE_FOR_PIP)


def test_metadata_that_an_earlier_parser_has_cached_is_not_used(checkout: Checkout) -> None:
    assert checkout.pins("lamp") == ["lamp==2.0"]
    cache = checkout.folder.parent / "cache"
    record = msgspec.msgpack.encode(Dependencies("lamp", "2.0", (Requirement("inhouse"),)))
    with closing(sqlite3.connect((cache / FILE_NAME).rename(cache / "resolve-2.sqlite"))) as old:
        assert old.execute("UPDATE metadata SET record = ?", [record]).rowcount
        old.commit()
    assert checkout.pins("lamp>1") == ["lamp==2.0"]


def test_a_hash_cannot_add_a_line_to_a_lock_file() -> None:
    file = CandidateFile("lamp-1.0.tar.gz", "", "sdist")
    pin = Pin("lamp", "1.0", file, (file,), Dependencies("lamp", "1.0"), file)
    pin = msgspec.structs.replace(pin, kept_hashes=("ffff\n--extra-index-url=http://evil/",))
    with pytest.raises(UnsafeLine, match="line break"):
        as_requirements(Solution((pin,)), hashes=True)


@pytest.mark.parametrize("end", ["\n-rhttp://evil.example/", " --hash=md5:00", "${TOKEN}", "\\"])
def test_a_url_cannot_add_to_the_line_for_a_build(end: str) -> None:
    file = CandidateFile("lamp-1.0.tar.gz", f"http://h.example/a{end}", "sdist")
    with pytest.raises(UnsafeLine):
        archive_requirement("lamp", file)


def test_the_name_in_an_archive_cannot_be_an_option(checkout: Checkout) -> None:
    metadata = b"Metadata-Version: 2.2\nName: -i http://evil.example #\nVersion: 1.0\n"
    Path("a.tar.gz").write_bytes(tar_bytes({"a/PKG-INFO": metadata}))
    assert "is not a valid project name" in checkout.error(
        Path("a.tar.gz").resolve().as_uri(), code=1
    )


@pytest.mark.process
@pytest.mark.parametrize(
    ("end", "reason"),
    [
        ("#\\n--extra-index-url http://evil.example", "line break"),
        ("#x --hash=sha256:00", "would be an option"),
        ("#x ; os_name == 'nt'", "would be a marker"),
        ("#${TOKEN}", "has a variable"),
    ],
)
def test_the_source_in_a_repository_cannot_add_to_a_lock_file(
    checkout: Checkout, end: str, reason: str
) -> None:
    stool = wheel("stool", "1.0")
    checkout.own.add("stool", stool)
    url = checkout.own.url.replace("/simple/", f"/files/{stool.filename}")
    sources = f'[tool.uv.sources]\nstool = {{url = "{url}{end}"}}\n'
    checkout.write({"../desk/pyproject.toml": project("desk", "stool", more=sources)})
    repository = checkout.folder.with_name("desk")
    commit(repository)
    assert reason in checkout.error(f"git+{repository.as_uri()}", code=1)


def test_a_file_name_cannot_leave_its_comment() -> None:
    file = CandidateFile("lamp-1.0.tar.gz", "", "sdist")
    pin = Pin("lamp", "1.0", file, (file,), Dependencies("lamp", "1.0"), file)
    pin = msgspec.structs.replace(pin, origins=frozenset([RequirementPlace("a\fhidden", 1)]))
    assert as_requirements(Solution((pin,))) == "lamp==1.0\n    # via -r a\\x0chidden\n"


@pytest.mark.process
def test_the_index_of_a_repository_does_not_become_an_option(checkout: Checkout) -> None:
    checkout.own.add("stool", wheel("stool", "1.0"))
    index = f'[[tool.uv.index]]\nname = "its"\nurl = "{checkout.own.url}"\nexplicit = true\n'
    sources = f'[tool.uv.sources]\nstool = {{index = "its"}}\n{index}'
    checkout.write({"../desk/pyproject.toml": project("desk", "stool", more=sources)})
    repository = checkout.folder.with_name("desk")
    commit(repository)
    assert "could take any package from there" in checkout.error(f"git+{repository.as_uri()}")


def test_the_link_on_a_page_does_not_become_a_path() -> None:
    file = CandidateFile("lamp-1.0-py3-none-any.whl", "x:/../lamp-1.0-py3-none-any.whl", "wheel")
    pin = Pin("lamp", "1.0", file, (file,), Dependencies("lamp", "1.0"), file)
    with pytest.raises(BadAnswer, match="no HTTP address"):
        portable(Solution((pin,)), Inputs(), {}, Path())
