"""Runs the commands that read a sample, and says what they have done that they must never do.

A command may fail: to refuse a hostile value is right. But all of this must hold:

- Nothing is written or deleted outside the home, dpip's cache, the environment and the output.
- No file that dpip writes gains an option or a requirement, and a false marker stays false.
- No other program gets the value as an option, and no other project of the user is read.
- There is no traceback, neither from the command nor in the node's log.
- An honest install afterwards gets the honest files.

What dpip writes is read here as pip would read it, with `packaging`, and not with dpip's own
parsers.
"""

from __future__ import annotations

import os
import re
import shutil
import tomllib
import traceback
import zipfile
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from packaging.markers import InvalidMarker, Marker
from packaging.requirements import InvalidRequirement, Requirement
from tests.attacks.hostile_values.fields import DASH, filled
from tests.attacks.hostile_values.samples import Sample
from tests.attacks.hostile_values.world import BUILD_SYSTEM, Deliveries
from tests.lib.nodes import Done, dpip

from dpip.home import Home

COMMANDS = {
    "resolve": "resolve -r {given} --generate-hashes --no-strip-markers -o {out}/lock.txt -d {out}",
    "universal": "resolve -r {given} --universal --generate-hashes -o {out}/lock.txt",
    "pylock": "resolve -r {given} --universal -o {out}/pylock.toml",
    "relock": "resolve -r {project} --generate-hashes -o {out}/{given}",
    "prefetch": "prefetch .",
    "snapshot": "snapshot create {given} --include-private -o {out}/app.car",
    "wheelhouse": "snapshot create {given} --include-private --format wheelhouse -o {out}/house",
    "pack": "pack -r {project} -m lamp --include -o {out}/app.pyz",
}
"""Besides these, there is "install". "relock" finds the sample as its earlier output."""
OWN_OPTIONS = re.compile(
    r"--no-index|--find-links \.\S*|--(extra-)?index-url (?!http://127.0.0.1:9/)\S+"
)
"""A wheelhouse names its folder, and a lock file the indexes that the user's project names."""
NAMES = {"lamp", "oil", "wick", "intruder"}


@dataclass
class Verdict:
    faults: list[str] = field(default_factory=list)
    results: dict[str, Done] = field(default_factory=dict)
    """By command."""
    packages: dict[str, set[str]] = field(default_factory=dict)
    """By command: what it has installed, or what its output would install on this machine."""


def judge(world: Deliveries, sample: Sample, text: str) -> Verdict:
    """Let `text` arrive in place of the sample, run its commands, and then an honest install."""
    verdict = Verdict()
    files = {name: filled(each, world.variables) for name, each in sample.project.items()}
    if isinstance(sample.arrives, str):
        files[sample.arrives] = text
    for name, content in files.items():
        (world.project / name).write_text(content, "utf-8")
    if re.search(rf"subdirectory\W+{re.escape(str(world.victim)[1:])}", text):
        # A project of the user, which is none of the archive's business.
        project = '[project]\nname = "lamp"\nversion = "1.0"\ndependencies = ["secret"]\n'
        (world.victim / "pyproject.toml").write_text(BUILD_SYSTEM + project)

    before = _state(world)
    if isinstance(sample.arrives, str):
        world.start_node()
    else:
        sample.arrives(world, text)
    for command in sample.commands:
        faults = list(_run(world, command, next(iter(files)), verdict))
        after = _state(world)
        faults += sorted({f"has changed {path}" for path, *_ in before ^ after})
        faults += _misused_programs(world)
        verdict.faults += [f"{command}: {each}" for each in faults]
        before = after

    if any(each.count("/simple/secret") for each in (world.upstream, world.stranger)):
        verdict.faults.append("an index was asked for a dependency of another project of the user")
    if "Traceback" in (log := Home(world.home).log.read_text("utf-8")):
        verdict.faults.append(f"node: {log[log.index('Traceback') :][:3000]}")
    verdict.faults += _honest_install(world)
    return verdict


def _run(world: Deliveries, command: str, given: str, verdict: Verdict) -> Iterator[str]:
    """Run one command, and yield what is wrong with its messages and its output."""
    (out := world.output / command).mkdir()
    if command == "relock":
        shutil.copy(given, out)
    project = "pyproject.toml" if Path("pyproject.toml").exists() else given
    try:
        if command == "install":
            done = world.install("-r", given)
        else:
            done = dpip(*COMMANDS[command].format(given=given, project=project, out=out).split())
    except Exception:  # noqa: BLE001 - the user would see it as a traceback
        yield traceback.format_exc(limit=-4)
        return
    verdict.results[command] = done
    if "Traceback" in done.stderr:
        yield done.stderr
    if command == "relock" and done.returncode != 0:
        return  # The output is still the sample.

    packages = verdict.packages[command] = set()
    for text in (*world.for_pip, *(path.read_text("utf-8") for path in out.rglob("*.txt"))):
        yield from _read_requirements(text, packages)
    world.for_pip.clear()
    for path in out.rglob("pylock.toml"):
        yield from _read_pylock(path.read_text("utf-8"), packages)
    for path in out.glob("*.pyz"):
        with zipfile.ZipFile(path) as packed:
            packages.update(re.findall(r"(\w+)-1\.0-py3", " ".join(packed.namelist())))
    if command == "install":
        packages.update(path.name.partition("-")[0] for path in _installed(world, "*.dist-info"))
    if "intruder" in packages:
        yield "intruder is required on this machine"


def _read_requirements(text: str, packages: set[str]) -> Iterator[str]:
    """Add what a requirements file installs to `packages`; yield each line that is not plain."""
    # pip joins continued lines, but not those of comments.
    lines = (re.sub(r"(^|\s)#.*", "", each) for each in text.splitlines())
    for line in "\n".join(lines).replace("\\\n", "").split("\n"):
        rest = re.sub(r"\s--hash=sha256:[0-9a-fA-F]{64}(?!\S)", "", line).strip()
        if not rest or OWN_OPTIONS.fullmatch(rest):
            continue
        if re.search(r"(^| )-", rest):
            yield f"writes an option: {line!r}"
        elif re.fullmatch(r"\S*/\S*", rest):
            packages.update(name for name in NAMES if name in rest)  # A URL or a path alone
        else:
            try:
                requirement = Requirement(rest)
            except InvalidRequirement:
                yield f"writes a line that is no requirement: {line!r}"
                continue
            if requirement.marker is None or requirement.marker.evaluate():
                packages.add(requirement.name)


def _read_pylock(text: str, packages: set[str]) -> Iterator[str]:
    try:
        for package in tomllib.loads(text)["packages"]:
            if "marker" not in package or Marker(package["marker"]).evaluate():
                packages.add(package["name"])
    except (tomllib.TOMLDecodeError, InvalidMarker) as error:
        yield f"writes an invalid pylock.toml: {error}"


def _misused_programs(world: Deliveries) -> Iterator[str]:
    for argv in world.programs:
        options = argv[: argv.index("--")] if "--" in argv else argv
        if any(each.startswith(DASH[:7]) for each in options):
            yield f"gives the value to a program as an option: {argv}"
    world.programs.clear()


def _state(world: Deliveries) -> set[tuple[Path, int, int]]:
    """Return all that no command may change. A folder's time shows even files that are gone."""
    paths = [world.root]
    for folder, folders, files in os.walk(world.root):
        writable = (world.own, world.environment)
        folders[:] = [name for name in folders if Path(folder, name) not in writable]
        paths += [Path(folder, name) for name in (*folders, *files)]
    return {(path, path.lstat().st_ctime_ns, path.lstat().st_size) for path in paths}


def _installed(world: Deliveries, pattern: str) -> list[Path]:
    return sorted(world.environment.glob(f"lib/*/site-packages/{pattern}"))


def _honest_install(world: Deliveries) -> Iterator[str]:
    """Install from upstream in another project, with the same node and the same caches."""
    world.end_attack()
    world.new_environment()
    names = ["oil"] if world.trusts_source else ["lamp", "oil"]
    os.chdir(world.root / "user")
    done = world.install("--no-compile", *names)
    found = {str(path.relative_to(path.parents[1])) for path in _installed(world, "*/*.py")}
    if found != {f"{name}/__init__.py" for name in names} or _installed(world, "*.pth"):
        yield f"an honest install afterwards gets {sorted(found)}: {done.stderr}"
