"""pip is the oracle: wherever dpip does the job itself, it leaves what pip would have.

    python -m tests.features.install.oracle [--count 1000] [--seed 1] [--pips pip,VENV]

Each seed gives two small indexes, an environment and a command. They have caps, extras, markers,
pre-releases, yanks and installed packages far more often than real ones. Each is tried with the
oldest and the newest pip. A difference means that a condition in `like_pip.py` must be stricter.
"""

from __future__ import annotations

import argparse
import dataclasses
import random
import re
import sys
import tempfile
from collections import Counter
from pathlib import Path

from tests.features.install.sides import PIPS, Sides
from tests.isolation import leave_the_network
from tests.simple.fixture_index import Archive, FixtureIndex, wheel

NAMES = ("ant", "bee", "cat", "dog", "elk", "fox")
VERSIONS = ("1.0", "1.5", "2.0rc1", "2.0", "3.0", "4.0b1")
SPECIFIERS = (">=1", ">=1.5", "<2", "<3", "<=2.0", "!=3.0", "!=2.0", "~=1.0", ">=2.0rc1", "<5.dev0")
MARKERS = ('python_version >= "3"', 'python_version < "3"', 'extra == "red"', 'extra == "big"')


def _requirement(chance: random.Random, name: str, releases: dict[str, list[str]]) -> str:
    extras = chance.choices(["", "[red]", "[big]", "[red,big]", "[none]"], [24, 3, 2, 1, 1])[0]
    kinds = ["", chance.choice(SPECIFIERS), f"=={chance.choice(releases[name])}"]
    return name + extras + chance.choices(kinds, [10, 7, 1])[0]


def _wheel(
    chance: random.Random, name: str, version: str, releases: dict[str, list[str]]
) -> Archive:
    # Mostly on later names, so that cycles are rare but occur.
    others = [each for each in NAMES if each > name or chance.random() < 0.15]
    requires = [
        _requirement(chance, other, releases)
        + f" ; {chance.choice(MARKERS)}" * (chance.random() < 0.3)
        for other in chance.sample(others, min(len(others), chance.choice([0, 1, 1, 2, 3])))
    ]
    made = wheel(
        name, version, requires=requires, extras=["red", "big"],
        requires_python=chance.choices([None, ">=3", "<3.5", ">=4"], [20, 5, 1, 1])[0],
        yanked=chance.choices([None, "", "broken"], [20, 1, 1])[0],
    )  # fmt: skip
    tags = chance.choices(["py3-none-any", "py2.py3-none-any", "py2-none-any"], [20, 3, 1])[0]
    return dataclasses.replace(made, filename=f"{name}-{version}-{tags}.whl")


def prepare(seed: int, sides: Sides, main: FixtureIndex, extra: FixtureIndex) -> list[str]:
    """Fill the indexes and choose what is installed; return pip's arguments."""
    chance = random.Random(seed)
    releases = {
        name: [each for each in VERSIONS if chance.random() < 0.6] or [chance.choice(VERSIONS)]
        for name in NAMES
    }
    main.projects, extra.projects, installed = {}, {}, []
    has_extra_index, is_filled = chance.random() < 0.25, chance.random() < 0.35
    for name, versions in releases.items():
        wheels = [_wheel(chance, name, version, releases) for version in versions]
        main.add(name, *wheels)
        if has_extra_index and chance.random() < 0.5:
            extra.add(name, _wheel(chance, name, chance.choice(VERSIONS), releases))
        if is_filled and chance.random() < 0.35:
            present = chance.choice(wheels)
            installed.append(sides.folder / present.filename)
            installed[-1].write_bytes(present.content)
    sides.installed = installed
    main.switches.metadata, main.switches.json = chance.random() < 0.7, chance.random() < 0.7

    wanted = [
        _requirement(chance, name, releases)
        for name in chance.choices(NAMES, k=chance.randint(1, 3))
    ]
    options = [["--extra-index-url", extra.url]] * has_extra_index + [["--pre"]] * (
        chance.random() < 0.15
    )
    argv = ["download", "-d", "saved"] if chance.random() < 0.15 else ["install", "--no-compile"]
    argv += ["-i", main.url, *["--no-deps"] * (chance.random() < 0.05)]
    if argv[0] == "install" and chance.random() < 0.2:
        argv += ["-U", "--upgrade-strategy", chance.choice(["only-if-needed", "eager"])]
    if chance.random() < 0.25:
        limits = [name + chance.choice(SPECIFIERS) for name in chance.sample(NAMES, 2)]
        (sides.folder / "c.txt").write_text("\n".join(limits))
        argv += ["-c", "c.txt"]
    if chance.random() < 0.5:
        return [*argv, *(arg for option in options for arg in option), *wanted]
    (sides.folder / "r.txt").write_text("\n".join([*map(" ".join, options), *wanted]))
    return [*argv, "-r", "r.txt"]


def try_seeds(folder: Path, pip: str, seeds: range) -> tuple[Counter[str], list[str]]:
    """Return how often pip got the job for each reason ("" if it did not), and the differences."""
    reasons, differences = Counter[str](), []
    with FixtureIndex() as main, FixtureIndex() as extra, Sides(folder, pip) as sides:
        for seed in seeds:
            try:
                reason = sides.compare(*prepare(seed, sides, main, extra)).fallback_to_pip
            except AssertionError as error:
                differences.append(f"seed {seed} with {pip}: {error}")
            else:
                reasons[re.sub(rf"\b({'|'.join(NAMES)})\b([ -]\d\S*)?", "X", reason)] += 1
    return reasons, differences


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--count", type=int, default=1000)
    parser.add_argument("--seed", type=int, default=1, help="the first one")
    parser.add_argument("--pips", default=",".join(PIPS), help="peers, or paths of environments")
    args, is_same = parser.parse_args(), True
    leave_the_network()
    for pip in args.pips.split(","):
        with tempfile.TemporaryDirectory() as folder:
            seeds = range(args.seed, args.seed + args.count)
            reasons, differences = try_seeds(Path(folder), pip, seeds)
        print(*differences, f"{pip}: {len(differences)} differences", sep="\n\n")
        for reason, count in reasons.most_common():
            print(f"{count:6}  {reason or 'done by dpip, with the same result'}")
        is_same &= not differences
    return 0 if is_same else 1


if __name__ == "__main__":
    sys.exit(main())
