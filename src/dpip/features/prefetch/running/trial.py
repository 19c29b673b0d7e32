"""Asks a project's own tool what an install needs: `dpip prefetch --build`.

The tool installs a copy of the project twice, each time into a new environment with an empty cache.
In the first run the node keeps what the tool fetches. In the second the tool's proxy is a port on
which nobody listens. The node connects as the tool would, so for this command all other machines
are down, as on a train, while other commands go on using the same node.

The two installs are a *trial*, and its result is stored as a `Recording`. A *task* is the file to
install, with its Python. Its *plan* has the files that dpip has chosen without running the tool,
and *doubts* where the tool may need more.
"""

from __future__ import annotations

import contextlib
import dataclasses
import os
import re
import shutil
import socket
import subprocess
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from dpip.base.errors import DpipError, NotRunning, UsageError
from dpip.base.files.upwards import is_foreign
from dpip.base.git.sources import repository_name
from dpip.base.http.urls import path_of
from dpip.base.pip.program import environment_python
from dpip.base.secrets.url_secrets import hide_secrets
from dpip.base.system.places import PYTHON
from dpip.base.system.programs import find_program
from dpip.base.system.safe_path import with_safe_path
from dpip.base.units import format_limit
from dpip.client.proxy.report import ProxyReport
from dpip.client.run.tool_environment import open_node_session
from dpip.features.prefetch.fetching.fetch import plan_without_wheels
from dpip.features.prefetch.platforms import platform_of
from dpip.features.prefetch.reading.files import RemoteIncludes, files_of
from dpip.features.prefetch.reading.needs import Installer
from dpip.features.prefetch.reading.pythons import VENV_MARKER
from dpip.features.prefetch.reading.search import is_readable
from dpip.features.prefetch.recordings import RecordedFile, Recording, Trial, digest_of
from dpip.features.prefetch.running import trial_settings
from dpip.features.prefetch.running.observed_files import installed_in, observed_files, wheels_in
from dpip.features.prefetch.running.scratch import scratch_folder
from dpip.projects.conda import is_environment_file
from dpip.projects.files import ProjectFiles, repository_of
from dpip.projects.lookup import tool_of
from dpip.projects.without_builds import working_directory
from dpip.projects.workspace import ProjectFolder
from dpip.tools import package_tool
from dpip.tools.pip import PIP
from dpip.tools.uv import UV

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from dpip.client.proxy.own_commands import HomeNode
    from dpip.client.run.tool_additions import ToolAdditions
    from dpip.features.prefetch.planning.plan import Plan
    from dpip.features.prefetch.reading.needs import InstallTask
    from dpip.features.prefetch.running.observed_files import ObservedFiles, SeenPackage
    from dpip.resolver.search.facts import Dependencies

MAX_COPY = 2 * 2**30
"""Bytes of a repository that are copied, without the objects of git."""
MAX_REASON = 500
"""Number of characters of a tool's error that are stored."""
_PIP_SECTION = "pip-section-of-environment.txt"
"""The file beside an environment.yml in which a trial gives pip the `pip:` section, like conda."""
_NOT_COPIED = frozenset({"node_modules", "__pycache__", ".tox", ".nox", ".pdm-python"})
_PROXIES = ("HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "http_proxy", "https_proxy", "all_proxy")
_ERROR = re.compile(r"(?i)^\W*(?:\w*error\b|failed\b|unable\b)|\[\w+Error\]")
_CAUSE = re.compile(r"(?i)(?:cause:|caused by:|[├╰]─▶) *")
"""Matches how uv begins each line below an error. The last such line has the real reason."""


class _InstallRun(NamedTuple):
    """How one install has ended. `error` is None if it has succeeded."""

    error: str | None
    report: ProxyReport
    installed: tuple[SeenPackage, ...] = ()
    cached: tuple[SeenPackage, ...] = ()
    project_metadata: Dependencies | None = None
    """The metadata of the project itself, if that was installed."""
    without_extras: _InstallRun | None = None
    """The earlier run that has shown the project's extras. Its versions may differ from these."""

    @property
    def other_hosts(self) -> set[str]:
        """The hosts that have sent something that the node does not keep."""
        return self.report.hosts_declined_by_node | self.report.hosts_bypassing_node


@dataclass(frozen=True, slots=True)
class TrialInstall:
    """The trial of one task. `plan` is what dpip has foreseen, and has fetched already."""

    task: InstallTask
    plan: Plan
    python: Path | None
    node: HomeNode
    additions: ToolAdditions

    def run(self) -> Recording:
        """Install the project with and without the network. This runs its code, in a copy.

        A failure is not raised, but returned in the recording's `trial.failure`.
        """
        task = self.task
        trial = Trial(task.project.identity, task.needs.digest)
        files: tuple[RecordedFile, ...] = ()
        try:
            trial, files = self._install_twice(trial)
        except DpipError as error:
            trial = replace(trial, failure=error.message)
        except (OSError, ValueError) as error:
            trial = replace(trial, failure=f"cannot install a copy: {str(error)[:MAX_REASON]}")
        platform = platform_of(task.target)
        identity = digest_of([trial.project, task.python, platform, *task.chosen_parts])
        return Recording(identity, files, platform, (task.python,), trial=trial)

    def with_rejected_releases(self, recording: Recording, *, quiet: bool) -> Recording:
        """Add to a new recording the releases that dpip would plan, but the tool did not take.

        With the dependencies that the builds have shown, dpip may backtrack to other source
        archives than the tool, or find a newer release. No further trial would end these doubts, so
        they are recorded as settled.
        """
        if recording.trial is None or recording.trial.failure:
            return recording
        trial = recording.trial
        while True:
            task = dataclasses.replace(self.task, recordings=(recording,))
            plan = plan_without_wheels(task, self.node.settings, quiet=quiet)
            sources = set(plan.unbuilt_sources).difference(trial.sources)
            if not (sources and trial.has_everything):
                break
            # Once these builds count as settled, the tool's solution replaces dpip's. That changes
            # the plan, so it is made again.
            trial = replace(trial, sources=(*trial.sources, *sorted(sources)))
            recording = replace(recording, trial=trial)
        newer = [concern.newer_release for concern in plan.concerns if concern.newer_release]
        trial = replace(trial, newer_releases=tuple(newer), planned=tuple(sorted(plan.releases)))
        return replace(recording, trial=trial)

    def _install_twice(self, trial: Trial) -> tuple[Trial, tuple[RecordedFile, ...]]:
        """Install with and without the network; return the completed trial and its files."""
        command, online, has_everything = self._install_most()
        # The value of --with may have a password.
        shown = re.sub(r"://\S+", "://…", " ".join(command))
        if online.error:
            raise UsageError(f"`{shown}` fails even with the network: {online.error}")

        files, problems = self._fetched_by(online)
        trial = replace(
            trial,
            commits=tuple(recorded.commit for recorded in self.plan.commits),
            command=shown,
            has_everything=has_everything,
            installed=tuple(package.as_tried() for package in online.installed),
            sources=self.plan.unbuilt_sources,
        )
        if plain := online.without_extras:
            without_extras = tuple(package.as_tried() for package in plain.installed)
            trial = replace(trial, without_extras=without_extras)
        if metadata := online.project_metadata:
            trial = replace(trial, package=metadata.name, extras=metadata.extras)
        error = self._error_without_network(command, online) or "; ".join(problems)
        if error:
            trial = replace(trial, failure=f"`{shown}` fails without the network: {error}")
        return trial, files

    def _fetched_by(self, online: _InstallRun) -> ObservedFiles:
        """Return the files that an install has fetched, except the repositories of the plan."""
        runs = [online]
        if online.without_extras:
            runs.append(online.without_extras)
        # Later plans find these repositories by themselves, with the commits that are current then.
        planned = {
            RecordedFile.named(file.filename, "").repository for file in self.plan.other_files
        }
        fetched = dict.fromkeys(
            source for run in runs for source in run.report.fetched_repositories
        )
        unplanned = [source for source in fetched if repository_name(source.project) not in planned]
        built = [package for run in runs for package in (*run.installed, *run.cached)]
        urls = {url for run in runs for url in run.report.archive_urls}
        return observed_files(self.node, urls, unplanned, built, quiet=True)

    def _install_most(self) -> tuple[Sequence[str], _InstallRun, bool]:
        """Install as many extras and groups as possible, with the network.

        Returns the command, its run, and whether it has installed all of them. If every command
        fails, the run is that of the last one.
        """
        requirements = self.task.needs.requirements
        commands = self._commands(requirements.extras if requirements else ())
        for command in commands:
            run = self._install(command, {})
            if not run.error:
                break
        # Done if dpip has read the extras from the files, or if no installed project shows any.
        if requirements or not run.project_metadata:
            return command, run, command == commands[0] and not self._omits_locked_packages(run)

        # Only the build has shown the extras. pip has no option for all of them, so it may take a
        # second install that names each.
        widest = self._commands(run.project_metadata.extras)[0]
        if widest in commands:
            return command, run, command == widest and not self._omits_locked_packages(run)
        with_extras = self._install(widest, {})
        if with_extras.error:
            return command, run, False
        return widest, with_extras._replace(without_extras=run), True

    def _omits_locked_packages(self, run: _InstallRun) -> bool:
        """Return whether a run has left out a part of a lock file for which it has no option."""
        if not tool_of(self.task.project.path).may_omit_locked_groups:
            return False
        installed = {package.metadata.name for package in run.installed}
        return any(package.name not in installed for package in self.task.needs.lock.packages)

    def _commands(self, extras: Sequence[str]) -> list[tuple[str, ...]]:
        """Return the commands to try, from the one that installs most to the plainest."""
        task = self.task
        if task.project.requirement:
            commands: list[tuple[str, ...]] = [("pip", "install", task.project.requirement)]
        elif is_environment_file(task.project.path):
            commands = [("pip", "install", "-r", _PIP_SECTION)]
        else:
            commands = task.project.install_commands(extras)
        is_file_of_pip = task.needs.installer is not Installer.PROJECT_TOOL
        if is_file_of_pip and trial_settings.needs_uv_pip(task, self.node.url):
            commands = [("uv", *command) for command in commands]
        trial_settings.require_own_destination(task, package_tool(commands[0]))
        return commands

    def _error_without_network(self, command: Sequence[str], online: _InstallRun) -> str | None:
        """Return why a command fails without the network; None if it succeeds."""
        error = None
        hosts = online.other_hosts - self.task.needs.remote_hosts
        # With a file that is included by URL, as by `-c URL`, the install is sure to fail offline,
        # and the plan says so. It is then skipped, so that the trial still counts for a wheelhouse,
        # which does not need that URL.
        if not self.task.needs.remote_hosts:
            with _without_network() as variables:
                offline = self._install(command, variables)
            # Success is not enough if a host has still answered. One on this machine does, because
            # it is never reached through the closed proxy.
            if not (offline.error or offline.other_hosts):
                return None
            error, hosts = offline.error, hosts | offline.other_hosts
        if hosts:
            return f"the node does not keep what comes from {', '.join(sorted(hosts))}"
        return error

    def _install(self, command: Sequence[str], variables: Mapping[str, str]) -> _InstallRun:
        """Run a command in a new copy of the project, with a new environment."""
        if self.python is None:
            raise UsageError(f"Python {self.task.python} is not installed")
        with scratch_folder(self.node.settings.home) as work:
            environment, caches = work / "environment", work / "cache"
            argv = _command_line(command, environment)
            folder = _copy(self.task, work / "copy")
            path = self.task.project.path
            if is_environment_file(path):
                # The reader returns only the file's `pip:` section. The mode "x" follows no link
                # that the project may have under this name.
                with (folder / _PIP_SECTION).open("x", encoding="utf-8") as file:
                    file.write(files_of(self.task.project, RemoteIncludes()).text(path))
            create = (str(self.python), "-I", "-m", "venv", "--without-pip", str(environment))
            if error := _run_command(create, work, os.environ):
                raise UsageError(f"cannot create an environment with {self.python}: {error}")
            if package_tool(command) is UV:
                original = working_directory(self.task.project.path)
                trial_settings.bring_settings_of_uv(original, folder, work)
            of_pip = trial_settings.bring_settings_of_pip(environment)
            variables = {**_isolating_variables(environment, caches), **of_pip, **variables}
            report = ProxyReport(is_recording=True)
            warning_without_node = "the project is not installed"
            opening = open_node_session(
                argv, warning_without_node, variables, report, self.additions
            )
            with contextlib.chdir(folder), opening as session:
                if session is None:
                    raise NotRunning(f"{command[0]} cannot use the node")
                if package_tool(command) is PIP:
                    argv = with_safe_path(*argv)
                error = _run_command(argv, folder, session.environ_for_tools())
            if error:
                return _InstallRun(error, report)
            installed = tuple(installed_in(environment))
            cached = tuple(wheels_in(caches))
            metadata = _metadata_of_project(folder, installed)
            return _InstallRun(None, report, installed, cached, metadata)


def _metadata_of_project(folder: Path, installed: Sequence[SeenPackage]) -> Dependencies | None:
    """Return the metadata of the package that was installed from a folder, if there is one."""
    for package in installed:
        if package.local_url and path_of(package.local_url) == folder:
            return package.metadata
    return None


@contextlib.contextmanager
def _without_network() -> Iterator[dict[str, str]]:
    """Yield the variables with which every connection is refused."""
    with socket.socket() as closed:
        # Bound, so that no other program gets the port.
        closed.bind(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{closed.getsockname()[1]}"
        yield {
            **dict.fromkeys((*_PROXIES, "PIP_PROXY"), url),
            **dict.fromkeys(("NO_PROXY", "no_proxy"), ""),
            **dict.fromkeys(("PIP_RETRIES", "UV_HTTP_RETRIES"), "0"),
            # ssh would ignore the proxy.
            "GIT_ALLOW_PROTOCOL": "file",
        }


def _command_line(command: Sequence[str], environment: Path) -> Sequence[str]:
    """Return a command with the path of its program. Raises UsageError."""
    tool, *arguments = command
    if package_tool(command) is PIP:
        # The new environment has no pip, so another one installs into it. The empty variables make
        # that dpip's own pip, or one on PATH, rather than that of an active environment.
        python = str(environment.joinpath(*PYTHON))
        return [str(environment_python({})), "-m", tool, "--python", python, *arguments]
    if program := find_program(tool):
        return [program, *arguments]
    raise UsageError(f"{tool} is not on PATH")


def _isolating_variables(environment: Path, cache: Path) -> dict[str, str]:
    """Return the variables with which tools install into an environment, with an empty cache."""
    tools = ("PIP", "UV", "POETRY", "PDM", "PIPENV")
    return {
        **{f"{tool}_CACHE_DIR": str(cache / tool.lower()) for tool in tools},
        **dict.fromkeys(("VIRTUAL_ENV", "UV_PROJECT_ENVIRONMENT"), str(environment)),
        **dict.fromkeys(("UV_PYTHON", "PDM_PYTHON"), str(environment.joinpath(*PYTHON))),
        "CONDA_DEFAULT_ENV": "",
        "PDM_CHECK_UPDATE": "0",
        "PDM_LOG_DIR": str(cache),
        "PIPENV_IGNORE_VIRTUALENVS": "0",
        "PIP_USER": "0",
        "PIP_DISABLE_PIP_VERSION_CHECK": "1",
        # Compiling would be wasted, because nothing is imported from this environment.
        "PIP_COMPILE": "0",
        "UV_COMPILE_BYTECODE": "0",
        # The copy of a git worktree still points to the user's repository, which must not change.
        "GIT_OPTIONAL_LOCKS": "0",
        # A project without a repository must not get one from above its copy.
        "GIT_CEILING_DIRECTORIES": str(environment.parent),
        "NO_COLOR": "1",
    }


def _run_command(
    command: Sequence[str | Path], folder: Path, environ: Mapping[str, str]
) -> str | None:
    """Run a command; return in one line why it has failed, or None if it has not."""
    with tempfile.TemporaryFile() as log:
        code = subprocess.call(
            command, cwd=folder, env=environ, stdin=subprocess.DEVNULL, stdout=log, stderr=log
        )
        if code == 0:
            return None
        log.seek(max(0, log.tell() - 2**16))
        lines = [line.strip() for line in log.read().decode("utf-8", "replace").splitlines()]
    return _reason_in([line for line in lines if line] or [f"exit code {code}"])


def _reason_in(lines: Sequence[str]) -> str:
    """Return the last error in the output of a tool, with its cause; or else the last line."""
    errors = [number for number, line in enumerate(lines) if _ERROR.search(line)]
    start = errors[-1] if errors else len(lines) - 1
    reason, *below = lines[start:]
    if causes := [line[match.end() :] for line in below if (match := _CAUSE.match(line))]:
        reason += f": {causes[-1]}"
    # The reason is stored, and a URL may have a password or a token.
    return hide_secrets(reason)[:MAX_REASON]


def _copy(task: InstallTask, target: Path) -> Path:
    """Copy the repository of a project; return the folder in which to install.

    The project's folder is not enough: its paths may lead to other folders, and its version may
    come from a git tag. A value of `--with` that builds no local project needs no copy.
    """
    folder = working_directory(task.project.path).resolve()
    if task.project.requirement and not task.needs.builds:
        return folder
    common_root = _root_to_copy(task, folder)
    size = 0

    def ignored(parent: str, names: list[str]) -> set[str]:
        paths = (Path(parent, name) for name in names)
        return {
            path.name
            for path in paths
            if path.name in _NOT_COPIED
            or path == target.parent  # The scratch folder, if dpip's home is in the project.
            or is_foreign(path, folder)
            or os.path.isfile(path / VENV_MARKER)  # noqa: PTH113 - this raises nothing
            or not (path.is_symlink() or _can_be_copied(path))
        }

    def copy_file(source: str, copy: str) -> None:
        nonlocal size
        if Path(source).is_relative_to(common_root / ".git" / "objects"):
            # git never changes its objects, so a hard link is as good as a copy.
            with contextlib.suppress(OSError):
                os.link(source, copy)
                return
        else:
            size += Path(source).stat().st_size
        if size > MAX_COPY:
            raise UsageError(
                f"{common_root} is too large to be copied: the limit is {format_limit(MAX_COPY)}",
                hint="prefetch in a fresh clone, without data and build results",
            )
        shutil.copy2(source, copy)

    copied = target / common_root.name
    shutil.copytree(common_root, copied, symlinks=True, ignore=ignored, copy_function=copy_file)
    return copied / folder.relative_to(common_root)


def _root_to_copy(task: InstallTask, folder: Path) -> Path:
    """Return the folder that has all that an install in `folder` reads. Raises UsageError."""
    needed = [ProjectFolder(folder, ProjectFiles()).root.folder]
    needed += [build.folder for build in task.needs.builds]
    # An archive elsewhere is usually named by its absolute path, which works in a copy too.
    place = (task.project.place or folder).resolve()
    archives = [path for path in task.needs.local_archives if path.resolve().is_relative_to(place)]
    needed += [path.parent for path in (*task.needs.included_files, *archives)]
    root = Path(os.path.commonpath([repository_of(folder, folder), *map(Path.resolve, needed)]))
    if Path.home().resolve().is_relative_to(root):
        raise UsageError(f"the project would have to be copied with all of {root}")
    return root


def _can_be_copied(path: Path) -> bool:
    return is_readable(path) and (path.is_dir() or path.is_file())
