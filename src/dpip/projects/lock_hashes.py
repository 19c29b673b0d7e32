"""Compares a project with the hash of it that poetry.lock, pdm.lock and Pipfile.lock have.

These tools hash some tables of the project's file, written as JSON. Which tables has changed over
the years, so a lock file is up to date if any version that may have written it would say so.
"""

from __future__ import annotations

import hashlib
import json
import re
from contextlib import suppress
from typing import TYPE_CHECKING

from dpip.base.files.text import text_of
from dpip.base.pip.indexes import public_index_url
from dpip.base.pip.program import PipMissing
from dpip.simple.names import normalize
from dpip.tools import tool_of_lock
from dpip.tools.files import array, read_toml, rows, table

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator
    from pathlib import Path

    from dpip.tools.files import Table

_FIRST_KEYS_OF_POETRY = ("dependencies", "dev-dependencies", "extras", "source")
_KEYS_OF_PROJECT = ("dependencies", "optional-dependencies", "requires-python")
_NO_CATEGORIES = {"source", "requires", "scripts", "pipfile", "pipenv", "default", "develop"}
"""The tables of a Pipfile that list no packages."""
_CATEGORIES_IN_LOCK = {"packages": "default", "dev-packages": "develop"}


def has_project_changed(lock: Path) -> bool:
    """Return whether a valid lock file has a hash of its project that no longer matches."""
    tool = tool_of_lock(lock.name)
    compare = {
        "poetry": _has_pyproject_changed,
        "pdm": _has_project_of_pdm_changed,
        "pipenv": _has_pipfile_changed,
    }.get(tool.lock_format)
    if compare is None:
        return False
    document = read_toml(lock.with_name(tool.project_file))
    return bool(document) and compare(lock, document)


def _matches_none(sha256: object, texts: Iterable[str]) -> bool:
    if not sha256:
        return False
    return all(hashlib.sha256(text.encode()).hexdigest() != sha256 for text in texts)


def _has_pyproject_changed(lock: Path, document: Table) -> bool:
    version = (1, 0)
    if written_by := re.match(r"#.* by Poetry (\d+)\.(\d+)", text_of(lock)):
        version = int(written_by[1]), int(written_by[2])
    own, project = table(document, "tool", "poetry"), table(document, "project")
    texts = [_text_of_pyproject(own, project, table(document, "dependency-groups"))]
    if version < (2, 3):
        texts.append(_text_of_pyproject(own, project, {}))
    if version < (2, 0):
        texts.append(_text_of_pyproject(own, {}, {}))
    return _matches_none(table(read_toml(lock), "metadata").get("content-hash"), texts)


def _text_of_pyproject(own: Table, project: Table, groups: Table) -> str:
    own = {key: own[key] for key in (*_FIRST_KEYS_OF_POETRY, "group") if key in own}
    project = {key: project[key] for key in _KEYS_OF_PROJECT if key in project}
    if project or groups:
        tables = {"project": project, "dependency-groups": groups, "tool": {"poetry": own}}
        hashed: Table = {key: value for key, value in tables.items() if value}
    else:
        hashed = dict.fromkeys(_FIRST_KEYS_OF_POETRY) | own
    return json.dumps(hashed, sort_keys=True, default=str)


def _has_project_of_pdm_changed(lock: Path, document: Table) -> bool:
    metadata = table(read_toml(lock), "metadata")
    if "lock_inputs" in metadata or table(document, "tool", "pdm", "workspace"):
        return False  # pdm then compares something else.
    sha256 = str(metadata.get("content_hash", "")).removeprefix("sha256:")
    return _matches_none(sha256, _texts_of_pdm(document))


def _texts_of_pdm(document: Table) -> Iterator[str]:
    own, project = table(document, "tool", "pdm"), table(document, "project")
    of_pdm, resolution = table(own, "dev-dependencies"), table(own, "resolution")
    all_groups: dict[str, list[object]] = {}
    for groups in (table(document, "dependency-groups"), of_pdm):
        for name in groups:
            all_groups.setdefault(normalize(name), []).extend(array(groups, name))
    common = {
        "sources": own.get("source", []),
        "dependencies": project.get("dependencies", []),
        "optional-dependencies": project.get("optional-dependencies", {}),
        "requires-python": project.get("requires-python", ""),
    }
    # These are the forms of pdm 2.29, 2.19 and 2.15.
    for more in (
        {"dev-dependencies": all_groups, "resolution": resolution},
        {"dev-dependencies": of_pdm, "resolution": resolution},
        {"dev-dependencies": of_pdm, "overrides": table(resolution, "overrides")},
    ):
        yield json.dumps(common | more, sort_keys=True, default=str)


def _has_pipfile_changed(lock: Path, pipfile: Table) -> bool:
    meta = table(json.loads(text_of(lock) or "{}"), "_meta")
    return _matches_none(table(meta, "hash").get("sha256"), _texts_of_pipfile(pipfile, meta))


def _texts_of_pipfile(pipfile: Table, meta: Table) -> Iterator[str]:
    for sources in _possible_sources(pipfile, meta):
        # Older versions take the names of packages as they are written.
        for spell in (normalize, str):
            hashed: Table = {"_meta": {"sources": sources, "requires": table(pipfile, "requires")}}
            for category in {*pipfile, *_CATEGORIES_IN_LOCK} - _NO_CATEGORIES:
                packages = {spell(name): value for name, value in table(pipfile, category).items()}
                hashed[_CATEGORIES_IN_LOCK.get(category, category)] = packages
            yield json.dumps(hashed, sort_keys=True, separators=(",", ":"), default=str)


def _possible_sources(pipfile: Table, meta: Table) -> Iterator[list[Table]]:
    if "source" in pipfile:
        yield rows(pipfile, "source")
        return
    # pipenv hashes its default source. The lock file has that, unless pip's settings name another.
    yield rows(meta, "sources")
    with suppress(PipMissing):
        yield [{"name": "pypi", "url": public_index_url().rstrip("/"), "verify_ssl": True}]
