"""`dpip snapshot create`: fetches what projects need, and writes it as a snapshot.

`features/prefetch/` does the fetching. The terms:

- a *task* is one project for one Python and platform, and its *plan* has the files that it needs;
- a *guess* is a task for a Python that the project's tool would not choose by itself;
- *additions* are the files that `dpip prefetch -- COMMAND` has recorded in a folder;
- *seeds* are the packages that new environments need, such as pip;
- the *base* of an update is the earlier snapshot that `--since` names;
- the *closed machine* is the one without a network, for which the snapshot is made.
"""

from __future__ import annotations

import contextlib
import json
import sys
from collections import Counter
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING

from packaging.version import Version

from dpip.base.errors import DpipError, OutputNotWritable, UsageError
from dpip.base.files import output
from dpip.base.git.sources import is_repository_archive
from dpip.base.system.claims import FileClaim
from dpip.base.units import counted, format_size, short_list
from dpip.cache.exits import Recipient
from dpip.cache.files.restricted_files import PrivateFiles
from dpip.cache.sharing import UpstreamSharing
from dpip.cli.output import Progress, print_result
from dpip.cli.text import printable
from dpip.features.prefetch import report
from dpip.features.prefetch.concerns import ConcernKind
from dpip.features.prefetch.fetching.fetch import (
    FetchedPlans,
    fetch,
    print_commits,
    print_not_offered,
)
from dpip.features.prefetch.fetching.seeds import SEEDS, fetch_seeds
from dpip.features.prefetch.options import selection_of
from dpip.features.prefetch.planning.plan import Plan, by_filename
from dpip.features.prefetch.platforms import platform_of
from dpip.features.prefetch.reading import unread
from dpip.features.prefetch.reading.pythons import in_version_file
from dpip.features.prefetch.reading.search import projects_among
from dpip.features.prefetch.reading.tasks import PrefetchRequest, read_projects
from dpip.features.prefetch.recordings import load_recordings
from dpip.features.prefetch.report import TaskResult
from dpip.features.prefetch.stored.index import project_for_hash
from dpip.features.prefetch.verdict import InstallFrom, Status, verdict_on
from dpip.features.published import kubo
from dpip.features.published.commands import following
from dpip.features.published.exits import HomeExits
from dpip.features.published.ipfs_content import is_car
from dpip.features.servers import pin_commands
from dpip.features.snapshots import verdicts
from dpip.features.snapshots.across_plans import AllReleases, left_out
from dpip.features.snapshots.arguments import is_file, named_snapshot
from dpip.features.snapshots.checks import PrivateInSnapshot
from dpip.features.snapshots.importing import BadSnapshot, roots_of
from dpip.features.snapshots.pythons import find_pythons
from dpip.features.snapshots.snapshot import PIN, SnapshotFile, make_snapshot, write_car
from dpip.features.snapshots.summaries import (
    coverage_of,
    format_cids,
    mention_pythons,
    mention_repositories,
    names_of,
    print_coverage,
    print_label_of_cids,
    summary_of,
)
from dpip.features.snapshots.trial_script import how_to_try_file
from dpip.features.snapshots.updates import base_in_file, base_in_store, write_update
from dpip.features.snapshots.verdicts import IncompleteSnapshot
from dpip.features.snapshots.wheelhouse import lay_out
from dpip.features.snapshots.wheelhouse_folder import check_folder, write_wheelhouse
from dpip.home import Home, prepare
from dpip.ipfs import CID
from dpip.ipfs.disk import ContentPin
from dpip.projects.lookup import tool_of
from dpip.simple.filenames import release_key
from dpip.simple.routing import project_of
from dpip.store.archives.content_store import opened, with_file_errors
from dpip.store.catalog.digest_paths import DigestPath
from dpip.store.catalog.file_records import OWN_INDEX
from dpip.store.databases import Databases
from dpip.store.team_config import is_server_of_team
from dpip.tools.poetry import POETRY

if TYPE_CHECKING:
    import argparse
    from collections.abc import Container, Iterable, Mapping, Sequence

    from dpip.features.prefetch.reading.needs import InstallTask
    from dpip.features.prefetch.reading.unread import UnreadFile
    from dpip.features.snapshots.snapshot import Snapshot
    from dpip.features.snapshots.updates import UpdateBase
    from dpip.settings import Settings
    from dpip.store.catalog.file_records import FileRecord


OLDEST_PYTHON = Version("3.11")
"""The oldest Python on which dpip runs."""
_INSTALL_FROM = {"car": InstallFrom.SNAPSHOT, "wheelhouse": InstallFrom.WHEELHOUSE}


@dataclass(frozen=True, slots=True)
class _Contents:
    """What goes into a snapshot, in either format."""

    installs: Sequence[TaskResult] = ()
    """The results for the projects, `--with`, recorded commands and `--with-python`."""
    fetched: FetchedPlans = field(default_factory=FetchedPlans)
    records: Sequence[FileRecord] = ()
    """All files, with the seed packages."""
    seeds: frozenset[str] = frozenset()
    """The projects that only the seed packages have brought."""
    made_for: Sequence[str] = ()
    uv_version: str | None = None
    """The version of the uv that has chosen the archives of Python, if there are any."""
    unread_files: Sequence[UnreadFile] = ()
    skipped: Sequence[Path] = ()
    warnings: Sequence[str] = ()

    @property
    def tasks(self) -> list[InstallTask]:
        return [install.task for install in self.installs]

    def details(self) -> dict[str, object]:
        """Return the parts of the JSON that both formats have."""
        added = [install.plan for install in self.installs if install.task.project.is_additions]
        return {
            "verdict": str(report.worst(self.installs)),
            "unbuilt": verdicts.unbuilt_packages(self.installs),
            "additions": sorted({file.filename for plan in added for file in plan.files}),
            "unread": [file.as_json() for file in self.unread_files],
            "git_refs": self.fetched.git_refs(),
        }

    def print_results(self, args: argparse.Namespace, how_to_try: Iterable[str]) -> None:
        """Print the warnings and the results. They come after all else, so that they are seen."""
        sys.stdout.flush()
        lines = list(self.warnings)
        if not args.quiet:
            lines += how_to_try
            results = [install for install in self.installs if not install.task.downloads]
            for result in results:
                files = counted(report.file_count([result]), "file")
                system = platform_of(result.task.target)
                lines.append(printable(f"{report.heading([result])} on {system}: {files}"))
            if results:
                lines.append(report.counts(results, len(self.skipped)))
            else:  # The snapshot has nothing but Python itself.
                lines.append(f"It is made for {', '.join(self.made_for)}")
        sys.stderr.writelines(f"{line}\n" for line in lines)


def create_snapshot(config: Settings, args: argparse.Namespace) -> int:
    """Run the command; returns 1 if it has written something in which packages are missing."""
    prepare(config.home)
    create = _create_wheelhouse if args.format == "wheelhouse" else _create_car
    with FileClaim(Home(config.home).claims) as claim:
        contents = create(config, args, claim)
    return 1 if report.worst(contents.installs) is Status.MISSING else 0


def _check_file_options(args: argparse.Namespace) -> None:
    """Raise for options that need `-o`, and for an output file that must not be replaced."""
    if args.output is None and (args.since or args.include_private):
        option = "--since" if args.since else "--include-private"
        raise UsageError(f"{option} is only for a file", hint="add -o FILE.car")
    if args.output is not None:
        if args.output.is_dir():
            raise OutputNotWritable(
                f"cannot write {args.output}: it is a directory",
                hint="name a file; for a folder of packages, add --format wheelhouse",
            )
        # The content decides whether the file may be replaced. Comparing its path with the inputs
        # would miss those that are found in a folder, or that another file includes.
        output.check_replaceable(args.output, "a snapshot", lambda: is_car(args.output))


def _create_car(config: Settings, args: argparse.Namespace, claim: FileClaim) -> _Contents:
    """Make a snapshot, write it to a file if one is named, and print the results."""
    _check_file_options(args)
    base = _read_base(config, args) if args.since else None
    contents = _gather(config, args, claim)
    public, private = _needed_files(config, contents, args)
    files = [*public, *private]
    _refuse_duplicates(private)
    if not args.quiet:
        _mention_other_hosts(contents.tasks, contents.records)
    mention_repositories(files)
    is_restricted = UpstreamSharing(config).is_restricted()
    with opened(config.home) as archives:
        with Progress("hashing", unit="B", quiet=args.quiet) as progress:
            snapshot = make_snapshot(
                archives,
                public,
                private,
                progress.show,
                contents.seeds,
                is_confidential=is_restricted,
            )
        # The keys of `outlines` are the roots of the base.
        if base is not None and list(snapshot.roots) == list(base.outlines):
            # Both files would stand for one snapshot, and removing the earlier one would end it.
            raise DpipError(
                f"nothing has changed since {args.since}, so no update is written",
                hint="keep that snapshot in use",
            )
        written = None
        if args.output is not None:
            written = _write_file(snapshot, base, args, is_secret=bool(private) or is_restricted)
    pin_commands.share(config.home, [ContentPin(snapshot.root, PIN)], quiet=args.quiet)
    kubo.update_daemon(config, f"the snapshot {snapshot.root} is stored on this node")

    summary = f"Made a snapshot of {_summary_with_private(public, private)}"
    if written is not None:
        summary += f"; wrote {format_size(written)} to {args.output}"
    elif not args.serve:
        where = "the team's servers" if is_server_of_team(config.home) else "this node"
        summary += f"; it is on {where} only, -o FILE.car writes it to a file"
    covers = coverage_of(files)
    if not args.quiet:
        sys.stderr.write(f"{summary}\n")
        print_coverage(covers)
        _mention_different_pythons(contents.tasks)
        mention_pythons(files)
        _mention_uv(contents, args)
    _warn_of_old_pythons(contents.tasks, has_python=args.with_python)
    answer = {
        "root": str(snapshot.root),
        "private_root": str(snapshot.private_root) if snapshot.private_root else None,
        "files": [file.filename for file in files],
        "bytes": sum(file.size for file in files),
        "written": written,
        "made_for": contents.made_for,
        "covers": covers,
        **contents.details(),
    }
    _print_cids(snapshot, answer, args)
    contents.print_results(args, how_to_try_file(contents.installs, args))
    following.serve(config, args.serve, f"dpip snapshot use {snapshot.root}")
    return contents


def _write_file(
    snapshot: Snapshot, base: UpdateBase | None, args: argparse.Namespace, *, is_secret: bool
) -> int:
    """Write a snapshot, or its update since a `base`, to the output file; return the size."""
    with (
        Progress("writing", unit="B", quiet=args.quiet) as progress,
        with_file_errors(),
        output.OutputFile(args.output, private=is_secret) as file,
    ):
        if base is None:
            return write_car(snapshot, file, progress.show)
        return write_update(snapshot, base, file, progress.show)


def _print_cids(snapshot: Snapshot, answer: Mapping[str, object], args: argparse.Namespace) -> None:
    """Print the CIDs of a new snapshot, or with --json the whole `answer`."""
    if not (args.quiet or args.json):
        print_label_of_cids(snapshot.private_root)
    if args.output is None:
        print_result(answer, str(snapshot.root), as_json=args.json)
    else:
        # Unlike `print_result`, `output.report` allows for a file that is standard output.
        cids = format_cids(snapshot.root, snapshot.private_root)
        output.report(args.output, json.dumps(answer) if args.json else cids)


def _summary_with_private(public: Sequence[SnapshotFile], private: Sequence[SnapshotFile]) -> str:
    """Return a summary such as "3 files, 1.2 MB, 1 private"."""
    summary = summary_of([*public, *private])
    return f"{summary}, {len(private)} private" if private else summary


def _read_base(config: Settings, args: argparse.Namespace) -> UpdateBase:
    """Return the snapshot that --since names."""
    root = CID.parse(named_snapshot(args.since).root)
    if _is_file_of(args.output, args.since):
        raise UsageError(
            f"-o would overwrite {args.since}, without which the new file cannot be imported",
            hint="write to another file, or leave out --since",
        )
    with opened(config.home) as archives, Databases(config.home) as databases:
        stored = PrivateFiles.of(databases, archives).blocks_for_indexes(archives)
        if not is_file(args.since):
            return base_in_store(root, stored)
        with with_file_errors():
            return base_in_file(Path(args.since), stored)


def _is_file_of(path: Path, snapshot: str) -> bool:
    """Return whether a path has the snapshot that an argument names, by its file or its CID."""
    if not path.is_file():
        return False
    if is_file(snapshot):
        return path.samefile(snapshot)
    with contextlib.suppress(BadSnapshot, OSError):
        return str(roots_of(path)[0]) == named_snapshot(snapshot).root
    return False


def _refuse_duplicates(private: Sequence[SnapshotFile]) -> None:
    """Raise UsageError for private files that no machine could import together."""
    counts = Counter(release_key(file.filename) for file in private)
    if duplicates := [file.filename for file in private if counts[release_key(file.filename)] > 1]:
        raise UsageError(
            "a private release can have only one source archive, and one wheel for each platform:"
            f" {printable(short_list(duplicates))}",
            hint="let the projects use the same file, or make a snapshot of each",
        )


def _create_wheelhouse(config: Settings, args: argparse.Namespace, claim: FileClaim) -> _Contents:
    """Write a wheelhouse, and print how to install from it."""
    folder = args.output
    if folder is None:
        raise UsageError("a wheelhouse is a folder", hint="name it with -o DIR")
    if args.since or args.serve:
        option = "--since" if args.since else "--serve"
        raise UsageError(f"{option} does not work with --format wheelhouse")
    check_folder(folder)
    contents = _gather(config, args, claim)
    entries = contents.fetched.catalog_entries
    wheelhouse = lay_out(
        contents.records, contents.installs, entries, projects_among(contents.skipped)
    )
    public, private = _needed_files(config, contents, args)
    is_secret = bool(private) or UpstreamSharing(config).is_restricted()
    with (
        opened(config.home) as archives,
        Progress("writing", unit="B", quiet=args.quiet) as progress,
    ):
        size = write_wheelhouse(wheelhouse, folder, archives, progress.show, private=is_secret)
    covers = coverage_of([*public, *private])
    if not args.quiet:
        summary = _summary_with_private(public, private)
        sys.stderr.write(f"Wrote a wheelhouse of {summary} to {folder}\n")
        print_coverage(covers)
        _mention_different_pythons(contents.tasks)
        _mention_uv(contents, args)
    sys.stderr.writelines(f"{printable(line)}\n" for line in wheelhouse.notes(folder))
    answer = {
        "folder": str(folder),
        "files": list(wheelhouse.archives),
        "bytes": size,
        "made_for": contents.made_for,
        "covers": covers,
        "requirements": [
            {
                "file": file.name,
                "for": file.title,
                "production": file.packages.is_production,
                "source_archives": file.source_archives,
                "pip_command": file.pip_command(folder),
                "uv_command": file.uv_command(folder),
            }
            for file in wheelhouse.requirements
        ],
        "python_command": wheelhouse.python_command(folder) if wheelhouse.pythons else None,
        **contents.details(),
    }
    print_result(answer, *map(printable, wheelhouse.instructions(folder)), as_json=args.json)
    how_to_try = (
        "To try the folder before you carry it, run its `pip install` line in a new environment,"
        " and add --no-cache-dir. That line uses no index, and no data directory of dpip"
    )
    contents.print_results(args, [how_to_try] if wheelhouse.requirements else [])
    return contents


def _gather(config: Settings, args: argparse.Namespace, claim: FileClaim) -> _Contents:
    """Store all files that the arguments ask for. Raises IncompleteSnapshot."""
    request = PrefetchRequest(
        args.places,
        args.python,
        args.platform,
        all_versions=True,
        requirements=args.requirements,
        excluded=frozenset(args.exclude),
        selection=selection_of(args),
    )
    read = read_projects(request, load_recordings(config.home), offline=config.offline)
    unread_files = read.unread
    if args.format == "wheelhouse":
        unread_files = unread.for_wheelhouse(unread_files)
    unread.mention(unread_files, args.places)
    _mention_additions(read.tasks)
    if not (args.with_python or any(map(_asks_for_packages, read.tasks))):
        places = ", ".join(str(place.absolute()) for place in args.places)
        raise UsageError(
            f"no requirements found in {places}",
            hint="name a lock file, a requirements file, or the folder of a project",
        )
    # `targets` are the tasks whose machines the snapshot is made for.
    tasks = read.tasks
    if args.with_python:
        # Guesses are left out: each would add a whole Python, or fail if uv offers none.
        tasks = tuple(task for task in tasks if not task.machines.is_guess)
        targets = tasks or read.tasks or _tasks_without_project(request)
        pythons = find_pythons(targets, args.python)
        tasks, uv_version = (*tasks, *pythons.tasks), pythons.uv_version
    else:
        if any(task.machines.is_guess for task in tasks):
            tasks = _without_failing_guesses(tasks, config, args, claim)
        targets, uv_version = tasks, None

    fetched = fetch(tasks, config, claim, quiet=args.quiet)
    print_commits(fetched.commits)
    if not args.quiet:
        print_not_offered(fetched.plans)
    installs = _results(tasks, fetched, args)
    verdicts.refuse_if_incomplete(
        installs, has_store_failed=bool(fetched.not_stored), mirror_hint=fetched.mirror_hint
    )
    _warn_of_excluded(args.exclude, installs)
    _mention_yanked(Plan.sum(fetched.plans))

    needed = list(fetched.catalog_entries.values())
    seeds = _seeds_to_add(config, needed, targets, claim, args)
    made_for = {f"Python {task.python} on {platform_of(task.target)}" for task in targets}
    return _Contents(
        installs=installs,
        fetched=fetched,
        records=[*needed, *seeds],
        seeds=frozenset(record.project for record in seeds) - _projects_of(needed),
        made_for=sorted(made_for),
        uv_version=uv_version,
        unread_files=unread_files,
        skipped=read.skipped,
        warnings=list(verdicts.warnings(installs, request)),
    )


def _tasks_without_project(request: PrefetchRequest) -> tuple[InstallTask, ...]:
    """Return tasks for the machines of a request that has no project, as if for `--with pip`."""
    request = replace(request, places=(), requirements=SEEDS[:1], selection=None)
    return read_projects(request, {}).tasks


def _projects_of(records: Iterable[FileRecord]) -> set[str]:
    return {project_of(record.project) for record in records}


def _results(
    tasks: Sequence[InstallTask], fetched: FetchedPlans, args: argparse.Namespace
) -> list[TaskResult]:
    """Return the result of each task in a snapshot that has all the fetched files."""
    installs = []
    # A wheelhouse pins each release, so no project can take that of another: none is offered.
    offered = AllReleases(FetchedPlans() if args.format == "wheelhouse" else fetched)
    for task, own_plan in zip(tasks, fetched.plans, strict=True):
        plan = own_plan.with_concerns(offered.doubts(task, own_plan))
        verdict = verdict_on(plan, _INSTALL_FROM[args.format], brings_python=args.with_python)
        installs.append(TaskResult(task, plan, verdict))
    return installs


def _without_failing_guesses(
    tasks: Sequence[InstallTask], config: Settings, args: argparse.Namespace, claim: FileClaim
) -> tuple[InstallTask, ...]:
    """Leave out each guessed Python that would refuse the snapshot, or make its result worse."""
    results = _results(tasks, fetch(tasks, config, claim, quiet=args.quiet), args)
    # A guess may be as bad as the worst task that is no guess, but never MISSING.
    tolerated = min(report.worst(report.deciding(results)), Status.UNKNOWN)
    failed = {
        task.python: task.machines.python_from
        for task, _, verdict in results
        if task.machines.is_guess
        and (verdict.status > tolerated or verdict.of_kind(ConcernKind.WITHDRAWN))
    }
    for python, place in failed.items():
        line = f"note: Python {python} (from {place}) is left out; if you need it, add --python"
        sys.stderr.write(f"{printable(line)}\n")
    return tuple(task for task in tasks if not (task.machines.is_guess and task.python in failed))


def _asks_for_packages(task: InstallTask) -> bool:
    return bool(task.needs.has_packages or task.needs.concerns or task.recordings)


def _warn_of_excluded(names: Sequence[str], installs: Sequence[TaskResult]) -> None:
    """Say which names of `--exclude` were left out, and which nothing has asked for."""
    needed = set(SEEDS).union(*(left_out(install.task, install.plan) for install in installs))
    if excluded := [name for name in names if name in needed]:
        sys.stderr.write(f"warning: left out of the snapshot: {', '.join(excluded)}\n")
    if unused := [name for name in names if name not in needed]:
        sys.stderr.write(f"warning: excluded, but no project asks for it: {', '.join(unused)}\n")


def _mention_yanked(plan: Plan) -> None:
    """Name the yanked and deleted releases, of which pip cannot warn on the closed machine."""
    reasons = {}
    for package in plan.packages:
        for file in by_filename(package.files):
            if file.yanked is not None:
                reasons[f"{package.name} {package.version}"] = file.yanked or "no reason is given"
    for release, reason in sorted(reasons.items()):
        sys.stderr.write(printable(f"note: it has the yanked release {release}: {reason}") + "\n")


def _mention_different_pythons(tasks: Sequence[InstallTask]) -> None:
    """Say if the coverage, which is that of all files together, does not hold for each project."""
    by_project: dict[str, set[str]] = {}
    for task in tasks:
        by_project.setdefault(str(task.project), set()).add(task.python)
    distinct_sets = {frozenset(pythons) for pythons in by_project.values()}
    if len(distinct_sets) > 1:
        listed = [f"{name} ({', '.join(sorted(pythons))})" for name, pythons in by_project.items()]
        names = printable(short_list(listed))
        sys.stderr.write(f"note: each project is covered only for its own Python: {names}\n")


def _mention_additions(tasks: Sequence[InstallTask]) -> None:
    """Name what recorded commands add, even with --quiet: no file of the project shows it."""
    added = {task.project: task for task in tasks if task.project.is_additions}
    for project, task in added.items():
        names = ", ".join(sorted({file.name for file in task.recorded_files()})) or "none"
        line = f"note: it has the {project} from `dpip prefetch -- COMMAND`: {names}"
        sys.stderr.write(f"{printable(line)}\n")
    if added:
        forget = printable("; ".join(project.forget_command() for project in added))
        sys.stderr.write(
            "note: these are only what your commands have fetched, and not what other environments"
            " of tox and the like need\n"
            f"hint: --exclude NAME leaves one out; `{forget}` drops all\n"
        )


def _seeds_to_add(
    config: Settings,
    needed: Sequence[FileRecord],
    targets: Sequence[InstallTask],
    claim: FileClaim,
    args: argparse.Namespace,
) -> list[FileRecord]:
    """Fetch the seed packages, and return their files that are safe to add to the `needed` ones."""
    machines, excluded = [task.machines for task in targets], frozenset(args.exclude)
    seeds = list(fetch_seeds(machines, config, claim, quiet=args.quiet, excluded=excluded).records)
    with opened(config.home) as archives, Databases(config.home) as databases:
        exits = HomeExits(config, databases, archives)
        # A private seed would need --include-private, and hide its project on the closed machine.
        unwanted = _projects_of(
            record for record in (*needed, *seeds) if exits.refusal_of(Recipient.CARRIER, record)
        )
    if args.format == "wheelhouse":
        # A wheelhouse's pip command has no build constraints, so builds would take the newer seed.
        constrained = {
            constraint.requirement.name
            for task in targets
            for constraint in task.needs.limits.build_constraints
        }
        unwanted |= _projects_of(needed) & constrained
    needed_filenames = {record.filename for record in needed}
    seeds = [
        seed
        for seed in seeds
        if seed.filename not in needed_filenames and project_of(seed.project) not in unwanted
    ]
    present = _projects_of([*needed, *seeds]) | excluded
    absent = [name for name in SEEDS if name not in present]
    if absent and not args.quiet:
        sys.stderr.write(
            f"note: new environments may need {', '.join(absent)}, which your index does not offer"
            " as public wheels; --with NAME adds one, or says why it cannot\n"
        )
    return seeds


def _needed_files(
    config: Settings, contents: _Contents, args: argparse.Namespace
) -> tuple[list[SnapshotFile], list[SnapshotFile]]:
    """Return the public and the private files. Raises IncompleteSnapshot, PrivateInSnapshot."""
    with opened(config.home) as archives, Databases(config.home) as databases:
        has_cutoff = any(task.needs.has_cutoff for task in contents.tasks)
        files = _stored_files(databases, contents.records, with_times=has_cutoff)
        exits = HomeExits(config, databases, archives)
        exits.require_unblocked(contents.records)
        # A file is private if the home would not give it to whoever carries the snapshot.
        refused = {
            record.sha256
            for record in contents.records
            if exits.refusal_of(Recipient.CARRIER, record)
        }
        public, private = _public_and_private(files, refused)
    if private and not args.include_private:
        if args.format == "wheelhouse":
            hint = "to write them into the wheelhouse, add --include-private"
        else:
            hint = "to write them into a file, add -o FILE.car --include-private"
        raise PrivateInSnapshot(
            "the project needs packages that are private, by URL or from another index:"
            f" {names_of(private)}",
            hint=hint,
        )
    return public, private


def _warn_of_old_pythons(tasks: Sequence[InstallTask], *, has_python: bool) -> None:
    """Point to a wheelhouse if the closed machine may have no Python that can run dpip."""
    versions = {Version(task.python) for task in tasks}
    if old := sorted(version for version in versions if version < OLDEST_PYTHON):
        # A user of --with-python probably has dpip and uv on the closed machine already.
        label = "note" if has_python else "warning"
        sys.stderr.write(
            f"{label}: using this snapshot needs dpip, which does not run on Python"
            f" {', '.join(map(str, old))}\n"
            f"hint: if the closed machine has no Python {OLDEST_PYTHON} or later, use `--format"
            " wheelhouse -o DIR`, which needs only pip\n"
        )


def _mention_uv(contents: _Contents, args: argparse.Namespace) -> None:
    """Say what the closed machine needs in order to get the project's Python."""
    if version := contents.uv_version:
        note = (
            f"install its Python with uv {version}, because other versions ask for other archives"
        )
        if not any(record.filename.startswith(f"uv-{version}-") for record in contents.records):
            note += f"; --with uv=={version} adds that uv"
        sys.stderr.write(f"note: {note}\n")
    elif not args.python and any(in_version_file(task.project.folder) for task in contents.tasks):
        sys.stderr.write(
            "note: if the closed machine lacks the Python in .python-version, add --with-python\n"
        )


def _mention_other_hosts(tasks: list[InstallTask], records: Sequence[FileRecord]) -> None:
    """Say what a tool would request from other hosts than the server of the closed network."""
    # A URL in PyPI's form (`DigestPath`) is no other host: lock files name PyPI even if upstream
    # is a mirror, and the server answers for both.
    elsewhere = {
        record.project or record.filename
        for record in records
        if record.index_url != OWN_INDEX
        and DigestPath.of(record.url) is None
        and not is_repository_archive(record.project, record.filename)
    }
    if elsewhere:
        sys.stderr.write(
            "note: use `dpip install` or `dpip run` for packages from URLs and other indexes; a"
            " client without dpip may not get them:"
            f" {printable(short_list(sorted(elsewhere)))}\n"
        )
    if any(tool_of(task.project.path) is POETRY for task in tasks):
        sys.stderr.write(
            f"note: {POETRY.name} needs `dpip run`, or a mirror plugin, to use a snapshot\n"
        )


def _stored_files(
    databases: Databases, records: Iterable[FileRecord], *, with_times: bool
) -> list[SnapshotFile]:
    """Return the files for a snapshot, sorted. Raises IncompleteSnapshot."""
    by_name: dict[str, set[SnapshotFile]] = {}
    for record in records:
        stored = databases.catalog.archive(record.sha256 or "")
        if stored is None:
            raise IncompleteSnapshot(f"{record.filename} was removed from the store meanwhile")
        uploaded = _upload_time(databases, record) if with_times else None
        project = project_of(record.project)
        file = SnapshotFile(project, record.filename, stored.sha256, stored.size, uploaded)
        namesakes = by_name.setdefault(file.filename, set())
        if uploaded:
            # The set may have this file without an upload time, as from a URL. That one compares
            # equal, so `add` alone would keep it.
            namesakes.discard(file)
        namesakes.add(file)
    files: set[SnapshotFile] = set()
    for filename, namesakes in by_name.items():
        if len(namesakes) == 1:
            files.update(namesakes)
            continue
        sys.stderr.write(
            f"warning: {len(namesakes)} different files are named {printable(filename)};"
            " only a lock file with their hashes finds them in the snapshot\n"
        )
        files.update(map(_named_by_hash, namesakes))
    return sorted(files)


def _named_by_hash(file: SnapshotFile) -> SnapshotFile:
    """Rename a file and its project after its hash: one page cannot list two files of one name."""
    project = project_for_hash(file.sha256)
    return replace(file, project=project, filename=f"{project.replace('-', '_')}-0.zip")


def _upload_time(databases: Databases, record: FileRecord) -> str | None:
    page = databases.catalog.for_index(record.index_url).project(record.project)
    listed = page.files if page else ()
    return next((file.upload_time for file in listed if file.filename == record.filename), None)


def _public_and_private(
    files: Sequence[SnapshotFile], refused: Container[str | None]
) -> tuple[list[SnapshotFile], list[SnapshotFile]]:
    """Return the public and the private files. One private file makes its project private."""
    private = {file.project for file in files if file.sha256 in refused}
    return (
        [file for file in files if file.project not in private],
        [file for file in files if file.project in private],
    )
