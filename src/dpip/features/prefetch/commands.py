"""`dpip prefetch`: fetch what projects need to be installed offline.

Exit code 1 means that something is missing for a project, or that this is unknown.
"""

from __future__ import annotations

import os
import sys
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from dpip import settings
from dpip.base.errors import DpipError, UsageError
from dpip.base.units import counted, format_size
from dpip.cli.arguments import add_json, add_targets, add_with
from dpip.cli.output import print_result
from dpip.cli.text import printable
from dpip.client import control
from dpip.client.environments.target_environment import users_path
from dpip.client.servers import note_only_here
from dpip.features.prefetch import additions, projects, readiness, unread
from dpip.features.prefetch.fetch import PrefetchResult, prefetch
from dpip.features.prefetch.project_pythons import Pythons
from dpip.features.prefetch.readiness import OfflineAnswer, OfflineStatus
from dpip.features.prefetch.recording import record
from dpip.features.prefetch.seeds import fetch_seeds
from dpip.features.prefetch.stored_packages import team_snapshots
from dpip.features.prefetch.trial_install import Trial, try_install
from dpip.home import Home

if TYPE_CHECKING:
    import argparse
    from collections.abc import Iterator

    from dpip.client.run.tool_additions import ToolAdditions
    from dpip.features.prefetch.additions import FolderAdditions
    from dpip.features.prefetch.projects import InstallTask
    from dpip.settings import Settings

    Answers = list[tuple[InstallTask, OfflineAnswer]]


MAX_LINES = 5
"""Number of missing packages that are printed for each project."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    add = parser.add_argument
    add(
        "places",
        nargs="*",
        metavar="FOLDER",
        type=Path,
        default=[Path()],
        help="Folders with projects, or lock and requirements files (default: this folder)",
    )
    add_targets(add)
    add_with(add)
    mode = parser.add_mutually_exclusive_group().add_argument
    mode("--check", action="store_true", help="Only say what is missing")
    mode(
        "--build",
        action="store_true",
        help="Also install a copy of each project with its own tool, then again offline;"
        " this runs the project's code",
    )
    mode(
        "--forget",
        action="store_true",
        help="Drop what `dpip prefetch -- COMMAND` has added to these projects",
    )
    parser.set_defaults(users_command=())
    parser.epilog = (
        "`dpip prefetch -- COMMAND` runs a command, such as tox, with empty caches. What it fetches"
        " is added to the project in this folder, and to its snapshots."
    )
    add("-q", "--quiet", action="store_true", help="Hide progress")
    add_json(parser)


def run(args: argparse.Namespace) -> int:
    """Fetch what is missing; returns 1 unless all projects are ready."""
    if args.build and args.platform:
        raise UsageError("--build installs on this machine, so it takes no --platform")
    loaded = settings.load()
    if "--" in args.argv:
        return _record(args, loaded)
    added = additions.find(loaded.home, args.places)
    if args.forget:
        return _forget(added, loaded, as_json=args.json)
    # With a tag, --check answers for that very system.
    all_versions = bool(args.platform) and not args.check
    tasks = projects.read(
        args.places,
        args.python,
        args.platform,
        all_versions=all_versions,
        requirements=args.requirements,
    )
    of_projects = [task for task in tasks if not task.project.requirement]
    tasks += additions.tasks_of(added, tasks, args.python, args.platform, all_versions=all_versions)
    not_read = additions.still_unread(args.places, tasks, added)
    if not tasks:
        unread.warn_of(not_read)
        raise UsageError(
            "no lock file, requirements file or pyproject.toml found",
            hint="name the folders with your projects",
        )
    if not args.check:
        _warn_if_only_here(loaded)
    fetched = PrefetchResult() if args.check else _fetch(tasks, loaded, args)
    trials = _build(of_projects, loaded, args.command_table, quiet=args.quiet) if args.build else []
    with args.command_table.open_snapshots(loaded) as snapshots:
        answers = _with_reasons(readiness.check(tasks, loaded, snapshots), fetched, trials)
    team_notes: list[str] = []
    if args.check and any(answer.missing for answer in answers) and team_snapshots(loaded):
        answers, team_notes = _with_team(tasks, answers, loaded, args)
    by_file: dict[str, Answers] = {}
    by_folder: dict[Path, Answers] = {}
    for task, answer in zip(tasks, answers, strict=True):
        by_file.setdefault(str(task.project), []).append((task, answer))
        by_folder.setdefault(task.project.folder, []).append((task, answer))
    size = sum(file.size or 0 for file in fetched.files)
    listed = [_as_json(folder, each) for folder, each in by_folder.items()]
    result = {"files": [file.filename for file in fetched.files], "bytes": size, "projects": listed}
    result |= {"unread": [file.as_json() for file in not_read], "git_refs": fetched.git_refs()}
    lines = [
        printable(f"{path}: {line}") for path, each in by_file.items() for line in _lines(each)
    ]
    if fetched.files:
        lines.append(f"Downloaded {counted(len(fetched.files), 'file')} ({format_size(size)})")
    elif not args.check:
        lines.append("Nothing to download")
    statuses = [each["status"] for each in listed]
    lines.append(f"{statuses.count(OfflineStatus.READY)} of {len(listed)} projects install offline")
    if not_read:
        lines[-1] += f", apart from what {counted(len(not_read), 'unread file')} may need"
    if (unknown := statuses.count(OfflineStatus.UNKNOWN)) and not args.build:
        lines.append(
            f"{unknown} unknown: `dpip prefetch --build` finds out, and runs the project's code"
        )
    unread.warn_of(not_read)
    print_result(result, *lines, *team_notes, as_json=args.json, is_prose=True)
    return int(statuses.count(OfflineStatus.READY) < len(listed))


def _record(args: argparse.Namespace, loaded: Settings) -> int:
    """Run the command after `--`."""
    if not args.users_command or args.users_command[0].startswith("-"):
        raise UsageError("no command given", hint="use it as in `dpip prefetch -- tox`")
    options = (args.check, args.build, args.forget, args.python, args.platform, args.requirements)
    if any(options) or args.places != [Path()]:
        raise UsageError(
            "a command runs in this folder and on this machine, so only --json and --quiet apply",
            hint="run `dpip prefetch` with the other arguments afterwards",
        )
    _warn_if_only_here(loaded)
    os.environ["PATH"] = users_path(os.environ.get("PATH", os.defpath))
    return record(
        args.users_command, loaded, args.command_table, quiet=args.quiet, as_json=args.json
    )


def _forget(added: list[FolderAdditions], loaded: Settings, *, as_json: bool) -> int:
    additions.forget(loaded.home, added)
    lines = [f"Dropped the {additions.describe(each)}" for each in added]
    names = sorted({file.filename for each in added for file in each.files})
    print_result(
        {"files": names}, *lines or ["There are no additions"], as_json=as_json, is_prose=True
    )
    return 0


def _warn_if_only_here(loaded: Settings) -> None:
    if (home := Home(loaded.home)).is_secondary:
        sys.stderr.write(
            f"warning: {home.primary()} is the primary, so what is fetched here is temporary, and"
            " for this machine only; for all machines, run this there\n"
        )
    note_only_here(loaded.home, "the protection of prefetched files, unlike a pin,")


def _with_team(
    tasks: list[InstallTask], local: list[OfflineAnswer], loaded: Settings, args: argparse.Namespace
) -> tuple[list[OfflineAnswer], list[str]]:
    """Return the answers of --check with the snapshots of a closed team, and lines that say so.

    Behind an air gap, a member installs from the team server, so it need not store the files.
    """
    not_asked = "Only what is on this machine was counted, and not the snapshots of the team: {}"
    try:
        node = control.ensure_running(loaded)
        if control.health(node.url).get("offline"):
            return local, [not_asked.format("the node works offline")]
        if problem := control.admin(loaded.home).get("team")["problem"]:
            return local, [not_asked.format(printable(problem["message"]))]
        plans = prefetch(tasks, loaded, quiet=args.quiet, with_wheels=False).plans
    except DpipError as error:
        return local, [not_asked.format(printable(error.message))]
    # The node has now stored those pages of the snapshots that the plans need.
    with args.command_table.open_snapshots(loaded) as snapshots:
        of_team = readiness.check_with_team(tasks, plans, loaded, snapshots)
    answers = [new if own.missing else own for own, new in zip(local, of_team, strict=True)]
    remote = {name for answer in answers for name in answer.on_team_node}
    note = (
        f"This needs the team server for {counted(len(remote), 'file')}; to install away from it,"
        " run `dpip prefetch` first"
    )
    return answers, [note] if remote else []


def _with_reasons(
    answers: list[OfflineAnswer], fetched: PrefetchResult, trials: list[Trial]
) -> list[OfflineAnswer]:
    for answer, plan in zip(answers, fetched.plans, strict=False):
        # The reason why a file could not be fetched says more than its absence.
        answer.missing = answer.missing and (plan.problems or answer.missing)
        # An older page may be stored, with which the project only seems to be ready.
        answer.missing = answer.missing or fetched.not_stored
    for number, trial in enumerate(trials):
        answers[number] = readiness.after_trial(answers[number], trial)
    return answers


def _as_json(folder: Path, answers: Answers) -> dict[str, Any]:
    """Return the answer for the files in a folder. `pythons` are those for which all are ready."""
    each = [answer for _, answer in answers]
    pythons = dict.fromkeys(task.python for task, _ in answers)
    failing = {task.python for task, answer in answers if answer.status is not OfflineStatus.READY}
    return {
        "folder": str(folder),
        "files": list(dict.fromkeys(_file_name(task) for task, _ in answers)),
        "status": readiness.worst(each),
        "pythons": [python for python in pythons if python not in failing],
        "missing": list(dict.fromkeys(line for answer in each for line in answer.missing)),
        "unknown": list(dict.fromkeys(line for answer in each for line in answer.unknown)),
        "on_team_node": sorted({name for answer in each for name in answer.on_team_node}),
        "proved_by": list(dict.fromkeys(answer.proved_by for answer in each if answer.proved_by)),
    }


def _file_name(task: InstallTask) -> str:
    if task.project.is_additions:
        return "additions"
    return str(task.project) if task.project.requirement else task.project.path.name


def _lines(answers: Answers) -> Iterator[str]:
    """Yield the answer for one file. Pythons with the same answer share their lines."""
    pythons: dict[tuple[OfflineStatus, tuple[str, ...]], list[str]] = {}
    for python in dict.fromkeys(task.python for task, _ in answers):
        each = [answer for task, answer in answers if task.python == python]
        reasons = [line for answer in each for line in (*answer.missing, *answer.unknown)]
        proofs = [f"`{x.proved_by}` has run without the network" for x in each if x.proved_by]
        key = readiness.worst(each), tuple(dict.fromkeys(reasons or proofs))
        pythons.setdefault(key, []).append(python)
    for (status, details), versions in pythons.items():
        start = f"{status} for Python {', '.join(versions)}"
        if details:
            yield from (f"{start}: {line}" for line in _shortened(list(details)))
        else:
            yield start


def _build(
    tasks: list[InstallTask], loaded: Settings, features: ToolAdditions, *, quiet: bool
) -> list[Trial]:
    """Try to install each project, for --build."""
    # The tools run in other folders.
    os.environ["DPIP_HOME"] = str(loaded.home.absolute())
    machine, trials = Pythons(os.environ), []
    for task in tasks:
        if not quiet:
            doing = f"installing a copy of {task.project} with Python {task.python}"
            sys.stderr.write(f"dpip: {printable(doing)}\n")
        trials.append(try_install(task, machine.program(task.python), features))
        readiness.remember(task, trials[-1], loaded.home)
    return trials


def _shortened(lines: list[str]) -> list[str]:
    if len(lines) <= MAX_LINES:
        return lines
    return [*lines[:MAX_LINES], f"and {len(lines) - MAX_LINES} more (--json prints all)"]


def _fetch(tasks: list[InstallTask], loaded: Settings, args: argparse.Namespace) -> PrefetchResult:
    node = control.ensure_running(loaded)
    if control.health(node.url).get("offline"):
        raise UsageError(
            "the node works offline, so it downloads nothing",
            hint="run `dpip node stop`, or use --check",
        )
    keep = partial(readiness.keep, loaded.home, tasks, is_final=False)
    fetched = prefetch(tasks, loaded, quiet=args.quiet, keep=keep)
    keep(fetched.plans, is_final=True)
    fetched.files += fetch_seeds(tasks, loaded, quiet=args.quiet, keep=True).downloaded
    return fetched
