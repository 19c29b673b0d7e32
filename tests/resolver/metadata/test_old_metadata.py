"""Metadata that was published before tools checked it."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.lib import programs
from tests.lib.fixture_index import FixtureIndex
from tests.lib.wheels import wheel
from tests.resolver.indexes import LINUX

from dpip.__main__ import main
from dpip.resolver.errors import BadMetadata
from dpip.resolver.metadata import records
from dpip.resolver.metadata.core_metadata import CoreMetadata

REPAIRED = {
    "lib (>=5.1.*)": "lib>=5.1",
    "lib (<6.*,>5.*)": "lib<6,>5",
    "lib (>=5.0<6)": "lib>=5.0,<6",
    "lib >=5.0, <6',": "lib>=5.0,<6",
    "'lib' >=5.0\"": "lib>=5.0",
    "lib (!=~5.0,>=4)": "lib!=5.0.*,>=4",
    "lib (!=5.0*)": "lib!=5.0.*",
    "lib (>dev)": "lib>0.dev0",
    "lib[x] (>=5.0a1.0) ; python_version > '3'": "lib[x]>=5.0a1 ; python_version > '3'",
}
HOPELESS = ["lib (>=5.1.x)", "lib ~=5.*", "lib 5.1", "lib (^5.1)", "lib>=5 ; python_version > 3"]


def read(line: str) -> tuple[str, tuple[str, ...]]:
    found = records.from_metadata(CoreMetadata("2.1", "old", "1", (line,)), "old-1.whl")
    return str(found.requires[0]), found.repaired


@pytest.mark.parametrize(("line", "meaning"), REPAIRED.items())
def test_common_errors_are_repaired(line: str, meaning: str) -> None:
    assert read(line) == (meaning, (f"{line!r}, read as {meaning!r}",))


@pytest.mark.parametrize("line", ["lib>=1,", "lib (>=1,)", "lib", "lib==1.*"])
def test_valid_requirements_are_not_called_repaired(line: str) -> None:
    assert read(line)[1] == ()


@pytest.mark.parametrize("line", HOPELESS)
def test_other_errors_name_the_file_and_the_line(line: str) -> None:
    with pytest.raises(BadMetadata) as caught:
        read(line)
    assert "old-1.whl" in caught.value.message
    assert repr(line) in caught.value.message


@pytest.mark.parametrize(("python", "fits"), [(">=3.12.*", True), (">=3.13.*", False), ("3", True)])
def test_requires_python_is_repaired(python: str, *, fits: bool) -> None:
    assert LINUX.admits_python(python) is fits


@pytest.fixture
def index(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[FixtureIndex]:
    monkeypatch.setenv("DPIP_CACHE_DIR", str(tmp_path / "cache"))
    with FixtureIndex() as index:
        index.add("lib", *(wheel("lib", version) for version in ("4.0", "5.0", "5.1", "6.0")))
        for number, line in enumerate((*REPAIRED, *HOPELESS)):
            index.add(f"old{number}", wheel(f"old{number}", "1.0", requires=[line]))
        yield index


def test_malformed_requirement_does_not_discredit_metadata_files(
    index: FixtureIndex, capsys: pytest.CaptureFixture[str]
) -> None:
    argv = ["resolve", "--index-url", index.url]
    assert main([*argv, "old0"]) == 1
    assert "'lib (>=5.1.*)'" in capsys.readouterr().err
    assert main([*argv, f"old{len(REPAIRED)}"]) == 1
    said = capsys.readouterr().err
    assert f"old{len(REPAIRED)}-1.0-py3-none-any.whl" in said
    assert "'lib (>=5.1.x)'" in said
    assert main([*argv, "lib"]) == 0
    assert all(not seen.path.endswith(".whl") for seen in index.requests)


@pytest.mark.parametrize("options", [(), ("--universal",)])
def test_such_a_release_is_skipped_unless_the_output_pins_it(
    index: FixtureIndex,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    options: tuple[str, ...],
) -> None:
    index.add("lamp", wheel("lamp", "1.0"), wheel("lamp", "2.0", requires=["lib (>=5.1.*)"]))
    out = tmp_path / "pins.txt"
    argv = ["resolve", "--index-url", index.url, "-o", str(out), *options, "lamp"]
    assert main(argv) == 0
    assert pins(out.read_text()) == ["lamp==1.0"]
    assert "lamp 2.0 was skipped" in capsys.readouterr().err
    out.write_text(out.read_text().replace("lamp==1.0", "lamp==2.0"))
    assert main(argv) == 0
    assert pins(out.read_text()) == ["lamp==2.0", "lib==6.0"]
    warning = "lamp 2.0 has an invalid requirement, so pip and uv reject it: 'lib (>=5.1.*)'"
    assert warning in capsys.readouterr().err
    assert main([*argv, "--upgrade-package", "lamp"]) == 0
    assert pins(out.read_text()) == ["lamp==1.0"]


@pytest.mark.full
@pytest.mark.process
def test_the_same_lines_are_read_as_by_an_older_uv(index: FixtureIndex, tmp_path: Path) -> None:
    """uv 0.14 no longer repairs them, and dpip only for a pin that it keeps."""
    uv = str(programs.require("old-uv", "old-uv/bin/uv"))
    compile_ = [uv, "pip", "compile", "-q", "--no-config", "--no-header", "--no-annotate"]
    compile_ += ["--no-cache", "--python", sys.executable, "--index-url", index.url, "-"]
    for number, line in enumerate((*REPAIRED, *HOPELESS)):
        theirs = subprocess.run(
            compile_, input=f"old{number}", capture_output=True, text=True, check=False
        )
        out = tmp_path / f"{number}.txt"
        out.write_text(f"old{number}==1.0\n")
        argv = ["resolve", "-q", "--no-annotate", "--index-url", index.url, "-o", str(out)]
        assert main([*argv, f"old{number}"]) == (0 if theirs.returncode == 0 else 1), line
        if theirs.returncode == 0:
            assert pins(out.read_text()) == pins(theirs.stdout), line


def pins(text: str) -> list[str]:
    return [line.split()[0] for line in text.splitlines() if "==" in line]
