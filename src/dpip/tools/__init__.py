"""What dpip knows about package tools, with a module for each of them.

Other code finds a `Tool` by a command line, a file or a User-Agent, and asks for its properties.
It compares no names, so that a new tool needs no change there.

    >>> from pathlib import Path
    >>> from dpip.tools import command_line, user_agent

    >>> command_line(["python", "-m", "poetry", "lock"], Path.cwd(), {}).tool.lock_name
    'poetry.lock'
    >>> user_agent('uv/0.13.15 {"installer":{"subcommand":["uvx"]}}').only_installs
    True

To add a tool, write a subclass of `Tool` (`model.py`), and list it in `TOOLS` (`lookup.py`). The
defaults are those of a program of which nothing is known, so they are on the safe side.

- A tool that asks indexes itself needs `name`, `programs` and `agents`. If it has a lock file, it
  also needs `lock_name` and `project_file`. `pixi.py` is an example. The options that dpip reads of
  it are a row in `calls.py`. Its indexes and its projects are read in `projects/`.
- One that only starts pip or uv is treated like any script, and has no `programs` (`hatch.py`).

The rest of dpip uses the names in `__all__`, and these modules. An import contract in
import-contracts.toml keeps all others private.

    calls                           the parsed command line: each program with its options
    files                           TOML files that may be missing or invalid
    pip, uv, poetry, pdm, pipenv    for code that exists for one tool, such as a reader of its files
    pixi                            where pixi finds its manifest
    pip_tools                       where pip-tools looks for its settings
    pip_cache                       the downloads in pip's cache
    pip_versions                    the versions of pip whose behaviour differs
    uv_bytecode                     whether a call of uv compiles bytecode, and for which Python
    uv_folders                      the folders in which uv works and looks for its project
    uv_settings, uv_merge           the files with uv's settings, and how uv merges them
    uv_workspace                    the workspace that a folder is in
    uv_pythons                      the names of the archives from which uv installs Python

Each command imports all of this before it starts its tool. So nothing here does any work when it is
imported, or needs a module that commands do without, such as `dataclasses`.
"""

from dpip.tools.command_packages import named_packages
from dpip.tools.lookup import (
    TOOLS,
    command_line,
    format_of,
    is_lock,
    lock_files_of,
    package_tool,
    tool_of_lock,
    unwrapped,
    user_agent,
)
from dpip.tools.model import CommandLine, Tool, UserAgent
from dpip.tools.programs import environment_managers_in, may_reuse_tox_environments, only_prints

__all__ = [
    "TOOLS",
    "CommandLine",
    "Tool",
    "UserAgent",
    "command_line",
    "environment_managers_in",
    "format_of",
    "is_lock",
    "lock_files_of",
    "may_reuse_tox_environments",
    "named_packages",
    "only_prints",
    "package_tool",
    "tool_of_lock",
    "unwrapped",
    "user_agent",
]
