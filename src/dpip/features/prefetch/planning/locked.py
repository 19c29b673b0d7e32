"""Plans the packages of a lock file.

A locked package needs only its URL, or its page. From that, one file is chosen for each version of
the system (`platforms.py`). Pages come through the node, dpip's local server, so they lack the
files that its rules withhold, such as blocked ones.

A task is one project on one Python and platform (its `target`), and its plan has the files that it
needs. A file that cannot be had becomes a concern of the plan, and not an error (`concerns.py`).
"""

from __future__ import annotations

import re
from dataclasses import replace
from typing import TYPE_CHECKING

from dpip.base.files.text import text_of
from dpip.base.http.urls import index_root, without_credentials
from dpip.base.secrets.url_secrets import hide_secrets
from dpip.features.prefetch import platforms
from dpip.features.prefetch.concerns import Concern, ConcernKind, missing
from dpip.features.prefetch.planning.index_view import order_for_locked
from dpip.features.prefetch.planning.plan import PackageSet, Plan, PlannedPackage, by_filename
from dpip.features.prefetch.planning.wheel_pythons import wheel_pythons
from dpip.features.prefetch.stored.index import project_for_hash
from dpip.features.prefetch.stored.offered_packages import IndexOrder
from dpip.projects.lookup import tool_of
from dpip.projects.upgrades import advice_to_upgrade
from dpip.projects.without_builds import not_fetched
from dpip.resolver.inputs import PROJECT_FILE, fragment
from dpip.resolver.search.facts import ProjectPage, UnavailableFact
from dpip.resolver.stored import linked_project, locked_files, locked_request
from dpip.simple.filenames import parse_version
from dpip.simple.model import File
from dpip.tools.uv import UV

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from dpip.features.prefetch.planning.index_view import IndexView
    from dpip.features.prefetch.planning.repositories import GitDependencies
    from dpip.features.prefetch.reading.needs import InstallTask
    from dpip.projects.without_builds import LockedPackage
    from dpip.resolver.search.facts import CandidateFile

_URL_WITH_CREDENTIALS = r"""https?://[^\s"'/@]{1,2000}@[\w.:-]+/[^\s"'#]+"""


def plan_lock(view: IndexView, git: GitDependencies, task: InstallTask) -> Plan:
    """Return the plan for the lock file of a task, without the builds."""
    lock = task.needs.lock
    wanted = [package for package in lock.packages if package.name not in task.excluded]
    pages = _pages(view, wanted, task)
    plans: dict[LockedPackage, Plan] = {}
    for package in wanted:
        if package.repository:
            plans[package] = git.plan_locked(package, package.repository)
        elif package.is_archive:
            plans[package] = _plan_archive(view, package, task)
        elif package.url:
            plans[package] = _plan_of_missing(package, not_fetched(package.url))
        else:
            plans[package] = _plan_listed(view, package, pages[package], task)

    if tool_of(task.project.path) is UV:
        # uv reads even the archives that it does not install, to check its lock file.
        for package in lock.unselected_archives:
            if package.name not in task.excluded:
                plans[package] = _plan_archive(view, package, task)

    def planned(packages: Iterable[LockedPackage]) -> tuple[PlannedPackage, ...]:
        return Plan.sum(plans[package] for package in packages if package in plans).packages

    sets = [PackageSet(planned(packages), name) for name, packages in lock.alternatives.items()]
    if not sets:
        sets.append(PackageSet(planned(wanted)))
    if lock.production is not None:
        sets.append(PackageSet(planned(lock.production), is_production=True))
    limited_pythons = [
        pythons
        for package, page in pages.items()
        for pythons in wheel_pythons(package, page, task.target)
    ]
    return replace(Plan.sum(plans.values()), sets=tuple(sets), wheel_pythons=tuple(limited_pythons))


def files_with_other_metadata(view: IndexView, task: InstallTask) -> Iterator[CandidateFile]:
    """Yield a file of each release that is locked for other environments only.

    It is the first wheel that was uploaded, whose metadata poetry gets
    (`simple/server/legacy_json.py`). For a release without wheels, it is the source archive.
    """
    for package, page in _pages(view, task.needs.lock.others, task).items():
        if isinstance(page, ProjectPage) and package.version in page.versions:
            files = page.files[page.versions.index(package.version)]
            wheels = [file for file in files if file.kind == "wheel"]
            by_upload_time = sorted(wheels or files, key=lambda file: file.upload_time or 0)
            yield from by_upload_time[:1]


def wheels_beside_sources(
    view: IndexView, task: InstallTask, plan: Plan
) -> Iterator[CandidateFile]:
    """Yield a wheel of each planned release that is built only because its wheels are forbidden.

    When uv locks, it reads the metadata of a wheel even then.
    """
    if tool_of(task.project.path) is not UV:
        return
    if task.needs.requirements:
        formats = task.needs.requirements.everything.formats
    else:
        formats = task.needs.limits.formats
    for package in plan.packages:
        if formats.allows_wheels(package.name):
            continue
        for index in {file.index for file in package.files if file.index}:
            order = IndexOrder((view.stored.index_at(index),))
            page = view.page(package.name, package.version, order)
            if isinstance(page, ProjectPage) and package.version in page.versions:
                files = page.files[page.versions.index(package.version)]
                yield from [file for file in files if file.kind == "wheel"][:1]


def chosen_files(
    package: LockedPackage, page: ProjectPage, task: InstallTask
) -> set[CandidateFile]:
    """Return the files of a release that the machines of a task choose on a page."""
    machines, formats = task.machines, task.needs.limits.formats
    chosen = set(locked_files(package, page, task.target, formats)[:1])
    # If the user has named a version of the system, wheels for others cannot replace its file.
    lacks_required_file = machines.names_version and not chosen
    if machines.all_versions and not lacks_required_file:
        newest = platforms.with_version(task.target)
        files = locked_files(package, page, newest, formats)
        chosen |= platforms.wheels_for_all_versions(files, newest)
    return chosen


def _plan_of_missing(package: LockedPackage, why: str) -> Plan:
    """Return a plan that has only the reason why a locked package cannot be fetched."""
    release = f"{package.name} {package.version}".strip()
    return Plan(concerns=(missing(f"{release}: {why}"),))


def _plan_archive(view: IndexView, package: LockedPackage, task: InstallTask) -> Plan:
    """Plan a package that is locked to the URL of an archive."""
    file = view.archive_at(_with_credentials(package.url, task), package.hashes)
    subdirectory = package.subdirectory or fragment(package.url).get("subdirectory", "")
    return Plan((PlannedPackage(package.name, package.version, frozenset([file]), subdirectory),))


def _with_credentials(url: str, task: InstallTask) -> str:
    """Return a locked URL with its credentials, which uv leaves in pyproject.toml."""
    for written in re.findall(_URL_WITH_CREDENTIALS, text_of(task.project.folder / PROJECT_FILE)):
        if without_credentials(written) == url:
            return str(written)
    return url


def _plan_listed(
    view: IndexView, package: LockedPackage, page: ProjectPage | UnavailableFact, task: InstallTask
) -> Plan:
    """Plan the files that the tool may ask for, as far as the node offers them."""
    # The tool chooses among the files in its lock file, if that has URLs, and else on the page.
    choices = _page_of_lock(package) or page
    if isinstance(choices, UnavailableFact):
        return _plan_of_missing(package, choices.detail)
    formats = task.needs.limits.formats
    listed: dict[str, CandidateFile] = {}
    if isinstance(page, ProjectPage):
        for file in locked_files(package, page, platforms.with_version(task.target), formats):
            listed.setdefault(file.filename, file)
    offered, lacking = [], []
    for file in by_filename(chosen_files(package, choices, task)):
        if file.filename in listed:
            offered.append(listed[file.filename])
        elif view.stored.own.in_snapshots(project_for_hash(file.sha256 or "")):
            # A snapshot lists a file under its hash if another file has the same name.
            offered.append(file)
        else:
            lacking.append(file)

    plan = Plan((PlannedPackage(package.name, package.version, frozenset(offered)),))
    if offered and not lacking:
        return plan
    if isinstance(page, UnavailableFact):
        return plan + _plan_of_missing(package, page.detail)
    if lacking and view.is_offline:
        return plan + _plan_of_missing(package, f"{lacking[0].filename} is not stored")
    why = _why_no_file(view, package, page, task)
    if not offered and view.why_withheld(package.name):
        # `plan` is left out. Its package has no files, so `fetching/check.py` would look it up in
        # the rules by name, and report the same block again.
        return _plan_of_missing(package, why)
    for_target = locked_files(package, choices, task.target, formats)
    is_target_served = for_target and for_target[0] not in lacking
    if not is_target_served:
        return plan + _plan_of_missing(package, why)
    # Only other machines want the lacking files, and they would fail with a network too.
    return plan.with_concerns(
        Concern(ConcernKind.OTHER_MACHINES, f"other machines ask for {file.filename}: {why}")
        for file in lacking
    )


def _has_release(page: ProjectPage, package: LockedPackage) -> bool:
    """Return whether a page lists a locked version. The lock file may have no version at all."""
    version = parse_version(package.version)
    return version is None or version in map(parse_version, page.versions)


def _why_no_file(
    view: IndexView, package: LockedPackage, page: ProjectPage, task: InstallTask
) -> str:
    """Return why the page of a locked package has no file that an installer would choose."""
    python = task.target.shown_python
    if why := view.why_withheld(package.name):
        return f"no such file is offered for Python {python}; {why}"
    index = index_root(package.index)
    of_index = f"; the lock file names {index}" if index else ""
    if _has_release(page, package):
        reason = f"the index has no file that matches the lock file and suits Python {python}"
        return reason + of_index
    if view.is_offline:
        return "it is not stored"  # The stored page may be older than the release.
    remedy = advice_to_upgrade(task.project.path, package.name).text
    return f"the release is deleted, or was never on this index{of_index}; {remedy}"


def _page_of_lock(package: LockedPackage) -> ProjectPage | None:
    """Return a page made of the files in the lock file; None unless that has all their URLs."""
    if not all(file.url for file in package.files):
        return None
    files = (File(file.filename, file.url, {"sha256": file.sha256}) for file in package.files)
    return linked_project(package.name, files)


def _pages(
    view: IndexView, packages: Sequence[LockedPackage], task: InstallTask
) -> dict[LockedPackage, ProjectPage | UnavailableFact]:
    """Return the pages of those packages that are from an index or from --find-links."""
    pages: dict[LockedPackage, ProjectPage | UnavailableFact] = {}
    orders = {}
    for package in packages:
        if package.url:
            continue
        if linked := _linked_page(view, package, task):
            pages[package] = linked
        elif index := _index_not_followed(package, task):
            pages[package] = UnavailableFact("broken", f"dpip cannot follow its index {index}")
        else:
            orders[package] = order_for_locked(view.stored, task.needs, package.index)
            view.request_early(package.name, orders[package])
    for package, order in orders.items():
        pages[package] = _page_on_indexes(view, package, order, task)
    return pages


def _index_not_followed(package: LockedPackage, task: InstallTask) -> str | None:
    """Return a package's index if dpip cannot ask it, as when its host is a variable."""
    indexes = task.needs.indexes
    # A tool that seeks locked packages on all indexes may find this one on any that dpip cannot
    # ask, unless the lock file names the package's index.
    is_index_known = indexes.urls and package.index
    if indexes.is_for_locked and not is_index_known:
        return next(iter(indexes.not_followed), None)
    if package.index and not index_root(package.index):
        return hide_secrets(package.index)
    return None


def _page_on_indexes(
    view: IndexView, package: LockedPackage, order: IndexOrder, task: InstallTask
) -> ProjectPage | UnavailableFact:
    """Return the page of a package. Supplemental indexes are asked only if the others lack it."""
    pinned = [file.sha256 for file in package.files if file.sha256]
    page = view.page(package.name, package.version, order, pinned)
    page = _with_hashes(view, page, package, order, task)
    if not order.rule.supplemental:
        return page
    if isinstance(page, ProjectPage) and chosen_files(package, page, task):
        return page
    order = order.searching_all([package.name])
    page = view.page(package.name, package.version, order, pinned)
    return _with_hashes(view, page, package, order, task)


def _with_hashes(
    view: IndexView,
    page: ProjectPage | UnavailableFact,
    package: LockedPackage,
    order: IndexOrder,
    task: InstallTask,
) -> ProjectPage | UnavailableFact:
    """Return a page on which the files of a locked package can be compared with its hashes."""
    if not isinstance(page, ProjectPage):
        return page
    newest = platforms.with_version(task.target)
    request = locked_request(package, newest, task.needs.limits.formats)
    return view.with_locked_hashes(page, order, request)


def _linked_page(view: IndexView, package: LockedPackage, task: InstallTask) -> ProjectPage | None:
    """Return the files of a package, if its lock file has it from a page of --find-links."""
    for url in task.needs.indexes.link_pages:
        if index_root(url) == index_root(package.index):
            return linked_project(package.name, view.stored.urls.links_on(url) or ())
    return None
