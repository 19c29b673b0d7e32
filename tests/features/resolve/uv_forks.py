"""Random projects whose universal solutions have to split, for `uv_oracle.py`.

The packages are in the format of `tests/resolver/random_scenarios.py`, so that the same judge
can check a solution without any solver.
"""

from __future__ import annotations

import itertools
import random
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from packaging.markers import Marker
from packaging.requirements import Requirement
from tests.features.resolve.uv_projects import as_toml
from tests.resolver.random_scenarios import Scenario
from tests.resolver.validity import SYSTEMS, Judge, environment, tags_of

NAMES = ("sofa", "shelf", "plank", "screw")
"""Each may depend on those after it."""
VERSIONS = ("1.0", "2.0", "3.0")
SPECIFIERS = ("", ">=1", ">=2", "<2", "<3", "==2.0", "!=3.0")
PYTHONS = ("3.11", "3.12", "3.13", "3.14")
"""One on each side of every bound in this module."""
LINUX, WINDOWS, MACOS = (f"sys_platform == '{each}'" for each in ("linux", "win32", "darwin"))
DIVISIONS = (
    (LINUX, WINDOWS, MACOS),
    (LINUX, "sys_platform != 'linux'"),
    (WINDOWS, "sys_platform != 'win32'"),
    ("python_version < '3.12'", "python_version >= '3.12'"),
    ("python_version < '3.13'", "python_version >= '3.13'"),
    (f"{LINUX} and python_version < '3.13'", f"{LINUX} and python_version >= '3.13'", WINDOWS),
)
"""The markers in a row exclude each other, as uv demands of `environments`."""
REQUIRED = (
    LINUX,
    WINDOWS,
    f"{MACOS} and platform_machine == 'arm64'",
    f"{LINUX} and python_version == '3.11'",
    f"{WINDOWS} and python_version == '3.12'",
)
PLATFORM_TAGS = ("manylinux_2_17_x86_64", "win_amd64", "macosx_11_0_arm64")


class Computer(NamedTuple):
    """One of the machines on which a universal solution is evaluated."""

    python: str
    system: str

    def __str__(self) -> str:
        return f"{self.system} with Python {self.python}"

    def is_in(self, marker: Marker | str | None) -> bool:
        return not marker or Marker(str(marker)).evaluate(environment(*self))


COMPUTERS = [Computer(*each) for each in itertools.product(PYTHONS, SYSTEMS)]
Versions = dict[Computer, dict[str, str]]
"""What a universal solution means: the version of each package that a computer installs."""


def evaluate(output: str) -> Versions:
    """Return what a requirements file installs on each computer."""
    pins = [Requirement(line) for line in output.splitlines() if line[:1].isalpha()]
    versions: Versions = {each: {} for each in COMPUTERS}
    for computer, pin in itertools.product(COMPUTERS, pins):
        if computer.is_in(pin.marker):
            assert pin.name not in versions[computer], f"{computer} has two pins of {pin.name}"
            versions[computer][pin.name] = str(pin.specifier).removeprefix("==")
    return versions


@dataclass
class ForkingProject:
    """A project, and the packages on its index."""

    dependencies: list[str]
    environments: list[str]
    required: list[str]
    resolution: str
    packages: Scenario
    is_simple: bool
    """Whether the versions follow from the rules, whichever package a solver decides first.

    All releases of a package then have the same dependencies, without markers. No environment is
    required. Releases differ in their Requires-Python or in their wheels, but not in both, and
    not in their wheels if there are `environments`.
    """

    def text(self, dependencies: Sequence[str]) -> str:
        """Return pyproject.toml, with the requirements in this order."""
        settings = {"environments": self.environments, "required-environments": self.required}
        lines = [
            '[project]\nname = "top"\nversion = "1"',
            f'requires-python = ">={PYTHONS[0]}"',
            f"dependencies = {as_toml(list(dependencies))}",
            f'[tool.uv]\nresolution = "{self.resolution}"',
            *(f"{key} = {as_toml(value)}" for key, value in settings.items() if value),
        ]
        return "\n".join(lines)

    def __str__(self) -> str:
        releases = [
            f"{name} {version}: {release}"
            for name, package in self.packages.items()
            for version, release in package["versions"].items()
        ]
        return "\n".join([self.text(self.dependencies), *releases])

    def scenario(self) -> Scenario:
        return {
            "root": {"requires": self.dependencies},
            "packages": self.packages,
            "resolver_options": {},
            "constraints": [],
        }

    def faults(self, versions: Versions) -> Iterator[str]:
        """Yield what is wrong with a solution."""
        inside = [x for x in COMPUTERS if any(map(x.is_in, self.environments or [""]))]
        for computer, chosen in versions.items():
            if computer not in inside:
                if chosen:
                    yield f"{computer} is in none of the environments, but has {chosen}"
            elif fault := Judge(self.scenario(), environment(*computer)).fault(chosen):
                yield f"on {computer}, {fault}"
            for name, version in chosen.items():
                has_base = self._has_file(computer, name, version.partition("+")[0])
                if has_base and not self._has_file(computer, name, version):
                    yield f"{computer} has {name} {version}, but a file only of its base version"
        for marker, name in itertools.product(self.required + self.environments, NAMES):
            # As in uv, a file for one computer of such an environment is enough.
            required = [each for each in inside if each.is_in(marker)]
            pinned = {versions[each][name] for each in required if name in versions[each]}
            for version in pinned:
                if not any(self._has_file(each, name, version) for each in required):
                    yield f"{name} {version} has no file for {marker}"

    def lacks_files(self, versions: Versions) -> bool:
        """Return whether a solution has a pin that one of the computers cannot install."""
        return not all(
            self._has_file(computer, name, version)
            for computer, chosen in versions.items()
            for name, version in chosen.items()
        )

    def _has_file(self, computer: Computer, name: str, version: str) -> bool:
        judge = Judge(self.scenario(), environment(*computer), tags_of(*computer))
        return judge.has_file(name, self.packages[name]["versions"][version])


def random_forking_project(chance: random.Random) -> ForkingProject:
    """Return a project that mostly has a solution, and often not the same one everywhere."""
    is_simple = chance.random() < 0.5
    # Markers that come from few rows meet each other more often.
    divisions = chance.sample(DIVISIONS, chance.randint(1, 2))
    environments: list[str] = []
    if chance.random() < 0.45:
        division = chance.choice(divisions)
        environments = chance.sample(division, chance.randint(len(division) - 1, len(division)))
    required = chance.sample(REQUIRED, 0 if is_simple else chance.choice([0, 1, 1, 2]))
    limits = chance.sample(["python", "wheels"], 1 if is_simple else 2)
    if is_simple and environments:
        limits = ["python"]
    of_packages = [] if is_simple else divisions
    packages = {}
    for place, name in enumerate(NAMES):
        later, releases = NAMES[place + 1 :], {}
        requires = _requirements(chance, later, of_packages, chance.randint(0, 2))
        for version in VERSIONS:
            if not is_simple and chance.random() < 0.25:
                requires = _requirements(chance, later, of_packages, chance.randint(0, 2))
            releases[version] = {"requires": requires, **_files(chance, version, limits)}
        packages[name] = {"versions": releases}
    dependencies = _requirements(chance, NAMES, divisions, chance.randint(2, 3))
    resolution = chance.choices(["highest", "lowest", "lowest-direct"], [7, 2, 1])[0]
    return ForkingProject(dependencies, environments, required, resolution, packages, is_simple)


def add_local_versions(project: ForkingProject, chance: random.Random) -> None:
    """Give some projects a package like PyTorch, with `+cpu` releases for some platforms."""
    if chance.random() < 0.7:
        return
    releases = project.packages[chance.choice(NAMES)]["versions"]
    platforms = [f"py3-none-{each}" for each in chance.sample(PLATFORM_TAGS, 3)]
    for version in chance.sample(VERSIONS, chance.randint(1, 3)):
        base = releases[version] | {"sdist": False}
        releases[version] = base | {"wheel_tags": platforms[: chance.randint(1, 3)]}
        releases[f"{version}+cpu"] = base | {"wheel_tags": platforms[chance.randint(1, 2) :]}


def _requirements(
    chance: random.Random, names: Sequence[str], divisions: Sequence[Sequence[str]], count: int
) -> list[str]:
    """Return requirements on up to `count` packages. Some have other bounds under each marker."""
    lines = []
    for name in chance.sample(names, min(count, len(names))):
        division = chance.choice(divisions) if divisions else ()
        markers = chance.sample(division, min(len(division), chance.choice([0, 1, 1, 2])))
        # Never the same bounds under two markers: uv splits there, and dpip does not.
        specifiers = chance.sample(SPECIFIERS, 2)
        if chance.random() < 0.3 and all(specifiers):
            specifiers[0] = ""
        for specifier, marker in zip(specifiers, markers or [""], strict=False):
            lines.append(f"{name}{specifier} ; {marker}".removesuffix(" ; "))
    return lines


def _files(chance: random.Random, version: str, limits: Sequence[str]) -> Scenario:
    """Return the files of a release. The oldest one mostly suits every computer."""
    share = 0.05 if version == VERSIONS[0] else 0.35
    python, tags = PYTHONS[0], ["py3-none-any"]
    if "python" in limits and chance.random() < share:
        python = chance.choice(PYTHONS[1:3])
    if "wheels" in limits and chance.random() < share:
        own = [f"cp{each}-cp{each}".replace(".", "") for each in PYTHONS[:3] if each >= python]
        platforms = chance.sample(PLATFORM_TAGS, chance.randint(1, 3))
        tags = [f"{chance.choice(['py3-none', 'cp311-abi3', *own])}-{each}" for each in platforms]
    return {"requires_python": f">={python}", "wheel_tags": tags, "sdist": chance.random() < 0.1}
