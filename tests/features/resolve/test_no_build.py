"""`dpip resolve --no-build` runs no code, whatever the input files say."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest
from tests.features.resolve.resolving import Resolve, built_sdist
from tests.lib.wheels import sdist, wheel

pytestmark = pytest.mark.process


@pytest.fixture
def log(resolve: Resolve, tmp_path: Path) -> Path:
    """Offer `hidden` on the index and in `./vendor`; return the file that its build creates."""
    archive = built_sdist(wheel("hidden", "1.0"), tmp_path / "log")
    resolve.index.add("hidden", archive)
    resolve.add_to_folder("archives", archive)
    shutil.unpack_archive(Path("archives", archive.filename))
    Path("hidden-1.0").rename("vendor")
    return tmp_path / "log"


@pytest.mark.promise(name="cloned-projects")
@pytest.mark.parametrize(
    "text",
    [
        "hidden @ {origin}/packages/hidden-1.0.tar.gz",
        "./archives/hidden-1.0.tar.gz",
        "./vendor",
        "-e ./vendor",
        "--only-binary :none:\nhidden",
        "--no-binary hidden\nhidden",
        "desk @ {origin}/packages/desk-1.0-py3-none-any.whl",
    ],
)
def test_a_requirements_file_cannot_start_a_build(resolve: Resolve, log: Path, text: str) -> None:
    origin = resolve.index.origin
    dependency = f"hidden @ {origin}/packages/hidden-1.0.tar.gz"
    resolve.index.add("desk", wheel("desk", "1.0", requires=[dependency]))
    Path("requirements.in").write_text(text.format(origin=origin))
    assert "--no-build forbids" in resolve("requirements.in --no-build", code=1).err
    assert not log.exists()


def test_a_project_with_dynamic_metadata_is_not_built(resolve: Resolve, log: Path) -> None:
    assert "--no-build forbids" in resolve("vendor/pyproject.toml --no-build", code=1).err
    assert not log.exists()


def test_the_settings_of_a_project_cannot_start_a_build(resolve: Resolve, log: Path) -> None:
    project = "[project]\nname = 'app'\nversion = '1'\ndependencies = ['hidden']\n"
    settings = "[tool.uv]\nno-binary-package = ['hidden']\nno-build = false"
    Path("pyproject.toml").write_text(project + settings)
    assert "--no-build forbids" in resolve("pyproject.toml --no-build", code=1).err
    assert not log.exists()


@pytest.mark.promise(name="cloned-projects")
def test_git_is_not_run_on_a_repository_in_the_folder(resolve: Resolve, log: Path) -> None:
    commit = "git -c user.name=a -c user.email=a@example.org commit -qm first"
    subprocess.run(["sh", "-c", f"git init -q && git add . && {commit}"], cwd="vendor", check=True)
    url = Path("vendor").absolute().as_uri()
    assert "could run its code" in resolve(f"'hidden @ git+{url}' --no-build", code=1).err
    assert not log.exists()


def test_wheels_and_static_metadata_are_read(resolve: Resolve) -> None:
    resolve.index.add("lamp", wheel("lamp", "1.0"), sdist("lamp", "2.0"))
    resolve.add_to_folder("archives", sdist("desk", "1.0", requires=["lamp"]))
    assert resolve("./archives/desk-1.0.tar.gz --no-build").pins == {"lamp": "1.0"}


def test_only_binary_builds_a_path_as_pip_does(resolve: Resolve, log: Path) -> None:
    resolve("./vendor --no-build", code=1)
    resolve("./vendor --only-binary :all:")
    assert log.exists()
