"""Which hashes a command allows for each project."""

from __future__ import annotations

from functools import partial
from pathlib import Path

import pytest

from dpip.client.command.command_files import ToolCommand
from dpip.client.command.locked_hashes import LockedHashes, allowed_hashes

A, B, C = "a" * 64, "b" * 64, "c" * 64
REQUIREMENTS = f"""
Desk_Lamp[led]==1.0 ; python_version > "3" \\
    --hash=sha256:{A} \\
    --hash sha256:{B}  # not --hash=sha256:{C}
bulb @ https://host.example/bulb-1.0.tar.gz --hash=sha256:{C}
"""
UV_LOCK = f"""
[[package]]
name = "desk-lamp"
source = {{ registry = "https://host.example/simple" }}
dependencies = [{{ name = "bulb" }}]
sdist = {{ url = "https://host.example/desk_lamp-1.0.tar.gz", hash = "sha256:{A}" }}
wheels = [{{ url = "https://host.example/desk_lamp-1.0-py3-none-any.whl", hash = "sha256:{B}" }}]

[[package]]
name = "bulb"
source = {{ url = "https://host.example/bulb-1.0.tar.gz" }}
sdist = {{ hash = "sha256:{C}" }}
"""
PYLOCK = f"""
[[packages]]
name = "desk-lamp"
sdist = {{ url = "https://host.example/desk_lamp-1.0.tar.gz", hashes = {{ sha256 = "{A}" }} }}
[[packages.wheels]]
name = "desk_lamp-1.0-py3-none-any.whl"
hashes = {{ sha256 = "{B}" }}

[[packages]]
name = "bulb"
archive = {{ url = "https://host.example/bulb-1.0.tar.gz", hashes = {{ sha256 = "{C}" }} }}
"""
POETRY_LOCK = f"""
[[package]]
name = "Desk.Lamp"
files = [{{file = "a.whl", hash = "sha256:{A}"}}, {{file = "a.tar.gz", hash = "sha256:{B}"}}]

[[package]]
name = "bulb"
files = [{{file = "bulb-1.0.tar.gz", hash = "sha256:{C}"}}]
[package.source]
type = "url"
url = "https://host.example/bulb-1.0.tar.gz"
"""


@pytest.mark.parametrize(
    ("command", "filename", "text"),
    [
        ("pip install -r requirements.txt", "requirements.txt", REQUIREMENTS),
        ("uv sync", "uv.lock", UV_LOCK),
        ("pip install -r pylock.toml", "pylock.toml", PYLOCK),
        ("poetry install", "poetry.lock", POETRY_LOCK),
    ],
    ids=["requirements", "uv", "pylock", "poetry"],
)
def test_only_packages_from_an_index_count(
    tmp_path: Path, command: str, filename: str, text: str
) -> None:
    (tmp_path / filename).write_text(text)
    locked = LockedHashes(partial(allowed_hashes, ToolCommand(command.split(), tmp_path, {})))
    assert (locked.of("desk-lamp"), locked.of("bulb")) == ({A, B}, set())


@pytest.mark.parametrize(
    ("indexes", "counts"),
    [
        (["https://host.example/a/simple"], True),
        (["https://host.example/simple/"], True),
        (["https://pages.example/main/simple/"], True),
        (["https://host.example/main/simple/"], False),
        (["https://host.example/main/simple/", "https://me:secret@host.example/a/simple/"], True),
    ],
)
def test_a_file_in_an_unknown_repository_of_a_known_host_does_not_count(
    tmp_path: Path, indexes: list[str], *, counts: bool
) -> None:
    (tmp_path / "pylock.toml").write_text(PYLOCK.replace("example/", "example/a/files/"))
    command = ToolCommand(["pip", "install", "-r", "pylock.toml"], tmp_path, {})
    assert (A in dict(allowed_hashes(command, indexes))["desk-lamp"]) == counts


def test_a_lock_file_that_the_command_does_not_read_allows_nothing(tmp_path: Path) -> None:
    (tmp_path / "uv.lock").write_text(UV_LOCK)
    assert not list(
        allowed_hashes(ToolCommand(["uv", "pip", "install", "desk-lamp==1.0"], tmp_path, {}))
    )
