"""Completion, also by pressing Tab in real shells."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest
from tests.lib import programs

from dpip import command_table
from dpip.cli.commands.completion import complete

if sys.platform != "win32":
    import pty

pytestmark = pytest.mark.process


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("dpip ins", ["inspect", "install"]),
        ("dpip node sta", ["start"]),
        ("dpip store pi", ["pin", "pins"]),
        ("dpip rules route re", ["remove"]),
        ("dpip store gc --dry", ["--dry-run"]),
        ("dpip private token add --exp", ["--expires"]),
        ("dpip resolve --format py", ["pylock"]),
        ("dpip config set offl", ["offline"]),
        ("dpip index ver", ["versions"]),
        ("dpip completion ", ["bash", "fish", "zsh"]),
        ("dpip uninstall msgsp", ["msgspec"]),
        ("dpip install -r ", []),
    ],
)
def test_completions_of_a_command_line(line: str, words: list[str]) -> None:
    assert complete(line, command_table) == words


def test_no_code_of_the_folder_runs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("pip.py").write_text("print('--force-planted')")
    assert complete("dpip install --force", command_table) == ["--force-reinstall"]


@pytest.mark.full_except("bash")
@pytest.mark.parametrize(
    ("shell", "option", "load"),
    [
        ("bash", "--norc", 'eval "$(dpip completion bash)"'),
        ("zsh", "-f", 'autoload compinit; compinit -uD; eval "$(dpip completion zsh)"'),
        ("fish", "--no-config", "dpip completion fish | source"),
    ],
    ids=["bash", "zsh", "fish"],
)
def test_tab_completes_in_real_shells(shell: str, option: str, load: str, tmp_path: Path) -> None:
    (tmp_path / "wanted.txt").touch()
    path = f"{Path(sys.executable).parent}:{os.defpath}"
    terminal, device = pty.openpty()
    process = subprocess.Popen(
        [programs.require("setsid"), "--ctty", programs.require(shell), option, "-i"],
        stdin=device, stdout=device, stderr=device, cwd=tmp_path,
        env={"PATH": path, "HOME": str(tmp_path), "TERM": "dumb", "LANG": "C.UTF-8"},
    )  # fmt: skip
    os.close(device)
    try:
        # Ctrl-A goes to the start of the line, where `echo` is inserted.
        typed = ["dpip mirr\tsy\t", "dpip insta\t--force-r\t-r want\t"]
        lines = [load, *(f"{line} >>out\x01echo " for line in typed), "printf 'the%s' end"]
        os.write(terminal, "".join(f"{line}\n" for line in lines).encode())
        shown = b""
        while b"theend" not in shown:
            shown += os.read(terminal, 4096)
    finally:
        process.kill()
        process.wait()
        os.close(terminal)
    assert (tmp_path / "out").read_text().splitlines() == [
        "dpip mirror sync",
        "dpip install --force-reinstall -r wanted.txt",
    ]
