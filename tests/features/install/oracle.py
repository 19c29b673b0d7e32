"""pip is the oracle: wherever dpip does the job itself, it leaves what pip would have.

    python -m tests.features.install.oracle [--count 1000] [--seed 1] [--pips pip,VENV]
                                            [--targets venv,python,user,target,prefix]

Each seed gives two small indexes, an environment and a sequence of commands, each of which starts
with what the one before has left. They have caps, extras, markers, pre-releases, yanks, installed
packages and shared files far more often than real ones. Each is tried with the oldest and the
newest pip, and with each kind of target. dpip does each command with an empty cache, and as with
`--no-cache-dir` on a new machine, where it starts no node. It repeats each install from the cache,
in each link mode, with another umask and another path of Python.
Clones are real only if TMPDIR is on a file system that has them, such as XFS.
"""

from __future__ import annotations

import argparse
import dataclasses
import random
import re
import shutil
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator
from contextlib import nullcontext
from itertools import product
from pathlib import Path

from tests.features.install.sides import PIPS, Sides, Twins
from tests.lib.fixture_index import FixtureIndex
from tests.lib.isolation import isolate
from tests.lib.nodes import node_process
from tests.lib.wheels import Archive, wheel

NAMES = ("ant", "bee", "cat", "dog", "elk", "fox")
VERSIONS = ("1.0", "1.5", "2.0rc1", "2.0", "3.0", "4.0b1")
SPECIFIERS = (">=1", ">=1.5", "<2", "<3", "<=2.0", "!=3.0", "!=2.0", "~=1.0", ">=2.0rc1", "<5.dev0")
MARKERS = ('python_version >= "3"', 'python_version < "3"', 'extra == "red"', 'extra == "big"')
TARGETS = {
    "venv": [],
    "python": [],
    "user": ["--user"],
    "target": ["--target", "saved"],
    "prefix": ["--prefix", "saved"],
}
"""With their options. "python" and "user" have a Python that is no virtual environment."""
FILES = (
    "shared.py", "tests/__init__.py", "space/{name}/deep/core.py", "{name}/v{version[0]}/old.py",
    "{name}-{version}.data/scripts/tool", "{name}-{version}.data/data/man/man1/{name}.1",
    "{name}-{version}.data/headers/{name}.h", "{name}-{version}.data/data/share/notes.txt",
    "{name}-{version}.data/scripts/{name}_tool.py",
)  # fmt: skip
COMMANDS_PER_SEED = 3


def random_releases(chance: random.Random) -> dict[str, list[str]]:
    return {
        name: [each for each in VERSIONS if chance.random() < 0.6] or [chance.choice(VERSIONS)]
        for name in NAMES
    }


def random_requirement(chance: random.Random, name: str, releases: dict[str, list[str]]) -> str:
    extras = chance.choices(["", "[red]", "[big]", "[red,big]", "[none]"], [24, 3, 2, 1, 1])[0]
    kinds = ["", chance.choice(SPECIFIERS), f"=={chance.choice(releases[name])}"]
    return name + extras + chance.choices(kinds, [10, 7, 1])[0]


def random_wheel(
    chance: random.Random, name: str, version: str, releases: dict[str, list[str]]
) -> Archive:
    # Mostly on later names, so that cycles are rare but occur.
    others = [each for each in NAMES if each > name or chance.random() < 0.15]
    requires = [
        random_requirement(chance, other, releases)
        + f" ; {chance.choice(MARKERS)}" * (chance.random() < 0.3)
        for other in chance.sample(others, min(len(others), chance.choice([0, 1, 1, 2, 3])))
    ]
    files = {
        path.format(name=name, version=version): f"#!python\nOWNER = '{name} {version}'\n".encode()
        for path in FILES
        if chance.random() < 0.25
    }
    if chance.random() < 0.3:
        scripts = f"[console_scripts]\n{chance.choice([name, 'run'])} = {name}:main\n"
        files[f"{name}-{version}.dist-info/entry_points.txt"] = scripts.encode()
    made = wheel(
        name, version, requires=requires, extras=["red", "big"], files=files,
        requires_python=chance.choices([None, ">=3", "<3.5", ">=4"], [20, 5, 1, 1])[0],
        yanked=chance.choices([None, "", "broken"], [20, 1, 1])[0],
    )  # fmt: skip
    tags = chance.choices(["py3-none-any", "py2.py3-none-any", "py2-none-any"], [20, 3, 1])[0]
    uploaded = f"2026-01-0{VERSIONS.index(version) + 1}T00:00:00Z"
    return dataclasses.replace(made, filename=f"{name}-{version}-{tags}.whl", upload_time=uploaded)


def commands(
    seed: int, target: str, sides: Sides, main: FixtureIndex, extra: FixtureIndex
) -> Iterator[list[str]]:
    """Fill the indexes and choose what is installed; then yield pip's arguments for each step."""
    chance = random.Random(seed)
    releases = random_releases(chance)
    main.projects, extra.projects, installed = {}, {}, []
    # As on PyPI. Under the same serial, a node would keep the yanks of the seed before.
    main.switches.serial = extra.switches.serial = 1000 + seed
    has_extra_index, is_filled = chance.random() < 0.25, chance.random() < 0.35
    for name, versions in releases.items():
        wheels = [random_wheel(chance, name, version, releases) for version in versions]
        main.add(name, *wheels)
        if has_extra_index and chance.random() < 0.5:
            extra.add(name, random_wheel(chance, name, chance.choice(VERSIONS), releases))
        if is_filled and chance.random() < 0.35:
            present = chance.choice(wheels)
            installed.append(sides.folder / present.filename)
            installed[-1].write_bytes(present.content)
    sides.forget()
    sides.installed = installed
    main.switches.metadata, main.switches.json = chance.random() < 0.7, chance.random() < 0.7

    install = ["install", *TARGETS[target], *["--no-compile"] * (chance.random() < 0.7)]
    for _ in range(COMMANDS_PER_SEED):
        is_download = target == "venv" and chance.random() < 0.1
        argv = ["download", "-d", "saved"] if is_download else [*install, *_replacing(chance)]
        options = [["--extra-index-url", extra.url]] * has_extra_index
        yield [*argv, "-i", main.url, *_selection(chance, releases, options, sides.folder)]


def _replacing(chance: random.Random) -> list[str]:
    options = [[], ["-U"], ["-U", "--upgrade-strategy", "eager"], ["--force-reinstall"]]
    return chance.choices(options, [5, 3, 1, 1])[0]


def _selection(
    chance: random.Random, releases: dict[str, list[str]], options: list[list[str]], folder: Path
) -> list[str]:
    """Return the arguments that say what is wanted, and write the files that they name."""
    wanted = [
        f"{name}=={chance.choice(releases[name])}"
        if chance.random() < 0.3
        else random_requirement(chance, name, releases)
        for name in chance.choices(NAMES, k=chance.randint(1, 3))
    ]
    options += [["--pre"]] * (chance.random() < 0.15)
    options += [["--no-binary", chance.choice(NAMES)]] * (chance.random() < 0.05)
    argv = ["--no-deps"] * (chance.random() < 0.1)
    if chance.random() < 0.1:
        argv += ["--uploaded-prior-to", f"2026-01-0{chance.randint(4, 6)}T00:00:00Z"]
    if chance.random() < 0.2:
        limits = [name + chance.choice(SPECIFIERS) for name in chance.sample(NAMES, 2)]
        (folder / "c.txt").write_text("\n".join(limits))
        argv += ["-c", "c.txt"]
    if chance.random() < 0.1:
        (folder / "pyproject.toml").write_text(f"[dependency-groups]\ndev = {[wanted.pop()]}")
        argv += ["--group", "dev"]
    if chance.random() < 0.5:
        return [*argv, *(arg for option in options for arg in option), *wanted]
    (folder / "r.txt").write_text("\n".join([*map(" ".join, options), *wanted]))
    return [*argv, "-r", "r.txt"]


SEEDS_WITH_NODE = 25
"""The first seeds are tried once more through a real node, as users install."""


def try_seeds(
    folder: Path, pip: str, target: str, seeds: range, *, uses_node: bool = False
) -> tuple[Counter[str], list[str]]:
    """Return how often pip got the job for each reason ("" if it did not), and the differences."""
    reasons, differences = Counter[str](), []
    twins = Twins(folder, pip, is_virtual=target not in {"python", "user"})
    first, second = twins.both
    first.uses_node = second.uses_node = uses_node
    home = Path(first.environ["DPIP_HOME"])
    running = node_process(home, DPIP_LOG_LEVEL="error") if uses_node else nullcontext()
    with FixtureIndex() as main, FixtureIndex() as extra, twins, running:
        # As behind a node. The wheels of the other index are downloaded even if they are prepared.
        main.switches.etag_is_hash = True
        for seed in seeds:
            variables = {"SOURCE_DATE_EPOCH": "1700000000"} if seed % 5 == 0 else {}
            second.forget()
            try:
                for argv in commands(seed, target, first, main, extra):
                    second.installed = first.installed
                    for path in (*folder.glob("?.txt"), *folder.glob("pyproject.toml")):
                        shutil.copy(path, second.folder)
                    reason = twins.compare(*argv, **variables)
                    reasons[re.sub(rf"\b({'|'.join(NAMES)})\b([ -]\d\S*)?|/\S+", "X", reason)] += 1
                    for sides in () if reason else twins.both:
                        sides.keep()
            except AssertionError as error:
                differences.append(f"seed {seed} with {pip} and {target}: {error}")
    print(f"{first.reused + second.reused} prepared wheels came from the cache")
    return reasons, differences


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--count", type=int, default=1000)
    parser.add_argument("--seed", type=int, default=1, help="the first one")
    parser.add_argument("--pips", default=",".join(PIPS), help="peers, or paths of environments")
    parser.add_argument("--targets", default=",".join(TARGETS))
    args, is_same = parser.parse_args(), True
    isolate()
    pips, seeds = args.pips.split(","), range(args.seed, args.seed + args.count)
    runs = [(pip, target, False) for pip, target in product(pips, args.targets.split(","))]
    runs.append((pips[0], "venv", True))
    for pip, target, uses_node in runs:
        with tempfile.TemporaryDirectory() as folder:
            chosen = seeds[:SEEDS_WITH_NODE] if uses_node else seeds
            reasons, differences = try_seeds(Path(folder), pip, target, chosen, uses_node=uses_node)
        title = f"{pip}, {target}{', through a node' if uses_node else ''}"
        print(*differences, f"{title}: {len(differences)} differences", sep="\n\n")
        for reason, count in reasons.most_common():
            print(f"{count:6}  {reason or 'done by dpip, with the same result'}")
        # A pip that gets every job has shown nothing: dpip does not know it.
        is_same &= not differences and reasons[""] > 0
    return 0 if is_same else 1


if __name__ == "__main__":
    sys.exit(main())
