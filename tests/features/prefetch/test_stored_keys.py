"""The keys and texts that users have stored. If one changes, their rows are no longer found."""

from __future__ import annotations

import hashlib
from dataclasses import replace
from pathlib import Path

import pytest

from dpip.features.prefetch.fetching.protection import protect_files
from dpip.features.prefetch.planning.plan import Plan, PlannedPackage
from dpip.features.prefetch.platforms import platform_of
from dpip.features.prefetch.reading.needs import (
    Installer,
    InstallTask,
    LocalProject,
    Machines,
    Needs,
)
from dpip.features.prefetch.reading.tasks import (
    PrefetchRequest,
    project_of_requirement,
    read_projects,
)
from dpip.projects.model import PartSelection
from dpip.resolver.markers.environment import target
from dpip.store.databases import Databases

LINUX = Machines(target("3.12.4", "manylinux_2_28_x86_64"))
ON_LINUX = "'3.12', ['linux', 'x86_64'])"


def sha256(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()


def stored_key(home: Path, task: InstallTask) -> str:
    protect_files(home, [task], [Plan()], is_final=True)
    with Databases(home) as databases, databases.state.local_transaction() as connection:
        [(key,)] = connection.execute("SELECT install FROM prefetches")
    return str(key)


@pytest.mark.parametrize(
    ("machines", "installer", "after_path"),
    [
        (LINUX, Installer.PIP_INSTALL, ON_LINUX),
        (LINUX, Installer.UV_PIP_TOO, f"{ON_LINUX} uv pip"),
        (
            replace(LINUX, is_this_platform=False),
            Installer.PROJECT_TOOL,
            "'3.12', ['linux', 'x86_64', 'manylinux'])",
        ),
    ],
)
@pytest.mark.parametrize(
    ("name", "quoted"), [("uv.lock", "'{}/uv.lock'"), ("léa's.txt", '"{}/léa\'s.txt"')]
)
def test_the_key_of_protected_files(
    *,
    tmp_path: Path,
    machines: Machines,
    installer: Installer,
    after_path: str,
    name: str,
    quoted: str,
) -> None:
    task = InstallTask(LocalProject(tmp_path / name), machines, Needs(installer=installer))
    text = f"(PosixPath({quoted.format(tmp_path.resolve())}), {after_path}"
    assert stored_key(tmp_path / "home", task) == f"trial-{sha256(text)}"


def test_the_key_of_a_requirement_on_the_command_line(tmp_path: Path) -> None:
    task = InstallTask(project_of_requirement("tox>=4"), LINUX)
    text = f"(PosixPath('{Path.cwd()}/--with'), {ON_LINUX}tox>=4"
    assert stored_key(tmp_path / "home", task) == f"trial-{sha256(text)}"


def test_the_key_of_a_part_of_a_project(tmp_path: Path) -> None:
    path = tmp_path.resolve() / "pyproject.toml"
    path.write_text("""
        [project]
        name = "shop"
        version = "1"
        optional-dependencies = {led = ["bulb"]}
        [dependency-groups]
        dev = ["lamp"]
    """)
    request = PrefetchRequest([path], ["3.12"], selection=PartSelection(extras=("led",)))
    [task] = read_projects(request, {}).tasks
    text = f"(PosixPath('{path}'), {ON_LINUX}  dev led"
    assert stored_key(tmp_path / "home", replace(task, machines=LINUX)) == f"trial-{sha256(text)}"


def test_the_identity_of_a_project_in_a_trial(tmp_path: Path) -> None:
    of_file = f"['{tmp_path.resolve()}', 'uv.lock', '']"
    assert LocalProject(tmp_path / "uv.lock").identity == sha256(of_file)
    assert project_of_requirement("tox").identity == sha256(f"['{Path.cwd()}', '--with', 'tox']")


@pytest.mark.parametrize(
    ("tag", "name"),
    [
        ("manylinux_2_28_x86_64", "Linux x86_64 (glibc)"),
        ("musllinux_1_2_aarch64", "Linux aarch64 (musl)"),
        ("macosx_14_0_arm64", "macOS arm64"),
        ("win_amd64", "Windows amd64"),
    ],
)
def test_the_platform_of_a_recording(tag: str, name: str) -> None:
    assert platform_of(target("3.12", tag)) == name


def test_the_releases_of_a_trial() -> None:
    packages = (PlannedPackage("lamp", "1.0", frozenset()), PlannedPackage("oil", "", frozenset()))
    assert Plan(packages).releases == {"lamp 1.0", "oil "}
