"""Start the node and the proxy for a package tool, and provide the variables that lead to them.

`open_node_session` prepares a run in four steps:

1. It looks for settings with which the tool would miss the proxy (`without_node.py`).
2. It finds or starts the node, and asks it for which indexes it answers and whether it has rules.
3. It decides for each other index of the command whether that goes through the node as well.
4. It enters the steps that features add (`tool_additions.py`).

The proxy (`environment.py`) starts inside these steps, and only when a program needs it.
"""

from __future__ import annotations

import contextlib
import os
import sys
import time
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from dpip import settings
from dpip.base.errors import DpipError
from dpip.base.http.pip_config import settings_on
from dpip.base.http.public_hosts import PublicHosts
from dpip.base.http.urls import index_root, origin_of
from dpip.client import control
from dpip.client.command.command_files import ToolCommand
from dpip.client.command.locked_hashes import LockedHashes, pins_of_command
from dpip.client.command.named_files import NamedFiles, named_files
from dpip.client.command.pip_commands import INSTALLS, REMOTE
from dpip.client.command.project_indexes import extra_indexes, find_links
from dpip.client.command.tool_settings import ToolSettings, has_own_certificates, tool_settings
from dpip.client.git.named import git_sources
from dpip.client.node_link import NodeLink
from dpip.client.proxy.environment import (
    ProxyOptions,
    as_activated,
    check_certificates,
    running_proxy,
    with_file_hosts,
    without_setup,
)
from dpip.client.proxy.routing import NodeAccess, Routing
from dpip.client.run.failure import command_to_prefetch
from dpip.client.run.node_session import NodeSession
from dpip.client.run.tool_additions import ToolAdditions, ToolRun
from dpip.client.run.without_node import (
    check_bypasses,
    go_without_node_or_raise,
    may_go_without_node,
)
from dpip.home import Home
from dpip.ipc.admin import END_COMMAND, PREFETCHED, STORE_FROM_PIP_CACHE, Admin
from dpip.ipc.relay_protocol import FOLLOWED_FILES, own_index_urls, plan_headers
from dpip.simple.names import project_from_filename
from dpip.tools.pip import REFRESH_ALL, is_cache_off, is_run_as_module
from dpip.tools.pip_cache import cache_folders
from dpip.tools.uv import fewer_downloads

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping, Sequence

    from dpip.client.proxy.report import ProxyReport
    from dpip.ipc.answers import ProxyPlan
    from dpip.settings import Settings
    from dpip.tools import NamedIndex


class _NodeFacts(NamedTuple):
    """The running node, and what it says about a command."""

    link: NodeLink
    plan: ProxyPlan
    """For which indexes it answers, and whether it has rules, routes and snapshots."""
    extra_indexes: list[NamedIndex]
    """The command's indexes for which it does not answer anyway."""
    has_recordings: bool
    """Whether `dpip prefetch` has recorded a command or a build for the project."""
    indirect_repositories: list[str]


class _RoutingChoices(NamedTuple):
    """Which of a command's requests go through the node."""

    relayed_indexes: list[NamedIndex]
    direct_indexes: set[str]
    origins: list[str]
    """The hosts of the node's own indexes, and of the command's `files`."""
    files: NamedFiles
    find_links: list[str]
    takes_all_hosts: bool
    """Whether all other hosts go through it too, except those of the `direct_indexes`."""
    expects_any_url: bool


@contextlib.contextmanager
def open_node_session(
    argv: Sequence[str],
    fallback: str,
    variables: Mapping[str, str],
    report: ProxyReport,
    additions: ToolAdditions,
) -> Iterator[NodeSession | None]:
    """Yield how the command `argv` uses the node.

    Its environment includes `variables`. After the block, `report` has what the node has answered.

    The node is started if necessary. Without one, print a warning that ends with `fallback` and
    yield None; but raise the error if the home has rules or settings that only the node applies.
    """
    loaded = settings.load(for_node=True)
    user_environ = as_activated(argv[0], {**os.environ, **variables})
    command = ToolCommand(
        argv, Path.cwd(), user_environ, Home(loaded.home.absolute()).lock_summaries
    )
    try:
        connections = tool_settings(command)
        check_bypasses(command, connections, loaded, additions)
        node = _ask_node(command, loaded, additions)
    except DpipError as error:
        go_without_node_or_raise(loaded, additions, error, fallback)
        yield None
        return
    # pip would fail for them, so the fast path must not succeed, although it needs no proxy.
    check_certificates(user_environ)
    _note_snapshots(command, node, report)
    choices = _choose_routing(command, loaded, node, is_recording=report.is_recording)
    run = ToolRun(
        command,
        loaded,
        node.link,
        # Now that the node runs, its answer about rules counts, and the home need not be read.
        has_rules=node.plan["has_rules"],
        direct_indexes=choices.direct_indexes,
        variables={},
        report=report,
    )
    access = _node_access(argv, node)
    # `at_end` waits for the process of the proxy, which meanwhile ends beside the steps in `stack`.
    with contextlib.ExitStack() as at_end, contextlib.ExitStack() as stack:
        for step in additions.steps_around_tool():
            stack.enter_context(step(run))
        # This runs after the proxy has sent its report.
        stack.callback(_wait_until_stored, loaded, report, time.time())
        stack.callback(_store_what_pip_had, command, loaded, report)
        routing = _make_routing(
            run, node, choices, access=access, connections=connections, report=report
        )
        other_urls = [*choices.direct_indexes, *choices.find_links]
        if node.plan["has_routes"]:
            # Tools may then name the node itself: the proxy has the token for private packages.
            other_urls.append(access.url)
        proxy_options = ProxyOptions(
            other_urls=other_urls,
            # A wrong "no" costs the cache, and the rules. A wrong "yes" may fail another program.
            expects_tools=command.tool.is_known or run.has_rules,
            may_run_long=command.runs_other_programs,
        )
        tools = Home(loaded.home.absolute()).tools

        def start_proxy(may_fork: bool) -> Mapping[str, str]:
            running = running_proxy(
                routing, tools, user_environ, proxy_options, at_end, may_fork=may_fork
            )
            environ = stack.enter_context(running)
            _add_variables(environ, command, access.url, node.plan["urls"][0])
            environ |= stack.enter_context(_git_variables(command, loaded, node, report))
            return environ | run.variables

        yield NodeSession({**user_environ, **run.variables}, routing, start_proxy)


# Asking the node


def _ask_node(command: ToolCommand, loaded: Settings, additions: ToolAdditions) -> _NodeFacts:
    """Find or start the node, and ask it about a command. Raises DpipError."""
    link = _link_to_node(loaded, additions)
    named = extra_indexes(command)
    plan = control.proxy_plan(
        loaded.home, link.node.url, plan_headers(index.url for index in named)
    )
    if warning := control.outdated_warning(link.node):
        sys.stderr.write(f"dpip: warning: {warning}\n")
    known = _indexes_of_node(link.node.url, plan["urls"], loaded)
    extra = [index for index in named if index.url not in known]
    has_recordings, repositories = _prefetched_for(command.project, loaded, link)
    return _NodeFacts(link, plan, extra, has_recordings, repositories)


def _note_snapshots(command: ToolCommand, node: _NodeFacts, report: ProxyReport) -> None:
    """Note whether the node uses snapshots, and whether uv.lock has URLs that only those have."""
    report.has_snapshots = node.plan["has_snapshots"]
    if report.has_snapshots and command.tool.uses_proxy_indexes and command.uses_project:
        # Plain `uv sync` may have written it, and the node has no way to make uv print a warning.
        report.has_made_up_urls = FOLLOWED_FILES in command.uv_lock().text


def _prefetched_for(folder: Path, loaded: Settings, link: NodeLink) -> tuple[bool, list[str]]:
    """Return whether a project has additions, and its indirect git dependencies.

    `node/for_commands/prefetched.py` explains the answer.
    """
    # A node of an older version has no such query.
    with contextlib.suppress(DpipError):
        answer = Admin(loaded.home, link.node).get(PREFETCHED, folder=os.path.realpath(folder))
        return answer["has_additions"], answer["indirect_repositories"]
    return False, []


def _link_to_node(loaded: Settings, additions: ToolAdditions) -> NodeLink:
    """Find or start the node, and let the features check it. Raises DpipError."""
    node = control.ensure_running(loaded)
    for check in additions.node_checks(loaded):
        check(loaded, node)
    return NodeLink(loaded, node, partial(may_go_without_node, loaded, additions))


def _indexes_of_node(node_url: str, answered: Sequence[str], loaded: Settings) -> set[str | None]:
    """Return the URLs of the node's own index, and of the indexes that it always answers for."""
    # A project may name the node by any of its names, as in `http://localhost:4747/simple/`.
    aliases = [node_url.replace("127.0.0.1", host) for host in ("localhost", *loaded.allowed_hosts)]
    own_indexes = [index for url in (node_url, *aliases) for index in own_index_urls(url)]
    return set(map(index_root, (*answered, *own_indexes)))


# Deciding what goes through the node


def _choose_routing(
    command: ToolCommand, loaded: Settings, node: _NodeFacts, *, is_recording: bool
) -> _RoutingChoices:
    plan = node.plan
    # Offline, the node connects to nobody, and a tool must not do so either.
    has_own_tls = has_own_certificates(command) and not plan.get("is_offline")
    relayed = [
        index
        for index in node.extra_indexes
        if _is_relayed(index, loaded, plan, has_own_tls=has_own_tls)
    ]
    direct = {index.url for index in node.extra_indexes} - {index.url for index in relayed}
    files, links = named_files(command), find_links(command)
    files.add_link_pages(links)
    file_hosts = _hosts_of_files(files, loaded, direct, has_own_tls=has_own_tls)
    is_recorded = is_recording or node.has_recordings
    return _RoutingChoices(
        relayed_indexes=relayed,
        direct_indexes=direct,
        origins=[*plan["origins"], *file_hosts],
        files=files,
        find_links=links,
        takes_all_hosts=_takes_all_hosts(
            loaded, node, files, is_recorded=is_recorded, has_own_tls=has_own_tls
        ),
        expects_any_url=_expects_any_url(command, loaded, node, is_recorded=is_recorded),
    )


def _takes_all_hosts(
    loaded: Settings, node: _NodeFacts, files: NamedFiles, *, is_recorded: bool, has_own_tls: bool
) -> bool:
    """Return whether the proxy also takes hosts that dpip has not found, such as a script's index.

    `is_recorded`: the files of the command are being recorded, or may have been. The first four
    cases have the same reasons as in `_is_relayed`.
    """
    if node.plan["has_routes"]:
        return True
    if not loaded.cache_extra_indexes:
        return False
    if node.plan["has_rules"]:
        return True
    if has_own_tls:
        return False
    # Only a page of links itself says where its files are.
    return is_recorded or bool(files.link_pages)


def _expects_any_url(
    command: ToolCommand, loaded: Settings, node: _NodeFacts, *, is_recorded: bool
) -> bool:
    """Return whether the node is asked for archives whose URLs the command does not name."""
    if not loaded.cache_extra_indexes:
        return False
    if is_recorded:
        return True
    # The additions of a snapshot may have such archives too.
    return bool(node.plan["has_snapshots"] and command_to_prefetch(command))


def _is_relayed(index: NamedIndex, loaded: Settings, plan: ProxyPlan, *, has_own_tls: bool) -> bool:
    """Return whether the tool reaches an extra index through the node, rather than directly."""
    if plan["has_routes"] and index.for_all_names:
        # As with `--extra-index-url`, the tool would ask it for private names too, and a stranger
        # may own them there. Only the node prevents that, so this holds whatever the settings are.
        return True
    if plan.get("is_offline"):
        # The node connects to nobody, and a tool must not do so either.
        return True
    if not loaded.cache_extra_indexes:
        return False
    if plan["has_rules"]:
        # The rules must apply to this index too, even if the node then fails to connect to it.
        return True
    # The node cannot connect in place of a tool with certificates of its own, such as those in
    # poetry's auth.toml. The cache alone is not worth a failed install.
    needs_tools_certificates = has_own_tls and index.url.startswith("https:")
    return not needs_tools_certificates


def _hosts_of_files(
    files: NamedFiles, loaded: Settings, direct: Collection[str], *, has_own_tls: bool
) -> list[str]:
    """Return the hosts of the files that a command names, as far as the node answers for them."""
    if not loaded.cache_extra_indexes:
        return []
    # As in `_is_relayed`, the cache alone is not worth a failed install.
    usable = [url for url in files.origins if not (has_own_tls and url.startswith("https:"))]
    return [url for url in usable if origin_of(url) not in map(origin_of, direct)]


# Starting the proxy


def _node_access(argv: Sequence[str], node: _NodeFacts) -> NodeAccess:
    started = None
    # For one run of `pip install`, a page that was confirmed after its start is current, however
    # often its builds ask. Any other command may run for hours, or upload a release and install it.
    if is_run_as_module(argv) and not INSTALLS.isdisjoint(argv):
        started = time.time()
    link, plan = node.link, node.plan
    return NodeAccess(
        url=link.node.url,
        token=link.token,
        started=started,
        connect=link.connect,
        # A node of an older version does not send these three.
        is_offline=plan.get("is_offline", False),
        replaced_origins=frozenset(map(origin_of, plan.get("replaced_origins", ()))),
        sources_digest=plan.get("sources_digest", ""),
    )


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
        exempt=choices.direct_indexes if choices.takes_all_hosts else None,
        expects_any_url=choices.expects_any_url,
        named_files=choices.files,
        locked=_locked_hashes(run, node, choices.find_links),
    )


def _locked_hashes(run: ToolRun, node: _NodeFacts, find_links: Sequence[str]) -> LockedHashes:
    """Return the hashes that a command allows."""
    extra_indexes = [index.url for index in node.extra_indexes]
    read = partial(pins_of_command, run.command, [*node.plan["urls"], *extra_indexes])
    sources = [*find_links, *extra_indexes]
    if not sources:
        return LockedHashes(read, are_public=True)
    public_hosts = PublicHosts(run.settings.public_hosts)
    return LockedHashes(read, are_public=all(map(public_hosts.lists, sources)))


def _git_variables(
    command: ToolCommand, loaded: Settings, node: _NodeFacts, report: ProxyReport
) -> contextlib.AbstractContextManager[Mapping[str, str]]:
    """Return a context with the variables that lead git to the node's copies of repositories."""
    sources = git_sources(command)
    if not (sources or node.indirect_repositories or report.is_recording):
        return contextlib.nullcontext({})
    from dpip.client.git.redirects import Redirects  # noqa: PLC0415 - rarely needed

    redirects = Redirects(loaded.home, node.link, command.environ, report)
    return redirects.variables(sources, node.indirect_repositories)


def _add_variables(environ: dict[str, str], command: ToolCommand, url: str, upstream: str) -> None:
    """Add what certain tools need to the variables of the proxy. `url` is that of the node."""
    # After `dpip setup`, the node must be kept out of lock files. Variables that are set already,
    # by the user or for the proxy, take precedence.
    own, name = command.environ, next((arg for arg in command.argv if arg in REMOTE), "")
    if command.tool.copies_pip_settings:
        environ |= without_setup(url, upstream, own) | environ
    elif name == "lock" and without_setup(url, upstream, own):
        # `pip lock` writes down the links of its index. Asked at upstream's URL, behind the proxy,
        # it gets upstream's links, and the files still come from the node.
        # https://github.com/pypa/pip/blob/main/src/pip/_internal/utils/pylock.py
        environ.setdefault("PIP_INDEX_URL", upstream)
    if _turns_pip_cache_off(command):
        # Without dpip, such a pip reads each page from the index. It does not say so in requests.
        environ |= REFRESH_ALL
    environ |= fewer_downloads(command)
    is_own_bundle = bool(own.get("REQUESTS_CA_BUNDLE"))
    loses_certificates = command.tool.loses_certificates_with_ca_bundle and not is_own_bundle
    if loses_certificates and has_own_certificates(command):
        del environ["REQUESTS_CA_BUNDLE"]


def _turns_pip_cache_off(command: ToolCommand) -> bool:
    """Return whether a command's arguments, variables or pip.conf turn pip's cache off."""
    # An argument may be a whole command line too, as for `sh -c`.
    words = " ".join(command.argv).split()
    in_file = settings_on(["no-cache-dir"], command.environ).get("no-cache-dir")
    has_setting = bool(command.environ.get("PIP_NO_CACHE_DIR") or in_file)
    return is_cache_off(words, ["no-cache-dir"] if has_setting else [])


# After the command


def _wait_until_stored(loaded: Settings, report: ProxyReport, began: float) -> None:
    """Wait for the node to store what it has sent: a container may end with this command."""
    # A node that has ended, or is of an older version, has nothing left to store.
    with contextlib.suppress(DpipError):
        report.not_stored.update(control.admin(loaded.home).post(END_COMMAND, since=began))


def _store_what_pip_had(command: ToolCommand, loaded: Settings, report: ProxyReport) -> None:
    """Let the node store the files from pip's own cache (`node/for_commands/pip_cache.py`)."""
    projects = report.read_by_pip.difference(map(project_from_filename, report.archives))
    # pip looks for a new version of itself after each command. A recorded one has an empty cache.
    if projects - {"pip"} and not report.is_recording:
        with contextlib.suppress(DpipError):
            configured = settings_on(["cache-dir"], command.environ).get("cache-dir")
            if caches := [*map(str, cache_folders(command, configured))]:
                admin = control.admin(loaded.home)
                admin.post(STORE_FROM_PIP_CACHE, projects=sorted(projects), caches=caches)
