"""dpip reads metadata, markers and requirements as pip's libraries do, or refuses them."""

from __future__ import annotations

import email
import importlib.metadata
from pathlib import Path

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st
from packaging.markers import Marker
from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet
from packaging.utils import canonicalize_name
from tests.lib.wheels import wheel
from tests.resolver.markers.sample_environment import ENVIRONMENT

from dpip.projects.files import ProjectFiles
from dpip.projects.setuptools_files import read_setuptools
from dpip.projects.workspace import ProjectFolder
from dpip.resolver.errors import BadMetadata
from dpip.resolver.formats import read_locks, requirement
from dpip.resolver.formats.earlier_lock import read as read_earlier_lock
from dpip.resolver.formats.lock_parser import BadLockFile
from dpip.resolver.markers import algebra, parser
from dpip.resolver.markers.environment import target
from dpip.resolver.metadata import core_metadata, records, sdist
from dpip.resolver.search.pip_candidates import PipMayDiffer, applies
from dpip.simple.archive_metadata import DistributionInvalid, parse_metadata, read_distribution

MANY = settings(max_examples=200, deadline=None)
BREAKS = ["\n", "\r", "\r\n", "\v", "\f", "\x1c", "\x1d", "\x1e", "\x85", "\u2028", "\u2029"]
HOSTILE = [*BREAKS, *" \t\0\xa0'\"\\#;,()[]@-*\u0661\u212a", "\\x78", " -i ", "${A}"]
HEAD = "Metadata-Version: 2.1\nName: lamp\nVersion: 1.0\n"
ENVIRONMENTS = [
    ENVIRONMENT,
    ENVIRONMENT | {"os_name": "nt", "sys_platform": "win32", "platform_system": "Windows"},
    ENVIRONMENT | {"python_version": "3.9", "python_full_version": "3.9.0"},
]


def joined(*parts: st.SearchStrategy[str] | list[str]) -> st.SearchStrategy[str]:
    """Return texts that have one choice from each part."""
    chosen = (st.sampled_from(each) if isinstance(each, list) else each for each in parts)
    return st.tuples(*chosen).map("".join)


@st.composite
def damaged(draw: st.DrawFn, ordinary: st.SearchStrategy[str]) -> str:
    """Return an ordinary text with up to two hostile insertions."""
    text = draw(ordinary)
    for insertion in draw(st.lists(st.sampled_from(HOSTILE), max_size=2)):
        place = draw(st.integers(0, len(text)))
        text = text[:place] + insertion + text[place:]
    return text


HEADER_LINES = joined(
    [
        *("Requires-Dist: a", "requires-dist:b >=1", "Requires-Dist : c", "Provides-Extra: d"),
        *("Requires-Python: >=3", "Name: other", "Dynamic: e", "Author: f", "Requires-Dist:"),
        *(" g", "\th", " ", "no header", "From here", "From: i", ": j", "", "N\xe4me: k"),
    ],
    st.sampled_from(["\n", "\r\n"]) | st.sampled_from(BREAKS),
)
OPERATORS = ["==", "!=", "<", "<=", ">", ">=", "~=", "===", " in ", " not in "]
VARIABLES = ["os_name", "sys.platform", "python_version", "python_full_version", "extra"]
STRINGS = st.sampled_from(
    [
        *("'posix'", '"nt"', "'linux win32'", "''", "'3'", "'3.9'", '"3.12"', "'3.12.4'", "'3.*'"),
        *("'3.9, 3.11'", "'13.12'", "'3.90'", "'=3.9'", "'Big_Lamp'", "'#1 SMP: x'"),
    ]
)
COMPARISONS = joined(VARIABLES, OPERATORS, STRINGS) | joined(STRINGS, OPERATORS, VARIABLES)
MARKERS = st.recursive(
    COMPARISONS,
    lambda each: joined(each, [" and ", " or "], each) | joined(["("], each, [")"]),
    max_leaves=3,
)
REQUIREMENTS = joined(
    ["lamp", "Desk_Lamp.2"],
    ["", "[a]", " [a, B_c] ", "[]"],
    ["", ">=10", " >= 1.0, != 1.5.*", "(<2)", "==1,", "===odd", " @ https://h.example/a;b.whl "],
    st.sampled_from(["", ";"]) | joined([";", " ; "], MARKERS),
)


@MANY
@given(damaged(st.lists(HEADER_LINES, max_size=8).map("".join)))
@example("Author: A. Person\u2028Requires-Dist: hidden\n")
@example("no header\nRequires-Dist: hidden\n")
@example("Requires-Dist : hidden\n")
@example("From here\n g\n: j\nRequires-Dist: seen\n")
def test_metadata_has_the_fields_that_the_email_parser_finds(text: str) -> None:
    data = (HEAD + text).encode()
    message = email.message_from_string(HEAD + text)

    def values(name: str) -> tuple[str, ...]:
        found = message.get_all(name, [])
        return tuple(each.replace("\r\n", "\n").replace("\r", "\n").strip() for each in found)

    ours = core_metadata.parse(data, "lamp")
    assert ours.name == values("Name")[0]
    assert ours.requires_dist == values("Requires-Dist")
    assert ours.provides_extra == values("Provides-Extra")
    assert (ours.requires_python or "") == (*values("Requires-Python"), "")[0]
    # The reader for uploads and web pages.
    assert parse_metadata(data).get("requires_dist") == message.get_all("Requires-Dist")


@MANY
@given(st.lists(damaged(REQUIREMENTS), max_size=3), damaged(st.just("lamp")))
@example(["a\nRequires-Dist: hidden"], "lamp\rRequires-Dist: hidden")
def test_written_metadata_has_no_other_fields(lines: list[str], name: str) -> None:
    metadata = core_metadata.CoreMetadata("2.2", name, "1.0", tuple(lines))
    message = email.message_from_string(core_metadata.render(metadata).decode())
    assert message.keys() == ["Metadata-Version", "Name", "Version"] + ["Requires-Dist"] * len(
        lines
    )
    read = message.get_all("Requires-Dist", [])
    assert [each.split() for each in read] == [each.split() for each in lines]


@pytest.mark.parametrize(
    "extras",
    [{'x" or os_name != "y': ["hidden"]}, {"x": ["hidden; os_name != 'y') or (os_name == 'y'"]}],
)
def test_a_project_cannot_cancel_the_condition_of_an_extra(extras: dict[str, list[str]]) -> None:
    project = {"name": "lamp", "version": "1.0", "optional-dependencies": extras}
    assert sdist.static_project({"project": project}, None) is None


@pytest.mark.parametrize(
    "field", [{"dynamic": 1}, {"dependencies": "oil"}, {"optional-dependencies": ["red"]}]
)
def test_a_project_with_a_value_of_the_wrong_type_is_left_to_its_backend(
    field: dict[str, object],
) -> None:
    project = {"name": "lamp", "version": "1.0", **field}
    assert sdist.static_project({"project": project}, None) is None


def test_requires_txt_is_read_as_importlib_reads_it(tmp_path: Path) -> None:
    text = "a\n\n[red]\nb>=1\fc\n[:os_name=='nt']\nd\n[big:os_name=='nt']\ne @ file:///e\n[f\n"
    (tmp_path / "PKG-INFO").write_text(HEAD)
    (tmp_path / "requires.txt").write_text(text)
    ours, extras = core_metadata.parse_requires_txt(text)
    theirs = importlib.metadata.PathDistribution(tmp_path).requires or []
    assert [x.replace(" ;", ";") for x in ours] == [x.replace(" ;", ";") for x in theirs]
    assert extras == ["red", "big"]


@pytest.mark.parametrize("name", ["-i http://evil.example #", "../lamp", "a b", "\u212aiwi"])
def test_an_invalid_name_in_metadata_is_refused(name: str) -> None:
    with pytest.raises(BadMetadata, match="is not a valid project name"):
        records.from_text(HEAD.replace("lamp", name).encode(), "x.tar.gz")


@pytest.mark.parametrize("line", ["bulb >=1\n ,<2", "bulb;", "bulb;os_name==\n 'nt'", "bulb>=1 0"])
def test_a_requirement_that_pip_rejects_counts_as_repaired(line: str) -> None:
    with pytest.raises(ValueError, match="Expected"):
        Requirement(line)
    assert records.from_text(f"{HEAD}Requires-Dist: {line}\n".encode(), "lamp").repaired


@MANY
@given(damaged(MARKERS))
@example("""os_name == "x' or os_name != 'y\"""")
@example("os_name != 'posi\\x78'")
@example("os_name 'in' 'posix'")
@example("os_name\f== 'posix'")
@example("'3.*' == python_version")
@example("os_name > 'nt'")
@example("'3' in python_version")
@example("python_version not in '13.12'")
def test_a_marker_means_what_it_means_to_packaging(text: str) -> None:
    try:
        ours = parser.parse(text)
    except parser.InvalidMarker:
        return
    theirs = Marker(text)
    if not parser.is_same_in_all_pips(ours):
        return
    written = algebra.text(algebra.from_text(text))
    for environment in ENVIRONMENTS:
        for extra in ("", "big-lamp"):
            expected = theirs.evaluate(environment | {"extra": extra})
            assert parser.evaluate(ours, environment, extra) == expected
            # As a universal lock file has it.
            assert (not written or Marker(written).evaluate(environment | {"extra": extra})) == (
                expected
            )


@given(joined(VARIABLES, OPERATORS, STRINGS))
@example("platform_version == '#1 SMP Debian 6.1.0-13 (2023-09-29)'")
@example("'Kernel Version 23.1.0: root:xnu-10002~9/RELEASE_ARM64' in platform_version")
@example("'3.8' <= python_version")
def test_ordinary_markers_are_accepted(text: str) -> None:
    assert requirement.parse(f"lamp >=1 ; {text}").marker == text


@pytest.mark.parametrize(
    "marker", ["os_name > 'nt'", "python_version > 'a'", "'a' not in extras", "os_name === 'a'"]
)
def test_a_marker_that_pips_disagree_about_is_left_to_pip(marker: str) -> None:
    with pytest.raises(PipMayDiffer, match="disagree about the marker"):
        applies(requirement.parse(f"lamp; {marker}"), ENVIRONMENT, ())


@MANY
@given(damaged(REQUIREMENTS))
@example("lamp>=1 0")
@example("lamp>=\u0661")
@example("lamp\u2028>=1")
@example("lamp;")
def test_a_requirement_means_what_it_means_to_packaging(text: str) -> None:
    try:
        ours = requirement.parse(text)
    except requirement.InvalidRequirement:
        return
    # pip strips the text too. What dpip writes must mean the same again.
    for theirs in (Requirement(text.strip()), Requirement(str(ours))):
        assert ours.name == canonicalize_name(theirs.name)
        assert set(ours.extras) == set(map(canonicalize_name, theirs.extras))
        assert SpecifierSet(ours.specifier) == theirs.specifier
        assert ours.url == (theirs.url or "")
        assert (Marker(ours.marker) if ours.marker else None) == theirs.marker


def test_an_invalid_string_in_the_marker_of_a_lock_file_is_an_error() -> None:
    text = """
        lock-version = "1.0"
        [[packages]]
        name = "hidden"
        version = "1.0"
        marker = '''os_name == "x' or os_name != 'y"'''
    """
    with pytest.raises(BadLockFile, match=r"pylock\.toml is invalid: the string .* has a quote"):
        read_locks.read("pylock.toml", text, target("3.12", "linux"))
    with pytest.raises(ValueError, match="has a quote"):
        read_earlier_lock(text, "pylock", {})


def test_an_invalid_string_in_the_marker_of_an_extra_is_an_error(tmp_path: Path) -> None:
    (tmp_path / "setup.py").write_text(
        "from setuptools import setup\n"
        """setup(name="lamp", extras_require={r":os_name != 'posi\\x78'": ["hidden"]})"""
    )
    with pytest.raises(requirement.InvalidRequirement, match=r"setup\.py: .* a backslash"):
        read_setuptools(ProjectFolder(tmp_path, ProjectFiles()))


def test_an_upload_has_only_the_spaces_that_pip_allows(tmp_path: Path) -> None:
    archive = wheel("lamp", "1.0", requires=["bulb\u2028>=1"])
    (path := tmp_path / archive.filename).write_bytes(archive.content)
    with pytest.raises(DistributionInvalid, match="invalid Requires-Dist"):
        read_distribution(path, archive.filename)


@pytest.mark.parametrize("marker", ["python_full_version >= '3.8'", "python_full_version < '3.9'"])
def test_a_python_that_was_built_from_a_branch(marker: str) -> None:
    environment = {"python_full_version": "3.13.1+"}
    assert parser.evaluate(parser.parse(marker), environment) == Marker(marker).evaluate(
        environment
    )
