"""A project for each tool and each source of a package, as the tool's manual would write it."""

from __future__ import annotations

from typing import NamedTuple

from tests.air_gap import pytorch
from tests.air_gap.world import STOOL_URL, VASE, stool_commit
from tests.lib.network import COMPANY


class Dependency(NamedTuple):
    name: str
    specifier: str = ""
    index_url: str = ""


SOURCES = {
    "PyPI": Dependency("desk", "==1.0"),
    "second index": Dependency("lamp", "==1.0+cpu", pytorch.INDEX),
    "private index": Dependency("safe", "==1.0", f"https://{COMPANY}/simple"),
    "URL": Dependency("vase", f" @ {pytorch.url_of(VASE)}"),
    "git": Dependency("stool", f" @ git+{STOOL_URL}@{stool_commit()}"),
    "source archive": Dependency("chair", "==1.0"),
}
LOCK = {"pip": "true", "uv": "uv lock", "poetry": "poetry lock", "pdm": "pdm lock"}
INSTALL = {
    "pip": "pip install -r requirements.txt",
    "uv": "uv sync --locked",
    "poetry": "poetry install",
    "pdm": "pdm sync",
}
THROUGH_DPIP = {tool: f"dpip run -- {command}" for tool, command in INSTALL.items()}
THROUGH_DPIP["pip"] = "dpip install -r requirements.txt"
_SETTINGS = {
    "uv": "",
    "poetry": "[tool.poetry]\npackage-mode = false\n",
    "pdm": "[tool.pdm]\ndistribution = false\n",
}
_INDEX = {
    "uv": """
[tool.uv.sources.{name}]
index = "{name}-index"
[[tool.uv.index]]
name = "{name}-index"
url = "{index}"
explicit = true
""",
    "poetry": """
[tool.poetry.dependencies.{name}]
source = "{name}-index"
[[tool.poetry.source]]
name = "{name}-index"
url = "{index}"
priority = "explicit"
""",
    "pdm": """
[[tool.pdm.source]]
name = "{name}-index"
url = "{index}"
""",
}


def project(tool: str, *dependencies: Dependency, python: str = "3.11") -> dict[str, str]:
    """Return the files of a project before it is locked."""
    requirements = [each.name + each.specifier for each in dependencies]
    with_index = [each for each in dependencies if each.index_url]
    if tool == "pip":
        options = [f"--extra-index-url {each.index_url}" for each in with_index]
        return {"requirements.txt": "\n".join([*options, *requirements, ""])}
    text = f"[project]\nname = 'room'\nversion = '1'\nrequires-python = '>={python}'\n"
    text += f"dependencies = {requirements}\n{_SETTINGS[tool]}"
    text += "".join(
        _INDEX[tool].format(name=each.name, index=each.index_url) for each in with_index
    )
    return {"pyproject.toml": text}
