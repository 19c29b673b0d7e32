"""How uv merges its settings. `uv_settings.py` finds the files, and this module opens none.

uv's order of priority is: variables, then for `uv pip` the tables `pip` of all files, then the rest
of all files. Lists and tables are joined in that order, and of other values the first one counts.

`projects/uv.py` has the order of indexes.

The files may be a stranger's, so a value may have any type. `make oracle-uv` compares all this with
the real uv.
"""

from __future__ import annotations

from functools import cached_property
from typing import TYPE_CHECKING, Any, NamedTuple

from dpip.tools.files import Table, table

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

ALL = ":all:"
VARIABLES = {
    "UV_DEFAULT_INDEX": "index-url",
    "UV_INDEX": "index",
    "UV_INDEX_URL": "index-url",
    "UV_EXTRA_INDEX_URL": "extra-index-url",
    "UV_PROXY_INDEX": "proxy-index",
    "UV_FIND_LINKS": "find-links",
    "UV_INDEX_STRATEGY": "index-strategy",
    "UV_INSECURE_HOST": "allow-insecure-host",
    "UV_CONSTRAINT": "constraint-dependencies",
    "UV_OVERRIDE": "override-dependencies",
    "UV_EXCLUDE": "exclude-dependencies",
    "UV_BUILD_CONSTRAINT": "build-constraint-dependencies",
    "UV_RESOLUTION": "resolution",
    "UV_PRERELEASE": "prerelease",
    "UV_FORK_STRATEGY": "fork-strategy",
    "UV_EXCLUDE_NEWER": "exclude-newer",
    "UV_NO_BINARY": "no-binary",
    "UV_NO_BINARY_PACKAGE": "no-binary-package",
    "UV_NO_BUILD": "no-build",
    "UV_NO_BUILD_PACKAGE": "no-build-package",
    "UV_NO_BUILD_ISOLATION": "no-build-isolation",
    "UV_NO_SOURCES": "no-sources",
    "UV_NO_SOURCES_PACKAGE": "no-sources-package",
    "UV_TORCH_BACKEND": "torch-backend",
    "UV_OFFLINE": "offline",
    "UV_PYTHON": "python",
}
"""The variables that change the result of `uv pip compile`, each with the key that it stands for.

Those for the keys that end in "dependencies" name files, and not requirements."""
OF_PROJECTS = frozenset(
    {"constraint-dependencies", "override-dependencies", "exclude-dependencies"}
    | {"build-constraint-dependencies", "environments", "required-environments"}
    | {"minimum-libc-version"}
)
"""Only `uv pip` takes these from its settings. Other commands take those of the workspace."""
_ADDED_BY_PIP = frozenset({"no-binary", "no-build"})
"""In the table `pip`, these add to the keys of the same name, and do not replace them."""


class UvSetting(NamedTuple):
    """A value, and where it is written."""

    key: str
    value: Any
    file: Path | None = None
    """None for a variable."""
    variable: str = ""
    is_of_pip: bool = False
    """Whether it is in the table `pip`."""

    @property
    def keys(self) -> tuple[str, ...]:
        """The way to it within uv.toml or `[tool.uv]`."""
        return ("pip", self.key) if self.is_of_pip else (self.key,)


class UvSettings:
    """The settings of one subcommand of uv; `is_for_pip` if it is one of `uv pip`.

    `files` has the tables with settings, by priority. `root` has the pyproject.toml of the
    workspace's root, if any, with its `[tool.uv]`.
    """

    def __init__(
        self,
        files: dict[Path, Table],
        environ: Mapping[str, str],
        *,
        is_for_pip: bool = False,
        root: dict[Path, Table] | None = None,
    ) -> None:
        self.files = files
        self._environ = environ
        self.is_for_pip = is_for_pip
        self._root = root or {}

    def for_pip(self) -> UvSettings:
        """Return what `uv pip` makes of the same files and variables."""
        return UvSettings(self.files, self._environ, is_for_pip=True, root=self._root)

    @cached_property
    def written(self) -> list[UvSetting]:
        """All settings by priority, also those that are overridden or for other subcommands."""
        found = [
            UvSetting(key, _value_of_variable(name, self._environ), variable=name)
            for name, key in VARIABLES.items()
            if self._environ.get(name)
        ]
        for path, document in self.files.items():
            of_pip = table(document, "pip").items()
            found += (UvSetting(key, value, path, is_of_pip=True) for key, value in of_pip)
        for path, document in self.files.items():
            found += (UvSetting(key, value, path) for key, value in document.items())
        for path, document in self._root.items():
            if path not in self.files:
                keys = sorted(OF_PROJECTS & document.keys())
                found += (UvSetting(key, document[key], path) for key in keys)
        return found

    @cached_property
    def in_force(self) -> list[UvSetting]:
        """The settings that count, by priority. A list or a table may occur several times."""
        found, seen = [], set()
        for setting in filter(self._is_read, self.written):
            identity = setting.key, setting.is_of_pip and setting.key in _ADDED_BY_PIP
            if isinstance(setting.value, list | dict) or identity not in seen:
                found.append(setting)
            seen.add(identity)
        return found

    def _is_read(self, setting: UvSetting) -> bool:
        if self.is_for_pip:
            return setting.file is None or setting.file in self.files
        if setting.key in OF_PROJECTS and setting.file not in self._root:
            return False
        return not setting.is_of_pip

    def value(self, key: str) -> Any:
        """Return a single value, such as that of "index-strategy"; None if it is unset."""
        return next((each.value for each in self.in_force if each.key == key), None)

    def joined(self, key: str) -> list[Any]:
        """Return the items of a list such as "find-links", from all places."""
        values = (each.value for each in self.in_force if each.key == key)
        return [item for value in values if isinstance(value, list) for item in value]

    def packages(self, key: str) -> list[str]:
        """Return the names for which "no-binary", "no-build" or "no-sources" holds, or `[ALL]`."""
        switches = [each for each in self.in_force if each.key == key]
        if any(each.value is True for each in switches):
            return [ALL]
        names = self.joined("only-binary" if key == "no-build" else key)
        if ":none:" in names:  # The last one cancels all before it.
            names = names[len(names) - names[::-1].index(":none:") :]
        # `no-build = false` also turns off `no-build-package`, but not from the table `pip`.
        own = (each for each in switches if not (each.is_of_pip and key in _ADDED_BY_PIP))
        if not any(each.value is False for each in own):
            names += self.joined(f"{key}-package")
        return [ALL] if ALL in names else list(map(str, names))


def _value_of_variable(name: str, environ: Mapping[str, str]) -> bool | str | list[str]:
    """Return the value of one of `VARIABLES`, with the type that its key has in a file."""
    key, text = VARIABLES[name], environ[name]
    if key in {"no-binary", "no-build", "no-build-isolation", "no-sources", "offline"}:
        return is_variable_on(environ, name)
    if key == "find-links":
        return [each for each in text.split(",") if each]
    is_list = key in {"index", "extra-index-url", "proxy-index", "allow-insecure-host"}
    if is_list or key.endswith(("-package", "-dependencies")):
        return text.split()
    return text


def is_variable_on(environ: Mapping[str, str], variable: str) -> bool:
    """Return whether uv takes a variable such as UV_NO_CONFIG for true. It is false if unset."""
    return environ.get(variable, "").lower() in {"1", "true", "t", "yes", "y", "on"}
