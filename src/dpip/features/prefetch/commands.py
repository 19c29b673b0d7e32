"""`dpip prefetch`: fetch what projects need to be installed offline.

Exit code 1 means that something is missing for a project, or that this is unknown. The examples and
fixtures below a project do not count for that (`reading/scope.py`), and neither do the Pythons that
are only guesses (`reading/python_candidates.py`).

A *task* is one file with one Python on one platform, and its *plan* lists the files that it needs.
A *trial* is the real install of a copy by `--build`. The package's `__init__.py` has all terms.
"""

from __future__ import annotations

import os
import sys
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from dpip import settings
from dpip.base.errors import DpipError, UsageError
from dpip.base.system.claims import FileClaim
from dpip.base.system.processes import sigterm_as_interrupt
from dpip.base.units import counted, format_size, short_list
from dpip.cli.arguments import add_json, add_targets, add_with
from dpip.cli.output import Progress, print_result
from dpip.cli.questions import confirm
from dpip.cli.text import printable
from dpip.client.environments.target_environment import users_path
from dpip.client.node import queries
from dpip.client.node.link import NodeLink
from dpip.client.node.servers import note_only_here
from dpip.client.proxy.own_commands import HomeNode
from dpip.features.prefetch import report
from dpip.features.prefetch.concerns import missing
from dpip.features.prefetch.fetching.check import check, check_files
from dpip.features.prefetch.fetching.fetch import (
    FetchedPlans,
    fetch,
    plan_without_wheels,
    print_commits,
    print_not_offered,
)
from dpip.features.prefetch.fetching.seeds import fetch_seeds
from dpip.features.prefetch.options import add_selection, selection_of
from dpip.features.prefetch.reading import unread
from dpip.features.prefetch.reading.needs import Installer
from dpip.features.prefetch.reading.python_candidates import Pythons
from dpip.features.prefetch.reading.tasks import (
    PrefetchRequest,
    read_projects,
    recordings_of,
    with_tasks_of_uv_pip,
    with_trials,
)
from dpip.features.prefetch.recordings import forget_recordings, load_recordings, save_recording
from dpip.features.prefetch.report import TaskResult
from dpip.features.prefetch.running.command import record
from dpip.features.prefetch.running.trial import TrialInstall
from dpip.features.prefetch.stored.packages import offline_packages, team_snapshots
from dpip.features.prefetch.verdict import InstallFrom, Status, Verdict, verdict_on
from dpip.features.team.status import TEAM_STATUS, ensure_current
from dpip.home import Home
from dpip.projects.without_builds import working_directory

if TYPE_CHECKING:
    import argparse
    from collections.abc import Sequence

    from dpip.client.run.tool_additions import ToolAdditions
    from dpip.features.prefetch.planning.plan import Plan
    from dpip.features.prefetch.reading.needs import InstallTask
    from dpip.features.prefetch.reading.unread import UnreadFile
    from dpip.features.prefetch.stored.packages import StoredPackages
    from dpip.settings import Settings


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
    add_selection(parser)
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
        help="Drop what --build and `-- COMMAND` have recorded for these projects",
    )
    parser.set_defaults(users_command=())
    parser.epilog = (
        "`dpip prefetch -- COMMAND` runs a command, such as tox, with empty caches. What it fetches"
        " is added to the project in this folder, and to its snapshots."
    )
    add("-q", "--quiet", action="store_true", help="Hide progress")
    add_json(parser)


def run(args: argparse.Namespace) -> int:
    """Fetch what is missing; returns 1 unless all projects are stored."""
    if args.build and args.platform:
        raise UsageError("--build installs on this machine, so it takes no --platform")
    config = settings.load()
    if "--" in args.argv:
        return _record_command(args, config)
    if args.forget:
        request = PrefetchRequest(args.places, requirements=args.requirements)
        return _forget(request, config, as_json=args.json)
    request = PrefetchRequest(
        args.places,
        args.python,
        args.platform,
        # Fetching covers all versions of a platform. --check answers only for the version in a tag
        # such as manylinux_2_28_x86_64.
        all_versions=bool(args.platform) and not args.check,
        requirements=args.requirements,
        selection=selection_of(args),
    )
    read = read_projects(request, load_recordings(config.home), offline=config.offline)
    if not read.tasks:
        unread.mention(read.unread, args.places)
        raise UsageError(
            "no lock file, requirements file or pyproject.toml found",
            hint="name the folders with your projects",
        )
    tasks = with_tasks_of_uv_pip(read.tasks)
    if args.check:
        fetched = FetchedPlans()
        local_results = _check(tasks, config, args)
        results, notes = _with_team_snapshots(local_results, config, args)
    else:
        to_try = [task for task in tasks if not task.machines.is_guess] if args.build else []
        fetched, results = _prefetch(tasks, to_try, config, args)
        notes = []
    # Files such as tox.ini are not mentioned if they belong to an example below the project.
    incidental_folders = {task.project.folder for task in tasks if task.is_incidental}
    own_files = [file for file in read.unread if file.path.parent not in incidental_folders]
    left_out = unread.mention(own_files, args.places, is_brief=not args.verbose)
    _print_results(fetched, results, notes, read.unread, args, left_out=left_out)

    if to_try := _offer_trial(results, args):
        fetched, results = _prefetch(tasks, to_try, config, args)
        _print_results(fetched, results, [], read.unread, args, left_out=left_out)
    status = report.worst(_deciding_exit_code(results))
    return 0 if status is Status.STORED else 1


def _deciding_exit_code(results: Sequence[TaskResult]) -> list[TaskResult]:
    """Return the results that decide the exit code."""
    return [result for result in report.deciding(results) if not result.task.is_incidental]


def _tasks_worth_a_trial(results: Sequence[TaskResult]) -> list[InstallTask]:
    """Return the user's tasks that are not stored, but may be after a trial install.

    A task is left out if the lock file has wheels for another installed Python: the user should
    take that one, and not compile the packages in a trial.
    """
    tasks = []
    for result in _deciding_exit_code(results):
        if result.verdict.status is not Status.STORED and report.could_be_tried(result):
            better = report.better_python([result])
            if not (better and better.is_installed):
                tasks.append(result.task)
    return tasks


def _offer_trial(results: Sequence[TaskResult], args: argparse.Namespace) -> list[InstallTask]:
    """Ask a person at a terminal whether to try the install; return the tasks to try, if any."""
    tasks = _tasks_worth_a_trial(results)
    if not tasks or args.check or args.json or args.build:
        return []
    sys.stdout.flush()
    names = printable(short_list(list(dict.fromkeys(str(task.project) for task in tasks))))
    note = f"a trial install of {names} runs the project's code, and that of its source packages"
    return tasks if confirm(note, "Try the install now, in a copy?") else []


def _print_results(
    fetched: FetchedPlans,
    results: Sequence[TaskResult],
    notes: Sequence[str],
    unread_files: Sequence[UnreadFile],
    args: argparse.Namespace,
    *,
    left_out: str | None,
) -> None:
    deciding = _deciding_exit_code(results)
    status = report.worst(deciding)
    if fetched.mirror_hint and status is Status.MISSING:
        sys.stderr.write(f"hint: {printable(fetched.mirror_hint)}\n")
    not_incidental = [result for result in results if not result.task.is_incidental]
    lines = [*report.lines_for_files(deciding), *report.lines_for_guesses(not_incidental)]
    lines += [*notes, *report.incidental_failures(results)]
    if fetched.downloaded:
        lines.append(_download_summary(fetched))
    last_line = (
        report.success_line(deciding) if status is Status.STORED else report.counts(deciding)
    )
    if left_out:
        last_line += f"; {left_out}"
    if args.check and status is Status.MISSING:
        last_line += ". To fetch what is missing, run this without --check"
    elif not args.build and _tasks_worth_a_trial(results):
        last_line += ". --build tries the install offline, and runs the project's code"
    summary = {
        "files": [file.filename for file in fetched.downloaded],
        "bytes": sum(file.size or 0 for file in fetched.downloaded),
        "projects": list(report.projects_as_json(results)),
        "unread": [file.as_json() for file in unread_files],
        "git_refs": fetched.git_refs(),
    }
    print_result(summary, *lines, last_line, as_json=args.json, is_prose=True)


def _check(
    tasks: Sequence[InstallTask], config: Settings, args: argparse.Namespace
) -> list[TaskResult]:
    """Return the result of each task, from what is stored now."""
    with args.command_table.open_snapshots(config) as snapshots:
        plans = check(tasks, config, snapshots)
    return list(map(_task_result, tasks, plans))


def _task_result(task: InstallTask, plan: Plan) -> TaskResult:
    verdict = verdict_on(plan, InstallFrom.THIS_HOME, is_for_pip=task.is_for_pip)
    return TaskResult(task, plan, verdict)


def _prefetch(
    tasks: Sequence[InstallTask],
    to_try: Sequence[InstallTask],
    config: Settings,
    args: argparse.Namespace,
) -> tuple[FetchedPlans, list[TaskResult]]:
    """Run the trials of `to_try`, fetch what all tasks need, and then check them like --check."""
    _warn_if_only_here(config)
    if NodeLink(config).ask(lambda node: queries.is_offline(node.url)):
        command = "dpip config unset offline" if config.offline else "dpip node stop"
        raise UsageError(
            "the node works offline, so it downloads nothing",
            hint=f"run `{command}`, or use --check",
        )
    with FileClaim(Home(config.home).claims) as claim:
        return _fetch_and_check(tasks, to_try, config, claim, args)


def _fetch_and_check(
    tasks: Sequence[InstallTask],
    to_try: Sequence[InstallTask],
    config: Settings,
    claim: FileClaim,
    args: argparse.Namespace,
) -> tuple[FetchedPlans, list[TaskResult]]:
    fetched_for_trials = FetchedPlans()
    tried = {task.project for task in to_try}
    if to_try:
        fetched_for_trials = _run_trials(
            to_try, config, claim, args.command_table, quiet=args.quiet
        )
        recordings = load_recordings(config.home)
        tasks = [with_trials(task, recordings) for task in tasks]
    fetched = fetch(tasks, config, claim, quiet=args.quiet, for_this_home=True)
    print_commits(fetched.commits)
    if not args.quiet:
        print_not_offered(fetched.plans)
    if fetched.limits_of_locking and not args.quiet:
        limits = printable(short_list(list(dict.fromkeys(fetched.limits_of_locking))))
        sys.stderr.write(f"note: offline, changing a lock file may fail: {limits}\n")
    seeds = fetch_seeds(
        (task.machines for task in tasks), config, claim, quiet=args.quiet, for_this_home=True
    )

    results = []
    for result, plan in zip(_check(tasks, config, args), fetched.plans, strict=True):
        task, verdict = result.task, result.verdict
        # The problems of fetching replace those of the check. They say why a download has failed.
        # And the check may find no problem at all, if the cache happens to have an older release,
        # which nothing protects from removal.
        if fetch_problems := verdict_on(plan, InstallFrom.THIS_HOME).problems:
            verdict = Verdict(fetch_problems, verdict.doubts)
        if task.project in tried and not task.machines.is_guess:
            verdict = _with_trial_failure(verdict, task)
        results.append(result._replace(verdict=verdict))
    downloaded = (*fetched_for_trials.downloaded, *fetched.downloaded, *seeds.downloaded)
    return replace(fetched, downloaded=downloaded), results


def _run_trials(
    tasks: Sequence[InstallTask],
    config: Settings,
    claim: FileClaim,
    features: ToolAdditions,
    *,
    quiet: bool,
) -> FetchedPlans:
    """Record a trial install of each project; return what was fetched beforehand."""
    # A file that has tasks for both pip and uv needs only one trial.
    tasks = [task for task in tasks if task.needs.installer is not Installer.UV_PIP_TOO]
    # Recorded commands have no project that could be installed.
    tasks = [task for task in tasks if not task.project.is_additions]
    # A trial notes which builds its plan has doubts about. An earlier trial would end those doubts.
    tasks = [replace(task, recordings=()) for task in tasks]
    fetched = fetch(tasks, config, claim, quiet=quiet, for_this_home=True)
    # The tools run in other folders, where a relative path would lead to another home.
    os.environ["DPIP_HOME"] = str(config.home.absolute())
    node, pythons = HomeNode(config, ensure_current(config)), Pythons(os.environ)
    for task, plan in zip(tasks, fetched.plans, strict=True):
        if plan.needs_login:
            continue  # The tool could build a stranger's package in place of a private one.
        if not quiet:
            doing = f"installing a copy of {task.project} with Python {task.python}"
            sys.stderr.write(f"dpip: {printable(doing)}\n")
        trial = TrialInstall(task, plan, pythons.program(task.python), node, features)
        with (
            sigterm_as_interrupt(),
            Progress("installing with and without the network", quiet=quiet, in_logs=True),
        ):
            recording = trial.run()
        folder = working_directory(task.project.path)
        # Saved twice, because `with_rejected_releases` needs the network again, and may fail.
        save_recording(config.home, folder, recording)
        save_recording(config.home, folder, trial.with_rejected_releases(recording, quiet=quiet))
    return fetched


def _with_trial_failure(verdict: Verdict, task: InstallTask) -> Verdict:
    """Add a problem if a trial has just failed offline. Later runs show it only as a doubt."""
    for recording in task.recordings:
        trial = recording.trial
        # A trial has a `command` only if that has succeeded with the network.
        if trial and trial.command and trial.failure:
            return Verdict(problems=(missing(trial.failure), *verdict.problems))
    return verdict


def _download_summary(fetched: FetchedPlans) -> str:
    size = sum(file.size or 0 for file in fetched.downloaded)
    return f"Downloaded {counted(len(fetched.downloaded), 'file')} ({format_size(size)})"


def _record_command(args: argparse.Namespace, config: Settings) -> int:
    """Run the command after `--`."""
    if not args.users_command or args.users_command[0].startswith("-"):
        raise UsageError("no command given", hint="use it as in `dpip prefetch -- tox`")
    options = (args.check, args.build, args.forget, args.python, args.platform, args.requirements)
    if any(options) or selection_of(args) or args.places != [Path()]:
        raise UsageError(
            "a command runs in this folder and on this machine, so only --json and --quiet apply",
            hint="run `dpip prefetch` with the other arguments afterwards",
        )
    _warn_if_only_here(config)
    os.environ["PATH"] = users_path(os.environ.get("PATH", os.defpath))
    return record(
        args.users_command, config, args.command_table, quiet=args.quiet, as_json=args.json
    )


def _forget(request: PrefetchRequest, config: Settings, *, as_json: bool) -> int:
    """Drop the recordings of the projects in a request: `--forget`."""
    lines, filenames = [], set[str]()
    for folder, recordings in recordings_of(request, load_recordings(config.home)):
        forget_recordings(config.home, folder, recordings)
        files = [file for recording in recordings for file in recording.files]
        filenames.update(file.filename for file in files)
        names = ", ".join(sorted({file.name for file in files})) or "no packages"
        lines.append(printable(f"Dropped what was recorded in {folder}: {names}"))
    if not lines:
        lines.append("Nothing is recorded")
    print_result({"files": sorted(filenames)}, *lines, as_json=as_json, is_prose=True)
    return 0


def _warn_if_only_here(config: Settings) -> None:
    """Warn if the other servers of a team will not get what is fetched, or may remove it."""
    if (home := Home(config.home)).is_secondary:
        sys.stderr.write(
            f"warning: {home.primary()} is the primary, so what is fetched here is temporary, and"
            " for this machine only; for all machines, run this there\n"
        )
    note_only_here(config.home, "the protection of prefetched files, unlike a pin,")


def _with_team_snapshots(
    local_results: list[TaskResult], config: Settings, args: argparse.Namespace
) -> tuple[list[TaskResult], list[str]]:
    """Return the results of --check if a closed team's snapshots count, and notes about that.

    Behind an air gap, a member installs from the team server, so it need not store the files.
    """
    has_problems = any(result.verdict.problems for result in local_results)
    if not (has_problems and team_snapshots(config)):
        return local_results, []
    tasks = [result.task for result in local_results]
    not_asked = "Only what is on this machine was counted, and not the snapshots of the team: {}"
    try:
        link = NodeLink(config)
        if link.ask(lambda node: queries.is_offline(node.url)):
            return local_results, [not_asked.format("the node works offline")]
        team = link.admin.get(TEAM_STATUS)
        if team and team["problem"]:
            return local_results, [not_asked.format(printable(team["problem"]["message"]))]
        plans = [plan_without_wheels(task, config, quiet=args.quiet) for task in tasks]
    except DpipError as error:
        return local_results, [not_asked.format(printable(error.message))]
    results = []
    # The node has now stored those pages of the snapshots that the plans need.
    with (
        args.command_table.open_snapshots(config) as snapshots,
        offline_packages(tasks, config, snapshots) as stored,
    ):
        for local_result, plan in zip(local_results, plans, strict=True):
            if not local_result.verdict.problems:
                results.append(local_result)
                continue
            results.append(_task_result(local_result.task, _checked_with_team(plan, stored)))
    only_on_team_node = {name for result in results for name in result.plan.on_team_node}
    if not only_on_team_node:
        return results, []
    note = (
        f"This needs the team server for {counted(len(only_on_team_node), 'file')}; to install away"
        " from it, run `dpip prefetch` first"
    )
    return results, [note]


def _checked_with_team(plan: Plan, stored: StoredPackages) -> Plan:
    """Return a checked plan in which the files that the team's snapshots offer count as stored."""
    on_team_node = [
        file
        for file in stored.missing(plan.files)
        if stored.for_file(file).is_offered_by_snapshot(file)
    ]
    filenames = tuple(file.filename for file in on_team_node)
    plan = check_files(plan, stored, on_team_node)
    return replace(plan, on_team_node=filenames, proved_by=None)
