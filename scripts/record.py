"""Record the README's terminal: `.venv/bin/python scripts/record.py`. Linux only.

The commands run in a pseudo-terminal, with the index that pip is configured with. Those of the
closed machine run in a network namespace that has only loopback. The SVG shows each line at the
time at which it was printed. If a command fails, the old recording stays.
"""

from __future__ import annotations

import contextlib
import html
import os
import pty
import re
import shlex
import subprocess
import sys
import tempfile
import termios
import time
import venv
from pathlib import Path
from typing import NamedTuple

IMAGE = Path(__file__).resolve().parent.parent / "docs" / "images" / "terminal.svg"
LAPTOP = (
    "dpip install -r requirements.txt",
    "dpip snapshot create requirements.txt -o ../usb/shop.car",
)
CLOSED = (
    "dpip snapshot use ../usb/shop.car",
    "dpip install -r requirements.txt",
    "flask --version",
)
WITHOUT_NETWORK = ("unshare", "--map-root-user", "--net", "sh", "-ec", 'ip link set lo up; "$@"')
COLUMNS = 100
CHARACTER, LINE, MARGIN = 7.9, 18, 14
"""Pixels: the width of a character, the height of a line, and the space around the text."""
ESCAPE_SEQUENCE = re.compile(r"\x1b\[[0-9;?]*[A-Za-z]")
CURSOR_UP = re.compile(r"\x1b\[(\d*)[AF]")
PROMPT = re.compile(r"\w+\$ ")


class Line(NamedTuple):
    """A row of the terminal, and when it was printed, in seconds of `time.monotonic`."""

    printed_at: float
    text: str


def record(machine: Path, commands: tuple[str, ...], *, has_network: bool) -> list[Line]:
    """Run commands in a new folder, with a home and an environment of its own."""
    venv.create(machine / ".venv", symlinks=True)
    (machine / "requirements.txt").write_text("flask\n")
    folders = (machine / ".venv/bin", Path(sys.executable).parent, os.environ["PATH"], "/usr/sbin")
    environ = {name: value for name, value in os.environ.items() if not name.startswith("DPIP_")}
    # Files from the user's own folders would not pass through the node.
    environ.pop("PIP_FIND_LINKS", None)
    environ |= {
        "DPIP_HOME": str(machine / "home"),
        "DPIP_CACHE_DIR": str(machine / "cache"),
        "DPIP_PORT": "0",
        "PATH": os.pathsep.join(map(str, folders)),
        "VIRTUAL_ENV": str(machine / ".venv"),
    }
    script = ["trap 'dpip node stop > /dev/null 2>&1' EXIT"]
    for command in commands:
        script += [shlex.join(["echo", f"{machine.name}$ {command}"]), command]
    argv = ["sh", "-ec", "\n".join(script)]
    if not has_network:
        argv = [*WITHOUT_NETWORK, "sh", *argv]
        # The picture is public, so it must not name the mirror of whoever records it.
        environ |= {"PIP_INDEX_URL": "https://index.example/simple/"}
    return run_in_terminal(argv, machine, environ)


def run_in_terminal(argv: list[str], folder: Path, environ: dict[str, str]) -> list[Line]:
    """Return the lines that a program leaves on a terminal. Exits if the program fails."""
    screen, terminal = pty.openpty()
    termios.tcsetwinsize(terminal, (24, COLUMNS))
    lines: list[Line] = []
    with subprocess.Popen(
        argv, cwd=folder, env=environ, stdin=terminal, stdout=terminal, stderr=terminal
    ) as process:
        os.close(terminal)
        # Linux reports the end of a terminal's output as an error.
        with os.fdopen(screen, "rb") as output, contextlib.suppress(OSError):
            for raw in output:
                write(lines, raw.decode())
    if process.returncode:
        sys.exit("\n".join([*(line.text for line in lines), "error: a command has failed"]))
    return lines


def write(lines: list[Line], printed: str) -> None:
    """Add a line of output as a terminal would: wrapped, and in place of a progress bar."""
    for rows in CURSOR_UP.findall(printed):
        del lines[-int(rows or 1) :]
    text = ESCAPE_SEQUENCE.sub("", printed).rstrip().rpartition("\r")[2]
    starts = range(0, len(text) or 1, COLUMNS)
    lines.extend(Line(time.monotonic(), text[start : start + COLUMNS]) for start in starts)


def draw(lines: list[Line]) -> str:
    """Return an SVG that plays once. A viewer without animations shows all lines."""
    width, height = COLUMNS * CHARACTER + 2 * MARGIN, len(lines) * LINE + 2 * MARGIN
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{width:.0f}" height="{height}">',
        "<style>",
        "text { font: 13px Menlo, Consolas, monospace; white-space: pre; fill: #c9d1d9 }",
        ".command { fill: #79c0ff; font-weight: bold }",
        "@keyframes appear { from { opacity: 0 } }",
        "@media (prefers-reduced-motion: no-preference) {",
        "  text { animation: appear 0.1s backwards }",
        "}",
        "</style>",
        '<rect width="100%" height="100%" rx="6" fill="#161b22"/>',
    ]
    for number, line in enumerate(lines, 1):
        kind = "command" if PROMPT.match(line.text) else "output"
        delay = line.printed_at - lines[0].printed_at
        parts.append(
            f'<text x="{MARGIN}" y="{MARGIN + number * LINE - 5}" class="{kind}"'
            f' style="animation-delay: {delay:.1f}s">{html.escape(line.text)}</text>'
        )
    return "\n".join([*parts, "</svg>\n"])


def main() -> None:
    """Record both machines, and write the image."""
    with tempfile.TemporaryDirectory(prefix="dpip-record-") as folder:
        Path(folder, "usb").mkdir()
        lines = record(Path(folder, "laptop"), LAPTOP, has_network=True)
        lines += record(Path(folder, "closed"), CLOSED, has_network=False)
    IMAGE.write_text(draw(lines), "utf-8")
    sys.stdout.writelines(f"{line.text}\n" for line in lines)


if __name__ == "__main__":
    main()
