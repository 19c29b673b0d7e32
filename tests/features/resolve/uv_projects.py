"""Random packages, and random projects of uv that use them, for `uv_oracle.py`.

All releases of a package have the same dependencies, without limits. So no choice depends on
another one, and two solvers that have the same settings must get the same versions.
"""

from __future__ import annotations

import json
import os
import random
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, NamedTuple

from tests.features.resolve.resolving import BACKEND
from tests.lib.fixture_index import FixtureIndex
from tests.lib.wheels import Archive, tar_bytes, wheel

NEEDS = {"lamp": ["bulb"], "desk": [], "bulb": [], "rug": []}
"""The packages, with their dependencies."""
VERSIONS = ("1.0", "2.0", "3.0", "4.0b1")
REQUIRES_PYTHON = (">= 3.6, != 3.7.*", ">=3.6,", ">3", "~=3.8", ">=3.99")
RELIC = "relic"
"""A package with one release, whose Requires-Python may be invalid. pip, dpip and uv 0.9 take such
a release, and later versions of uv do not. So only dpip is asked for it."""
OLD_REQUIRES_PYTHON = (">=3.5.*", ">=2.7,!=3.0*", '>="3.6"', ">=3.6 <4", "3.6", "any", ">=3.6,")
TIMES = ("T03:04:05.678901Z", "T03:04:05Z", "T03:04:05+01:00")
EARLIEST = "0001-01-01T00:00:00+01:00"
VARIABLES, USER = "variables", "../.config/uv/uv.toml"
"""The places for settings that are no files of the project."""
IN_VARIABLES = {
    "index", "index-url", "extra-index-url", "index-strategy", "resolution", "prerelease",
    "exclude-newer",
}  # fmt: skip
IN_PIP = IN_VARIABLES - {"index"} | {"no-build", "no-sources", "exclude-newer-package"}


class Setting(NamedTuple):
    """A key of uv, such as "pip.resolution", or a variable."""

    place: str
    """`VARIABLES`, or the path of a file from the top folder."""
    key: str
    value: Any


def publish(chance: random.Random, indexes: Sequence[FixtureIndex]) -> None:
    """Fill some indexes. The first one has all packages, and the others have a part of them."""
    relic = wheel(RELIC, "1.0", requires_python=chance.choice(OLD_REQUIRES_PYTHON))
    releases = [(name, version) for name in NEEDS for version in VERSIONS]
    pythons = {each: chance.choice(REQUIRES_PYTHON) for each in releases if chance.random() < 0.25}
    for index in indexes:
        index.add(RELIC, relic, _source(relic))
        for name in NEEDS:
            if index is indexes[0] or chance.random() < 0.87:
                for version in chance.sample(VERSIONS, chance.randint(3, 4)):
                    index.add(name, *_files(chance, name, version, pythons.get((name, version))))


def _files(chance: random.Random, name: str, version: str, python: str | None) -> list[Archive]:
    time = f"2026-01-1{version[0]}{chance.choice(TIMES)}" if chance.random() < 0.98 else EARLIEST
    made = wheel(name, version, requires=NEEDS[name], requires_python=python)
    made = replace(made, upload_time=time)
    return chance.choices([[made], [made, _source(made)], [_source(made)]], [10, 12, 1])[0]


def _source(made: Archive) -> Archive:
    """Return a source archive that has metadata, and whose build needs no other package."""
    assert made.metadata
    base = "-".join(made.filename.split("-")[:2])
    system = '[build-system]\nrequires = []\nbuild-backend = "backend"\nbackend-path = ["."]\n'
    backend = BACKEND.format(log=os.devnull, source=base, wheel=made.filename)
    members = {
        f"{base}/PKG-INFO": made.metadata,
        f"{base}/pyproject.toml": system.encode(),
        f"{base}/backend.py": backend.encode(),
        f"{base}/{made.filename}": made.content,
    }
    return replace(made, filename=f"{base}.tar.gz", content=tar_bytes(members), metadata=None)


@dataclass
class Project:
    """The files of a project or a workspace, and the settings of its user."""

    folders: list[str]
    """The top folder, each member, and last the one in which the commands run."""
    dependencies: list[str]
    settings: list[Setting]
    has_uv_toml: bool

    def write(self, top: Path) -> dict[str, str]:
        """Write the files, and return the variables."""
        lines: dict[str, list[str]] = {USER: []}
        if self.has_uv_toml:
            lines["uv.toml"] = []
        for folder in self.folders:
            wanted = self.dependencies if folder == self.folders[-1] else []
            lines[f"{folder}pyproject.toml"] = [
                f'[project]\nname = "{Path(folder).name or "top"}"\nversion = "1"',
                f'requires-python = ">=3.11"\ndependencies = {wanted}\n[tool.uv]',
            ]
        if members := self.folders[1:]:
            lines["pyproject.toml"].append(f"workspace.members = {[x[:-1] for x in members]}")
        variables = {}
        for place, key, value in self.settings:
            if place == VARIABLES:
                variables[key] = value
            else:
                lines[place].append(f"{key} = {as_toml(value)}")
        for name, text in lines.items():
            (top / name).parent.mkdir(parents=True, exist_ok=True)
            (top / name).write_text("\n".join(text))
        return variables


def as_toml(value: Any) -> str:
    """Return a value as it is written in TOML, on one line."""
    if isinstance(value, dict):
        pairs = ", ".join(f"{key} = {as_toml(each)}" for key, each in value.items())
        return f"{{{pairs}}}"
    if isinstance(value, list):
        return f"[{', '.join(map(as_toml, value))}]"
    return json.dumps(value)


def random_project(chance: random.Random, urls: Sequence[str]) -> Project:
    """Return a project whose settings name some of these indexes."""
    # uv takes a member inside another member for a project of its own.
    folders = chance.choices([[""], ["", "app/"], ["", "app/", "app/inner/"]], [6, 3, 1])[0]
    has_uv_toml = chance.random() < 0.25
    own = f"{folders[-1]}pyproject.toml"
    places = {"pyproject.toml": 0.3, own: 0.3}
    if has_uv_toml and chance.random() < 0.7:
        places["uv.toml"] = 0.3
    places |= {place: 0.15 for place in (USER, VARIABLES) if chance.random() < 0.3}
    settings = []
    for place, share in places.items():
        settings += _random_settings(chance, urls, place, share)
    chance.shuffle(settings)
    dependencies = chance.sample(["lamp", "desk", "rug"], chance.randint(2, 3))
    rows = [each for each in settings if each.key == "index" and each.place == own]
    rows += [each for each in settings if each[:2] == ("pyproject.toml", "index")]
    if rows and len(folders) < 3 and chance.random() < 0.5:
        place, _, value = chance.choice(rows)
        source = {chance.choice(dependencies): {"index": chance.choice(value)["name"]}}
        settings.append(Setting(place, "sources", source))
    if rows and chance.random() < 0.3 and all(each.key != "UV_INDEX" for each in settings):
        # This index is empty, and its URL begins with that of another one.
        settings.append(Setting(VARIABLES, "UV_INDEX", f"{rows[0].value[-1]['url']}team"))
    return Project(folders, dependencies, settings, has_uv_toml)


def _random_settings(
    chance: random.Random, urls: Sequence[str], place: str, share: float
) -> list[Setting]:
    """Return about `share` of the keys that a place can have."""
    keys = list(_random_values(chance, urls))
    if place == VARIABLES:
        keys = [key for key in keys if key in IN_VARIABLES]
        share *= 2
    else:
        keys += [f"pip.{key}" for key in sorted(IN_PIP | {"no-binary", "only-binary"})]
    settings = []
    for key in keys:
        is_about_indexes = key.endswith(("index", "index-url"))
        if chance.random() > share * (2 if is_about_indexes else 0.6):
            continue
        if key in {"pip.no-binary", "pip.only-binary"}:
            value = chance.choice([[":all:"], [":all:", ":none:"], *([name] for name in NEEDS)])
        else:
            value = _random_values(chance, urls)[key.removeprefix("pip.")]
        is_variable = place == VARIABLES
        settings.append(
            _variable(chance, key, value) if is_variable else Setting(place, key, value)
        )
    return settings


def _random_values(chance: random.Random, urls: Sequence[str]) -> dict[str, Any]:
    name, date = chance.choice(list(NEEDS)), f"2026-01-1{chance.randint(2, 3)}T12:00:00Z"
    rows: list[dict[str, Any]] = [
        {"name": each, "url": chance.choice(urls)}
        for each in chance.sample(["one", "two", "three"], chance.randint(1, 3))
    ]
    for row, role in zip(chance.sample(rows, len(rows)), ("default", "explicit"), strict=False):
        if chance.random() < 0.4:
            row[role] = True
    return {
        "index": rows,
        "index-url": chance.choice(urls),
        "extra-index-url": chance.sample(urls, chance.randint(1, 2)),
        "index-strategy": chance.choice(["first-index", "unsafe-first-match", "unsafe-best-match"]),
        "resolution": chance.choice(["highest", "lowest", "lowest-direct"]),
        "prerelease": chance.choice(["allow", "allow", "disallow", "if-necessary"]),
        "prerelease-package": {name: chance.choice(["allow", "disallow", "if-necessary"])},
        "exclude-newer": date,
        "exclude-newer-package": {name: chance.choice([date, False])},
        "no-binary": chance.random() < 0.3,
        "no-binary-package": [name],
        "no-build": chance.random() < 0.7,
        "no-build-package": [name],
        "no-sources": chance.random() < 0.5,
        "no-sources-package": [name],
        "constraint-dependencies": [f"{name}{chance.choice(['<3', '!=3.0', '>1.0'])}"],
        "override-dependencies": [f"{name}{chance.choice(['<3', '>1.0'])}"],
        "exclude-dependencies": ["bulb"],
    }


def _variable(chance: random.Random, key: str, value: Any) -> Setting:
    if key == "index":
        value = [chance.choice(["{url}", "{name}={url}"]).format_map(row) for row in value[:2]]
    elif key == "index-url" and chance.random() < 0.5:
        key = "default-index"
    text = " ".join(value) if isinstance(value, list) else value
    return Setting(VARIABLES, f"UV_{key.upper().replace('-', '_')}", text)
