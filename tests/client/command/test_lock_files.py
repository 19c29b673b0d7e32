"""A command understands its lock files however they are spelled, and parses each only once."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from tests.lib.stand_ins import recorded_calls

from dpip.base.files.text import MAX_SIZE
from dpip.client.command import lock_files
from dpip.client.command.command_files import ToolCommand
from dpip.client.command.lock_files import MAX_CACHED_LOCKS, LockText, summary_of
from dpip.client.command.locked_hashes import allowed_hashes, hashes_in_files
from dpip.client.command.named_files import NamedFile, named_files
from dpip.client.command.project_indexes import extra_indexes
from dpip.projects.model import NamedIndex

INDEX = "https://index.example/simple/"
URL = "https://files.example/lamp-1.0+cpu-py3-none-any.whl"
HASH = "a" * 64
OTHER = "b" * 64
FORMATS = {
    "pylock.toml": ("packages", f'index = "{INDEX}"', f'hashes = {{ sha256 = "{HASH}" }}'),
    "uv.lock": ("package", f'source = {{ registry = "{INDEX}" }}', f'hash = "sha256:{HASH}"'),
}


def spellings(filename: str) -> dict[str, str]:
    """Return lock files that all mean the same."""
    table, index, hashes = FORMATS[filename]
    head = f'[[{table}]]\nname = "lamp"\n{index}\n'
    wheels = f'wheels = [{{ url = "{URL}", {hashes} }}]'
    usual = f"{head}{wheels}\n"
    decoy = usual.replace(HASH, OTHER).replace(".example", ".invalid")
    return {
        "usual": usual,
        "single quotes": usual.replace('"', "'"),
        "no spaces": usual.replace(" ", ""),
        "Windows": "\ufeff" + usual.replace("\n", "\r\n"),
        "hash first": f'{head}wheels = [{{ {hashes}, url = "{URL}" }}]',
        "own table": f'{head}[[ {table}.wheels ]]\n{hashes}\n"url" = """\n{URL}"""',
        "all inline": f'{table} = [{{ {wheels}, {index}, name = "lamp" }}]',
        "TOML 1.1": f'{head}wheels = [{{\n  url = "{URL}",\n  {hashes},\n}}]',
        "escapes": usual.replace("/", r"\u002F"),
        "percent-encoding": usual.replace("+", "%2B"),
        "upper case": usual.replace(HASH, HASH.upper()),
        "comments": usual + "".join(f"# {line}\n" for line in decoy.splitlines()),
        "unknown key": f"{usual}files = '''\n{decoy}'''",
    }


def command_with(folder: Path, filename: str, text: str) -> ToolCommand:
    (folder / filename).write_bytes(text.encode())
    return ToolCommand(["uv", "sync", filename], folder, {"PIP_CONFIG_FILE": os.devnull})


@pytest.mark.parametrize("spelling", spellings("uv.lock"))
@pytest.mark.parametrize("filename", FORMATS)
def test_the_spelling_of_a_lock_file_does_not_matter(
    filename: str, spelling: str, tmp_path: Path
) -> None:
    command = command_with(tmp_path, filename, spellings(filename)[spelling])
    files = named_files(command)
    assert files.get(URL) == files.get(URL.replace("+", "%2B")) == NamedFile(HASH, is_direct=False)
    assert files.origins == {"https://files.example"}
    assert extra_indexes(command) == [
        NamedIndex(INDEX, is_explicit=True, file_origin="https://files.example/")
    ]
    assert dict(allowed_hashes(command)) == {"lamp": [HASH]}
    assert hashes_in_files(command) == {HASH}


def test_only_real_hashes_of_a_requirements_file_count(tmp_path: Path) -> None:
    text = f"lamp (==1) --hash=sha256:{HASH}\nrug==1 --hash=sha256:é\n# --hash=sha256:{OTHER}"
    command = command_with(tmp_path, "a.txt", text)
    assert dict(allowed_hashes(command)) == {"lamp": [HASH]}
    assert hashes_in_files(command) == {HASH}


USUAL = spellings("uv.lock")["usual"]
BAD = {
    "merge conflict": ("uv.lock", f"{USUAL}<<<<<<< HEAD"),
    "wrong type": ("uv.lock", "package = [1]"),
    "nested arrays": ("pylock.toml", "a = " + "[" * 100_000),
    "nested JSON": ("Pipfile.lock", "[" * 100_000),
    "half a character": ("Pipfile.lock", r'{"default": {"a": {"\ud800": 1}}}'),
    "long key": ("pdm.lock", "a." * 100_000 + "a = 1"),
    "long number": ("poetry.lock", "a = " + "1" * 100_000),
    "invalid URLs": ("uv.lock", USUAL.replace("https://", "https://a@[")),
}


@pytest.mark.promise(name="secrets-in-urls")
@pytest.mark.parametrize("name", [*BAD, "too large"])
def test_a_bad_lock_file_is_left_to_its_tool(name: str, tmp_path: Path) -> None:
    filename, text = BAD.get(name) or ("uv.lock", USUAL + "#" * MAX_SIZE)
    command = command_with(tmp_path, filename, text)
    assert named_files(command).get(URL) is None
    assert extra_indexes(command) == []


def test_a_lock_file_is_parsed_again_only_after_a_change_or_damage(tmp_path: Path) -> None:
    def files_for_a_new_command(text: str) -> list[tuple[str, str]]:
        summary_of.cache_clear()
        return summary_of(LockText("uv.lock", text), tmp_path).files

    with recorded_calls(lock_files, "packages_in") as parsed:
        assert files_for_a_new_command(USUAL) == files_for_a_new_command(USUAL) == [(URL, HASH)]
    assert len(parsed) == 1
    [cached] = tmp_path.iterdir()
    cached.write_bytes(cached.read_bytes().replace(HASH.encode(), OTHER.encode()))
    assert files_for_a_new_command(USUAL) == [(URL, HASH)]
    assert files_for_a_new_command(USUAL.replace(HASH, OTHER)) == [(URL, OTHER)]


@pytest.mark.promise(name="secrets-in-urls")
def test_the_cache_is_private_and_has_no_credentials(tmp_path: Path) -> None:
    text = f'{USUAL}[[package]]\nname = "desk"\nsource.url = "{URL}"'
    text = text.replace("://", "://me:secret@").replace(".whl", ".whl?key=secret")
    summary = summary_of(LockText("uv.lock", text), tmp_path)
    assert (summary.files, summary.archives) == ([(URL, HASH)], [(URL, [])])
    [cached] = tmp_path.iterdir()
    assert b"secret" not in cached.read_bytes()
    assert cached.stat().st_mode & 0o077 == 0


def test_the_cache_is_bounded_and_never_mixes_up_lock_files(tmp_path: Path) -> None:
    for number in range(2 * MAX_CACHED_LOCKS):
        lock = LockText("uv.lock", f'[[package]]\nname = "lamp{number}"')
        assert list(summary_of(lock, tmp_path).hashes) == [f"lamp{number}"]
    assert len(list(tmp_path.iterdir())) <= MAX_CACHED_LOCKS


def test_a_cache_that_cannot_be_written_is_no_error(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    assert summary_of(LockText("uv.lock", USUAL), tmp_path / "file").files == [(URL, HASH)]
