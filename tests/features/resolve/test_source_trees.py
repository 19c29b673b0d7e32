"""What is read of a project's files, and what its build gets."""

from __future__ import annotations

import io
import os
import tarfile
import zipfile
from dataclasses import replace
from pathlib import Path

import pytest
from tests.features.resolve.resolving import Resolve, built_sdist
from tests.lib.stand_ins import recorded_calls
from tests.lib.wheels import Archive, sdist, tar_bytes, wheel

from dpip.resolver.fetch.downloads import Downloads

pytestmark = pytest.mark.process

LAMP = wheel("lamp", "1.0", requires=["bulb"], files={"lamp/__main__.py": b""})
STATIC = b'[project]\nname = "lamp"\nversion = "1.0"\n'


def files_of(archive: Archive) -> dict[str, bytes]:
    with tarfile.open(fileobj=io.BytesIO(archive.content)) as tar:
        return {x.name.partition("/")[2]: (tar.extractfile(x) or io.BytesIO()).read() for x in tar}


def write(folder: str, files: dict[str, bytes]) -> None:
    for name, content in files.items():
        Path(folder, name).parent.mkdir(parents=True, exist_ok=True)
        Path(folder, name).write_bytes(content)


@pytest.fixture
def files(resolve: Resolve, tmp_path: Path) -> dict[str, bytes]:
    """Those of a project that builds to LAMP."""
    resolve.index.add("bulb", wheel("bulb", "1.0"), wheel("bulb", "2.0"))
    return files_of(built_sdist(LAMP, tmp_path / "log"))


@pytest.mark.usefixtures("files")
def test_the_pkg_info_in_a_folder_may_be_out_of_date(resolve: Resolve) -> None:
    unpacked = files_of(sdist("lamp", "1.0", requires=["bulb<2"]))
    write("lamp", unpacked | {"pyproject.toml": STATIC + b'dependencies = ["bulb>=2"]'})
    assert resolve("./lamp").pins == {"bulb": "2.0"}


@pytest.mark.parametrize("argument", ["./lamp", "-r lamp/pyproject.toml"])
def test_poetry_has_the_dependencies_that_project_lacks(
    resolve: Resolve, files: dict[str, bytes], argument: str
) -> None:
    files["pyproject.toml"] += STATIC + b'[tool.poetry.dependencies]\nbulb = "*"'
    write("lamp", files)
    assert resolve(argument).pins == {"bulb": "2.0"}


def test_projects_below_the_root_of_an_archive_are_built(
    resolve: Resolve, files: dict[str, bytes], tmp_path: Path
) -> None:
    desk = files_of(built_sdist(wheel("desk", "1.0"), tmp_path / "log"))
    members = {f"main/a/{name}": content for name, content in files.items()}
    members |= {f"main/b/{name}": content for name, content in desk.items()}
    Path("main.tar.gz").write_bytes(tar_bytes(members))
    url = f"{tmp_path.as_uri()}/main.tar.gz#subdirectory="
    resolve(f"'lamp @ {url}a' 'desk @ {url}b' -m lamp -o a.pyz --include", command="pack")
    with zipfile.ZipFile("a.pyz") as packed:
        assert all(name in " ".join(packed.namelist()) for name in ("lamp-1.0", "desk-1.0"))


def test_without_the_cache_a_wheel_is_built_again(
    resolve: Resolve, files: dict[str, bytes], tmp_path: Path
) -> None:
    files["pyproject.toml"] += STATIC
    content = tar_bytes({f"lamp-1.0/{name}": each for name, each in files.items()})
    resolve.index.add("lamp", replace(sdist("lamp", "1.0"), content=content))
    for option, builds in (("", 1), ("", 1), ("--no-cache", 2)):
        resolve(f"lamp -m lamp -o a.pyz --include {option}", command="pack")
        assert len((tmp_path / "log").read_text().split()) == builds


def test_without_isolation_the_backend_may_be_on_the_python_path(
    resolve: Resolve, files: dict[str, bytes], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write("tools", {"backend.py": files.pop("backend.py")})
    files["pyproject.toml"] = files["pyproject.toml"].replace(b'backend-path = ["."]', b"")
    write("lamp", files)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path / "tools"))
    assert resolve("./lamp --no-build-isolation").pins == {"bulb": "2.0"}


def test_a_backend_path_must_be_a_list(resolve: Resolve, files: dict[str, bytes]) -> None:
    write("lamp", files | {"pyproject.toml": files["pyproject.toml"].replace(b'["."]', b"1")})
    assert "`backend-path`" in resolve("./lamp", code=1).err


def test_an_archive_needs_no_top_level_directory(resolve: Resolve, files: dict[str, bytes]) -> None:
    content = tar_bytes(files | {"lamp/__init__.py": b""})
    resolve.index.add("lamp", replace(sdist("lamp", "1.0"), content=content))
    assert resolve("lamp").pins == {"lamp": "1.0", "bulb": "2.0"}


def test_projects_of_one_archive_are_downloaded_together(resolve: Resolve, tmp_path: Path) -> None:
    names = [f"part{number}" for number in range(6)]
    members = {f"main/{x}/pyproject.toml": STATIC.replace(b"lamp", x.encode()) for x in names}
    content = tar_bytes(members | {"main/data": os.urandom(2**21)})
    Path("main.tar.gz").write_bytes(content)
    urls = " ".join(f"{tmp_path.as_uri()}/main.tar.gz#subdirectory={name}" for name in names)
    with recorded_calls(Downloads, "copy_to") as copies:
        resolve(f"{urls} --download files")
    assert len(copies) == 1
    assert [path.read_bytes() for path in Path("files").glob("*.gz")] == [content]
