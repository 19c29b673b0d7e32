"""The advice on how to leave a release, for each place in which a project can require it."""

from pathlib import Path

import pytest

from dpip.projects.upgrades import advice_to_upgrade

PROJECT = "[project]\nname = 'shop'\nversion = '1'\n"
UPGRADE = "run `dpip run -- uv sync --upgrade-package lamp`"


@pytest.fixture(autouse=True)
def _folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def advice(text: str, lock: str = "uv.lock") -> str:
    Path("pyproject.toml").write_text(PROJECT + text)
    return advice_to_upgrade(Path(lock), "lamp", "1.0").text


@pytest.mark.parametrize(
    ("text", "command"),
    [
        ("dependencies = ['lamp>=1.0']", "uv add 'lamp!=1.0'"),
        ("dependencies = ['lamp[red]<2,>=1']", "uv add 'lamp[red]<2,!=1.0'"),
        ("dependencies = ['lamp==1.0']", "uv add 'lamp!=1.0'"),
        ("dependencies = ['Lamp (>=1.0,<2.0)']", "poetry add 'lamp<2.0,!=1.0'"),
        ("dependencies = ['lamp>=0.9,<=1.0,!=1.1']", "uv sync --upgrade-package lamp"),
        ("optional-dependencies.web = ['lamp>=1.0.0']", "uv add --optional web 'lamp!=1.0'"),
        ("[dependency-groups]\ndev = ['lamp>=1.0']", "uv add --group dev 'lamp!=1.0'"),
        ("[tool.poetry.group.qa.dependencies]\nlamp = '1.0'", "poetry add --group qa 'lamp!=1.0'"),
        ("[tool.pdm.dev-dependencies]\nqa = ['lamp>=1']", "pdm add --dev --group qa 'lamp!=1.0'"),
    ],
)
def test_the_advice_loosens_a_bound_that_allows_nothing_older(text: str, command: str) -> None:
    tool, _, _ = command.partition(" ")
    assert advice(text, f"{tool}.lock") == f"run `dpip run -- {command}`"


def test_the_advice_names_the_member_that_has_the_bound() -> None:
    Path("till").mkdir()
    member = PROJECT.replace("shop", "till") + "dependencies = ['lamp>=1']"
    Path("till/pyproject.toml").write_text(member)
    assert "uv add --package till 'lamp!=1.0'" in advice("[tool.uv.workspace]\nmembers = ['till']")


@pytest.mark.parametrize(
    "text",
    [
        "dependencies = ['lamp==1.*']",
        "dependencies = ['lamp~=1.0.0']",
        """dependencies = ["lamp>=1.0; os_name == 'nt'"]""",
        "dependencies = ['lamp>=1.0']\n[dependency-groups]\ndev = ['lamp>=1.0']",
    ],
)
def test_a_bound_that_one_add_cannot_replace_is_left_to_the_user(text: str) -> None:
    assert advice(text) == f"allow another release of lamp in pyproject.toml, then {UPGRADE}"


def test_an_extra_of_poetry_is_left_to_the_user() -> None:
    said = advice("optional-dependencies.web = ['lamp (>=1.0,<2.0)']", "poetry.lock")
    assert said.startswith("allow another release of lamp in pyproject.toml, then run ")
