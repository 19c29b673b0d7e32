"""The subcommands of uv: what each does with the URLs that it gets, and how it is recognized.

uv names its subcommand in its User-Agent, but not its options. So a row holds for all options:
`uv run script.py` writes no lock file, but the node cannot tell it from `uv run pytest`, which may.

A test compares the table with the real uv. Until a new subcommand is listed, it has `UNKNOWN`.
https://docs.astral.sh/uv/reference/cli/
"""

from __future__ import annotations

from typing import NamedTuple


class Effect(NamedTuple):
    """What a subcommand may do. `UserAgent` explains the last two fields."""

    writes_urls: bool
    """Whether it may write the URLs of files, or their index, into a file of the user's."""
    needs_files: bool = False
    builds: bool = False


UNKNOWN = Effect(writes_urls=True)
_WRITES_NO_URLS = Effect(writes_urls=False)
_LOCKS_IF_OUTDATED = Effect(writes_urls=True)
_LOCKS = Effect(writes_urls=True, needs_files=True)
_LOCKS_AND_INSTALLS = Effect(writes_urls=True, needs_files=True, builds=True)

SUBCOMMANDS = {
    **dict.fromkeys(("sync", "run", "check"), _LOCKS_AND_INSTALLS),
    **dict.fromkeys(("lock", "add", "remove", "upgrade", "export"), _LOCKS),
    **dict.fromkeys(("tree", "version", "audit"), _LOCKS_IF_OUTDATED),
    # With `--sync`; otherwise it only prints them.
    "workspace metadata": _LOCKS_IF_OUTDATED,
    # It writes pylock.toml if it is asked to.
    "pip compile": _LOCKS,
    **dict.fromkeys(
        (
            *("pip install", "pip sync", "pip uninstall", "pip list", "pip freeze", "pip show"),
            *("pip tree", "pip check", "pip debug"),
            # `uvx` starts `uv tool uvx`, and has the name "uvx" in the User-Agent.
            # With `--preview`, uv keeps a lock file in a tool's own folder. Only uv reads it, and
            # it has the hash of each file, so a wrong URL in it cannot bring a stranger's file.
            *("uvx", "tool uvx", "tool run", "tool install", "tool upgrade", "tool uninstall"),
            *("tool list", "tool audit", "tool dir", "tool update-shell"),
            *("init", "venv", "build", "publish", "format", "workspace dir", "workspace list"),
            *("python list", "python install", "python upgrade", "python uninstall"),
            *("python find", "python pin", "python dir", "python update-shell"),
            *("auth login", "auth logout", "auth token", "auth dir", "auth helper"),
            *("cache clean", "cache prune", "cache dir", "cache size", "clean"),
            *("self update", "self version", "build-backend", "generate-shell-completion", "help"),
        ),
        _WRITES_NO_URLS,
    ),
}
GROUPS = frozenset({"auth", "cache", "pip", "python", "self", "tool", "workspace"})
"""The first words of the subcommands that have two."""
RUN_A_PROGRAM = frozenset({"run", "uvx", "tool uvx", "tool run"})


def advice_for(subcommand: str) -> str:
    """Return `UserAgent.private_index_advice`. The dots stand for the user's own arguments."""
    for_project = "`{prefix}uv add --index team={index} {name}`"
    if subcommand == "run":
        # There may be no project, as with a script or with `--with`.
        return f"`{{prefix}}uv run --index team={{index}} ...`, or in a project with {for_project}"
    if subcommand in {"add", "pip compile"}:
        return f"`{{prefix}}uv {subcommand} --index team={{index}} ...`"
    if subcommand in SUBCOMMANDS:
        # They would take the option too, but the next command without it would be refused again.
        return f"{for_project} (for a script, add `--script FILE`)"
    # The variable is for any subcommand, also for one that is not known.
    return f"the variable UV_INDEX=team={{index}}, or in a project with {for_project}"


def group_of(subcommand: str) -> str:
    """Return the first word of a subcommand, which is "tool" for `uvx` too."""
    return "tool" if subcommand == "uvx" else subcommand.partition(" ")[0]
