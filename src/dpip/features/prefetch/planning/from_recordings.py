"""Adds to a plan what real runs have fetched, and drops the concerns that they have settled.

    task        a project on one Python and platform; its plan has the files that it needs
    concern     a reason why the install may fail offline; a doubt is one that is not certain
    recording   the files that one real run has fetched (`recordings.py`)
    trial       a run of `dpip prefetch --build`: a real install, with the network and without
    additions   the runs of `dpip prefetch -- COMMAND` in a folder, planned like one project

A file that was recorded from an index counts only if the node still lists it on the page of its
project. So a later block, route or quarantine applies to it, as to a locked file.

A recording does not freeze a project: dpip resolves its requirements anew each time, and may take
a newer release, whose build is then in doubt again. Only if dpip cannot work out the install by
itself does it take the packages that a trial has installed. A newer release of one of these then
adds a doubt, which asks for a new trial.
"""

from __future__ import annotations

import enum
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from dpip.features.prefetch.concerns import Concern, ConcernKind, missing, uncertain
from dpip.features.prefetch.planning.locked import chosen_files
from dpip.features.prefetch.planning.plan import PackageSet, Plan, PlannedPackage
from dpip.features.prefetch.planning.requirements import (
    all_requirements,
    applying,
    combined,
    is_prerelease,
)
from dpip.features.prefetch.reading.advice import advice_to_lock
from dpip.features.prefetch.reading.needs import Installer
from dpip.features.prefetch.stored.index import NODE_INDEX
from dpip.features.prefetch.stored.offered_packages import IndexOrder
from dpip.projects.reader import is_project
from dpip.projects.without_builds import LockedPackage
from dpip.resolver.inputs import parse_dependency
from dpip.resolver.search.facts import ProjectPage, Requirement, UnavailableFact
from dpip.resolver.stored import NEWEST_PIP, matching_versions
from dpip.simple.filenames import parse_version
from dpip.simple.names import normalize
from dpip.simple.routing import DEFAULT_SOURCE

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from dpip.features.prefetch.planning.index_view import IndexView
    from dpip.features.prefetch.reading.needs import InstallTask
    from dpip.features.prefetch.recordings import RecordedFile, Trial, TriedPackage
    from dpip.resolver.search.facts import CandidateFile

_LEFT_TO_THE_TOOL = frozenset(
    {ConcernKind.UNSOLVED, ConcernKind.HIDDEN_DEPENDENCIES, ConcernKind.UNCERTAIN}
)
"""If a plan has a concern of such a kind, only a trial can show what gets installed."""


def with_recordings(plan: Plan, view: IndexView, task: InstallTask) -> Plan:
    """Return a plan together with the recordings of its task."""
    recorded = _plan_recorded_files(view, task, plan)
    if any(recording.has_failed for recording in task.recordings):
        reason = "a recorded command has failed, so it may need more"
        plan = plan.with_concerns([uncertain(reason, _remedy(task))])
    built_hashes: set[str] = set()
    tried_releases: set[str] = set()
    for recording in (*task.recordings, *task.other_recordings):
        if not task.has_platform_and_python_of(recording):
            continue
        built_hashes.update(file.sha256 for file in recording.built_files)
        if recording.trial:
            plan = _after_trial(plan, recording.trial, recorded, view, task)
            tried_releases.update(recording.trial.planned)
    plan = _without_build_doubts(plan, built_hashes) + recorded
    untried_releases = plan.releases - tried_releases
    if untried_releases:
        # Without a lock file, the install may take a release that has come out since the trial.
        return replace(plan, proved_by=None)
    return plan


def _without_build_doubts(plan: Plan, sources: Iterable[str]) -> Plan:
    """Drop the concerns about builds that have run, each named by its hash, commit or path."""
    built = set(sources)
    remaining = tuple(concern for concern in plan.concerns if concern.source not in built)
    return replace(plan, concerns=remaining)


# Planning the recorded files


def _plan_recorded_files(view: IndexView, task: InstallTask, own_plan: Plan) -> Plan:
    """Plan the files of a task's recordings. `own_plan` has the files that dpip has chosen."""
    files = task.recorded_files()
    for file in files:
        if file.index:
            view.request_early(file.name, _order_for(view, file))
    # A yanked file is no concern if dpip has chosen it too, as when the project pins its release.
    chosen_anyway = {file.filename for file in own_plan.files}
    plans = []
    for file in files:
        if file.index:
            plans.append(_plan_listed(view, file, task, is_chosen=file.filename in chosen_anyway))
        else:
            plans.append(_plan_unlisted(view, file, task))
    return Plan.sum(plans)


def _plan_unlisted(view: IndexView, file: RecordedFile, task: InstallTask) -> Plan:
    """Plan an archive by URL, or a file of a repository. No index can send these again."""
    route_now = view.stored.routes.source_of(file.name)
    if route_now not in {file.route, DEFAULT_SOURCE}:
        reason = f"{file.filename} was recorded, but {file.name} is private or routed now"
        return _plan_without_file(reason, task)
    stored = file.by_hash()
    if view.stored.missing([stored]):
        return _plan_without_file(f"{file.filename} is no longer stored", task)
    if file.repository:
        package = PlannedPackage(file.name, file.version, files=frozenset())
        return Plan(packages=(package,), other_files=(stored,))
    return Plan((PlannedPackage(file.name, file.version, frozenset([stored])),))


def _plan_listed(
    view: IndexView, file: RecordedFile, task: InstallTask, *, is_chosen: bool
) -> Plan:
    """Plan a recorded file of an index. `is_chosen`: dpip's own plan has the file too."""
    page = _page_for(view, file)
    listed = _entry_on_page(file, page)
    if listed is None or isinstance(page, UnavailableFact):
        reason = f"{file.filename} was recorded, but {_why_gone(view, file, page)}"
        return _plan_without_file(reason, task)

    # A trial matches by the minor version of Python. So one with 3.9.18 counts for a task with
    # 3.9.1, although some of its files may require a later 3.9.
    has_matching_recording = any(map(task.has_platform_and_python_of, task.recordings))
    is_tried = has_matching_recording and not task.project.is_additions
    if is_tried and not task.target.admits_python(listed.requires_python):
        reason = f"{file.filename} was recorded, but requires Python {listed.requires_python}"
        remedy = f"drop the recording with `{task.project.forget_command()}`"
        return Plan(concerns=(missing(reason, remedy),))
    files = {listed}
    is_platform_wheel = file.kind == "wheel" and not file.filename.endswith("-any.whl")
    if is_platform_wheel:
        # Add the wheels of this release that the task's machines choose. If the recorded one does
        # not suit them, it stays only for additions: a command may install for any Python.
        if not task.project.is_additions and task.target.rank(file.filename) is None:
            files.clear()
        for_this_task = chosen_files(LockedPackage(file.name, file.version), page, task)
        files.update(chosen for chosen in for_this_task if chosen.kind == "wheel")
    plan = Plan((PlannedPackage(file.name, file.version, frozenset(files)),))
    if listed.yanked is None or file.was_yanked or is_chosen:
        return plan
    # A snapshot cannot mark a file as yanked for the "closed machine", which installs from it.
    reason = (
        f"{file.filename} was yanked or deleted after it was recorded, but the closed machine would"
        " take it like any other file"
    )
    return plan.with_concerns([Concern(ConcernKind.WITHDRAWN, reason, _remedy(task))])


def _order_for(view: IndexView, file: RecordedFile) -> IndexOrder:
    """Return the index on which to look a recorded file up."""
    if view.stored.routes.source_of(file.name) != DEFAULT_SOURCE:
        # The name is private or routed now, so the node answers, whichever index was recorded.
        return IndexOrder((NODE_INDEX,))
    return IndexOrder((view.stored.index_at(file.index),))


def _page_for(view: IndexView, file: RecordedFile) -> ProjectPage | UnavailableFact:
    """Return the page that should list a recorded file."""
    order = _order_for(view, file)
    page = view.page(file.name, file.version, order, [file.sha256])
    is_unreadable = isinstance(page, UnavailableFact) and page.cause != "not-found"
    if is_unreadable and order.urls != (NODE_INDEX,):
        # An extra index may want a password that only the recorded command had, and commands are
        # not stored. The page as it was last stored has to do.
        return view.stored_page(file.name, file.version, order)
    return page


def _entry_on_page(file: RecordedFile, page: ProjectPage | UnavailableFact) -> CandidateFile | None:
    if isinstance(page, UnavailableFact):
        return None
    for number, version in enumerate(page.versions):
        if parse_version(version) != parse_version(file.version):
            continue
        for entry in page.files[number]:
            if entry.filename == file.filename and entry.sha256 in {None, file.sha256}:
                return entry
    return None


def _why_gone(view: IndexView, file: RecordedFile, page: ProjectPage | UnavailableFact) -> str:
    """Return the end of a sentence that says why a recorded file is not on its page."""
    if why := view.why_withheld(file.name):
        return f"is no longer offered: {why}"
    if view.stored.routes.source_of(file.name) != DEFAULT_SOURCE:
        return f"{file.name} is private or routed now, and its source does not have this file"
    if isinstance(page, UnavailableFact) and page.detail:
        return f"is no longer offered: {page.detail}"
    return "its index no longer has it"


def _plan_without_file(reason: str, task: InstallTask) -> Plan:
    """Return a plan with only a concern: a recorded file is gone, so the run must be repeated."""
    is_from_build = not task.project.is_additions
    concern = Concern(ConcernKind.MISSING, reason, _remedy(task), needs_build=is_from_build)
    return Plan(concerns=(concern,))


def _remedy(task: InstallTask) -> str:
    """Return the advice for renewing the recordings of a task."""
    if task.project.is_additions:
        return (
            "run `dpip prefetch -- COMMAND` again in a new environment, or drop all recordings with"
            f" `{task.project.forget_command()}`"
        )
    pythons = [python for recording in task.recordings for python in recording.pythons]
    return f"run `{task.project.build_command(pythons)}` again"


# What a trial proves


class _Proof(enum.Enum):
    """How much a trial says about a plan, from least to most."""

    FAILED = enum.auto()
    SOME_BUILDS = enum.auto()
    """The trial has left out extras or groups. It ends only the doubts about its own builds."""
    ALL_BUILDS = enum.auto()
    """The trial had another commit or other indexes: it ends the doubts about builds, no more."""
    CONFIRMS = enum.auto()
    """The trial ends the doubts about builds, and proves that dpip's solution installs offline."""
    REPLACES = enum.auto()
    """dpip's own solution cannot be relied on, so the environment of the trial takes its place."""


def _proof_of(trial: Trial, plan: Plan, task: InstallTask) -> _Proof:
    if trial.failure:
        return _Proof.FAILED
    if not trial.has_everything and not _is_readable_only_by_trial(task):
        return _Proof.SOME_BUILDS
    has_branch_moved = any(recorded.commit not in trial.commits for recorded in plan.commits)
    # Such a task is for `uv pip`, which asks more indexes than pip does for the same file.
    has_other_indexes = task.needs.installer is Installer.UV_PIP_TOO
    if has_branch_moved or has_other_indexes:
        return _Proof.ALL_BUILDS
    return _Proof.REPLACES if _overrules_plan(trial, plan) else _Proof.CONFIRMS


def _after_trial(
    plan: Plan, trial: Trial, recorded: Plan, view: IndexView, task: InstallTask
) -> Plan:
    """Return a plan with what a trial proves about it. `recorded` has the trial's files."""
    proved = replace(plan, proved_by=trial.command)
    match _proof_of(trial, plan, task):
        case _Proof.FAILED:
            return _after_failed_trial(plan, trial, task)
        case _Proof.SOME_BUILDS:
            return _after_partial_trial(plan, trial, task)
        case _Proof.ALL_BUILDS:
            return _without_build_doubts(plan, trial.sources)
        case _Proof.CONFIRMS:
            return _without_build_doubts(proved, trial.sources)
        case _Proof.REPLACES:
            return _replaced_by_trial(proved, trial, recorded, view, task)


def _replaced_by_trial(
    plan: Plan, trial: Trial, recorded: Plan, view: IndexView, task: InstallTask
) -> Plan:
    """Return a plan in which the environment of a trial replaces dpip's own solution."""
    tried = _as_installed(trial, plan, recorded, task)
    settled = {*_LEFT_TO_THE_TOOL, ConcernKind.UNBUILT}
    concerns = [concern for concern in plan.concerns if concern.kind not in settled]
    # Keep only the packages without files of their own, such as those from git. The caller adds the
    # recorded files in the place of the others.
    packages = tuple(package for package in plan.packages if not package.files)
    has_prerelease = any(is_prerelease(package.version) for package in trial.installed)
    if trial.has_run_pip and has_prerelease:
        # Versions of pip differ about pre-releases, and the trial has run only a new one. So keep
        # all of dpip's choices, which include those of an old pip.
        packages = plan.packages
    if not trial.has_everything:
        reason = "its extras and groups cannot be installed together, so they are not included"
        remedy = "name a requirements file with those that you need, in a line such as `.[NAME]`"
        concerns.append(uncertain(reason, remedy))
    return replace(
        plan,
        packages=packages,
        sets=tried.sets,
        local_packages=tried.local_packages,
        concerns=(*concerns, *tried.concerns, *_doubts_about_new_releases(trial, view, task)),
    )


def _doubts_about_new_releases(
    trial: Trial, view: IndexView, task: InstallTask
) -> Iterator[Concern]:
    """Yield a doubt for each release that the tool may take now, but could not in the trial."""
    installed = set(map(_release, trial.installed))
    limits = list(_known_limits(trial, task))
    locked = {package.name for package in task.needs.lock.packages}
    remedy = _remedy(task)
    if not task.machines.is_this_platform:
        remedy += ", on such a machine"
    for file in task.recorded_files():
        may_be_upgraded = file.index and file.name not in locked and _release(file) in installed
        if not may_be_upgraded:
            continue
        for version in _newer_versions(file, limits, view, task):
            release = f"{file.name} {version}"
            # `newer_releases` are those that the tool has already passed over in the trial.
            if release not in trial.newer_releases:
                reason = f"the tool may now take {release}, but its trial has taken {file.version}"
                yield Concern(ConcernKind.OUTDATED_TRIAL, reason, remedy, newer_release=release)


def _known_limits(trial: Trial, task: InstallTask) -> Iterator[Requirement]:
    """Yield the requirements of a project, and of the packages that its trial has installed."""
    if task.needs.requirements:
        yield from all_requirements(task.needs.requirements.everything, ())
    for package in trial.installed:
        extras: tuple[str, ...] = ()
        if package.name == trial.package and trial.has_everything:
            extras = trial.extras
        yield from applying(map(parse_dependency, package.requires), extras, task.target)


def _newer_versions(
    file: RecordedFile, limits: Iterable[Requirement], view: IndexView, task: InstallTask
) -> Iterator[str]:
    """Yield the versions above that of a recorded file which `limits` and pip would allow."""
    page, taken = _page_for(view, file), parse_version(file.version)
    if isinstance(page, UnavailableFact) or taken is None:
        return
    wanted = combined(file.name, [*limits, Requirement(file.name, f">{taken.public}")])
    # `build_releases` has pip's setting `pre`, which holds for the install too.
    has_setting = task.needs.limits.build_releases.allows_prereleases(file.name)
    allows_prereleases = has_setting or NEWEST_PIP.allows_prereleases(wanted)
    for version in matching_versions(wanted, page, task.target):
        if allows_prereleases or not is_prerelease(version):
            yield version


def _is_readable_only_by_trial(task: InstallTask) -> bool:
    """Return whether only a run shows a project's dependencies, and no tool could lock them."""
    # NO_LOCK means that the project has a tool that would make a lock file.
    if task.needs.has_concern(ConcernKind.NO_LOCK):
        return False
    return task.needs.has_concern(ConcernKind.HIDDEN_DEPENDENCIES)


def _after_failed_trial(plan: Plan, trial: Trial, task: InstallTask) -> Plan:
    """Return a plan with a doubt that says why its trial has failed."""
    has_worked_online = bool(trial.command)
    if task.excluded and not has_worked_online:
        # A trial also installs the packages that the user excludes, and may have failed on those.
        return plan
    remedy = f"{_remedy(task)} once that is fixed, or `{task.project.forget_command()}`"
    requirements = task.needs.requirements
    locks_for_all_platforms = requirements is not None and requirements.universal is not None
    if has_worked_online and locks_for_all_platforms:
        # The trial has failed only offline, where the tool had to lock for all other platforms too.
        remedy = f"{advice_to_lock(task.project.path)}, so that it need not resolve offline"
    return plan.with_concerns([uncertain(f"--build has failed: {trial.failure}", remedy)])


def _after_partial_trial(plan: Plan, trial: Trial, task: InstallTask) -> Plan:
    """Drop the concerns about those builds that an install without the extras has run."""
    names = {package.name for package in trial.installed}
    # A concern about a local project's build has the name of its folder as its `package`.
    names.update(build.folder.resolve().name for build in task.needs.builds)
    sources = {concern.source for concern in plan.concerns if concern.package in names}
    return _without_build_doubts(plan, [source for source in trial.sources if source in sources])


def _overrules_plan(trial: Trial, plan: Plan) -> bool:
    """Return whether dpip's own solution cannot be relied on, so that a trial counts instead."""
    kinds = {concern.kind for concern in plan.concerns}
    if kinds & {*_LEFT_TO_THE_TOOL, ConcernKind.OUTDATED_LOCK}:
        return True
    # If the trial has not installed a planned source archive whose build was in doubt, the tool may
    # have rejected it after the build. Packages from git, which have no `files`, do not count.
    in_doubt = {concern.package for concern in plan.concerns if concern.source in trial.sources}
    installed = set(map(_release, trial.installed))
    for package_set in plan.sets:
        for package in package_set.packages:
            if package.files and package.name in in_doubt and _release(package) not in installed:
                return True
    return False


def _release(package: PlannedPackage | TriedPackage | RecordedFile) -> tuple[str, object]:
    """Return a key by which releases compare equal even if one says 1.0 and the other 1.0.0."""
    return package.name, parse_version(package.version)


class _Environment(NamedTuple):
    """What a trial has installed into one environment."""

    packages: tuple[PlannedPackage, ...]
    local_names: tuple[str, ...]
    """The packages that have come from this machine."""
    concerns: tuple[Concern, ...]


def _as_installed(trial: Trial, plan: Plan, recorded: Plan, task: InstallTask) -> Plan:
    """Return a plan with the sets and local packages of a trial, made of the `recorded` files."""
    everything = _environment(trial.installed, plan, recorded, task)
    sets, concerns = [PackageSet(everything.packages)], everything.concerns
    if trial.without_extras:
        production = _environment(trial.without_extras, plan, recorded, task)
        sets.append(PackageSet(production.packages, is_production=True))
        concerns += production.concerns
    elif (names := _production_names(trial, task)) is not None:
        packages = tuple(package for package in everything.packages if package.name in names)
        sets.append(PackageSet(packages, is_production=True))
    paths, local_names = plan.local_packages, everything.local_names
    if len(local_names) > len(paths):
        # The trial has found more local packages than dpip, but has recorded only their names. So
        # each gets a placeholder for its path. dpip's own are recognized by their folders' names.
        known = {trial.package, *(normalize(Path(path).resolve().name) for path in paths)}
        paths += tuple(f"the path of {name}" for name in local_names if name not in known)
    return Plan(sets=tuple(sets), local_packages=paths, concerns=concerns)


def _environment(
    installed: Iterable[TriedPackage], plan: Plan, recorded: Plan, task: InstallTask
) -> _Environment:
    """Match the packages that a trial has installed with the `recorded` files."""
    fetched = {file.name for recording in task.recordings for file in recording.files}
    subdirectories = {package.name: package.subdirectory for package in plan.packages}
    with_files = [package for package in recorded.packages if package.files]
    packages, local, concerns = [], [], []
    for tried in installed:
        if tried.name in task.excluded or tried.is_from_git:
            continue
        same_release = [package for package in with_files if _release(package) == _release(tried)]
        if same_release:
            subdirectory = subdirectories.get(tried.name, "")
            packages += [package._replace(subdirectory=subdirectory) for package in same_release]
        elif tried.is_local or tried.name not in fetched:
            local.append(tried.name)
        elif not recorded.concerns:
            # It was fetched, and no file is reported as gone. So its wheel does not suit the task.
            concerns.append(missing(f"{tried.name} {tried.version} has no wheel for this platform"))
    return _Environment(tuple(packages), tuple(local), tuple(concerns))


def _production_names(trial: Trial, task: InstallTask) -> set[str] | None:
    """Return the installed packages that no extra or group has brought.

    Returns None if the project has no extras or groups, or if dpip cannot tell them apart.
    """
    requirements, lock = task.needs.requirements, task.needs.lock
    local = [Requirement(package.name) for package in trial.installed if package.is_local]
    if requirements and requirements.production:
        given = [line.requirement for line in requirements.production.request.requirements]
        return _required_by([*given, *local], trial, task)
    if lock.production is not None:
        given = [Requirement(package.name) for package in lock.production]
        return _required_by([*given, *local], trial, task)
    if not is_project(task.project.path):
        return None

    # dpip has read no extras or groups in the project's files, but the trial may have found some.
    if trial.package:
        given = [Requirement(trial.package)]
    elif requirements:
        given = [*local, *(line.requirement for line in requirements.everything.requirements)]
    else:
        return None
    names = _required_by(given, trial, task)
    if trial.extras or any(package.name not in names for package in trial.installed):
        return names
    return None


def _required_by(given: Iterable[Requirement], trial: Trial, task: InstallTask) -> set[str]:
    """Return the names of some requirements, and of all that they have brought into a trial."""
    waiting = list(applying(given, (), task.target))
    requires = {package.name: package.requires for package in trial.installed}
    seen = set()
    while waiting:
        wanted = waiting.pop()
        if wanted not in seen:
            seen.add(wanted)
            more = map(parse_dependency, requires.get(wanted.name, ()))
            waiting += applying(more, wanted.extras, task.target)
    return {requirement.name for requirement in seen}
