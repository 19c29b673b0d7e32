"""`dpip prefetch`: fetch what projects need to be installed offline.

Exit code 1 means that something is missing for a project, or that this is unknown. The examples and
fixtures below a project do not count for that (`reading/scope.py`), and neither do the Pythons that
are only guesses (`reading/pythons.py`).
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
from dpip.features.prefetch.fetching.check import check, checked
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
from dpip.features.prefetch.reading.pythons import Pythons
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
    loaded = settings.load()
    if "--" in args.argv:
        return _record(args, loaded)
    if args.forget:
        return _forget(
            PrefetchRequest(args.places, requirements=args.requirements), loaded, as_json=args.json
        )
    request = PrefetchRequest(
        args.places,
        args.python,
        args.platform,
        # With a tag, --check answers for that very system.
        all_versions=bool(args.platform) and not args.check,
        requirements=args.requirements,
        selection=selection_of(args),
    )
    read = read_projects(request, load_recordings(loaded.home), offline=loaded.offline)
    if not read.tasks:
        unread.mention(read.unread, args.places)
        raise UsageError(
            "no lock file, requirements file or pyproject.toml found",
            hint="name the folders with your projects",
        )
    tasks = with_tasks_of_uv_pip(read.tasks)
    if args.check:
        fetched = FetchedPlans()
        answers, notes = _with_team(_check(tasks, loaded, args), loaded, args)
    else:
        deciding = [task for task in tasks if not task.machines.is_guess]
        fetched, answers = _prefetch(tasks, deciding if args.build else (), loaded, args)
        notes = []
    # The settings of tox in an example are of no more interest than the example.
    below = {task.project.folder for task in tasks if task.is_incidental}
    own_files = [file for file in read.unread if file.path.parent not in below]
    left_out = unread.mention(own_files, args.places, is_brief=not args.verbose)
    _print_results(fetched, answers, notes, read.unread, args, left_out=left_out)

    if to_try := _offer_trial(answers, args):
        fetched, answers = _prefetch(tasks, to_try, loaded, args)
        _print_results(fetched, answers, [], read.unread, args, left_out=left_out)
    return int(report.worst(_own(answers)) is not Status.STORED)


def _own(answers: Sequence[TaskResult]) -> list[TaskResult]:
    """Return the results that decide the exit code."""
    return [answer for answer in report.deciding(answers) if not answer.task.is_incidental]


def _in_doubt(answers: Sequence[TaskResult]) -> list[InstallTask]:
    """Return the user's tasks that are not stored, but may be after a trial install.

    If another Python of this machine has the wheels, a trial would compile them needlessly.
    """
    tasks = []
    for answer in _own(answers):
        if answer.verdict.status is not Status.STORED and report.could_be_tried(answer):
            better = report.better_python([answer])
            if not (better and better.is_installed):
                tasks.append(answer.task)
    return tasks


def _offer_trial(answers: Sequence[TaskResult], args: argparse.Namespace) -> list[InstallTask]:
    """Return the tasks of which a person at a terminal wants a trial install."""
    tasks = _in_doubt(answers)
    if not tasks or args.check or args.json or args.build:
        return []
    sys.stdout.flush()
    names = printable(short_list(list(dict.fromkeys(str(task.project) for task in tasks))))
    note = f"a trial install of {names} runs the project's code, and that of its source packages"
    return tasks if confirm(note, "Try the install now, in a copy?") else []


def _print_results(
    fetched: FetchedPlans,
    answers: Sequence[TaskResult],
    notes: Sequence[str],
    unread_files: Sequence[UnreadFile],
    args: argparse.Namespace,
    *,
    left_out: str | None,
) -> None:
    own = _own(answers)
    status = report.worst(own)
    if fetched.mirror_hint and status is Status.MISSING:
        sys.stderr.write(f"hint: {printable(fetched.mirror_hint)}\n")
    lines = [*report.lines_for_files(own)]
    lines += report.lines_for_guesses(
        [answer for answer in answers if not answer.task.is_incidental]
    )
    lines += [*notes, *report.incidental_failures(answers)]
    if fetched.downloaded:
        lines.append(_about_downloads(fetched))
    last_line = report.success_line(own) if status is Status.STORED else report.counts(own)
    if left_out:
        last_line += f"; {left_out}"
    if args.check and status is Status.MISSING:
        last_line += ". To fetch what is missing, run this without --check"
    elif not args.build and _in_doubt(answers):
        last_line += ". --build tries the install offline, and runs the project's code"
    result = {
        "files": [file.filename for file in fetched.downloaded],
        "bytes": sum(file.size or 0 for file in fetched.downloaded),
        "projects": list(report.projects_as_json(answers)),
        "unread": [file.as_json() for file in unread_files],
        "git_refs": fetched.git_refs(),
    }
    print_result(result, *lines, last_line, as_json=args.json, is_prose=True)


def _check(
    tasks: Sequence[InstallTask], loaded: Settings, args: argparse.Namespace
) -> list[TaskResult]:
    """Return the result of each task, from what is stored now."""
    with args.command_table.open_snapshots(loaded) as snapshots:
        plans = check(tasks, loaded, snapshots)
    return list(map(_result, tasks, plans))


def _result(task: InstallTask, plan: Plan) -> TaskResult:
    verdict = verdict_on(plan, InstallFrom.THIS_HOME, is_for_pip=task.is_for_pip)
    return TaskResult(task, plan, verdict)


def _prefetch(
    tasks: Sequence[InstallTask],
    to_try: Sequence[InstallTask],
    loaded: Settings,
    args: argparse.Namespace,
) -> tuple[FetchedPlans, list[TaskResult]]:
    """Fetch what tasks need, after a trial install of some. The results are those of --check."""
    _warn_if_only_here(loaded)
    if NodeLink(loaded).ask(lambda node: queries.is_offline(node.url)):
        command = "dpip config unset offline" if loaded.offline else "dpip node stop"
        raise UsageError(
            "the node works offline, so it downloads nothing",
            hint=f"run `{command}`, or use --check",
        )
    with FileClaim(Home(loaded.home).claims) as claim:
        return _fetch_and_check(tasks, to_try, loaded, claim, args)


def _fetch_and_check(
    tasks: Sequence[InstallTask],
    to_try: Sequence[InstallTask],
    loaded: Settings,
    claim: FileClaim,
    args: argparse.Namespace,
) -> tuple[FetchedPlans, list[TaskResult]]:
    for_trials = FetchedPlans()
    tried = {task.project for task in to_try}
    if to_try:
        for_trials = _build(to_try, loaded, claim, args.command_table, quiet=args.quiet)
        recordings = load_recordings(loaded.home)
        tasks = [with_trials(task, recordings) for task in tasks]
    fetched = fetch(tasks, loaded, claim, quiet=args.quiet, for_this_home=True)
    print_commits(fetched.commits)
    if not args.quiet:
        print_not_offered(fetched.plans)
    if fetched.limits_of_locking and not args.quiet:
        limits = printable(short_list(list(dict.fromkeys(fetched.limits_of_locking))))
        sys.stderr.write(f"note: offline, changing a lock file may fail: {limits}\n")
    seeds = fetch_seeds(
        (task.machines for task in tasks), loaded, claim, quiet=args.quiet, for_this_home=True
    )

    answers = []
    for answer, plan in zip(_check(tasks, loaded, args), fetched.plans, strict=True):
        task, verdict = answer.task, answer.verdict
        # Why a file could not be fetched says more than its absence. And after such a failure, the
        # project may only seem to be stored, with an older page or release that nothing protects.
        if reasons := verdict_on(plan, InstallFrom.THIS_HOME).problems:
            verdict = Verdict(reasons, verdict.doubts)
        if task.project in tried and not task.machines.is_guess:
            verdict = _after_trial(verdict, task)
        answers.append(answer._replace(verdict=verdict))
    downloaded = (*for_trials.downloaded, *fetched.downloaded, *seeds.downloaded)
    return replace(fetched, downloaded=downloaded), answers


def _build(
    tasks: Sequence[InstallTask],
    loaded: Settings,
    claim: FileClaim,
    features: ToolAdditions,
    *,
    quiet: bool,
) -> FetchedPlans:
    """Record a trial install of each project; return what was fetched beforehand."""
    # A file that has tasks for both pip and uv needs only one trial.
    tasks = [task for task in tasks if task.needs.installer is not Installer.UV_PIP_TOO]
    # An earlier trial would hide which builds are in question.
    tasks = [replace(task, recordings=()) for task in tasks if not task.project.is_additions]
    fetched = fetch(tasks, loaded, claim, quiet=quiet, for_this_home=True)
    # The tools run in other folders.
    os.environ["DPIP_HOME"] = str(loaded.home.absolute())
    node, pythons = HomeNode(loaded, ensure_current(loaded)), Pythons(os.environ)
    for task, plan in zip(tasks, fetched.plans, strict=True):
        if plan.needs_login:
            continue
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
        # At once, because the next step needs the network again.
        save_recording(loaded.home, folder, recording)
        save_recording(loaded.home, folder, trial.with_unchosen(recording, quiet=quiet))
    return fetched


def _after_trial(verdict: Verdict, task: InstallTask) -> Verdict:
    """Make a problem of a trial that has just failed offline. Later, that is only a doubt."""
    for recording in task.recordings:
        trial = recording.trial
        if trial and trial.command and trial.failure:
            return Verdict(problems=(missing(trial.failure), *verdict.problems))
    return verdict


def _about_downloads(fetched: FetchedPlans) -> str:
    size = sum(file.size or 0 for file in fetched.downloaded)
    return f"Downloaded {counted(len(fetched.downloaded), 'file')} ({format_size(size)})"


def _record(args: argparse.Namespace, loaded: Settings) -> int:
    """Run the command after `--`."""
    if not args.users_command or args.users_command[0].startswith("-"):
        raise UsageError("no command given", hint="use it as in `dpip prefetch -- tox`")
    options = (args.check, args.build, args.forget, args.python, args.platform, args.requirements)
    if any(options) or selection_of(args) or args.places != [Path()]:
        raise UsageError(
            "a command runs in this folder and on this machine, so only --json and --quiet apply",
            hint="run `dpip prefetch` with the other arguments afterwards",
        )
    _warn_if_only_here(loaded)
    os.environ["PATH"] = users_path(os.environ.get("PATH", os.defpath))
    return record(
        args.users_command, loaded, args.command_table, quiet=args.quiet, as_json=args.json
    )


def _forget(request: PrefetchRequest, loaded: Settings, *, as_json: bool) -> int:
    lines, filenames = [], set[str]()
    for folder, recordings in recordings_of(request, load_recordings(loaded.home)):
        forget_recordings(loaded.home, folder, recordings)
        files = [file for each in recordings for file in each.files]
        filenames.update(file.filename for file in files)
        names = ", ".join(sorted({file.name for file in files})) or "no packages"
        lines.append(printable(f"Dropped what was recorded in {folder}: {names}"))
    if not lines:
        lines.append("Nothing is recorded")
    print_result({"files": sorted(filenames)}, *lines, as_json=as_json, is_prose=True)
    return 0


def _warn_if_only_here(loaded: Settings) -> None:
    if (home := Home(loaded.home)).is_secondary:
        sys.stderr.write(
            f"warning: {home.primary()} is the primary, so what is fetched here is temporary, and"
            " for this machine only; for all machines, run this there\n"
        )
    note_only_here(loaded.home, "the protection of prefetched files, unlike a pin,")


def _with_team(
    local: list[TaskResult], loaded: Settings, args: argparse.Namespace
) -> tuple[list[TaskResult], list[str]]:
    """Return the answers of --check with the snapshots of a closed team, and lines that say so.

    Behind an air gap, a member installs from the team server, so it need not store the files.
    """
    if not (any(each.verdict.problems for each in local) and team_snapshots(loaded)):
        return local, []
    tasks = [each.task for each in local]
    not_asked = "Only what is on this machine was counted, and not the snapshots of the team: {}"
    try:
        link = NodeLink(loaded)
        if link.ask(lambda node: queries.is_offline(node.url)):
            return local, [not_asked.format("the node works offline")]
        team = link.admin.get(TEAM_STATUS)
        if team and team["problem"]:
            return local, [not_asked.format(printable(team["problem"]["message"]))]
        plans = [plan_without_wheels(task, loaded, quiet=args.quiet) for task in tasks]
    except DpipError as error:
        return local, [not_asked.format(printable(error.message))]
    answers = []
    # The node has now stored those pages of the snapshots that the plans need.
    with (
        args.command_table.open_snapshots(loaded) as snapshots,
        offline_packages(tasks, loaded, snapshots) as stored,
    ):
        for own, plan in zip(local, plans, strict=True):
            if not own.verdict.problems:
                answers.append(own)
                continue
            absent = stored.missing(plan.files)
            remote = [x for x in absent if stored.for_file(x).is_offered_by_snapshot(x)]
            names = tuple(file.filename for file in remote)
            with_team = replace(checked(plan, stored, remote), on_team_node=names, proved_by="")
            answers.append(_result(own.task, with_team))
    only_there = {name for answer in answers for name in answer.plan.on_team_node}
    if not only_there:
        return answers, []
    note = (
        f"This needs the team server for {counted(len(only_there), 'file')}; to install away from"
        " it, run `dpip prefetch` first"
    )
    return answers, [note]
