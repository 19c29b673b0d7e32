"""Finds the git dependencies of a command, so that `redirects.py` can supply stored commits.

This runs before each command of pip or uv, so it only reads files and starts no program.
"""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING

from dpip.base.files.text import text_of
from dpip.base.git.sources import GitSource, sources_in
from dpip.client.command.command_files import MAX_FILES
from dpip.client.command.lock_files import LockText, packages_in, repositories_of
from dpip.client.command.named_files import lock_texts, project_texts
from dpip.tools import TOOLS

if TYPE_CHECKING:
    from dpip.client.command.command_files import ToolCommand


def git_sources(command: ToolCommand) -> list[GitSource]:
    """Return the git dependencies that a command names.

    They may be in its arguments, requirements files, scripts, project files or lock files.
    URLs that are not safe to pass to git are left out.
    """
    files = command.files
    texts = [*command.argv, *project_texts(command), *map(text_of, files.scripts)]
    texts += [line.requirement.url for line in files.requirements]
    locks = lock_texts(command, files)
    # Some tools read their usual lock file, even from a parent folder, unless the command names
    # another. A program that dpip does not know, such as make, may run any of these tools.
    for tool in TOOLS:
        if not tool.always_reads_lock:
            continue
        reads_usual_lock = command.tool is tool and not files.locks
        if reads_usual_lock or not command.tool.is_known:
            locks.append(LockText(tool.lock_name, command.project_text(tool.lock_name)))
    if not command.tool.is_known:
        for pattern in ("*requirements*.txt", "requirements/*.txt"):
            texts += map(text_of, islice(command.project.glob(pattern), MAX_FILES))
    sources = [source for text in texts for source in sources_in(text)]
    for lock in locks:
        # A summary is the cached result of parsing a lock file. Each of its repositories is a URL
        # with a commit.
        for summary in command.summaries([lock]):
            repositories = summary.repositories
            if repositories is None:
                # A summary leaves them out if a URL has credentials, so the lock file is parsed.
                repositories = repositories_of(packages_in(lock))
            sources += [GitSource(url, commit) for url, commit in repositories]
    # A source has no `location` if its URL is not safe.
    return [source for source in dict.fromkeys(sources) if source.location]
