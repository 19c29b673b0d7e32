"""pip takes the best version on any index; among equal files, that of the last index."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from dpip.base.pip.config import settings_on
from dpip.projects.model import (
    Indexes,
    NamedIndex,
    ProjectTool,
    indexes_in,
)
from dpip.projects.uv import foreign_proxies, settings_of_uv_pip
from dpip.tools.pip import PIP

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping
    from pathlib import Path

    from dpip.projects.inputs import ProjectInputs


PIP_RULE = Indexes((), "unsafe-best-match", mixes_files=True, skips_forbidden=True)
_OPTIONS = ("index-url", "extra-index-url")


class _Pip(ProjectTool):
    tool = PIP
    index_variables = ("PIP_INDEX_URL", "PIP_EXTRA_INDEX_URL")

    def configured(self, folder: Path, environ: Mapping[str, str]) -> Iterator[NamedIndex]:
        yield from super().configured(folder, environ)
        for section in settings_on(_OPTIONS, environ).values.values():
            yield from indexes_in(" ".join(str(section.get(key)) for key in _OPTIONS), PIP.name)

    def ignored_settings(self, path: Path, environ: Mapping[str, str]) -> Iterator[tuple[str, Any]]:
        """Yield the settings with which `uv pip` asks for other files.

        pip's own settings are reported by `pip_settings.py`.
        """
        settings = settings_of_uv_pip(path.parent, environ)
        yield from foreign_proxies(settings)
        for setting in settings.in_force:
            if setting.variable in {"UV_FIND_LINKS", "UV_CONSTRAINT", "UV_OVERRIDE"}:
                yield f"the variable {setting.variable}", setting.value
            elif setting.key == "find-links" and setting.value:
                yield f"find-links in {setting.file}", setting.value


PIP_PROJECTS = _Pip()


def indexes_of_pip(path: Path, inputs: ProjectInputs) -> Indexes:
    """Return the indexes in a file, and the extra ones of pip's settings that it leaves in force.

    An index that a later `--index-url` turns off for pip, but not for `uv pip`, counts as explicit.
    """
    in_lines = {url for _, url in inputs.index_lines}

    def index(url: str) -> NamedIndex:
        return NamedIndex(url, PIP.name, file=path if url in in_lines else None)

    extra = [index(url) for url in reversed(inputs.extra_index_urls)]
    extra.sort(key=lambda named: named.file is None)
    turned_off = (index(url)._replace(is_explicit=True) for url in inputs.turned_off_indexes())
    default = index(inputs.index_url or "")._replace(is_default=True)
    return PIP_RULE.adding((*extra, default, *turned_off))
