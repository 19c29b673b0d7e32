"""Start the node and the proxy for a package tool, and provide the variables that lead to them.

`environment_through_node` prepares a run in four steps:

1. It looks for settings with which the tool would miss the proxy (`without_node.py`).
2. It finds or starts the node, and asks it for which indexes it answers and whether it has rules.
3. It decides for each other index of the command whether that goes through the node as well.
4. It starts the proxy (`environment.py`), inside the steps that features add (`tool_additions.py`).
"""

from __future__ import annotations

import contextlib
import os
import sys
import time
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from dpip import settings
from dpip.base.errors import DpipError
from dpip.base.http.pip_config import settings_on
from dpip.base.http.public_hosts import PublicHosts
from dpip.base.http.urls import index_root, origin
from dpip.client import control
from dpip.client.command.command_files import ToolCommand
from dpip.client.command.locked_hashes import LockedHashes, pins_of_command
from dpip.client.command.named_files import NamedFiles, named_files
from dpip.client.command.pip_commands import INSTALLS, REMOTE
from dpip.client.command.project_indexes import extra_indexes, find_links
from dpip.client.command.tool_settings import has_own_certificates, tool_settings
from dpip.client.git.named import git_sources
from dpip.client.node_link import NodeLink
from dpip.client.proxy.environment import as_activated, through_node, with_file_hosts, without_setup
from dpip.client.proxy.proxy import NodeAccess, Proxy
from dpip.client.run.failure import command_to_prefetch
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
from dpip.tools.pip import is_run_as_module
from dpip.tools.pip_cache import cache_folders
from dpip.tools.uv import fewer_downloads

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping, Sequence

    from dpip.client.proxy.report import ProxyReport
    from dpip.ipc.answers import ProxyPlan
    from dpip.settings import Settings
    from dpip.tools import NamedIndex


@contextlib.contextmanager
def environment_through_node(
    argv: Sequence[str],
    fallback: str,
    variables: Mapping[str, str],
    report: ProxyReport,
    additions: ToolAdditions,
) -> Iterator[Mapping[str, str] | None]:
    """Yield the environment variables with which the command `argv` uses the node.

    They include `variables`. After the block, `report` has what the proxy has seen.

    The node is started if necessary. Without one, print a warning that ends with `fallback` and
    yield None; but raise the error if the home has private packages, routes or other rules.
    """
    loaded = settings.load(for_node=True)
    own = as_activated(argv[0], {**os.environ, **variables})
    command = ToolCommand(argv, Path.cwd(), own, Home(loaded.home.absolute()).lock_summaries)
    try:
        connections = tool_settings(command)
        check_bypasses(command, connections, loaded, additions)
        link = _link_to_node(loaded, additions)
        url = link.node.url
        named = extra_indexes(command)
        plan = control.proxy_plan(loaded.home, url, plan_headers(index.url for index in named))
    except DpipError as error:
        go_without_node_or_raise(loaded, additions, error, fallback)
        yield None
        return
    if warning := control.outdated_warning(link.node):
        sys.stderr.write(f"dpip: warning: {warning}\n")

    # Now that the node runs, its answer about rules counts, and the home need not be read.
    has_routes, has_rules = plan["has_routes"], plan["has_rules"]
    report.has_snapshots = plan["has_snapshots"]
    if report.has_snapshots and command.tool.uses_proxy_indexes and command.uses_project:
        # Plain `uv sync` may have written it, and the node has no way to make uv print a warning.
        report.has_made_up_urls = FOLLOWED_FILES in command.uv_lock().text
    has_own_tls = has_own_certificates(command)
    has_additions, indirect = _prefetched_for(command.project, loaded, link)
    known = _indexes_of_node(url, plan["urls"], loaded)
    extra = [index for index in named if index.url not in known]
    relayed = [
        index for index in extra if _is_relayed(index, loaded, plan, has_own_tls=has_own_tls)
    ]
    direct = {index.url for index in extra} - {index.url for index in relayed}
    files, links = named_files(command), find_links(command)
    files.add_link_pages(links)
    # A command can also use an index that dpip has not found, such as one that a script names. For
    # the rules to apply there too, the proxy takes all hosts but those that are known to be direct.
    # So it does with a page of links, which alone says where its files are.
    # And so it does for a command whose files are being kept, or may have been.
    is_kept = report.is_recording or has_additions
    needs_all_hosts = has_rules or ((files.link_pages or is_kept) and not has_own_tls)
    takes_all_hosts = has_routes or (needs_all_hosts and loaded.cache_extra_indexes)
    # For one run of `pip install`, a page that was confirmed after its start is current, however
    # often its builds ask. Any other command may run for hours, or upload a release and install it.
    started = time.time() if is_run_as_module(argv) and not INSTALLS.isdisjoint(argv) else None
    origins = [*plan["origins"], *_hosts_of_files(files, loaded, direct, has_own_tls=has_own_tls)]
    run = ToolRun(command, loaded, link, has_rules=has_rules, direct_indexes=direct, variables={})
    # `at_end` waits for the process of the proxy, which meanwhile ends beside the steps in `stack`.
    with contextlib.ExitStack() as at_end, contextlib.ExitStack() as stack:
        for step in additions.steps_around_tool():
            stack.enter_context(step(run))
        # This runs after the proxy has sent its report.
        stack.callback(_wait_until_stored, loaded, report, time.time())
        stack.callback(_store_what_pip_had, command, loaded, report)
        proxy = Proxy(
            NodeAccess(url=url, token=link.token, started=started, connect=link.connect),
            origins,
            connections,
            with_file_hosts(relayed, plan["file_origins"]),
            report=report,
            has_rules=has_rules,
            exempt=direct if takes_all_hosts else None,
            # A wrong "no" costs the cache, and the rules. A wrong "yes" may fail another program.
            expects_tools=command.tool.is_known or has_rules,
            may_run_long=command.runs_other_programs,
            named_files=files,
            locked=_locked_hashes(command, loaded, [*links, *(each.url for each in extra)]),
        )
        # The additions of a snapshot may have such archives too.
        proxy.expects_any_url = loaded.cache_extra_indexes and (
            is_kept or (report.has_snapshots and bool(command_to_prefetch(command)))
        )
        stack.enter_context(proxy.listener)
        # With routes, tools may name the node itself: the proxy has the token for private packages.
        others = [*direct, *links, *([url] if has_routes else [])]
        tools = Home(loaded.home.absolute()).tools
        environ = stack.enter_context(through_node(proxy, tools, own, others, at_end))
        _add_variables(environ, command, url, plan["urls"][0])
        if (sources := git_sources(command)) or indirect or report.is_recording:
            from dpip.client.git.redirects import Redirects  # noqa: PLC0415 - rarely needed

            redirects = Redirects(loaded.home, link, own, report)
            environ |= stack.enter_context(redirects.variables(sources, indirect))
        yield environ | run.variables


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


def _is_relayed(index: NamedIndex, loaded: Settings, plan: ProxyPlan, *, has_own_tls: bool) -> bool:
    """Return whether the tool reaches an extra index through the node, rather than directly."""
    if plan["has_routes"] and index.for_all_names:
        # As with `--extra-index-url`, the tool would ask it for private names too, and a stranger
        # may own them there. Only the node prevents that, so this holds whatever the settings are.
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


def _locked_hashes(command: ToolCommand, loaded: Settings, sources: Sequence[str]) -> LockedHashes:
    """Return the hashes that a command allows. `sources` are its extra indexes and link pages."""
    read = partial(pins_of_command, command)
    if not sources:
        return LockedHashes(read, are_public=True)
    return LockedHashes(read, are_public=all(map(PublicHosts(loaded.public_hosts).lists, sources)))


def _hosts_of_files(
    files: NamedFiles, loaded: Settings, direct: Collection[str], *, has_own_tls: bool
) -> list[str]:
    """Return the hosts of the files that a command names, as far as the node answers for them."""
    if not loaded.cache_extra_indexes:
        return []
    # As in `_is_relayed`, the cache alone is not worth a failed install.
    usable = [url for url in files.origins if not (has_own_tls and url.startswith("https:"))]
    return [url for url in usable if origin(url) not in map(origin, direct)]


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
    environ |= fewer_downloads(command)
    is_own_bundle = bool(own.get("REQUESTS_CA_BUNDLE"))
    loses_certificates = command.tool.loses_certificates_with_ca_bundle and not is_own_bundle
    if loses_certificates and has_own_certificates(command):
        del environ["REQUESTS_CA_BUNDLE"]
