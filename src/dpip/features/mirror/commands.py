"""`dpip mirror`: mirror an index, or a part of it.

    dpip mirror init --allow flask --with-dependencies --latest 2 --python 3.11 --python 3.12
    dpip mirror sync [--follow]
    dpip mirror status

The selected projects and files are configured in `mirror.toml` in the home. The next sync applies
changes of it also to what is stored. The node of the home downloads and serves the mirror.
"""

from __future__ import annotations

import contextlib
import os
import sys
import time
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Any

from dpip import settings
from dpip.base.errors import DpipError, UsageError
from dpip.base.http.urls import index_root, is_on_web
from dpip.base.pip.indexes import is_public_index
from dpip.base.times import moment
from dpip.base.units import counted, format_size
from dpip.cache.upstream_index import upstream_of
from dpip.cli import setting_conflicts
from dpip.cli.arguments import add_json, seconds, size
from dpip.cli.commands.config import apply
from dpip.cli.output import Progress, print_result
from dpip.cli.questions import add_yes, require_consent
from dpip.cli.streams import print_summary
from dpip.client.node.options import index_url_and_offline
from dpip.client.node.own_urls import own_urls
from dpip.client.node.servers import note_only_here, warn_that_members_ignore_mirror_rules
from dpip.client.settings_file import change
from dpip.client.setup.record import SetupRecord
from dpip.features.mirror import input_copies, mirror, syncing
from dpip.features.mirror.required import indexes_in_settings, read_inputs
from dpip.features.mirror.rules.config import requirements_files
from dpip.features.mirror.sync import queue
from dpip.features.mirror.sync.listed_files import missing_files
from dpip.features.mirror.sync.sync import SyncLimits
from dpip.features.mirror.sync_node import node_for_sync
from dpip.features.published.own_index import head_status, mirror_key
from dpip.home import Home, prepare
from dpip.store.catalog.tombstones import Reason
from dpip.store.databases import Databases

if TYPE_CHECKING:
    import argparse
    from collections.abc import Iterator

    from dpip.features.mirror.history import SyncHistory
    from dpip.features.mirror.sync.due import FollowedProject
    from dpip.features.mirror.sync.queue import Coverage
    from dpip.features.mirror.sync.sync import SyncRound
    from dpip.settings import Settings

SHOWN = 20
"""Maximum number of failing projects and missing files that are listed."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the commands."""
    actions = parser.add_subparsers(dest="action", required=True, metavar="COMMAND")
    _init_arguments(
        actions.add_parser("init", help="Configure a mirror: which projects and files it contains")
    )
    sync = actions.add_parser("sync", help="Download what is new")
    sync.add_argument(
        "--index-url",
        metavar="URL",
        help="Upstream index, like DPIP_INDEX_URL (default: the configured one)",
    )
    sync.add_argument(
        "--workers",
        type=int,
        default=6,
        metavar="N",
        help="Number of parallel downloads (default: 6)",
    )
    sync.add_argument(
        "--recheck",
        type=seconds,
        default=0.0,
        metavar="DURATION",
        help="Minimum time between checks of a project",
    )
    sync.add_argument(
        "--follow",
        type=seconds,
        nargs="?",
        const=600.0,
        metavar="DURATION",
        help="Keep running, and sync again after this time (default: 10m)",
    )
    status = actions.add_parser("status", help="Show whether the mirror is complete and up to date")
    add_json(sync, status)


def _init_arguments(init: argparse.ArgumentParser) -> None:
    init.add_argument("--index-url", metavar="URL", help="Upstream index to mirror")
    init.add_argument(
        "--publish", metavar="KEY", help="Publish the mirror under this key after each sync"
    )
    for flag, metavar, what in (
        ("--allow", "NAME", "Include this project, or all that match a shell pattern"),
        ("--deny", "NAME", "Exclude this project, or all that match a shell pattern"),
        ("--python", "VERSION", "Include files that this Python can install, such as 3.12"),
        ("--platform", "NAME", "Include wheels for linux, macos, windows, or a tag pattern"),
    ):
        init.add_argument(
            flag, action="append", default=[], metavar=metavar, help=f"{what}; repeatable"
        )
    init.add_argument(
        "-r",
        "--requirements",
        action="append",
        default=[],
        metavar="FILE",
        help="Include the projects in this requirements file, lock file or pyproject.toml",
    )
    init.add_argument(
        "--ignore-indexes",
        action="store_true",
        help="Take all projects from upstream, even if those files name other indexes",
    )
    init.add_argument(
        "--with-dependencies",
        action="store_true",
        help="Also include all dependencies; the default with --requirements",
    )
    init.add_argument("--no-deps", action="store_true", help="Exclude dependencies")
    init.add_argument(
        "--latest", type=int, metavar="N", help="Include only the newest N releases of a project"
    )
    add_yes(init, "before a data directory that serves installs becomes a mirror")
    init.add_argument("--no-prereleases", action="store_true", help="Exclude pre-releases")
    init.add_argument("--no-sdists", action="store_true", help="Exclude source distributions")
    init.add_argument(
        "--max-size", type=size, metavar="SIZE", help="Exclude larger files, such as 500MB"
    )


def run(args: argparse.Namespace) -> int:
    """Run one command; the exit code is 1 if the mirror is incomplete or its sync fails."""
    flags = {"home": args.home, "index_url": getattr(args, "index_url", None)}
    config = settings.load(flags)
    if args.action != "status":
        note_only_here(config.home, "a mirror")
    if args.action == "init":
        return _init(config, args)
    if args.action == "status":
        return _status(config, as_json=args.json)
    return _sync(config, args)


def _init(config: Settings, args: argparse.Namespace) -> int:
    for url in filter(is_on_web, args.requirements):
        raise UsageError(f"cannot read {url}: a mirror needs a file on this machine")
    table: dict[str, Any] = {
        "allow": args.allow,
        "deny": args.deny,
        "requirements": [str(Path(path).absolute()) for path in args.requirements],
        "ignore-indexes": args.ignore_indexes,
        "with-dependencies": bool(args.with_dependencies or args.requirements) and not args.no_deps,
        "latest": args.latest,
        "pythons": args.python,
        "platforms": args.platform,
        "max-size": args.max_size,
        "publish": args.publish,
    }
    # A zero stays, so that it is refused.
    given = {key: value for key, value in table.items() if value or type(value) is int}
    if args.no_prereleases:
        given["prereleases"] = False
    if args.no_sdists:
        given["sdists"] = False
    if args.index_url:
        setting_conflicts.check(config.home, "index_url", args.index_url)
    if not args.allow:
        _refuse_if_all_is_left_out(table["requirements"])
    configured = mirror.parse(config.home, given)
    _refuse_other_indexes(configured, config)
    if _serves_installs(Home(config.home)):
        require_consent(
            args,
            f"{config.home} serves your installs. As a mirror, it refuses all packages that its"
            " rules do not allow, and has no size limit, until you delete its mirror.toml. To keep"
            " the two apart, add --home DIR",
            "Make it a mirror?",
        )
    if args.publish:
        prepare(config.home)
        mirror_key(config, args.publish)  # Not at the first sync: each backup must have the key.
    path = mirror.write(config.home, given)
    input_copies.save(Home(config.home), configured.inputs.texts)
    if args.index_url:
        apply(config.home, "index_url", change(config.home, "index_url", args.index_url))
    for line in configured.inputs.warnings:
        sys.stderr.write(f"warning: {line}, so it is not mirrored\n")
    for line in configured.inputs.ignored:
        sys.stderr.write(f"warning: {line}, so the mirror may lack packages\n")
    if not (args.allow or args.requirements):
        sys.stderr.write(
            "warning: this mirrors every project, which is many terabytes for PyPI;"
            " choose projects with --allow or --requirements\n"
        )
    warn_that_members_ignore_mirror_rules(config.home)
    sys.stdout.write(f"{path}\n")
    print_summary("Wrote the rules of the mirror; `dpip mirror sync` fills it")
    return 0


def _refuse_if_all_is_left_out(files: list[str]) -> None:
    inputs = read_inputs(map(Path, files))
    if inputs.warnings and not inputs.required:
        raise UsageError(
            f"nothing would be mirrored: {'; '.join(inputs.warnings)}",
            hint="a mirror has one upstream; for the packages of another index, use --index-url"
            " with --allow NAME",
        )


def _serves_installs(home: Home) -> bool:
    """Return whether a home that is no mirror has been set up, or has packages."""
    if home.mirror_config.exists():
        return False
    if SetupRecord.of(home.root).files:
        return True
    if not home.catalog.exists():
        return False
    with Databases(home.root) as databases:
        return databases.catalog.totals()["archives"] > 0


def _refuse_other_indexes(configured: mirror.ConfiguredMirror, config: Settings) -> None:
    """Raise UsageError if upstream would be asked for names that a file expects elsewhere."""
    if configured.table.get("ignore-indexes"):
        return
    indexes = {url: str(path) for url, path in configured.inputs.indexes.items()}
    for path in configured.inputs.files_of_pip:
        for url in indexes_in_settings(path):
            indexes.setdefault(url, f"with your settings of pip or uv, {path}")
    if not indexes:
        return
    upstream = index_url_and_offline(config)[0] or upstream_of(config).index_url
    expected, own = (
        {index_root(upstream), index_root(config.index_url or upstream)},
        own_urls(config),
    )
    for url, place in indexes.items():
        if not (index_root(url) in expected or is_public_index(url) or own.find(url)):
            raise UsageError(
                f"{place} takes packages from {url}, but a mirror would take those names from its"
                " upstream, where they may be a stranger's",
                hint="to mirror that index, add `--index-url` to `dpip mirror init`; if upstream"
                " has the right packages, or routes keep the private names from it, add"
                " `--ignore-indexes`",
            )


def _sync(config: Settings, args: argparse.Namespace) -> int:
    limits = SyncLimits(workers=max(1, args.workers), recheck=args.recheck)
    with syncing.recording_failure(config.home):
        mirror.read(config.home)
    warn_that_members_ignore_mirror_rules(config.home)  # The rules may have been written by hand.
    with syncing.sync_lock(config.home), _index_for_node(args.index_url):
        if args.follow is None:
            return _one_round(config, limits, args)
        while True:
            try:
                _one_round(config, limits, args)
            except DpipError as error:
                if error.side != "theirs":
                    raise
                sys.stderr.write(f"warning: {error.message}; the next sync tries again\n")
            sys.stdout.flush()
            time.sleep(args.follow)


@contextlib.contextmanager
def _index_for_node(url: str | None) -> Iterator[None]:
    """Set DPIP_INDEX_URL for a block: a node that starts by itself gets variables, not options."""
    if not url:
        yield
        return
    before = os.environ.get("DPIP_INDEX_URL")
    os.environ["DPIP_INDEX_URL"] = url
    try:
        yield
    finally:
        del os.environ["DPIP_INDEX_URL"]
        if before is not None:
            os.environ["DPIP_INDEX_URL"] = before


def _one_round(config: Settings, limits: SyncLimits, args: argparse.Namespace) -> int:
    progress = Progress("syncing")

    def show(state: SyncRound) -> None:
        progress.show(state.planned, state.done)

    with syncing.recording_failure(config.home):
        _refuse_other_indexes(mirror.read(config.home), config)
        with node_for_sync(config) as node, progress:
            done, covered = syncing.sync(config, node, limits=limits, progress=show)
    covered = syncing.record_result(config.home, done, covered)
    for problem in done.problems:
        sys.stderr.write(f"warning: {problem}\n")
    configured = mirror.read(config.home)
    for name in requirements_files(configured.table):
        if not (config.home / name).exists():
            sys.stderr.write(f"warning: {name} is gone, so its copy from an earlier sync counts\n")
    for pattern in configured.selection.patterns_without_dependencies:
        sys.stderr.write(
            f"warning: the dependencies of the projects that {pattern!r} selects are not mirrored;"
            " name those projects\n"
        )
    unknown = mirror.unknown_projects(config.home)
    for name in unknown:
        advice = "check its spelling, or remove it if it was deleted"
        sys.stderr.write(f"warning: the index has no project {name!r}; {advice}\n")
    answer = {"round": asdict(done), "unknown_projects": unknown, **_answer(covered)}
    files = f"{counted(done.files, 'file')} ({format_size(done.bytes)})"
    downloaded = files if done.files else "nothing"
    updated = f"Updated {counted(done.changed, 'project')}, downloaded {downloaded}"
    if done.from_peers:
        updated += f"; {done.from_peers} from peers, {format_size(done.bytes_saved)} saved"
    lines = [updated if done.changed or done.files else "Nothing has changed"]
    lines += (f"  {change}" for change in done.changes)
    if (more := done.changed - len(done.changes)) > 0:
        lines.append(f"  and {more:,} more")
    lines += _lines(covered)
    if covered.failing:
        with Databases(config.home) as databases:
            lines += map(_failing_line, queue.SyncQueue(databases.catalog).failing(SHOWN))
    _add_head(config, answer, lines)
    print_result(answer, *lines, as_json=args.json, is_prose=True)
    return 0 if covered.complete and not done.problems else 1


def _status(config: Settings, *, as_json: bool) -> int:
    configured = mirror.read(config.home)
    with Databases(config.home) as databases:
        catalog = databases.catalog
        covered = mirror.status(configured, catalog)
        failing = queue.SyncQueue(catalog).failing(SHOWN)
        missing = missing_files(catalog, SHOWN)
    answer = _answer(covered) | {
        "failing_projects": [
            {"name": one.name, "failures": one.failures, "problem": one.problem} for one in failing
        ],
        "missing_files": [
            {
                "project": one.project,
                "filename": one.filename,
                "sha256": one.sha256,
                "size": one.size,
            }
            for one in missing
        ],
    }
    lines = [*_lines(covered), *_history_lines(covered.syncs)]
    _add_head(config, answer, lines)
    lines += [f"problem: {problem}" for problem in covered.problems]
    lines += map(_failing_line, failing)
    lines += [f"missing: {one.filename}" for one in missing]
    print_result(answer, *lines, as_json=as_json, is_prose=True)
    return 0 if covered.complete else 1


def _history_lines(syncs: SyncHistory) -> Iterator[str]:
    if syncs.last_success is not None:
        yield f"last successful sync: {moment(syncs.last_success)}"
    if syncs.last_failure is not None:
        yield f"last failed sync: {moment(syncs.last_failure)}: {syncs.reason}"
    if syncs.failing_since is not None:
        yield f"every sync has failed since {moment(syncs.failing_since)}"


def _failing_line(project: FollowedProject) -> str:
    line = f"failing: {project.name}: {project.problem} ({project.failures} times)"
    return f"{line}; a sync tries again from {moment(project.due_at or 0)}"


def _add_head(config: Settings, answer: dict[str, Any], lines: list[str]) -> None:
    """Add the name and the age of the published index, if the mirror publishes itself."""
    if not (key := mirror.read(config.home).selection.publish):
        return

    head = answer["published"] = head_status(config, key)
    if head is None:
        lines.append("not published yet")
    else:
        hours, minutes = divmod(head["age"] // 60, 60)
        age = f"{hours} h {minutes} min" if hours else f"{minutes} min"
        lines.append(f"published as {head['name']}, {age} ago")
        if head["behind"]:
            lines.append("that is newer than this mirror; a complete sync publishes it again")


def _answer(covered: Coverage) -> dict[str, Any]:
    return asdict(covered) | {
        "complete": covered.complete,
        "missing": covered.files - covered.stored,
        "missing_size": covered.size - covered.stored_size,
    }


def _lines(covered: Coverage) -> list[str]:
    missing = covered.files - covered.stored
    gone = ", ".join(
        f"{count:,} {'outside the rules' if reason == Reason.FILTERED else reason}"
        for reason, count in covered.gone.items()
        if reason != Reason.YANKED
    )
    health = "complete" if covered.complete else "incomplete"
    projects = counted(covered.projects, "project")
    if covered.late or covered.failing:
        projects += f" ({covered.late:,} late, {covered.failing:,} failing)"
    files = f"{covered.stored:,} of {counted(covered.files, 'file')} stored"
    files += f" ({format_size(covered.stored_size)})"
    if missing:
        files += (
            f", {missing:,} missing (at least {format_size(covered.size - covered.stored_size)})"
        )
    lines = [f"{health}: {projects}", files]
    return [*lines, f"no longer listed: {gone} (see `dpip store gc`)"] if gone else lines
