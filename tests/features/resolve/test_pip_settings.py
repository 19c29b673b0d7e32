"""pip's settings count in a resolve as they do in an install."""

from __future__ import annotations

import re
import subprocess
import venv
from dataclasses import replace
from pathlib import Path

import pytest
from pip._internal.commands import create_command
from tests.features.resolve.resolving import Resolve, built_sdist
from tests.lib.fixture_index import FixtureIndex
from tests.lib.programs import ROOT
from tests.lib.wheels import sdist, wheel

from dpip.base.pip.options import EFFECTS, PipSetting
from dpip.base.system.places import PIP_FILE

LATE = "2026-06-01T00:00:00Z"
BEFORE = "uploaded-prior-to = 2026-03-01T00:00:00Z"


@pytest.fixture
def index(resolve: Resolve, monkeypatch: pytest.MonkeyPatch) -> FixtureIndex:
    monkeypatch.setenv("PIP_CONFIG_FILE", "pip.conf")
    resolve.index.add(
        "lamp",
        wheel("lamp", "1.0"),
        replace(wheel("lamp", "2.0"), upload_time=LATE),
        replace(sdist("lamp", "3.0"), upload_time=LATE),
        wheel("lamp", "4.0b1"),
        wheel("lamp", "5.0", requires_python=">=4"),
    )
    resolve.add_to_folder("wheels", wheel("lamp", "1.5"))
    Path("c.txt").write_text("lamp<2")
    return resolve.index


def configure(settings: str) -> None:
    Path("pip.conf").write_text(f"[global]\n{settings}\n")


def test_the_table_has_each_option_of_the_real_pip() -> None:
    # The help would not do: it hides some options and most aliases.
    options = create_command("install").parser.option_list_all
    keys = re.findall(r"--([\w-]+)", " ".join(map(str, options)))
    assert "only-binary" in keys
    assert [key for key in keys if PipSetting(key, "1").effect is None] == []


def test_the_reference_has_the_same_table() -> None:
    text = (ROOT / "docs/reference/tool-settings.md").read_text("utf-8")
    rows = re.findall(r"(?m)^\| (obeyed|error|warning|no effect) \| (.*) \|$", text)
    assert {key: effect for effect, row in rows for key in re.findall("`(.*?)`", row)} == EFFECTS


@pytest.mark.process
@pytest.mark.usefixtures("index")
@pytest.mark.parametrize(
    ("settings", "options", "version"),
    [
        ("only-binary = :all:", "", "2.0"),
        ("only-binary = :all:", "--only-binary :none:", "3.0"),
        ("only-binary = lamp\n[install]\nonly-binary = desk", "", "2.0"),
        ("[download]\nonly-binary = lamp", "", "3.0"),
        ("", "--only-binary :all: --no-binary lamp", "3.0"),
        ("prefer-binary = yes", "", "2.0"),
        ("pre = yes", "", "4.0b1"),
        ("pre = yes\n[install]\npre = no", "", "3.0"),
        ("all-releases = :all:", "--only-final lamp", "3.0"),
        ("ignore-requires-python = on", "", "5.0"),
        ("constraint = c.txt", "", "1.0"),
        (BEFORE, "", "1.0"),
        (BEFORE, "--uploaded-prior-to P0D", "3.0"),
        (f"{BEFORE}\nfind-links = wheels", "", "1.5"),
    ],
)
def test_settings_choose_files_but_stay_out_of_the_output(
    resolve: Resolve, settings: str, options: str, version: str
) -> None:
    configure(settings)
    assert resolve(f"lamp {options}") == (f"lamp=={version}\n", "")


@pytest.mark.process
@pytest.mark.parametrize("is_url", [False, True])
def test_no_index_is_asked_if_pip_asks_none(
    resolve: Resolve, index: FixtureIndex, is_url: bool
) -> None:
    url = Path("wheels").absolute().as_uri().replace("file:///", "file:/")
    configure(f"no-index = true\nfind-links = {url if is_url else 'wheels'}")
    assert resolve(f"lamp -i {index.url}").out == "lamp==1.5\n"
    assert not index.requests


@pytest.mark.process
def test_only_the_index_of_a_file_replaces_the_extra_ones(
    resolve: Resolve, index: FixtureIndex
) -> None:
    with FixtureIndex() as company:
        company.add("lamp", wheel("lamp", "7.0"))
        configure(f"extra-index-url = {company.url}")
        assert resolve(f"lamp -i {index.url}").out == "lamp==7.0\n"
        Path("r.in").write_text(f"-i {index.url}\nlamp")
        assert resolve("-r r.in").pins == {"lamp": "3.0"}


@pytest.mark.process
@pytest.mark.usefixtures("index")
@pytest.mark.parametrize(
    ("of_pip", "of_project"),
    [
        (BEFORE, 'exclude-newer = "2026-07-01"'),
        (BEFORE, "exclude-newer = false"),
        ("only-binary = :all:", 'no-binary-package = ["lamp"]'),
        ("pre = yes", 'prerelease = "disallow"'),
    ],
)
def test_a_project_comes_before_pip(resolve: Resolve, of_pip: str, of_project: str) -> None:
    configure(of_pip)
    project = '[project]\nname = "app"\nversion = "1"\ndependencies = ["lamp"]\n'
    Path("pyproject.toml").write_text(f"{project}[tool.uv]\n{of_project}")
    assert resolve("-r pyproject.toml").pins == {"lamp": "3.0"}


@pytest.mark.process
def test_a_remembered_result_ends_with_a_changed_setting(
    resolve: Resolve, index: FixtureIndex, monkeypatch: pytest.MonkeyPatch
) -> None:
    index.switches.max_age = 600
    assert resolve("lamp").pins == {"lamp": "3.0"}
    assert list(Path("cache/commands").iterdir())
    configure("constraint = c.txt")
    assert resolve("lamp").pins == {"lamp": "1.0"}
    Path("c.txt").write_text("lamp<4")
    assert resolve("lamp").pins == {"lamp": "3.0"}
    monkeypatch.setenv("PIP_ONLY_BINARY", "lamp")
    assert resolve("lamp").pins == {"lamp": "2.0"}


@pytest.mark.process
@pytest.mark.parametrize(
    ("settings", "version"),
    [("only-binary = lamp", "2.0"), (BEFORE, "1.0"), ("build-constraint = c.txt", "1.0")],
)
def test_settings_hold_for_the_requirements_of_builds(
    resolve: Resolve, index: FixtureIndex, tmp_path: Path, settings: str, version: str
) -> None:
    configure(settings)
    index.add("desk", built_sdist(wheel("desk", "1.0"), tmp_path / "builds", ["lamp"]))
    assert resolve("desk").pins == {"desk": "1.0"}
    assert index.count("/packages/lamp") == index.count(f"/packages/lamp-{version}") > 0


@pytest.mark.process
@pytest.mark.usefixtures("index")
@pytest.mark.parametrize(
    ("settings", "code", "message"),
    [
        ("require-hashes = yes", 0, "warning: pip's setting require-hashes is ignored"),
        ("find-links = gone", 0, "names gone, which does not exist"),
        ("no-index = perhaps", 2, "pip's setting no-index: 'perhaps' is neither yes nor no"),
        ("constraint = gone.txt", 2, "pip's setting constraint: cannot read gone.txt"),
        ("only-binary", 2, "cannot read pip's settings in pip.conf"),
    ],
)
def test_no_setting_is_passed_over_in_silence(
    resolve: Resolve, settings: str, code: int, message: str
) -> None:
    configure(settings)
    assert message in resolve("lamp", code=code).err


@pytest.mark.process
@pytest.mark.parametrize(
    ("settings", "options"),
    [
        ("no-deps = yes", "--no-deps"),
        ("requirement = c.txt", "--requirement c.txt"),
        ("python-version = 3.9", "--python-version 3.9"),
        ("platform = win_amd64", "--platform win_amd64"),
    ],
)
def test_a_setting_that_is_not_obeyed_stops_the_command(
    resolve: Resolve, index: FixtureIndex, settings: str, options: str
) -> None:
    configure(settings)
    assert f"(add `{options}`)" in resolve("lamp", code=2).err
    assert not index.requests
    assert resolve(f"lamp {options}").pins
    assert resolve("lamp --no-config").pins == {"lamp": "3.0"}


@pytest.mark.process
@pytest.mark.usefixtures("index")
def test_an_option_that_only_pip_knows_gives_a_warning(
    resolve: Resolve, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delitem(EFFECTS, "retries")
    configure("retries = 2\nformat = columns")
    assert resolve("lamp").err == "warning: pip's setting retries is ignored\n"


@pytest.mark.process
def test_pack_obeys_them_too(resolve: Resolve, index: FixtureIndex) -> None:
    configure(BEFORE)
    resolve("lamp -m lamp:__version__ --python-version 3.12 -o a.pyz", command="pack")
    assert index.count("/packages/lamp") == index.count("/packages/lamp-1.0") > 0


@pytest.mark.process
def test_the_file_of_an_environment_that_is_not_active(
    resolve: Resolve, index: FixtureIndex, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("VIRTUAL_ENV", "CONDA_PREFIX"):
        monkeypatch.delenv(name, raising=False)
    venv.create(".venv")
    index.switches.max_age = 600
    assert resolve("lamp").pins == {"lamp": "3.0"}
    path = Path(".venv", PIP_FILE)
    path.write_text(f"[global]\nonly-binary = :all:\nindex-url = {index.url}")
    assert resolve("lamp").pins == {"lamp": "2.0"}
    with monkeypatch.context() as patch:
        patch.delenv("PIP_INDEX_URL")
        assert resolve("lamp").pins == {"lamp": "2.0"}
    subprocess.run(["git", "init", "-q"], check=True)
    subprocess.run(["git", "add", "-f", path], check=True)
    assert resolve("lamp --no-cache").pins == {"lamp": "3.0"}
