"""Reads the `pip:` section of conda's environment.yml. conda's own packages are not fetched.

conda writes the lines of that section into a requirements file beside the environment file, and
lets pip install that. So here they stand in for the text of the file.
"""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import TYPE_CHECKING, Any

from dpip.base.errors import UsageError
from dpip.projects.files import ProjectFiles
from dpip.tools.files import text_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

MAX_TEXT = 2**20
"""Characters. The parser is slow, and a file with a thousand packages has a twentieth of that."""
_USUAL_NAME = r"environment([-_.].*)?\.ya?ml"
_PIP_SECTION = r"""\bpip["']? *:"""
_PYTHON = r"""(?m)^ *- *["']?(?:[\w-]+::)?python *(?:==?|~=| ) *(3\.\d+(?:\.\d+)?)"""


def is_environment_file(path: Path) -> bool:
    """Return whether a file that names packages is taken for an environment file of conda."""
    return path.suffix in {".yml", ".yaml"}


def has_pip_section(path: Path) -> bool:
    """Return whether a file in a project has the usual name, and may have packages for pip."""
    if not re.fullmatch(_USUAL_NAME, path.name):
        return False
    return not os.access(path, os.R_OK) or bool(re.search(_PIP_SECTION, text_of(path)))


def pythons_of(path: Path) -> list[str]:
    """Return the version in a dependency such as `python=3.12`, if an environment file has one."""
    return re.findall(_PYTHON, text_of(path))[:1] if is_environment_file(path) else []


class EnvironmentFiles(ProjectFiles):
    """The files of a project, among which the `environment` file reads as its `pip:` section."""

    def __init__(
        self, environment: Path, *, inside: Path, read_url: Callable[[str], bytes]
    ) -> None:
        super().__init__(inside=inside, read_url=read_url)
        self._environment = environment

    def text(self, location: str | Path) -> str:
        """Return the text of a file. Raises UsageError."""
        text = super().text(location)
        is_environment = Path(location).absolute() == self._environment.absolute()
        return pip_section(text, str(location)) if is_environment else text


def pip_section(text: str, where: str) -> str:
    """Return the section as a requirements file with the same line numbers. Raises UsageError."""
    from ruamel.yaml import YAML  # noqa: PLC0415 - slow, and rarely needed
    from ruamel.yaml.error import YAMLError  # noqa: PLC0415 - the same

    if len(text) > MAX_TEXT:
        raise UsageError(f"{where} is too large")
    try:
        # Nodes, and not values: they have line numbers, and no tag can construct an object.
        root = YAML(typ="safe", pure=True).compose(text)
    except YAMLError as error:
        raise UsageError(f"{where} is not valid YAML: {' '.join(str(error).split())}") from None
    lines: list[str] = []
    # An alias can repeat a long section any number of times.
    sections = (x for each in _items(_value(root, "dependencies")) if (x := _value(each, "pip")))
    for section in dict.fromkeys(sections):
        for node in dict.fromkeys(_items(section)):
            if not isinstance(node.value, str):
                raise UsageError(
                    f"{where}, line {node.start_mark.line + 1}: this is not a requirement"
                )
            lines += [""] * (node.start_mark.line - len(lines)) + [node.value]
    return "\n".join(lines)


def _value(node: Any, key: str) -> Any:
    """Return the node for a key of a mapping; None if there is none."""
    pairs = node.value if node is not None and node.id == "mapping" else ()
    return next((value for name, value in pairs if name.value == key), None)


def _items(node: Any) -> Iterator[Any]:
    return iter(dict.fromkeys(node.value) if node is not None and node.id == "sequence" else ())
