"""Lock files of other tools. The tests of prefetch read those that real tools wrote."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from dpip.projects.files import locked_packages
from dpip.resolver.formats import read_locks
from dpip.resolver.formats.lock_parser import (
    BadLockFile,
    LockedFile,
    LockedPackage,
    LockedRepository,
)
from dpip.resolver.formats.read_locks import Lock
from dpip.resolver.locking import read_earlier_lock
from dpip.resolver.markers.environment import target
from dpip.tools import is_lock

LINUX, WINDOWS = target("3.12.4", "linux"), target("3.12.4", "windows")
HASH = f"sha256:{'a' * 64}"
WHEEL = LockedFile("web-3.0-py3-none-any.whl", "", "a" * 64)
INDEX = "https://index.example/simple"

UV = f"""
version = 1
revision = 3
requires-python = ">=3.12"

[[package]]
name = "app"
version = "1"
source = {{ editable = "." }}
dependencies = [
    {{ name = "web", extra = ["fast"] }},
    {{ name = "winonly", marker = "os_name == 'nt'" }},
]
[package.optional-dependencies]
gpu = [{{ name = "torch", version = "2.0+cpu", marker = "extra == 'extra-3-app-gpu'" }}]
[package.dev-dependencies]
dev = [{{ name = "checker" }}, {{ name = "nearby" }}]

[[package]]
name = "member"
version = "1"
source = {{ virtual = "packages/member" }}

[[package]]
name = "web"
version = "3.0"
source = {{ registry = "{INDEX}" }}
sdist = {{ url = "https://files.example/web-3.0.tar.gz", hash = "{HASH}", size = 4 }}
[package.optional-dependencies]
fast = [{{ name = "speedups" }}]
slow = [{{ name = "unneeded" }}]

[[package]]
name = "torch"
version = "2.0"
source = {{ registry = "{INDEX}" }}

[[package]]
name = "torch"
version = "2.0+cpu"
source = {{ registry = "https://torch.example/cpu" }}
"""
UV += "".join(
    f'[[package]]\nname = "{name}"\nversion = "1"\nsource = {{ {source} }}\n'
    for name, source in {
        "winonly": f'registry = "{INDEX}"',
        "speedups": 'git = "https://git.example/speedups?rev=1#2"',
        "unneeded": f'registry = "{INDEX}"',
        "nearby": 'registry = "../wheels"',
        "checker": 'path = "wheels/checker-1-py3-none-any.whl"',
    }.items()
)


def names(lock: Lock) -> set[str]:
    return {f"{package.name} {package.version}" for package in lock.packages}


def test_uv_locks_what_the_projects_need_with_all_extras_and_groups() -> None:
    lock = read_locks.read("uv.lock", UV, LINUX)
    assert names(lock) == {"web 3.0", "speedups 1", "torch 2.0+cpu"}
    assert set(lock.folders) == {".", "packages/member"}
    by_name = {package.name: package for package in lock.packages}
    web = by_name["web"]
    assert (web.version, web.hashes, web.index, web.url) == ("3.0", (HASH,), INDEX, "")
    assert by_name["speedups"].url == "https://git.example/speedups?rev=1#2"
    assert by_name["torch"].index == "https://torch.example/cpu"


def test_other_platforms_need_other_packages() -> None:
    assert "winonly 1" in names(read_locks.read("uv.lock", UV, WINDOWS))


def test_a_locked_script_has_requirements_instead_of_a_project() -> None:
    text = f"""
version = 1
[manifest]
requirements = [{{ name = "web", specifier = ">=3" }}]
[[package]]
name = "web"
version = "3.0"
source = {{ registry = "{INDEX}" }}
"""
    assert names(read_locks.read("tool.py.lock", text, LINUX)) == {"web 3.0"}


def test_poetry() -> None:
    text = f"""
[[package]]
name = "Web"
version = "3.0"
files = [{{file = "web-3.0-py3-none-any.whl", hash = "{HASH}"}}]
[package.dependencies]
old = {{version = "*", markers = "python_version < '3.8'"}}

[[package]]
name = "winonly"
version = "1"
markers = {{main = "os_name == 'nt'", dev = "sys_platform == 'win32'"}}

[[package]]
name = "old"
version = "1"

[[package]]
name = "local"
version = "1"
[package.source]
type = "directory"
url = "../local"

[[package]]
name = "repository"
version = "1"
[package.source]
type = "git"
url = "git@git.example:repository"
reference = "main"

[[package]]
name = "archive"
version = "1"
[package.source]
type = "file"
url = "wheels/archive-1-py3-none-any.whl"

[metadata]
lock-version = "2.1"
"""
    lock, path = read_locks.read("poetry.lock", text, LINUX), "wheels/archive-1-py3-none-any.whl"
    assert lock == Lock(
        (
            LockedPackage("web", "3.0", (WHEEL,)),
            LockedPackage(
                "repository",
                "1",
                url="git@git.example:repository",
                repository=LockedRepository("git@git.example:repository", "", revision="main"),
            ),
        ),
        ("../local",),
        (LockedPackage("winonly", "1"), LockedPackage("old", "1")),
        local=(LockedPackage("archive", "1", url=path, archive=path),),
    )
    assert lock.local_paths == [Path(path)]
    assert "winonly 1" in names(read_locks.read("poetry.lock", text, WINDOWS))


def test_pdm_lists_a_package_again_for_its_extras() -> None:
    entry = f"""
[[package]]
name = "web"
version = "3.0"
files = [{{file = "web-3.0-py3-none-any.whl", hash = "{HASH}"}}]
"""
    text = f"""
[metadata]
groups = ["default"]
strategy = ["inherit_metadata"]
{entry}
{entry}extras = ["fast"]
dependencies = ["speedups", "web==3.0"]
[[package]]
name = "winonly"
version = "1"
marker = "sys_platform == 'win32'"
"""
    lock = read_locks.read("pdm.lock", text, LINUX)
    assert lock == Lock(
        (LockedPackage("web", "3.0", (WHEEL,)),),
        (),
        (LockedPackage("winonly", "1"),),
        extras=frozenset({("web", "fast")}),
    )


@pytest.mark.parametrize("name", ["pylock.toml", "pylock.dev.toml"])
def test_pylock(name: str) -> None:
    text = f"""
lock-version = "1.0"
created-by = "test"
extras = ["fast"]
dependency-groups = ["dev"]
[[packages]]
name = "web"
version = "3.0"
index = "{INDEX}"
wheels = [{{ name = "web-3.0-py3-none-any.whl", hashes = {{ sha256 = "{"a" * 64}" }} }}]
[[packages]]
name = "checker"
version = "1"
marker = "'dev' in dependency_groups and sys_platform == 'linux'"
[[packages]]
name = "winonly"
version = "1"
marker = "'fast' in extras and sys_platform == 'win32'"
[[packages]]
name = "local"
directory = {{ path = "./local" }}
"""
    assert read_locks.read(name, text, LINUX) == Lock(
        (LockedPackage("web", "3.0", (WHEEL,), INDEX), LockedPackage("checker", "1")),
        ("./local",),
        production=(LockedPackage("web", "3.0", (WHEEL,), INDEX),),
    )


def test_pipenv() -> None:
    lock = {
        "_meta": {"sources": []},
        "default": {"Web": {"version": "==3.0", "hashes": [HASH], "index": "pypi"}},
        "docs": {"theme": {"version": "==2"}},
        "develop": {
            "web": {"version": "==3.0", "hashes": [HASH]},
            "winonly": {"version": "==1", "markers": "sys_platform == 'win32'"},
            "app": {"path": ".", "editable": True},
        },
    }
    found = read_locks.read("Pipfile.lock", json.dumps(lock), LINUX)
    assert found == Lock(
        (LockedPackage("web", "3.0", (LockedFile("", "", "a" * 64),)), LockedPackage("theme", "2")),
        (".",),
        production=found.packages[:1],
    )


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("uv.lock", "version = 2"),
        ("uv.lock", "version = 1\npackage = 5"),
        ("poetry.lock", "[[package]]\nversion = '1'"),
        ("pdm.lock", "package = [["),
        ("Pipfile.lock", "[" * 100_000),
        ("pylock.toml", f"a = {'[' * 5000}"),
    ],
)
def test_invalid_files_are_errors(name: str, text: str) -> None:
    with pytest.raises(BadLockFile, match=name):
        read_locks.read(name, text, LINUX)


def test_other_files_are_no_lock_files() -> None:
    assert not is_lock("Cargo.lock")


GIT = "https://git.example/lamp"
COMMIT = "c" * 40
LAMP = '[[package]]\nname = "lamp"\n'
FROM_GIT = {
    "uv.lock": f'{LAMP}source.git = "{GIT}?subdirectory=a%2Fb&tag=v1#{COMMIT}"',
    "pylock.toml": '[[packages]]\nname = "lamp"\n'
    f'vcs = {{type = "git", url = "{GIT}", commit-id = "{COMMIT}", subdirectory = "a/b"}}',
    "poetry.lock": f'{LAMP}[package.source]\ntype = "git"\nurl = "{GIT}"\nreference = "v1"\n'
    f'resolved_reference = "{COMMIT}"\nsubdirectory = "a/b"',
    "pdm.lock": f'{LAMP}git = "{GIT}"\nref = "v1"\nrevision = "{COMMIT}"\nsubdirectory = "a/b"',
    "Pipfile.lock": json.dumps(
        {"default": {"lamp": {"git": GIT, "ref": COMMIT, "subdirectory": "a/b"}}}
    ),
}


@pytest.mark.parametrize("name", FROM_GIT)
def test_a_git_source_is_the_same_in_every_format(name: str) -> None:
    [package] = locked_packages(name, FROM_GIT[name])
    revision = None if name in {"pylock.toml", "Pipfile.lock"} else "v1"
    assert package.repository == LockedRepository(GIT, COMMIT, "a/b", revision)


def test_a_file_keeps_its_url_and_gets_a_decoded_name() -> None:
    url = "https://files.example/lamp-1%2Bcpu-py3-none-any.whl?key=a/b"
    [package] = locked_packages("uv.lock", f'{LAMP}wheels = [{{url = "{url}", hash = "{HASH}"}}]')
    assert package.files == (LockedFile("lamp-1+cpu-py3-none-any.whl", url, "a" * 64),)


@pytest.mark.parametrize(("name", "key"), [("poetry.lock", "lamp"), ("pdm.lock", "lamp 1")])
def test_old_formats_have_their_files_at_the_end(name: str, key: str) -> None:
    text = f'{LAMP}version = "1"\n[metadata.files]\n"{key}" = [{{hash = "{HASH}"}}]'
    assert locked_packages(name, text)[0].hashes == (HASH,)


@pytest.mark.parametrize("part", ["a.", "'a' . ", r'"\".".'])
def test_a_key_that_would_exhaust_the_parser_is_refused(part: str) -> None:
    with pytest.raises(BadLockFile, match="more than 32 parts"):
        locked_packages("uv.lock", f"{part * 500}a = 1")


def test_an_earlier_requirements_file_is_read_as_pip_reads_it() -> None:
    text = f"-r other.txt\nLamp (==1.0);os_name=='nt' --hash='{HASH}'\n"
    [pin] = read_earlier_lock(text, "requirements", {}).pins
    assert (pin.name, pin.version, pin.marker) == ("lamp", "1.0", "os_name=='nt'")
    assert pin.files == (("", "a" * 64),)
    with pytest.raises(ValueError, match="line 3"):
        read_earlier_lock(f"{text}desk==1.0 --hush={HASH}", "requirements", {})


def test_uv_may_lock_one_version_from_two_indexes() -> None:
    text = """
version = 1
[[package]]
name = "app"
source.virtual = "."
dependencies = [
    {name = "torch", version = "2", source.registry = "https://a"},
    {name = "torch", version = "2", source.registry = "https://b", marker = "os_name == 'nt'"},
]
"""
    for host in "ab":
        text += f"[[package]]\nname = 'torch'\nversion = '2'\nsource.registry = 'https://{host}'\n"
    for system, expected in ((LINUX, {"https://a"}), (WINDOWS, {"https://a", "https://b"})):
        assert {
            each.index for each in read_locks.read("uv.lock", text, system).packages
        } == expected


CLICK = """
[[package]]
name = "click"
dependencies.colorama = {markers = "os_name == 'nt'"}
[[package]]
name = "colorama"
"""


@pytest.mark.parametrize("markers", ["", """markers = {main = "os_name == 'nt'"}"""])
def test_a_group_of_poetry_without_a_marker_needs_the_package_everywhere(markers: str) -> None:
    lock = read_locks.read("poetry.lock", f"{CLICK}groups = ['main', 'dev']\n{markers}", LINUX)
    assert [each.name for each in lock.packages] == ["click", "colorama"]


@pytest.mark.parametrize(
    ("entry", "is_needed"),
    [
        ("*", True),
        ({"python": ">=3.8,<4", "platform": "linux"}, True),
        ({"python": "<3.8 || >=3.12"}, True),
        ({"python": "<3.8"}, False),
        ({"platform": "win32"}, False),
    ],
)
def test_an_old_lock_of_poetry_is_read_with_its_project(entry: object, is_needed: bool) -> None:
    project = {"tool": {"poetry": {"group": {"dev": {"dependencies": {"Colorama": entry}}}}}}
    lock = read_locks.read("poetry.lock", CLICK, LINUX, project)
    assert ("colorama" in [each.name for each in lock.packages]) == is_needed


def needed_in(filename: str, text: str) -> list[str]:
    packages = read_locks.read(filename, text, LINUX).packages
    return sorted(f"{each.name}{each.version}" for each in packages)


@pytest.mark.parametrize("key", ["requirements", "dependency-groups.dev"])
def test_the_manifest_of_uv_has_extras_and_no_versions(key: str) -> None:
    text = f"""version = 1
    manifest.{key} = [{{name = "web", extras = ["fast"]}}, {{name = "num"}}]
    package = [
        {{name = "web", optional-dependencies.fast = [{{name = "speed"}}]}}, {{name = "speed"}},
        {{name = "num", version = "1", resolution-markers = ["python_full_version < '3.11'"]}},
        {{name = "num", version = "2", resolution-markers = ["python_full_version >= '3.11'"]}},
    ]"""
    assert needed_in("uv.lock", text) == ["num2", "speed", "web"]


@pytest.mark.parametrize(
    ("marker", "is_in_production"),
    [
        ("'default' in dependency_groups", True),
        ("'gpu' not in extras", True),
        ("'Dev_Tools' in dependency_groups", False),
        ("'def' in dependency_groups", False),
        ("'default' in extras", False),
    ],
)
def test_groups_and_extras_in_pylock(marker: str, is_in_production: bool) -> None:
    text = f"""extras = ["gpu", "default"]
    dependency-groups = ["dev-tools", "def"]
    default-groups = ["default"]
    packages = [{{name = "lamp", marker = "{marker}"}}]"""
    lock = read_locks.read("pylock.toml", text, LINUX)
    assert [each.name for each in lock.packages] == ["lamp"]
    assert bool(lock.production) == is_in_production


@pytest.mark.parametrize("marker", ["extra == 'a_b'", "extra == 'a' and extra == 'b'"])
def test_a_package_for_any_choice_of_extras_is_needed(marker: str) -> None:
    text = f"""package = [{{name = "lamp", groups = ["main"], markers = "{marker}"}}]"""
    assert needed_in("poetry.lock", text) == ["lamp"]


def test_extras_that_conflict_are_never_chosen_together() -> None:
    a, b, c = (f"extra == 'extra-3-app-{each}'" for each in "abc")
    text = f"""version = 1
    conflicts = [[{{package = "app", extra = "a"}}, {{package = "app", extra = "b"}}]]
    manifest.requirements = [
        {{name = "never", marker = "{a} and {b}"}}, {{name = "lamp", marker = "{a} and {c}"}},
    ]
    package = [{{name = "never"}}, {{name = "lamp"}}]"""
    assert needed_in("uv.lock", text) == ["lamp"]


def test_old_poetry_leaves_out_what_only_an_excluded_package_requires() -> None:
    text = """package = [
        {name = "app", dependencies = {shim = {markers = "os_name == 'nt'"}, both = "*"}},
        {name = "shim", dependencies = {win = "*", both = "*"}}, {name = "win"}, {name = "both"},
    ]"""
    assert needed_in("poetry.lock", text) == ["app", "both"]


@pytest.mark.parametrize(
    ("filename", "text"),
    [
        ("pylock.toml", 'packages = [{name = "a", archive.path = "w/a-1-py3-none-any.whl"}]'),
        ("pylock.toml", 'packages = [{name = "a", wheels = [{path = "w/a-1-py3-none-any.whl"}]}]'),
        ("pdm.lock", 'package = [{name = "a", path = "w/a-1-py3-none-any.whl", files = [{}]}]'),
    ],
)
def test_a_local_wheel_is_no_package_of_an_index(filename: str, text: str) -> None:
    lock = read_locks.read(filename, text, LINUX)
    assert not lock.packages
    assert list(map(Path, lock.local_paths)) == [Path("w/a-1-py3-none-any.whl")]
