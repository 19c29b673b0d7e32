"""Measure benchmarks/results.md again, and draw the chart. Linux only.

    make bench                          all tables, which needs a quiet machine
    make bench OPTIONS="serve node"     those of some benchmarks

Each table stands between a comment with its command and `<!-- end -->`. The command's output
replaces it, with the date and how busy the machine was before. Texts are left to the author, and so
is the summary in docs/benchmarks.md.
"""

from __future__ import annotations

import argparse
import re
import shlex
import subprocess
import sys
import time
from collections import defaultdict
from pathlib import Path
from statistics import median

ROOT = Path(__file__).parent.parent
PAGE = ROOT / "benchmarks" / "results.md"
CHART = ROOT / "docs" / "images" / "installs.svg"
_TABLE = re.compile(r"<!-- (benchmarks\.(\w+).*?) -->\n(.*?)<!-- end -->", re.DOTALL)
_RATIO = re.compile(r"(?m)^\| (\S+) \| `(.+)`, (\w+ node) \| [^|]+ \| ([\d.]+) \|")
_COLOURS = {"cold node": "#8a97a8", "warm node": "#2f7ed8", "no node": "#2f7ed8"}
_LEFT, _WIDTH, _BAR = 300, 790, 16
"""Pixels: where bars begin, the whole chart, and the height of a bar."""


def measure(command: str) -> str:
    """Return the output of a benchmark, and a line about the run. Raises CalledProcessError."""
    busy, began = _busy_share(), time.monotonic()
    argv = [sys.executable, "-m", *shlex.split(command)]
    output = subprocess.check_output(argv, cwd=ROOT, text=True).strip()
    return (
        f"\n{output}\n\n*`python -m {command}`, {time.strftime('%Y-%m-%d')}, took"
        f" {time.monotonic() - began:.0f} s; processors {busy:.0%} busy before.*\n\n"
    )


def _busy_share() -> float:
    """Return the share of processor time that other programs use during two seconds."""

    def ticks() -> tuple[int, int]:
        fields = [*map(int, Path("/proc/stat").read_text().split()[1:9])]
        return sum(fields), fields[3] + fields[4]

    total, idle = ticks()
    time.sleep(2)
    total_after, idle_after = ticks()
    return 1 - (idle_after - idle) / (total_after - total)


def median_ratios(page: str) -> dict[str, dict[str, float]]:
    """Return the median over all projects of each ratio of wall time, by command and state.

    A project that is in several tables counts once, with its first row.
    """
    found: dict[str, dict[str, dict[str, float]]] = defaultdict(lambda: defaultdict(dict))
    for command, name, output in _TABLE.findall(page):
        index = "distant" if "--indexes distant" in command else "near"
        # These parts measure only one application, so they have no median.
        is_shown = name == "install" and "whole-python" not in command
        for project, tool, state, ratio in _RATIO.findall(output) if is_shown else ():
            plain_tool = "pip" if tool.startswith(("dpip install", "dpip download")) else "uv"
            label = f"{tool} ÷ {plain_tool}, {index} index"
            found[label][state].setdefault(project, float(ratio))
    return {
        label: {state: median(ratios.values()) for state, ratios in states.items()}
        for label, states in found.items()
    }


def chart(ratios: dict[str, dict[str, float]]) -> str:
    """Return a bar chart as SVG, with a line at the time of the plain tool."""
    longest = max(1, *(ratio for states in ratios.values() for ratio in states.values()))
    scale, top = (_WIDTH - _LEFT - 130) / longest, 50
    bars, texts = [], ['<text x="12" y="22" font-weight="bold">Time with dpip, shorter is better']
    for label, states in ratios.items():
        texts.append(f'<text x="12" y="{top + 12}">{label}')
        for state, ratio in states.items():
            size = f'width="{ratio * scale:.0f}" height="{_BAR - 2}"'
            bars.append(f'<rect x="{_LEFT}" y="{top}" {size} fill="{_COLOURS[state]}"/>')
            left = _LEFT + max(ratio, 1) * scale + 8
            texts.append(f'<text x="{left:.0f}" y="{top + 12}">{ratio:.2f}, {state}')
            top += _BAR
        top += _BAR
    one = f"{_LEFT + scale:.0f}"
    texts.append(f'<text x="{one}" y="38" text-anchor="middle">without dpip: 1')
    font = 'font-family="sans-serif" font-size="13"'
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{_WIDTH}" height="{top}" {font}>',
        '<rect width="100%" height="100%" fill="white"/>',
        *bars,
        f'<path d="M{one} 43V{top - 10}" stroke="black" stroke-dasharray="3"/>',
        *(f"{text}</text>" for text in texts),
        "</svg>",
    ]
    return "\n".join(lines) + "\n"


def main() -> int:
    """Replace the tables one by one; a benchmark that fails keeps its old table."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("texts", nargs="*", metavar="TEXT", help="only commands that contain one")
    texts, failed = parser.parse_args().texts, []
    for command, _, _ in _TABLE.findall(PAGE.read_text()):
        if texts and not any(text in command for text in texts):
            continue
        print(f"== {command}", file=sys.stderr)
        try:
            output = measure(command)
        except subprocess.CalledProcessError as error:
            print(error.output, file=sys.stderr)
            failed.append(command)
            continue
        before, mark, rest = PAGE.read_text().partition(f"<!-- {command} -->\n")
        PAGE.write_text(before + mark + output + rest[rest.index("<!-- end -->") :])
    if ratios := median_ratios(PAGE.read_text()):
        CHART.write_text(chart(ratios), "utf-8")
    sys.stderr.writelines(f"error: {command} failed\n" for command in failed)
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
