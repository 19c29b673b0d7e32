"""The questions that dpip asks about a package tool, each with the answer for an unknown one.

dpip models a tool only to protect a result. So each attribute of `Tool` and `UserAgent` changes
what is installed, stored, sent or refused, or else its docstring says why a message needs it.
"""

from __future__ import annotations

import os
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.files.upwards import is_foreign, upwards
from dpip.tools.calls import PIP_PROGRAMS, UV_PROGRAMS, Call, calls_in, calls_of, possible_values
from dpip.tools.files import nearest
from dpip.tools.uv_commands import RUN_A_PROGRAM, group_of
from dpip.tools.uv_folders import project_of

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

    from dpip.tools.files import Table


class Tool:
    """A package tool. Each has a subclass with one instance; this class is for other programs."""

    name = ""
    """As in messages. In capitals, its variables begin with it."""

    # -- Its commands

    programs: tuple[str, ...] = ()
    """The names of its programs and modules, as `program_at` returns them."""
    variables: Mapping[str, str] = {}
    """What dpip adds to its environment."""
    timeout_variables: tuple[str, ...] = ()
    """The variables with the seconds for which it waits for data."""
    clear_cache_command = ""
    """The command that empties its cache of packages, if that is neither pip's nor uv's.

    Only for advice: dpip cannot clean that cache, so nothing else gets a blocked file out of it.
    """
    is_set_up = False
    """Whether `dpip setup` always makes it use the node, so that `dpip doctor` fails otherwise."""
    index_switch: Mapping[str, str] = {}
    """The variables with which it sends nothing to the node that `dpip setup` has named."""
    needs_dpip_run = False
    """Whether it uses the node only under `dpip run`.

    Only for `dpip doctor`, which has to name each installed tool that bypasses the user's rules.
    """
    reads_pip_settings = False
    """Whether pip's indexes, trusted hosts and client certificate apply to it."""
    copies_pip_settings = False
    """Whether it writes pip's index into its files, where the node must not appear."""

    # -- Its requests; see also `UserAgent`

    agents: tuple[str, ...] = ()
    """The names before the slash in its User-Agent."""

    # -- Its lock files

    lock_name = ""
    """The lock file of a project."""
    lock_patterns: tuple[str, ...] = ()
    """Patterns for the names of all its lock files, if dpip can read them."""
    lock_format = ""
    """What `resolver/formats/lock_parser.py` calls their format."""
    always_reads_lock = False
    """Whether all its commands work on the project, and dpip reads that lock file for them."""
    lock_omits_project = False
    """Whether it installs the project itself, although the lock file does not list that."""
    locks_again = False
    """Whether an install updates the lock file if the project has changed.

    The packages of such a lock file are then not enough to install without a network.
    """

    # -- Its projects

    project_file = ""
    """The file that describes a project; empty if it only installs what it is given."""
    may_omit_locked_groups = False
    """Whether a lock file may have extras or groups that even these options do not install."""

    @property
    def is_known(self) -> bool:
        """False for a program that is no package tool. It may start any, as make does."""
        return bool(self.name)

    def __repr__(self) -> str:
        return f"<tool {self.name!r}>"

    def user_agent(self, header: str) -> UserAgent:
        """Return what the whole User-Agent header says, which begins with one of its `agents`."""
        return UserAgent(self, locks_all_files=bool(self.lock_name))

    def uses_project(self, command: CommandLine) -> bool:
        """Return whether one of its commands may read the project and its lock file."""
        return bool(self.project_file)

    def lock_files(self, command: CommandLine) -> list[Path] | None:
        """Return all files into which one of its commands may write URLs; None if that is unknown.

        They need not exist.
        """
        # Without a lock file here, an option may have sent the tool to another folder.
        path = nearest(self.lock_name, command.project) if self.project_file else None
        return [path] if path else None

    # The next ones are asked for any command, because one tool may start another.

    def trusted_hosts(self, command: CommandLine) -> list[str]:
        """Return each `host` or `host:port` of which it would accept any certificate."""
        return []

    def client_certificate(self, command: CommandLine) -> str:
        """Return the path of the certificate that it would show to all hosts, or ""."""
        return ""

    def has_own_certificates(self, command: CommandLine) -> bool:
        """Return whether it has certificates with which the node cannot connect in its place."""
        return False

    def own_proxy(self, command: CommandLine, scripts: Mapping[Path, Table]) -> Path | str | None:
        """Return the file, option or variable that gives it a proxy which overrides dpip's.

        `scripts` has the inline metadata of the command's scripts.
        """
        return None

    def pip_arguments(self, command: CommandLine) -> Iterable[tuple[Path, str]]:
        """Return the options that its settings pass on to pip: each file, and the text in it."""
        return ()

    def settings_files(self, command: CommandLine) -> Iterator[Path]:
        """Yield the TOML files that may say where it gets packages from. Some may not exist."""
        if self.project_file and (path := nearest(self.project_file, command.project)):
            yield path

    def foreign_files(self, command: CommandLine) -> Iterator[Path]:
        """Yield the files of other users that its calls would obey, although dpip ignores them."""
        if self.project_file and command.calls_of(self):
            found = upwards(command.project, self.project_file, with_foreign=True)
            yield from (path for path in islice(found, 1) if is_foreign(path, command.project))

    def environments(self, command: CommandLine) -> Iterable[Path]:
        """Return where it may have installed, besides `.venv` and the folders that are named."""
        return ()


class UserAgent(NamedTuple):
    """What the User-Agent of a request says about its client. The defaults are for any program."""

    tool: Tool
    only_installs: bool = False
    """It is known to write the URLs that it gets into no file."""
    keeps_no_lock_file: bool = False
    """It keeps no lock file, so the node may answer for another index than it has asked."""
    locks_all_files: bool = False
    """It may write all files of a release into a lock file, so it needs them even in an outage."""
    needs_files: bool = False
    """It needs the files on a page, and not only the versions, and may write their URLs."""
    builds: bool = False
    """It may need pages for build requirements, even if its lock file is current."""
    private_index_advice: str = ""
    """How this very command names another index, as the end of a sentence; empty if not known.

    It is a format with `{index}` for the URL, `{name}` for a project on that index, and `{prefix}`
    for what stands before a command, such as "dpip run -- ". It is only advice, but the node has
    refused the command, and plain uv shows no other way out.
    """
    skips_placeholders: bool = False
    """It goes on to other versions after a wheel whose metadata has a wrong name."""
    has_pip_cache: bool = False
    """It takes files from pip's cache without any request (`pip_cache.py`)."""
    is_mirror: bool = False
    """It asks about all projects, so the node reads no metadata to describe one to it."""
    appends_blindly: bool = False
    """If it asks for the rest of a file and gets all of it, it keeps the beginning that it has."""
    locks_the_asked_index: bool = False
    """Whether its lock names the index that it has asked, and never one that this one mirrors."""
    uses_proxy_indexes: bool = False
    """Whether it may ask the node in the place of a host, and accepts only that host's links."""
    chooses_version_before_hash: bool = False
    """Whether it takes the best version even if that has none of the required hashes."""
    prefers_unyanked: bool = False
    """Whether it takes a yanked file only if no other one will do."""
    prefers_unyanked_in_installs: bool = False
    """The same, but only known for one run of its `install`: other tools have its User-Agent."""
    quotes_yank_reasons: bool = False
    """Whether it says why a release is yanked if it finds no other.

    Only for a message: a plain tool must say that a rule has stopped it, and dpip is not there.
    """
    trusts_cached_pages: bool = False
    """Whether it installs from its cache without any request while a page is fresh there."""
    caches_only_https: bool = False
    """Whether it caches no page that comes without TLS, unless its host is a trusted host."""
    ignores_login_errors: bool = False
    """Whether it goes on to the next index after status 401."""
    stops_at_page_errors: bool = False
    """Whether it fails at a page with the status 424 or 503, and asks no other index."""
    hides_page_errors: bool = False
    """Whether it says nothing of a page with an error, but quotes an unknown Content-Type.

    Only for a message: plain pip would report a fault of the team's server as a missing package.
    """
    publishes: bool = False
    """Whether it reads a page only to see what it has uploaded, and asks no other index."""


class CommandLine:
    """A command line, with the folder and the variables with which it is about to run.

    `tool` is the one that it begins with; `command_line` finds that. Read its `calls`, and not the
    words in `argv`: `calls.py` says which of them to rely on.
    """

    def __init__(
        self, argv: Sequence[str], folder: Path, environ: Mapping[str, str], tool: Tool
    ) -> None:
        self.argv = argv
        self.folder = folder
        self.environ = environ
        self.tool = tool
        self.calls = calls_in(argv)
        self.call = self.calls[0] if self.calls else Call()
        """The first call, which is that of `tool` if that is known."""
        self.project = self._project_folder()
        """The folder where it looks for its project."""

    @property
    def uses_project(self) -> bool:
        """Whether it may install from the project in its folder, and from its lock file."""
        # A program such as make may run `uv sync`.
        return self.tool.uses_project(self) or not self.tool.is_known

    def calls_of(self, *tools: Tool) -> list[Call]:
        """Return the calls of some tools, including those that are not certain."""
        return calls_of(self.argv, [program for tool in tools for program in tool.programs])

    def certain_calls(self, *tools: Tool) -> list[Call]:
        """Return the only calls that may grant something to these tools."""
        return [call for call in self.calls_of(*tools) if call.is_certain]

    def possible_values(self, tool: Tool, *names: str) -> list[str]:
        """Return all values that a tool may get for the options with these long names."""
        return possible_values(self.argv, tool.programs, *names)

    @property
    def runs_other_programs(self) -> bool:
        """Whether it may run any program, as a script, `uv run` and `poetry shell` do."""
        call = self.call
        if not self.tool.is_known or call.subcommand in RUN_A_PROGRAM:
            return True
        return not call.is_explained and not {"run", "shell"}.isdisjoint(call.argv)

    def may_start(self, tool: Tool) -> bool:
        """Return whether it is a command of a tool, or may run that, as any script can."""
        return self.runs_other_programs or self.tool is tool

    def _project_folder(self) -> Path:
        # pip and uvx have no project, but may come before a tool that has one.
        with_projects = (
            call
            for call in self.calls
            if call.program not in {*PIP_PROGRAMS, "pipx"}
            and group_of(call.subcommand) not in {"", "tool"}
        )
        call = next(with_projects, self.call)
        if call.program in UV_PROGRAMS:
            return project_of(call, self.folder, self.environ)
        if call.subcommand:
            named = [call.value("directory"), call.value("project")]
        else:
            # As in `make --directory app`.
            named = possible_values(self.argv, UV_PROGRAMS, "directory", "project")[:1]
        return Path(os.path.normpath(self.folder.joinpath(*named)))
