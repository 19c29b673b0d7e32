"""Whether projects install offline: ready, missing or unknown.

A project is ready if dpip has read everything that decides its install, and all files are stored;
or if its own tool has installed it without the network (`trial_install.py`). Such a trial is kept
in `state.db`. It counts while the files of the project are the same, and its archives are stored.
"""

from __future__ import annotations

import enum
import hashlib
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from dpip.features.prefetch.planner import Plan, Planner
from dpip.features.prefetch.platforms import system_of
from dpip.features.prefetch.repositories import plan_with_repositories
from dpip.features.prefetch.stored_packages import offline_packages
from dpip.features.prefetch.stored_repositories import StoredRepositories
from dpip.features.prefetch.trial_install import Trial
from dpip.home import Home
from dpip.store.archives.content_store import opened
from dpip.store.databases import Databases
from dpip.store.kept_pages import KeptPages
from dpip.store.state.prefetched import keep_prefetched, stored_hashes

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from dpip.features.prefetch.projects import InstallTask
    from dpip.features.prefetch.stored_packages import SnapshotFiles, StoredPackages
    from dpip.settings import Settings


class OfflineStatus(enum.StrEnum):
    """The three answers, from best to worst."""

    READY = "ready"
    UNKNOWN = "unknown"
    MISSING = "missing"


@dataclass(slots=True)
class OfflineAnswer:
    """What is known to be missing for an install, and what may be."""

    missing: list[str] = field(default_factory=list)
    unknown: list[str] = field(default_factory=list)
    proved_by: str = ""
    """The command that has succeeded without the network."""
    on_team_node: list[str] = field(default_factory=list)
    """The names of the files that a member has yet to get from its team's snapshots."""

    @property
    def status(self) -> OfflineStatus:
        """The answer in one word."""
        if self.missing:
            return OfflineStatus.MISSING
        return OfflineStatus.UNKNOWN if self.unknown else OfflineStatus.READY


def worst(answers: Iterable[OfflineAnswer]) -> OfflineStatus:
    """Return the status of several installs together."""
    return max((each.status for each in answers), key=list(OfflineStatus).index)


def check(
    tasks: Sequence[InstallTask], settings: Settings, snapshots: SnapshotFiles | None
) -> list[OfflineAnswer]:
    """Return the answer for each task, without using the network."""
    if not Home(settings.home).has_state():
        return [OfflineAnswer(["nothing is stored yet"]) for _ in tasks]
    with Databases(settings.home) as databases:
        results = dict(databases.state.read("SELECT install, result FROM prefetch_trials"))
    trials = [_trial(task, results.get(_key(task))) for task in tasks]
    with (
        offline_packages(tasks, settings, snapshots) as stored,
        StoredRepositories(settings, snapshots=snapshots) as repositories,
    ):
        planner = Planner(stored)
        plans = [plan_with_repositories(planner, repositories, task) for task in tasks]
        return [_answer(*each, stored) for each in zip(plans, trials, strict=True)]


def check_with_team(
    tasks: Sequence[InstallTask],
    plans: Sequence[Plan],
    settings: Settings,
    snapshots: SnapshotFiles | None,
) -> list[OfflineAnswer]:
    """Return the answers for `plans` that a member has made with the pages of its closed team."""
    answers = []
    with offline_packages(tasks, settings, snapshots) as stored:
        for plan in plans:
            absent = stored.missing(plan.files)
            remote = {file for file in absent if stored.for_file(file).is_offered_by_snapshot(file)}
            answer = _answer(Plan(plan.files - remote, plan.problems, plan.doubts), None, stored)
            answer.on_team_node = sorted(file.filename for file in remote)
            answers.append(answer)
    return answers


def _answer(plan: Plan, trial: Trial | None, stored: StoredPackages) -> OfflineAnswer:
    files = sorted(plan.files, key=lambda file: file.filename)
    lacking = filter(None, (stored.for_file(file).why_not(file) for file in files))
    answer = OfflineAnswer([*plan.problems, *lacking], plan.doubts)
    if trial is None:
        return answer
    if trial.failure:
        answer.unknown = [f"at the last --build, {trial.failure}", *answer.unknown]
    elif lost := [why for name in trial.files if (why := stored.why_not_named(name))]:
        answer.missing = list(dict.fromkeys([*answer.missing, *lost]))
    else:
        return OfflineAnswer(proved_by=trial.command)
    return answer


def after_trial(answer: OfflineAnswer, trial: Trial) -> OfflineAnswer:
    """Return an answer of `check` for a trial that has just ended."""
    if not trial.failure:
        return answer
    if trial.command:
        return OfflineAnswer([trial.failure, *answer.missing])
    return OfflineAnswer(answer.missing, [trial.failure, *answer.unknown[1:]])


def remember(task: InstallTask, trial: Trial, home: Path) -> None:
    """Keep the result of a trial for `check`."""
    value = msgspec.json.encode((task.needs.digest, trial)).decode()
    with Databases(home) as databases:
        databases.state.write_locally(
            "INSERT INTO prefetch_trials (install, result) VALUES (?,?)"
            " ON CONFLICT (install) DO UPDATE SET result=excluded.result",
            _key(task),
            value,
        )
        install, replace = f"{_key(task)} build", not trial.failure
        keep_prefetched(databases.state, install, task.project.path, trial.files, replace=replace)
        with opened(home) as archives:
            KeptPages(databases.state, databases.catalog).save(archives.pinned_names(), trial.files)


def keep(
    home: Path, tasks: Sequence[InstallTask], plans: Sequence[Plan], *, is_final: bool
) -> None:
    """Spare the files of plans from the size limit. A final, complete one frees earlier files."""
    with Databases(home) as databases:
        for task, plan in zip(tasks, plans, strict=True):
            names, replace = [file.filename for file in plan.files], is_final and not plan.problems
            # The files are kept while this path exists.
            path = Path.cwd() if task.project.requirement else task.project.path
            keep_prefetched(databases.state, _key(task), path, names, replace=replace)
        # A round of the limit that has begun does not know these files, but spares what was used.
        needed = {file.filename for plan in plans for file in plan.files}
        with opened(home) as archives:
            archives.touch(stored_hashes(databases.catalog, needed))
            if is_final:
                KeptPages(databases.state, databases.catalog).save(archives.pinned_names(), needed)


def _key(task: InstallTask) -> str:
    # The marker variables of the kernel change with each update.
    platform = [task.target.variables[name] for name in ("sys_platform", "platform_machine")]
    if not task.is_this_platform:
        # A later prefetch for this machine alone must not free the wheels of the others.
        platform.append(system_of(task.target).system)
    text = repr((task.project.path.resolve(), task.python, platform)) + task.project.requirement
    return f"trial-{hashlib.sha256(text.encode()).hexdigest()}"


def _trial(task: InstallTask, result: str | None) -> Trial | None:
    if result is None or not task.is_this_platform:
        return None
    digest, trial = msgspec.json.decode(result, type=tuple[str, Trial])
    return trial if digest == task.needs.digest else None
