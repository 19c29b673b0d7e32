"""The subcommands of uv: what each does with the URLs that it gets, and how it is recognized.

uv names its subcommand in its User-Agent, but not its options. So a row holds for all options:
`uv run script.py` writes no lock file, but the node cannot tell it from `uv run pytest`, which may.

Tests compare both tables with the real uv. Until a new subcommand is listed, it has `UNKNOWN`.
https://docs.astral.sh/uv/reference/cli/
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from dpip.tools.programs import program_of

if TYPE_CHECKING:
    from collections.abc import Sequence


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

OPTIONS_WITH_VALUES = frozenset(
    """
    --allow-insecure-host --build-constraints --cache-dir --color --config-file --config-setting
    --config-settings-package --constraints --default-index --directory --env-file --exclude-newer
    --exclude-newer-package --extra --extra-index-url --find-links --fork-strategy --from
    --generate-shell-completion --group --index --index-strategy --index-url --keyring-provider
    --link-mode --max-recursion-depth --no-binary-package --no-build-isolation-package
    --no-build-package --no-editable-package --no-extra --no-group --no-sources-package --only-group
    --overrides --package --prerelease --prerelease-package --preview-features --project --python
    --python-fetch --python-platform --python-preference --refresh-package --reinstall-package
    --resolution --tls-ca-store --torch-backend --upgrade-group --upgrade-package --variants-target
    --with --with-editable --with-requirements -C -P -b -c -f -i -p -w
    """.split()  # noqa: SIM905 - one string for each would take three times the lines
)
"""Those that may stand before a subcommand, or before the program of `uv run` and `uvx`."""
_RUN_A_PROGRAM = frozenset({"run", "uvx", "tool uvx", "tool run"})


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


class UvCall(NamedTuple):
    """A command line of uv, taken apart."""

    subcommand: str
    """A key of `SUBCOMMANDS`; empty if it is none of them."""
    arguments: Sequence[str]
    """Those that are for uv, and not for a program that it runs."""
    target: str = ""
    """The program or script that it runs."""

    @property
    def group(self) -> str:
        """The first word of the subcommand, which is "tool" for `uvx` too."""
        return "tool" if self.subcommand == "uvx" else self.subcommand.partition(" ")[0]


def parse(argv: Sequence[str]) -> UvCall:
    """Take apart a command line that starts uv or uvx, in any way that `program_of` knows."""
    program = program_of(argv)
    start = next(at for at in range(1, len(argv) + 1) if program_of(argv[:at]) == program)
    arguments = argv[start:]
    words = ["uvx"] if program == "uvx" else []
    is_value = False
    for at, arg in enumerate(arguments):
        if is_value or arg.startswith("-"):
            is_value = not is_value and _is_followed_by_value(arg)
        elif " ".join(words) in _RUN_A_PROGRAM:
            return UvCall(" ".join(words), arguments[:at], arg)
        elif " ".join(words) not in SUBCOMMANDS:
            words.append(arg)
    subcommand = " ".join(words)
    return UvCall(subcommand if subcommand in SUBCOMMANDS else "", arguments)


def _is_followed_by_value(option: str) -> bool:
    """Return whether the next argument is the value of an option, as after `--python` or `-qp`."""
    if option.startswith("--"):
        return option in OPTIONS_WITH_VALUES
    # In a group of letters, the first one that takes a value takes the rest, as in `-Ppip`.
    takes_value = [f"-{letter}" in OPTIONS_WITH_VALUES for letter in option[1:]]
    return any(takes_value) and not any(takes_value[:-1])
