"""`dpip resolve` merges the settings of a project as `uv pip compile` does."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.features.install.sides import Sides
from tests.features.resolve.resolving import Printed, Resolve
from tests.features.resolve.uv_oracle import SAME, STORED, try_forks, try_seed
from tests.lib.fixture_index import FixtureIndex
from tests.lib.wheels import sdist, wheel

from dpip.base.pip.indexes import public_index_url

pytestmark = pytest.mark.process

PROJECT = '[project]\nname = "{}"\nversion = "1"\ndependencies = ["lamp"]\n[tool.uv]\n'
SOURCE = "index = [{name = 'a', url = OWN, explicit = true}]; sources.lamp.index = 'a'"


@pytest.fixture(scope="module")
def pip(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sides]:
    with Sides(tmp_path_factory.mktemp("pip"), "pip") as sides:
        yield sides


@pytest.mark.parametrize("seed", [1, 287, 448, 950])
def test_random_projects(seed: int, pip: Sides, tmp_path: Path) -> None:
    """These have mixed spellings, both tables, variables and builds. `make oracle-uv` has more."""
    (resolved, *others), differences = try_seed(seed, tmp_path.resolve(), pip)
    # dpip may have stopped at a variable, and then agrees with uv without it.
    assert (resolved.partition(",")[0], others, differences) == (SAME, [STORED], [])


@pytest.mark.full
@pytest.mark.parametrize("seed", [8, 20, 41, 62, 71, 89, 111])
def test_random_projects_that_split(seed: int, tmp_path: Path) -> None:
    """These depend on the order of parts, on `environments` and on the Python of a wheel."""
    _, differences = try_forks(seed, tmp_path.resolve())
    assert not differences, differences[0]


@pytest.fixture
def company(resolve: Resolve) -> Iterator[FixtureIndex]:
    """Its `lamp` is 0.5. The public one is 2.0, or 1.0 as a source archive, or 3.0b1."""
    resolve.index.add("lamp", sdist("lamp", "1.0"), wheel("lamp", "2.0"), wheel("lamp", "3.0b1"))
    with FixtureIndex() as index:
        index.add("lamp", wheel("lamp", "0.5"))
        yield index


def resolved(resolve: Resolve, company: FixtureIndex, settings: str, code: int = 0) -> Printed:
    text = settings.replace("OWN", repr(company.url)).replace("PUBLIC", repr(resolve.index.url))
    Path("pyproject.toml").write_text(PROJECT.format("app") + text.replace("; ", "\n"))
    return resolve("pyproject.toml", code=code)


@pytest.mark.parametrize(
    ("settings", "version"),
    [
        ("extra-index-url = [PUBLIC]; index = [{url = OWN}]", "0.5"),
        ("index-url = PUBLIC; index = [{url = OWN, default = true}]", "0.5"),
        ("extra-index-url = [PUBLIC]; pip.extra-index-url = [OWN]", "0.5"),
        ("index = [{name = 'a', url = OWN, explicit = true}, {name = 'a', url = OWN}]", "2.0"),
        ("no-binary-package = ['Lamp']; no-build = true", "1.0"),
        ("no-build = true; no-binary-package = ['lamp']", "1.0"),
        ("no-binary = false; no-binary-package = ['lamp']", "2.0"),
        ("no-binary = true; pip.no-binary = [':none:']", "1.0"),
        ("prerelease = 'allow'; pip.prerelease = 'if-necessary'", "2.0"),
        ("prerelease = 'disallow'; pip.prerelease = 'allow'", "3.0b1"),
    ],
)
def test_spellings_and_tables_are_merged(
    resolve: Resolve, company: FixtureIndex, settings: str, version: str
) -> None:
    printed = resolved(resolve, company, settings)
    assert (printed.pins, printed.err) == ({"lamp": version}, "")


@pytest.mark.parametrize(
    ("settings", "warning"),
    [
        ("no-binary-package = ['lamp']; pip.only-binary = ['lamp']", "only-binary is ignored"),
        ("prerelease = 'allow'; prerelease-package.lamp = 'if-necessary'", "lamp is ignored"),
        (f"{SOURCE}; override-dependencies = ['lamp>0']", "lamp still comes from its source"),
    ],
)
def test_what_dpip_cannot_follow_is_named(
    resolve: Resolve, company: FixtureIndex, settings: str, warning: str
) -> None:
    code = 2 if warning.endswith("is ignored") else 0
    assert warning in resolved(resolve, company, settings, code).err


@pytest.mark.parametrize(
    ("settings", "variable"),
    [
        ("prerelease = 'allow'", "UV_PRERELEASE=if-necessary"),
        ("index-url = OWN", "UV_INDEX_URL=PUBLIC"),
    ],
)
def test_a_variable_replaces_a_setting_of_the_project(
    resolve: Resolve, company: FixtureIndex, settings: str, variable: str
) -> None:
    with pytest.MonkeyPatch.context() as patch:
        # uv would ask the public index, for which the fixture stands in.
        patch.setenv(*variable.replace("PUBLIC", public_index_url()).split("="))
        printed = resolved(resolve, company, settings)
    assert printed.pins == {"lamp": "2.0"}
    assert "--index-url" not in printed.out


@pytest.mark.parametrize(
    ("settings", "of_user", "version"),
    [
        ("pip.no-binary = [':all:']", "pip.no-binary = [':none:']", "2.0"),
        ("resolution = 'highest'", "pip.resolution = 'lowest'", "1.0"),
        ("", "index-url = OWN", "0.5"),
        ("index-url = PUBLIC", "index-url = OWN", "2.0"),
    ],
)
def test_the_users_file_is_merged(
    resolve: Resolve, company: FixtureIndex, settings: str, of_user: str, version: str
) -> None:
    Path("uv").mkdir()
    Path("uv/uv.toml").write_text(of_user.replace("OWN", repr(company.url)))
    with pytest.MonkeyPatch.context() as patch:
        for name in ("XDG_CONFIG_HOME", "APPDATA"):
            patch.setenv(name, str(Path.cwd()))
        assert resolved(resolve, company, settings).pins == {"lamp": version}


def test_an_empty_uv_toml_hides_the_table_of_uv(resolve: Resolve, company: FixtureIndex) -> None:
    Path("uv.toml").touch()
    printed = resolved(resolve, company, "index-url = OWN; constraint-dependencies = ['lamp<2']")
    assert printed.pins == {"lamp": "2.0"}
    assert "tool.uv.constraint-dependencies is ignored" in printed.err


def test_a_member_inside_a_member_is_its_own_root(resolve: Resolve, company: FixtureIndex) -> None:
    Path("a/b").mkdir(parents=True)
    Path("pyproject.toml").write_text(PROJECT.format("top") + "workspace.members = ['a', 'a/b']")
    for name in ("a", "a/b"):
        Path(name, "pyproject.toml").write_text(
            f"{PROJECT}index-url = '{company.url}'".format(name[-1])
        )
    assert resolve("a/pyproject.toml").pins == {"lamp": "2.0"}
    assert resolve("a/b/pyproject.toml").pins == {"lamp": "0.5"}
