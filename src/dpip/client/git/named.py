"""The git dependencies that a command names. Each command runs this, so it starts no program."""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING

from dpip.base.git_sources import GitSource, sources_in
from dpip.client.command.command_files import MAX_FILES, read_text
from dpip.client.command.lock_files import LockText, packages_in, repositories_of
from dpip.client.command.named_files import lock_texts, project_texts
from dpip.tools import TOOLS

if TYPE_CHECKING:
    from dpip.client.command.command_files import ToolCommand


def git_sources(command: ToolCommand) -> list[GitSource]:
    """Return those in its arguments, requirements, scripts, project and locks, if git may ask."""
    files = command.files
    texts = [*command.argv, *project_texts(command), *map(read_text, files.scripts)]
    texts += [each.requirement.url for each in files.requirements]
    locks = lock_texts(command, files)
    # These tools also look in the folders above, and a program such as make may run any tool.
    for tool in TOOLS:
        may_run = not command.tool.is_known or (command.tool is tool and not files.locks)
        if tool.always_reads_lock and may_run:
            locks.append(LockText(tool.lock_name, command.project_text(tool.lock_name)))
    if not command.tool.is_known:
        for pattern in ("*requirements*.txt", "requirements/*.txt"):
            texts += map(read_text, islice(command.project.glob(pattern), MAX_FILES))
    sources = [source for text in texts for source in sources_in(text)]
    for lock in locks:
        for summary in command.summaries([lock]):
            pairs = summary.repositories
            if pairs is None:
                pairs = repositories_of(packages_in(lock))
            sources += map(GitSource._make, pairs)
    return [source for source in dict.fromkeys(sources) if source.location]
