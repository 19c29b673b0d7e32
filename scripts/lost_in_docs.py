"""List the names and numbers that the docs of an earlier commit have, and the present ones lack.

    python scripts/lost_in_docs.py COMMIT

Run it after cutting or merging pages. It leaves out the records of measurements and of the design.
"""

from __future__ import annotations

import argparse
import re
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
KINDS = {
    "command": r"(?:`|\$ )(dpip(?: [a-z][a-z-]*(?![\w.=/:@-])){1,3})",
    "option": r"(?<![\w-])(--[a-z][a-z0-9-]+)",
    "setting or key": r"`([a-z]+(?:[_-][a-z]+)+)`",
    "variable": r"\b([A-Z]{2,}(?:_[A-Z0-9]+)+)\b",
    "limit": r"(?:at most|up to|more than|over|limit of|limited to) (\d[\d,.]* \w+)",
}
_NOT_FOR_USERS = re.compile(r"benchmark|decisions|design|development|reliability|security-tests")


def _git(*arguments: str) -> str:
    return subprocess.check_output(["git", *arguments], cwd=ROOT, encoding="utf-8")


def _has(text: str, item: str) -> bool:
    return bool(re.search(rf"(?<![\w-]){re.escape(item)}(?![\w-])", text))


def main(commit: str) -> None:
    """Print each lost item with its kind and its old page."""
    pages = [ROOT / "README.md", ROOT / "CHANGELOG.md", *(ROOT / "docs").rglob("*.md")]
    now = " ".join(" ".join(page.read_text("utf-8") for page in pages).split())
    lost = {}
    for name in _git("ls-tree", "-r", "--name-only", commit, "docs").splitlines():
        if name.endswith(".md") and not _NOT_FOR_USERS.search(name):
            text = _git("show", f"{commit}:{name}")
            for kind, pattern in KINDS.items():
                items = (each.strip(" ,.") for each in re.findall(pattern, text))
                lost |= {(kind, each): name for each in items if not _has(now, each)}
    sys.stdout.writelines(
        f"{kind}: {item} ({name})\n" for (kind, item), name in sorted(lost.items())
    )


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="List what older docs have, and these lack.")
    parser.add_argument("commit")
    main(parser.parse_args().commit)
