"""The URLs and hashes that dpip finds in the arguments and files of a command."""

from __future__ import annotations

import json
import shlex
import time
from pathlib import Path

import pytest

from dpip.client.command.command_files import ToolCommand
from dpip.client.command.named_files import NamedFile, NamedFiles, named_files

URL = "https://forge.example/lamp-1.0+cpu-py3-none-any.whl"
TAG = "https://forge.example/lamp/tarball/main"
HASH, OTHER = "a" * 64, "b" * 64
HASHED, UNHASHED = NamedFile(HASH, is_direct=True), NamedFile("", is_direct=True)
OF_INDEX = NamedFile(HASH, is_direct=False)
NEIGHBOUR = f'[[package]]\nname = "desk"\nfiles = [{{hash = "sha256:{OTHER}"}}]\n'
FILES = f'files = [\n    {{file = "lamp.whl", hash = "sha256:{HASH}"}},\n]\n'
UV_LOCK = f"""{NEIGHBOUR}[[package]]
name = "lamp"
source = {{ url = "{URL}" }}
wheels = [{{ url = "{URL}", hash = "sha256:{HASH}" }}]
{NEIGHBOUR}"""
PROJECT = f'[tool.uv.sources]\nlamp = {{ url = "{URL}" }}'
SCRIPT = f'# /// script\n# dependencies = ["lamp @ {URL}"]\n# ///\n'
TABLE = f'hashes = {{ sha256 = "{HASH}" }}'
OWN_TABLE = f'[packages.wheels.hashes]\nsha256 = "{HASH}"'
LAMP = '[[package]]\nname = "lamp"\n'
PYLOCK_LAMP = '[[packages]]\nname = "lamp"\n'
PYLOCK = "pip install -r pylock.toml"
CASES: dict[str, tuple[str, dict[str, str], NamedFile | None]] = {
    "argument": (f"pip install {URL}", {}, UNHASHED),
    "fragment": (f"pip install lamp@{URL}#sha256={HASH}", {}, HASHED),
    "option": (
        "pip install -r a.txt",
        {"a.txt": f"lamp @ {URL} \\\n  --hash=sha256:{HASH}\ndesk --hash=sha256:{OTHER}"},
        HASHED,
    ),
    "two options": (
        "pip install -c a.txt",
        {"a.txt": f"{URL} --hash=sha256:{HASH} --hash=sha256:{OTHER}"},
        UNHASHED,
    ),
    "comment": ("pip install -r a.txt", {"a.txt": f"desk  # lamp @ {URL}"}, None),
    "quoted hash": ("pip install -r a.txt", {"a.txt": f"{URL} --hash='sha256:{HASH}'"}, HASHED),
    "other lock of pdm": (
        "pdm sync -L a.lock",
        {"a.lock": f'{LAMP}url = "{URL}"\n{FILES}'},
        HASHED,
    ),
    "project": ("uv sync", {"pyproject.toml": PROJECT}, UNHASHED),
    "project by path": ("pip install .[test]", {"pyproject.toml": PROJECT}, UNHASHED),
    "script": ("uv run a.py", {"a.py": SCRIPT}, UNHASHED),
    "code of a script": ("uv run a.py", {"a.py": f"print('{URL}')"}, None),
    "uv.lock": ("uv sync", {"pyproject.toml": PROJECT, "uv.lock": UV_LOCK}, HASHED),
    "renewed": ("uv sync -U", {"pyproject.toml": PROJECT, "uv.lock": UV_LOCK}, UNHASHED),
    "named beside the lock": (f"uv add {URL}", {"uv.lock": UV_LOCK}, UNHASHED),
    "not installed": ("uv pip install x", {"pyproject.toml": PROJECT, "uv.lock": UV_LOCK}, None),
    "wrapped": ("timeout 60 uv pip install x", {"uv.lock": UV_LOCK}, None),
    "poetry.lock": (
        "poetry install",
        {"poetry.lock": f'{LAMP}{FILES}[package.source]\ntype = "url"\nurl = "{URL}"\n'},
        HASHED,
    ),
    "pdm.lock": (
        "pdm sync",
        {"pdm.lock": f'\ncontent_hash = "sha256:{OTHER}"\n{LAMP}url = "{URL}"\n{FILES}'},
        HASHED,
    ),
    "Pipfile.lock": (
        "pipenv sync",
        {
            "Pipfile.lock": json.dumps(
                {"default": {"lamp": {"file": URL, "hashes": [f"sha256:{HASH}"]}}}
            )
        },
        HASHED,
    ),
    "pylock, archive": (
        PYLOCK,
        {"pylock.toml": f'{PYLOCK_LAMP}archive = {{ url = "{URL}", {TABLE} }}'},
        HASHED,
    ),
    "pylock by uv": (
        PYLOCK,
        {"pylock.toml": f'{PYLOCK_LAMP}wheels = [{{ url = "{URL}", size = 1, {TABLE} }}]'},
        OF_INDEX,
    ),
    "pylock by pip": (
        PYLOCK,
        {"pylock.toml": f'{PYLOCK_LAMP}[[packages.wheels]]\nurl = "{URL}"\n{OWN_TABLE}'},
        OF_INDEX,
    ),
    "pylock, hash of the next file": (
        PYLOCK,
        {"pylock.toml": f'{PYLOCK_LAMP}wheels = [{{ url = "{URL}" }}, {{ {TABLE} }}]'},
        None,
    ),
}


@pytest.mark.parametrize("name", CASES)
def test_what_a_command_says_about_a_url(name: str, tmp_path: Path) -> None:
    command, files, expected = CASES[name]
    for filename, text in files.items():
        (tmp_path / filename).write_text(text)
    found = named_files(ToolCommand(command.split(), tmp_path, {}))
    assert found.get(URL.replace("+", "%2B")) == expected
    assert found.origins == ({"https://forge.example"} if expected else set())


@pytest.mark.promise(name="command-settings")
@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("uv sync -qU", UNHASHED),
        ("uv sync -Plamp", UNHASHED),
        ("sh -c 'uv sync -U'", UNHASHED),
        ("env A=1 timeout 60 uv lock", UNHASHED),
        ("uv run manage.py update", HASHED),
        ("uv run pytest --refresh", HASHED),
        ("make update", HASHED),
        ("sh -c 'pip install -U uv && uv sync'", HASHED),
    ],
)
def test_only_a_tool_that_renews_its_lock_drops_the_hashes(
    line: str, expected: NamedFile, tmp_path: Path
) -> None:
    (tmp_path / "pyproject.toml").write_text(PROJECT)
    (tmp_path / "uv.lock").write_text(UV_LOCK)
    assert named_files(ToolCommand(shlex.split(line), tmp_path, {})).get(URL) == expected


@pytest.mark.parametrize(
    ("script", "filename"),
    [
        ("pip install -r a.txt; pytest", "a.txt"),
        ("(pip install -r a.txt)&&pytest", "a.txt"),
        ("pip install -r 'my list.txt'", "my list.txt"),
    ],
)
def test_a_file_is_found_in_a_shell_script(script: str, filename: str, tmp_path: Path) -> None:
    (tmp_path / filename).write_text(f"lamp @ {URL} --hash=sha256:{HASH}")
    assert named_files(ToolCommand(["sh", "-c", script], tmp_path, {})).get(URL) == HASHED


def test_a_url_in_a_script_gets_no_hash_of_another_requirement(tmp_path: Path) -> None:
    def found_in(script: str) -> NamedFile | None:
        return named_files(ToolCommand(["sh", "-c", script], tmp_path, {})).get(URL)

    other = f"echo 'desk==1 --hash=sha256:{OTHER}' > r.txt"
    assert found_in(f"pip install {URL} && {other}") == UNHASHED
    assert found_in(f"echo 'lamp @ {URL} --hash=sha256:{HASH}' > a.txt; {other}") == HASHED


def test_any_url_after_a_name_is_an_archive_but_no_repository(tmp_path: Path) -> None:
    command = ["pip", "install", f"lamp @ {TAG}", "desk @ git+https://git.example/desk"]
    found = named_files(ToolCommand(command, tmp_path, {}))
    assert (found.get(TAG), found.origins) == (UNHASHED, {"https://forge.example"})


def test_pages_of_links_have_no_secrets() -> None:
    found = NamedFiles()
    found.add_link_pages(["https://me:pass@a.example:443/x", "https://b.example/?key", "./a", URL])
    assert (found.link_pages, found.get(URL)) == (("https://a.example/x",), UNHASHED)


HOSTILE = {
    "URLs without hashes": ("uv sync", "uv.lock", "[[packages]]\n", 'url = "http://a"\n'),
    "sources of one package": ("uv sync", "uv.lock", "", 'source = { url = "http://a" }\n'),
    "URLs in a URL": ("uv sync", "pyproject.toml", "", "http://"),
    "URLs in one line": ("pip install -r a.txt", "a.txt", "", "http://a/b.zip --hash "),
    "blocks without an end": ("uv run a.py", "a.py", "", "# /// script\n"),
    "empty lines": ("uv run a.py", "a.py", "# /// script", "\n"),
}


@pytest.mark.parametrize("name", HOSTILE)
def test_a_hostile_text_is_read_in_linear_time(name: str, tmp_path: Path) -> None:
    command, filename, start, repeated = HOSTILE[name]
    (tmp_path / "pyproject.toml").touch()
    (tmp_path / filename).write_text(start + repeated * 30_000)
    began = time.process_time()
    named_files(ToolCommand(command.split(), tmp_path, {}))
    assert time.process_time() - began < 2


@pytest.mark.parametrize(("query", "expected"), [("sha=v1", HASHED), ("sha=v", UNHASHED)])
def test_a_locked_hash_holds_only_for_the_locked_query(
    tmp_path: Path, query: str, expected: NamedFile
) -> None:
    (tmp_path / "uv.lock").write_text(UV_LOCK.replace(URL, f"{URL}?sha=v1"))
    files = named_files(ToolCommand(["uv", "sync"], tmp_path, {}))
    assert files.get(f"{URL}?{query}") == expected
