"""Prepares the run of a package tool, such as pip or uv, so that it downloads through the node.

The tool keeps its own index URLs, and is given a local HTTP proxy that sends the requests for those
indexes to the node. `tool_run.py` calls `open_node_session`, which prepares a run in four steps:

1. It looks for settings with which the tool would bypass the proxy (`without_node.py`).
2. It finds or starts the node, and asks it which indexes it answers for and whether it has rules.
3. It decides whether each *extra index*, which is any other index of the command, is *relayed*
   (the node fetches from it for the tool, and caches the result) or *direct* (the tool connects).
4. It enters the context managers that features add (`tool_additions.py`).

The proxy (`proxy/environment.py`) starts inside those contexts, and only when a program needs it.

Three things bear on the decision in step 3:

- *Rules* are the user's restrictions on packages, such as blocked releases. *Routes* are the rules
  that tie a project name to one source. Only the node enforces them, so they favour relaying.
- A tool may have TLS certificates of its own, which the node lacks. That favours a direct index.
- `dpip prefetch` *records* what a command downloads, and a *snapshot* carries packages to a machine
  without a network. Later runs have to ask the node for those files, whatever their host is.
"""

from __future__ import annotations

import contextlib
import os
import sys
import time
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from dpip.base import debug_log
from dpip.base.errors import DpipError
from dpip.base.http.public_hosts import PublicHosts
from dpip.base.http.urls import index_root, origin_of
from dpip.base.pip.config import settings_on
from dpip.base.pip.indexes import is_public_index
from dpip.base.system.claims import FileClaim
from dpip.client.command.command_files import ToolCommand
from dpip.client.command.locked_hashes import LockedHashes, allowed_hashes
from dpip.client.command.named_files import NamedFiles, named_files
from dpip.client.command.pip_commands import INSTALLS
from dpip.client.command.project_indexes import extra_indexes, find_links
from dpip.client.command.tool_settings import ToolSettings, has_own_certificates, tool_settings
from dpip.client.git.named import git_sources
from dpip.client.node import control, on_demand, queries
from dpip.client.node.link import NodeLink
from dpip.client.node.outdated import outdated_warning
from dpip.client.node.own_urls import own_urls
from dpip.client.proxy.environment import (
    ProxyOptions,
    check_certificates,
    running_proxy,
    variables_replacing_pip_config,
    with_file_hosts,
    with_own_pip_conf,
)
from dpip.client.proxy.routing import NodeAccess, Routing
from dpip.client.run import temporary_home
from dpip.client.run.failure import command_to_prefetch
from dpip.client.run.node_session import NodeSession, NodeUse
from dpip.client.run.tool_additions import ToolAdditions, ToolRun
from dpip.client.run.without_node import (
    check_bypasses,
    go_without_node_or_raise,
    may_go_without_node,
    refuse_unchecked_result,
)
from dpip.home import Home
from dpip.ipc.admin import END_COMMAND, PREFETCHED, STORE_FROM_PIP_CACHE
from dpip.ipc.relay_protocol import FOLLOWED_FILES, plan_headers
from dpip.settings import load as load_settings
from dpip.simple.names import project_from_filename
from dpip.tools import lock_files_of, package_tool
from dpip.tools.calls import possible_options
from dpip.tools.pdm import PDM
from dpip.tools.pip import PIP, REFRESH_ALL
from dpip.tools.pip_cache import cache_folders
from dpip.tools.uv import UV, fewer_downloads

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator, Mapping, Sequence

    from dpip.client.proxy.report import ProxyReport
    from dpip.ipc.answers import ProxyPlan
    from dpip.projects.model import NamedIndex
    from dpip.settings import Settings


class _NodeFacts(NamedTuple):
    """The running node, and what it says about a command."""

    link: NodeLink
    plan: ProxyPlan
    """Which indexes the node answers for, and whether it has rules, routes and snapshots."""
    extra_indexes: list[NamedIndex]
    """The command's indexes, except those that the node always answers for."""
    tools_may_know_url: bool
    """Whether a tool's settings may have the node's own URL, from `dpip setup` or from the user."""
    has_recordings: bool
    """Whether `dpip prefetch` has recorded a command or a build for the project."""
    indirect_repositories: list[str]
    """Prefetched git dependencies that the project's files do not list, such as transitive ones.

    Each is given by the project name under which the node stores it.
    """


class _RoutingChoices(NamedTuple):
    """Which of a command's requests go through the node."""

    relayed_indexes: list[NamedIndex]
    direct_indexes: set[str]
    origins: list[str]
    """The origins of the node's own indexes, and of the command's `files`."""
    files: NamedFiles
    """The files that the command names by their URL."""
    find_links: list[str]
    intercepts_all_hosts: bool
    """Whether all other hosts go through the node too, except those of the `direct_indexes`."""
    expects_any_url: bool
    """Whether the node is also asked for archives whose URLs the command does not name."""


@contextlib.contextmanager
def open_node_session(
    argv: Sequence[str],
    fallback_message: str,
    variables: Mapping[str, str],
    report: ProxyReport,
    additions: ToolAdditions,
    *,
    node_use: NodeUse = NodeUse.IF_POSSIBLE,
    meanwhile: Callable[[Sequence[str], Mapping[str, str]], None] | None = None,
) -> Iterator[NodeSession | None]:
    """Yield the `NodeSession` with which the command `argv` uses the node.

    `variables` are added to the command's environment. When the `with` block has ended, `report`
    holds what the user should be told about the node's answers.

    The node is started if necessary. If it cannot be used, print a warning that ends with the text
    `fallback_message`, and yield None. But if the user has rules or settings that only the node
    applies, raise the error instead.

    If `node_use` lets dpip skip the node, the session has no `routing`. `meanwhile` is called with
    `argv` and the command's variables while a node starts.
    """
    settings = load_settings(for_node=True)
    # A pip reads the pip.conf of its own environment, even if that environment is not active.
    user_environ = with_own_pip_conf(argv[0], {**os.environ, **variables})
    home = Home(settings.home.absolute())
    command = ToolCommand(argv, Path.cwd(), user_environ, home.lock_summaries)
    try:
        connection_settings = tool_settings(command)
        check_bypasses(command, connection_settings, settings, additions)
        skips_node = (
            node_use is NodeUse.IF_WORTH_IT
            and temporary_home.is_temporary()
            and not temporary_home.is_worth_a_node(command, settings)
        )
        while_node_starts = partial(meanwhile, argv, user_environ) if meanwhile else None
        node = None if skips_node else _ask_node(command, settings, additions, while_node_starts)
    except DpipError as error:
        if node_use is NodeUse.REQUIRED:
            raise
        go_without_node_or_raise(settings, additions, error, fallback_message)
        yield None
        refuse_unchecked_result(additions.rules_in_force(settings))
        return
    # pip fails if a configured CA bundle is missing. dpip's own installer must then fail too,
    # although it never starts the proxy, which would notice that.
    check_certificates(user_environ)
    if node is None:
        debug_log.debug("starting no node, because its data directory would be deleted")
        yield NodeSession(user_environ, connection_settings)
        return
    with _session_with_node(
        command, settings, node, report, additions, connections=connection_settings
    ) as session:
        yield session


@contextlib.contextmanager
def _session_with_node(
    command: ToolCommand,
    settings: Settings,
    node: _NodeFacts,
    report: ProxyReport,
    additions: ToolAdditions,
    *,
    connections: ToolSettings,
) -> Iterator[NodeSession]:
    """Yield the session of a command whose node runs. These are steps 3 and 4."""
    _note_snapshots(command, node, report)
    choices = _choose_routing(command, settings, node, is_recording=report.is_recording)
    run = ToolRun(
        command,
        settings,
        node.link,
        # The node has said whether there are rules, so they need not be read from disk.
        has_rules=node.plan["has_rules"],
        direct_indexes=choices.direct_indexes,
        variables={},
        report=report,
    )
    access = _node_access(command, node, settings)
    # The proxy's process takes a moment to end. `at_end` waits for it last, so that the cleanup in
    # `stack` runs in the meantime.
    with contextlib.ExitStack() as at_end, contextlib.ExitStack() as stack:
        at_end.callback(node.link.close)
        wait_notices = at_end.enter_context(node.link.announcing_waits())
        for step in additions.steps_around_tool():
            stack.enter_context(step(run))
        # Callbacks run in reverse order, so these two run after the proxy has sent its report.
        stack.callback(_wait_until_stored, settings, report, time.time())
        stack.callback(_store_files_from_pip_cache, command, settings, report)
        routing = _make_routing(
            run, node, choices, access=access, connections=connections, report=report
        )
        options = _proxy_options(run, node, choices, access)
        certificate_folder = Home(settings.home.absolute()).tools

        def start_proxy(may_fork: bool) -> Mapping[str, str]:
            proxy = running_proxy(
                routing, certificate_folder, command.environ, options, at_end, may_fork=may_fork
            )
            # `wait_notices` has a thread, and the proxy is not forked while a second thread runs.
            wait_notices.stop(wait=True)
            environ = stack.enter_context(proxy)
            wait_notices.start()
            # The plan's URL has no password, and `dpip setup` has taken the password out of pip's
            # settings. So the setting `index_url` comes first.
            upstream_url = settings.index_url or node.plan["urls"][0]
            _add_tool_variables(environ, command, access.url, upstream_url)
            environ |= stack.enter_context(_git_variables(command, settings, node, report))
            return environ | run.variables

        environ = {**command.environ, **run.variables}
        yield NodeSession(environ, connections, routing, start_proxy)


# Asking the node


def _ask_node(
    command: ToolCommand,
    settings: Settings,
    additions: ToolAdditions,
    meanwhile: Callable[[], None] | None,
) -> _NodeFacts:
    """Find or start the node, and ask it about a command. Raises DpipError."""
    link = _link_to_node(settings, additions, meanwhile)
    indexes = extra_indexes(command)
    with link.announcing_waits() as wait_notices:
        headers = plan_headers(index.url for index in indexes)
        plan = link.ask(lambda node: queries.proxy_plan(settings.home, node.url, headers))
        # The thread of `wait_notices` has to end, or the proxy cannot be forked later.
        wait_notices.stop(wait=True)
    if warning := outdated_warning(link.node):
        sys.stderr.write(f"dpip: warning: {warning}\n")
    is_node = own_urls(settings).is_node
    served = {index_root(url) for url in plan["urls"]}
    extra = [index for index in indexes if not (index.url in served or is_node(index.url))]
    is_set_up = control.has_fixed_port(settings.home)
    tools_may_know_url = is_set_up or any(is_node(index.url) for index in indexes)
    has_recordings, repositories = _ask_what_was_prefetched(command.project, link)
    return _NodeFacts(link, plan, extra, tools_may_know_url, has_recordings, repositories)


def _note_snapshots(command: ToolCommand, node: _NodeFacts, report: ProxyReport) -> None:
    """Note whether the node uses snapshots, and whether uv.lock has URLs that the node made up.

    The node does not know the real URL of a file from a snapshot, so it lists the file under the
    path `FOLLOWED_FILES`. A lock file with such a URL does not work on other machines.
    """
    report.has_snapshots = node.plan["has_snapshots"]
    if report.has_snapshots and command.tool is UV and command.uses_project:
        # `uv sync` may have written the lock file outside of dpip, where the node could not warn.
        report.has_made_up_urls = FOLLOWED_FILES in command.uv_lock().text


def _ask_what_was_prefetched(folder: Path, link: NodeLink) -> tuple[bool, list[str]]:
    """Return whether `dpip prefetch` has recorded a project, and its indirect git dependencies."""
    answer = link.admin.get(PREFETCHED, folder=os.path.realpath(folder))
    return answer["has_additions"], answer["indirect_repositories"]


def _link_to_node(
    settings: Settings, additions: ToolAdditions, meanwhile: Callable[[], None] | None
) -> NodeLink:
    """Find or start the node, and let the features check it. Raises DpipError."""
    if temporary_home.is_temporary():
        node = temporary_home.start_node(settings)
    else:
        node = on_demand.ensure_running(settings, meanwhile)
    link = NodeLink(settings, node, partial(may_go_without_node, settings, additions))
    for check in additions.node_checks(settings):
        check(settings, link)
    return link


# Deciding what goes through the node


def _choose_routing(
    command: ToolCommand, settings: Settings, node: _NodeFacts, *, is_recording: bool
) -> _RoutingChoices:
    """Decide which of a command's indexes and files the tool reaches through the node."""
    plan = node.plan
    # The tool's own certificates are a reason to let it connect directly. But not in offline mode:
    # the node then asks no index, and a tool must not do so either.
    tool_has_certificates = has_own_certificates(command) and not plan["is_offline"]
    relayed = [
        index
        for index in node.extra_indexes
        if _is_relayed(index, settings, plan, tool_has_certificates=tool_has_certificates)
    ]
    direct = {index.url for index in node.extra_indexes} - {index.url for index in relayed}
    files = named_files(command)
    links = find_links(command)
    files.add_link_pages(links)
    file_hosts = _hosts_of_files(
        files, settings, direct, tool_has_certificates=tool_has_certificates
    )
    is_recorded = is_recording or node.has_recordings
    return _RoutingChoices(
        relayed_indexes=relayed,
        direct_indexes=direct,
        origins=[*plan["origins"], *file_hosts],
        files=files,
        find_links=links,
        intercepts_all_hosts=_intercepts_all_hosts(
            settings,
            node,
            files,
            is_recorded=is_recorded,
            tool_has_certificates=tool_has_certificates,
        ),
        expects_any_url=_expects_any_url(command, settings, node, is_recorded=is_recorded),
    )


def _intercepts_all_hosts(
    settings: Settings,
    node: _NodeFacts,
    files: NamedFiles,
    *,
    is_recorded: bool,
    tool_has_certificates: bool,
) -> bool:
    """Return whether the node also answers for hosts that dpip has not found in the command.

    A script may name such a host as its index. `is_recorded` means that `dpip prefetch` is
    recording the command, or may have done so. Routes, offline mode, rules and certificates count
    for the same reasons as in `_is_relayed`.
    """
    if node.plan["has_routes"] or node.plan["is_offline"]:
        return True
    if not settings.cache_extra_indexes:
        return False
    if node.plan["has_rules"]:
        return True
    if tool_has_certificates:
        return False
    # Recorded files may be on any host. So may the files that a `--find-links` page links to.
    return is_recorded or bool(files.link_pages)


def _expects_any_url(
    command: ToolCommand, settings: Settings, node: _NodeFacts, *, is_recorded: bool
) -> bool:
    """Return whether to treat an archive URL that no page has listed as a direct requirement."""
    if not settings.cache_extra_indexes:
        return False
    if is_recorded:
        return True
    # If this command can only be prefetched by recording it, a snapshot may have that recording.
    return bool(node.plan["has_snapshots"] and command_to_prefetch(command))


def _is_relayed(
    index: NamedIndex, settings: Settings, plan: ProxyPlan, *, tool_has_certificates: bool
) -> bool:
    """Return whether the tool reaches an extra index through the node, rather than directly."""
    if plan["has_routes"] and index.for_all_names:
        # The tool would look up private projects on this index too, which allows dependency
        # confusion. Only the node prevents that, so the index is relayed regardless of settings.
        return True
    if plan["is_offline"]:
        # The node asks no index, and a tool must not do so either.
        return True
    if not settings.cache_extra_indexes:
        return False
    if plan["has_rules"]:
        # The rules must apply to this index too, even if the node then fails to connect to it.
        return True
    # The node cannot connect in place of a tool with certificates of its own, such as those in
    # poetry's auth.toml. The cache alone is not worth a failed install.
    needs_tools_certificates = tool_has_certificates and index.url.startswith("https:")
    return not needs_tools_certificates


def _hosts_of_files(
    files: NamedFiles,
    settings: Settings,
    direct_indexes: Collection[str],
    *,
    tool_has_certificates: bool,
) -> list[str]:
    """Return the origins of the files that a command names, if the node is to answer for them."""
    if not settings.cache_extra_indexes:
        return []
    # As in `_is_relayed`, the cache alone is not worth a failed install.
    usable = [
        url for url in files.origins if not (tool_has_certificates and url.startswith("https:"))
    ]
    direct_origins = {origin_of(url) for url in direct_indexes}
    return [url for url in usable if origin_of(url) not in direct_origins]


# Starting the proxy


def _node_access(command: ToolCommand, node: _NodeFacts, settings: Settings) -> NodeAccess:
    """Return what the proxy and dpip's own installer need for their requests to the node."""
    # With `started`, a page that the index has confirmed since that time counts as current, however
    # often the command's builds ask for it. That suits only `pip install` and `pip download`: any
    # other command may run for hours, or upload a release and then install it.
    started = None
    if command.tool is PIP and command.call.subcommand in INSTALLS:
        started = time.time()
    link, plan = node.link, node.plan
    is_offline = plan["is_offline"]
    public_index = None
    if node.tools_may_know_url or is_offline:
        public_index = _public_index_among(plan["urls"])
    return NodeAccess(
        url=link.node.url,
        token=link.token,
        started=started,
        command_id=str(os.getpid()),
        connect=link.connect,
        is_offline=is_offline,
        replaced_origins=frozenset(map(origin_of, plan["replaced_origins"])),
        sources_digest=plan["sources_digest"],
        writes_pylock=_writes_pylock(command),
        host_names=settings.allowed_hosts,
        public_index=public_index,
    )


def _proxy_options(
    run: ToolRun, node: _NodeFacts, choices: _RoutingChoices, access: NodeAccess
) -> ProxyOptions:
    """Return how the proxy treats the requests and programs that the routing does not cover."""
    other_urls = [*choices.direct_indexes, *choices.find_links]
    if node.tools_may_know_url or node.plan["has_routes"] or run.report.is_recording:
        # Tools may get the node's own URL from their settings, or as a link. Those requests
        # must pass the proxy too, which notes what they fetch, and adds the token.
        other_urls.append(access.url)
    return ProxyOptions(
        other_urls=other_urls,
        # The proxy cannot identify every client, and either guess has a cost. A package tool that
        # is not treated as one bypasses the cache, the rules and offline mode. Any other program
        # that is treated as one might fail.
        expects_tools=run.command.tool.is_known or run.has_rules or access.is_offline,
        may_run_long=run.command.runs_other_programs,
    )


def _writes_pylock(command: ToolCommand) -> bool:
    """Return whether a command is `pip lock`, or `uv pip compile` with a format that has URLs."""
    if command.call.subcommand == "pip compile":
        return lock_files_of(command) is None
    return any(call.subcommand == "lock" for call in command.calls_of(PIP))


def _public_index_among(urls: Sequence[str]) -> str | None:
    """Return the URL of PyPI's pages, if it is one of `urls`."""
    return next((index_root(url) for url in urls if is_public_index(url)), None)


def _make_routing(
    run: ToolRun,
    node: _NodeFacts,
    choices: _RoutingChoices,
    *,
    access: NodeAccess,
    connections: ToolSettings,
    report: ProxyReport,
) -> Routing:
    return Routing(
        access,
        choices.origins,
        connections,
        with_file_hosts(choices.relayed_indexes, node.plan["file_origins"]),
        report=report,
        has_rules=run.has_rules,
        exempt_urls=choices.direct_indexes if choices.intercepts_all_hosts else None,
        expects_any_url=choices.expects_any_url,
        named_files=choices.files,
        locked=_locked_hashes(run, node, choices.find_links),
    )


def _locked_hashes(run: ToolRun, node: _NodeFacts, find_links: Sequence[str]) -> LockedHashes:
    """Return the hashes that the command's lock files and `--hash` options allow."""
    extra_indexes = [index.url for index in node.extra_indexes]
    read_hashes = partial(allowed_hashes, run.command, [*node.plan["urls"], *extra_indexes])
    # The node may ask its peers for a hash only if the file cannot be from a private source.
    sources = [*find_links, *extra_indexes]
    if not sources:
        return LockedHashes(read_hashes, are_public=True)
    public_hosts = PublicHosts(run.settings.public_hosts)
    return LockedHashes(read_hashes, are_public=all(map(public_hosts.lists, sources)))


@contextlib.contextmanager
def _git_variables(
    command: ToolCommand, settings: Settings, node: _NodeFacts, report: ProxyReport
) -> Iterator[Mapping[str, str]]:
    """Yield the environment variables that point git at the node's copies of repositories."""
    sources = git_sources(command)
    if not (sources or node.indirect_repositories or report.is_recording):
        yield {}
        return
    from dpip.client.git.redirects import Redirects  # noqa: PLC0415 - rarely needed

    home = Home(settings.home)
    redirects = Redirects(settings.home, node.link, command.environ, report)
    with FileClaim(home.claims) as claim:
        claim.add([home.repositories.name])
        with redirects.variables(sources, node.indirect_repositories) as variables:
            yield variables


def _add_tool_variables(
    environ: dict[str, str], command: ToolCommand, node_url: str, upstream_url: str
) -> None:
    """Adjust `environ`, which already names the proxy, to the needs of particular tools.

    `upstream_url` is the index from which the node gets its packages.
    """
    user_environ = command.environ
    # `dpip setup` writes the node's URL into pip.conf, and that URL must stay out of lock files.
    # There are no replacements unless pip.conf has that URL. Variables that are set already, by the
    # user or for the proxy, take precedence.
    find_replacements = partial(
        variables_replacing_pip_config, node_url, upstream_url, user_environ, command.argv[0]
    )
    if _copies_pip_settings(command):
        for name, value in find_replacements().items():
            environ.setdefault(name, value)
    elif _may_run_pip_lock(command) and find_replacements():
        # `pip lock` records the file URLs that its index lists. Point it at upstream, so that it
        # records upstream's URLs. The proxy still serves the files from the node.
        # https://github.com/pypa/pip/blob/main/src/pip/_internal/utils/pylock.py
        environ.setdefault("PIP_INDEX_URL", upstream_url)
    if _turns_pip_cache_off(command):
        # With its cache off, pip expects fresh pages, but sends no Cache-Control header for that.
        # Make it send one, or the node would answer from its own cache.
        environ |= REFRESH_ALL
    # Through the proxy, `uv sync` would open too many connections at once.
    environ |= fewer_downloads(command)
    # REQUESTS_CA_BUNDLE makes pdm forget its client certificates. So if it has some, the variable
    # is removed again, unless the user had set it.
    has_user_bundle = bool(user_environ.get("REQUESTS_CA_BUNDLE"))
    loses_certificates = command.tool is PDM and not has_user_bundle
    if loses_certificates and has_own_certificates(command):
        del environ["REQUESTS_CA_BUNDLE"]


def _copies_pip_settings(command: ToolCommand) -> bool:
    """Return whether a command may write the index from pip's settings into a project's files."""
    tool = command.tool
    if not tool.copies_pip_settings:
        return False
    # `pipenv run` copies the index only when it creates a Pipfile. If there is one already, only
    # the program that it starts matters. Unless that copies pip's settings too, it must still read
    # pip's configuration files, such as the pip.conf of the project's environment.
    if command.call.subcommand in {"run", "shell"} and command.project_text(tool.project_file):
        return any(package_tool(call.argv).copies_pip_settings for call in command.calls[1:])
    return True


def _may_run_pip_lock(command: ToolCommand) -> bool:
    """Return whether a command runs `pip lock`, or may do so, as `make lock` may."""
    if any(call.subcommand == "lock" for call in command.calls_of(PIP)):
        return True
    return any("lock" in call.argv for call in command.calls if not call.is_certain)


def _turns_pip_cache_off(command: ToolCommand) -> bool:
    """Return whether a command's arguments, variables or pip.conf turn pip's cache off."""
    # The value does not matter: pip turns its cache off even for `no-cache-dir = no`.
    if settings_on(["no-cache-dir"], command.environ).get("no-cache-dir"):
        return True
    options = possible_options(command.argv, PIP.programs)
    return any(option.name == "no-cache-dir" for option in options)


# After the command


def _wait_until_stored(settings: Settings, report: ProxyReport, began: float) -> None:
    """Wait until the node has stored the downloads, since a container may stop right afterwards."""
    # A node that has ended has nothing left to store.
    with contextlib.suppress(DpipError):
        report.storage_errors.update(queries.admin(settings.home).post(END_COMMAND, since=began))


def _store_files_from_pip_cache(
    command: ToolCommand, settings: Settings, report: ProxyReport
) -> None:
    """Let the node store the files from pip's own cache (`node/for_commands/pip_cache.py`)."""
    # If pip has read a project's page but downloaded no file, it may have had the file cached.
    downloaded = map(project_from_filename, report.archives)
    projects = report.projects_read_by_pip.difference(downloaded)
    # pip reads its own page after each command, to look for a new version of itself.
    if not projects - {"pip"}:
        return
    if report.is_recording:
        return  # A command that is being recorded runs with an empty cache.
    with contextlib.suppress(DpipError):
        cache_dir = settings_on(["cache-dir"], command.environ).get("cache-dir")
        caches = [str(folder) for folder in cache_folders(command, cache_dir)]
        if caches:
            admin = queries.admin(settings.home)
            admin.post(STORE_FROM_PIP_CACHE, projects=sorted(projects), caches=caches)
