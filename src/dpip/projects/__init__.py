"""Reads a user's project as its own tool does, and returns it as one value for all commands.

    project = projects.read(Path("pyproject.toml"))
    project.root, project.members, project.requirements, project.lock, project.python
    project.indexes.urls, project.indexes.rule, project.not_understood

`project.py` has the value, and `model.py` the types for indexes. `uv.py`, `poetry.py`, `pdm.py`,
`pipenv.py`, `pixi.py` and `pip.py` each know one tool, and `lookup.py` lists them. `reader.py`
collects the requirements of several files, as for `dpip resolve`. The syntax of files is in
`resolver/formats/`.

A command imports `files.py`, `indexes.py` and the modules of the tools before it starts a tool. So
these modules import neither the solver nor `packaging`, which are slow to load.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from dpip.projects.project import UserProject as read  # noqa: N813

__all__ = ["read"]


def __getattr__(name: str) -> object:
    if name != "read":
        raise AttributeError(name)
    from dpip.projects.project import UserProject  # noqa: PLC0415 - slow, and installs do without it

    return UserProject
