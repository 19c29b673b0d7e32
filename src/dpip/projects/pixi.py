"""pixi. dpip reads none of its projects, but a command needs the indexes in its manifest."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from dpip.projects.model import (
    NamedIndex,
    ProjectTool,
)
from dpip.tools.files import (
    array,
    table,
)
from dpip.tools.pixi import PIXI

if TYPE_CHECKING:
    from collections.abc import Iterator

    from dpip.tools import CommandLine


class _Pixi(ProjectTool):
    tool = PIXI

    def possible(self, command: CommandLine) -> Iterator[NamedIndex]:
        _, manifest = PIXI.workspace(command)
        # `[project]` is the earlier name of `[workspace]`.
        parts: list[Any] = [manifest, manifest.get("workspace"), manifest.get("project")]
        parts += table(manifest, "feature").values()
        for part in parts:
            options = table(part, "pypi-options")
            urls = options.get("index-url"), *array(options, "extra-index-urls")
            for url in filter(None, urls):
                yield NamedIndex(str(url), PIXI.name)
            for target in (part, *table(part, "target").values()):
                for requirement in table(target, "pypi-dependencies").values():
                    if url := table(requirement).get("index"):
                        yield NamedIndex(str(url), PIXI.name, is_explicit=True)


PIXI_PROJECTS = _Pixi()
