"""The files of the repository itself."""

from __future__ import annotations

import subprocess
from pathlib import Path

from tests.lib.programs import ROOT, require

TEXT = {
    ".py",
    ".md",
    ".toml",
    ".yml",
    ".yaml",
    ".cfg",
    ".json",
    ".html",
    ".c",
    ".h",
    ".sh",
    ".conf",
    "",
}


def tracked_texts() -> list[Path]:
    """Return the text files that git has, or would add."""
    require("git")
    listed = subprocess.run(
        ["git", "-C", str(ROOT), "ls-files", "-z", "--cached", "--others", "--exclude-standard"],
        capture_output=True,
        check=True,
    ).stdout
    paths = [ROOT / name.decode() for name in listed.split(b"\0") if name]
    return [path for path in paths if path.is_file() and path.suffix in TEXT]
