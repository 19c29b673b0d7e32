"""pip's commands, and other tools, run through the node.

The arguments and the exit code are pip's own, also where a feature installs in pip's place
(`run_install` in `command_table.py`). If no node can be started, pip runs with
the user's settings and a warning. But if the home has private packages, routes or other rules,
the command fails: only a node applies them, and pip would ask the public index for all names.
`--no-node` runs a command without the node in any case.

`environment_through_node` prepares a run in four steps:

1. It looks for settings with which the tool would miss the proxy, such as `pip --proxy URL`.
2. It finds or starts the node, and asks it for which indexes it answers and whether it has rules.
3. It decides for each other index of the command whether that goes through the node as well.
4. It starts the proxy (`client/environment.py`), inside the steps that features add.

Most branches ask the same question: does the home have rules? If not, the node is only a cache, and
a tool that misses it is merely slower, so dpip warns. If it has, the tool might install what the
rules forbid, so dpip refuses.
"""

from __future__ import annotations

import contextlib
import os
import sys
import time
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from dpip import command_table
from dpip.base.errors import DpipError, PortTaken, UsageError
from dpip.base.safe_path import with_safe_path
from dpip.home import Home

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator, Mapping, Sequence

    from dpip.client.command_files import ToolCommand
    from dpip.client.locked_hashes import LockedHashes
    from dpip.client.named_files import NamedFiles
    from dpip.client.node_link import NodeLink
    from dpip.client.project_indexes import NamedIndex
    from dpip.client.proxy_report import ProxyReport
    from dpip.client.tool_settings import ToolSettings
    from dpip.settings import Settings

LOCAL = frozenset(
    {"cache", "check", "completion", "config", "debug", "freeze", "hash", "help", "inspect"}
    | {"show", "uninstall"}
)
"""Commands of pip that use no index: no node is started for them."""
REMOTE = frozenset({"download", "index", "install", "list", "lock", "search", "wheel"})
INSTALLS = frozenset({"download", "install"})
"""Commands of pip for which the index is asked for each page only once, also by their builds."""
NO_NODE = "--no-node"
"""The option that runs a command with the user's own settings."""
USE_PIP = "--use-pip"
"""The option with which pip does an install or a download that dpip could do by itself."""
_STOPPED = frozenset({129, 130, 143})
"""Exit codes after SIGHUP, SIGINT and SIGTERM: nobody waits for the reason of such a failure."""


class BypassesNode(UsageError):
    """A tool has a setting that bypasses the node, or one that dpip does not know."""


def run_raw(argv: Sequence[str]) -> int:
    """Run pip with these arguments; returns its exit code. Raises NoEnvironment, PipMissing."""
    from dpip.client.environment import run
    from dpip.client.target_environment import pip_command, pip_process

    arguments = [word for word in argv if word not in {NO_NODE, USE_PIP}]
    name = _command_name(argv)
    # After another option, the last word may be its value, as in `install six --log -h`.
    has_other_options = any(word.startswith("-") for word in argv[:-1])
    asks_help = argv[-1] in {"-h", "--help"} and not has_other_options
    command = pip_command(name, arguments, os.environ, only_help=asks_help)
    uses_no_index = not name or name in LOCAL or asks_help
    if NO_NODE in argv or uses_no_index:
        return run(*pip_process(command, os.environ))

    def launch(words: Sequence[str], environ: Mapping[str, str]) -> int:
        if name not in INSTALLS:
            return run(*pip_process(words, environ))
        return command_table.run_install(words, environ, use_pip=USE_PIP in argv)

    return run_through_node(command, "pip runs with your own settings", launch)


def is_command(argv: Sequence[str]) -> bool:
    """Return whether the environment's pip has the command of these arguments."""
    import subprocess

    from dpip.base.http.pip_config import PipMissing, environment_python

    name = _command_name(argv)
    if not name or name in LOCAL | REMOTE:
        return True
    try:
        # A newer pip may have more commands.
        command = with_safe_path(environment_python(), "-m", "pip", "help", "--", name)
    except PipMissing:
        return False
    return subprocess.run(command, capture_output=True, check=False).returncode == 0


def _command_name(argv: Sequence[str]) -> str:
    """Return pip's command, which may follow options, as in `--quiet install flask`."""
    if not argv[0].startswith("-"):
        return argv[0]
    return next((word for word in argv if word in LOCAL | REMOTE), "")


def run_through_node(
    command: Sequence[str],
    fallback: str,
    launch: Callable[[Sequence[str], Mapping[str, str]], int] | None = None,
) -> int:
    """Run a command in an environment that uses the node; returns its exit code.

    For `fallback` and errors see `environment_through_node`. If the command fails because of the
    node, a line with the reason is printed: pip says "no matching distribution" in any case.
    `launch` runs the command with its variables, in place of `environment.run`.
    """
    from dpip.client.environment import run
    from dpip.client.proxy_report import ProxyReport
    from dpip.client.tool_settings import without_cert_option

    program = Path(command[0]).stem
    # pipenv asks through pip, but writes a lock file, which must not get the node's own links. The
    # node looks for this mark in the User-Agent (`node/relay/host_links.py`).
    marks = {"PIP_USER_AGENT_USER_DATA": "pipenv"} if program == "pipenv" else {}
    arguments, variables = command, dict[str, str]()
    if _is_pip(command) and program != "uv":
        # With `--cert company.pem`, pip would trust only that file, and so not the proxy. As a
        # variable, the file can be replaced by one that has both. `uv pip` reads no PIP_CERT.
        arguments, variables = without_cert_option(command)
    report, start = ProxyReport(), launch or run
    with environment_through_node(arguments, fallback, variables, report) as environ:
        began = time.time()
        if environ:
            code = start(arguments, {**environ, **marks})
        else:
            # Without the node, the command runs as it was given, with any `--cert`.
            code = start(command, {**os.environ, **marks})
    reason = ""
    if code != 0 and code not in _STOPPED and environ:
        from dpip.client.failure import failure_reason

        reason = failure_reason(began)
    if "--locked" in command or "--frozen" in command:
        # The note about followed indexes is a warning about the lock file, and uv has written none.
        report.followed.clear()
        report.is_locked = code == 0
    elif _only_installs(command) or (code != 0 and _locks_only_on_success(command)):
        report.followed.clear()
    sys.stderr.writelines(f"dpip: {line}\n" for line in report.lines(reason))
    return code


def _check_bypasses(command: ToolCommand, settings: ToolSettings, loaded: Settings) -> None:
    """Raise BypassesNode or warn if the tools of a command would not use the proxy of dpip."""
    from dpip.client.tool_settings import own_proxy

    _check_pip_options(command, loaded)
    # The node connects in place of the tool, which it cannot do through a socks5:// proxy, say.
    if scheme := settings.unsupported_proxy:
        raise BypassesNode(f"a {scheme}:// proxy bypasses the node", hint="use an http:// proxy")
    # For example `https-proxy` in uv.toml, which uv prefers to the variables that dpip sets.
    if found := own_proxy(command):
        message = "{} bypasses the node, because {} sets a proxy".format(*found)
        _refuse_or_warn(loaded, message, "use the variable HTTPS_PROXY instead")


def _check_pip_options(command: ToolCommand, loaded: Settings) -> None:
    """Raise BypassesNode if pip leaves the proxy or, in a home with rules, if it may."""
    from dpip.client.pip_bypasses import BYPASSES, first_unknown, unsafe_options

    options = unsafe_options(command)
    if found := next((option for option in options if option.name in BYPASSES), None):
        message, hint = f"{found.shown} bypasses the node", BYPASSES[found.name]
        # Nothing of this command would use the node. In a home without rules, the caller catches
        # the error and runs pip as it is.
        if command.tool == "pip":
            raise BypassesNode(message, hint=hint)
        # The other tools of the command can still use the node.
        _refuse_or_warn(loaded, f"pip's {message}", hint)
        return
    # The remaining options are unknown to dpip, perhaps those of a newer pip. Without rules, the
    # worst that one can do is to miss the cache, which is no reason to refuse it.
    if not options or not _has_rules(loaded):
        return
    if unknown := first_unknown(options, command):
        raise BypassesNode(
            f"dpip does not know pip's option {unknown.shown}, which may bypass your rules",
            hint="check its spelling, or upgrade dpip",
        )


def _refuse_or_warn(loaded: Settings, message: str, hint: str) -> None:
    if _has_rules(loaded):
        raise BypassesNode(message, hint=hint)
    sys.stderr.write(f"dpip: not cached: {message}; {hint}\n")


def _may_go_without_node(loaded: Settings, error: DpipError) -> bool:
    """Return whether tools give the same result without the node, which has failed."""
    from dpip.client import control

    # PortTaken: `dpip setup` has told pip this port, so pip's own settings lead to the stranger who
    # has it now. SettingsDiffer: the user has asked for something like DPIP_OFFLINE=1, which the
    # tool alone would ignore.
    if isinstance(error, PortTaken | control.SettingsDiffer):
        return False
    # The tool knows nothing of these two settings, and would ask its own index.
    if isinstance(error, control.NodeInUse) and (loaded.index_url or loaded.offline):
        return False
    return not _has_rules(loaded)


def _is_pip(command: Sequence[str]) -> bool:
    """Return whether a command looks like `pip …`, `python -m pip …` or `uv pip …`."""
    return any(Path(word).stem in {"pip", "pip3"} for word in command[:3])


def _only_installs(command: Sequence[str]) -> bool:
    """Return whether a command is one of pip or `uv pip` that writes down no URLs of files."""
    from dpip.client.processes import package_tool

    is_pip = _is_pip(command) or package_tool(command) == "pip"
    has_report = any(word.startswith("--report") for word in command)
    return is_pip and not has_report and not {"install", "sync", "download"}.isdisjoint(command)


def _locks_only_on_success(command: Sequence[str]) -> bool:
    """Return whether a command is `uv add` or `uv lock`, which change nothing if they fail.

    `uv sync` and `uv run` are not among them: they may write the lock file, and fail afterwards.
    """
    is_uv = Path(command[0]).stem == "uv"
    return is_uv and "run" not in command and not {"add", "lock"}.isdisjoint(command)


def _has_rules(loaded: Settings) -> bool:
    """Return whether tools must not bypass the node of a home."""
    from dpip.store.routing_table import has_rules

    return has_rules(loaded.home) or any(check(loaded) for check in command_table.rule_checks())


@contextlib.contextmanager
def environment_through_node(
    words: Sequence[str],
    fallback: str,
    variables: Mapping[str, str],
    report: ProxyReport,
) -> Iterator[Mapping[str, str] | None]:
    """Yield the environment with more `variables`, in which tools use the node.

    The node is started if necessary. Without one, print a warning that ends with `fallback` and
    yield None; but raise the error if the home has private packages, routes or other rules.
    """
    from dpip import settings
    from dpip.cli.additions import ToolRun
    from dpip.client import control
    from dpip.client.command_files import ToolCommand
    from dpip.client.environment import as_activated, through_node, with_file_hosts
    from dpip.client.named_files import named_files
    from dpip.client.project_indexes import extra_indexes, find_links
    from dpip.client.proxy import NodeAccess, Proxy
    from dpip.client.tool_settings import has_own_certificates, tool_settings
    from dpip.ipc.relay_protocol import plan_headers

    loaded = settings.load(for_node=True)
    own = as_activated(words[0], {**os.environ, **variables})
    command = ToolCommand(words, Path.cwd(), own, Home(loaded.home.absolute()).lock_summaries)
    try:
        connections = tool_settings(command)
        _check_bypasses(command, connections, loaded)
        link = _link_to_node(loaded)
        url = link.node.url
        named = extra_indexes(command)
        plan = control.indexes(loaded.home, url, plan_headers(index.url for index in named))
    except DpipError as error:
        _go_without_node_or_raise(loaded, error, fallback)
        yield None
        return
    if warning := control.outdated_warning(link.node):
        sys.stderr.write(f"dpip: warning: {warning}\n")

    # Now that the node runs, its answer counts. `_has_rules` reads the home, for when none does.
    has_routes, has_rules = plan["has_routes"], plan["has_rules"]
    report.has_snapshots = plan["has_snapshots"]
    has_own_tls = has_own_certificates(command)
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
    needs_all_hosts = has_rules or (files.link_pages and not has_own_tls)
    takes_all_hosts = has_routes or (needs_all_hosts and loaded.cache_extra_indexes)
    # For one run of `pip install`, a page that was confirmed after its start is current, however
    # often its builds ask. Any other command may run for hours, or upload a release and install it.
    is_single_install = tuple(words[1:3]) == ("-m", "pip") and not INSTALLS.isdisjoint(words)
    origins = [*plan["origins"], *_hosts_of_files(files, loaded, direct, has_own_tls=has_own_tls)]
    access = NodeAccess(url, link.token, time.time() if is_single_install else None, link.connect)
    # `at_end` waits for the process of the proxy, which meanwhile ends beside the steps in `stack`.
    with contextlib.ExitStack() as at_end, contextlib.ExitStack() as stack:
        for step in command_table.steps_around_tool():
            stack.enter_context(step(ToolRun(command, loaded, link, has_rules, direct)))
        # This runs after the proxy has sent its report.
        stack.callback(_wait_until_stored, loaded, report)
        proxy = Proxy(
            access,
            origins,
            connections,
            with_file_hosts(relayed, plan["file_origins"]),
            report=report,
            has_rules=has_rules,
            exempt=direct if takes_all_hosts else None,
            # A wrong "no" costs the cache, and the rules. A wrong "yes" may fail another program.
            expects_tools=bool(command.tool) or has_rules,
            named_files=files,
            locked=_locked_hashes(command, loaded, [*links, *(each.url for each in extra)]),
        )
        stack.enter_context(proxy.listener)
        # With routes, tools may name the node itself: the proxy has the token for private packages.
        others = [*direct, *links, *([url] if has_routes else [])]
        tools = Home(loaded.home.absolute()).tools
        environ = stack.enter_context(through_node(proxy, tools, own, others, at_end))
        _add_variables(environ, command, url, plan["urls"][0])
        yield environ


def _wait_until_stored(loaded: Settings, report: ProxyReport) -> None:
    """Wait for the node to store what it has sent: a container may end with this command."""
    from dpip.client import control

    if report.archives:
        # A node that has ended, or is of an older version, has nothing left to store.
        with contextlib.suppress(DpipError):
            errors = control.admin(loaded.home).post("end_command", filenames=list(report.archives))
            report.not_stored.update(errors.values())


def _link_to_node(loaded: Settings) -> NodeLink:
    """Find or start the node, and let the features check it. Raises DpipError."""
    from dpip.client import control
    from dpip.client.node_link import NodeLink

    node = control.ensure_running(loaded)
    for check in command_table.node_checks(loaded):
        check(loaded, node)
    return NodeLink(loaded, node, partial(_may_go_without_node, loaded))


def _go_without_node_or_raise(loaded: Settings, error: DpipError, fallback: str) -> None:
    """Warn that the command runs without the node because of an error, or raise that error."""
    from dpip.client.control import needs_port

    if _may_go_without_node(loaded, error):
        state = "not cached" if isinstance(error, BypassesNode) else "no node"
        sys.stderr.write(f"dpip: {state} ({error.message}): {fallback}\n")
    elif _has_rules(loaded):
        # Otherwise a node that cannot start would leave the user no way to install anything.
        hint = f"{error.hint}; `{NO_NODE}` bypasses the node, and its rules"
        if needs_port(loaded.home):
            # The user's own settings lead to the node too.
            hint += ", after `dpip setup --undo`"
        raise type(error)(error.message, hint=hint.removeprefix("; ")) from None
    else:
        raise error


def _indexes_of_node(node_url: str, answered: Sequence[str], loaded: Settings) -> set[str | None]:
    """Return the indexes that are no extra ones: those that the node answers for, and its own."""
    from dpip.base.http.urls import index_root

    # A project may name the node by any of its names, as in `http://localhost:4747/simple/`.
    aliases = [node_url.replace("127.0.0.1", host) for host in ("localhost", *loaded.allowed_hosts)]
    own_indexes = [f"{url}/simple/" for url in (node_url, *aliases)]
    return set(map(index_root, (*answered, *own_indexes)))


def _is_relayed(
    index: NamedIndex, loaded: Settings, plan: Mapping[str, Any], *, has_own_tls: bool
) -> bool:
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
    from dpip.client.locked_hashes import LockedHashes, pins_of_command

    read = partial(pins_of_command, command)
    if not sources:
        return LockedHashes(read, are_public=True)
    from dpip.base.http.public_hosts import PublicHosts

    return LockedHashes(read, are_public=all(map(PublicHosts(loaded.public_hosts).lists, sources)))


def _hosts_of_files(
    files: NamedFiles, loaded: Settings, direct: Collection[str], *, has_own_tls: bool
) -> list[str]:
    """Return the hosts of the files that a command names, as far as the node answers for them."""
    from dpip.base.http.urls import origin

    if not loaded.cache_extra_indexes:
        return []
    # As in `_is_relayed`, the cache alone is not worth a failed install.
    usable = [url for url in files.origins if not (has_own_tls and url.startswith("https:"))]
    return [url for url in usable if origin(url) not in map(origin, direct)]


def _add_variables(environ: dict[str, str], command: ToolCommand, url: str, upstream: str) -> None:
    """Add what certain tools need to the variables of the proxy. `url` is that of the node."""
    from dpip.client.environment import without_setup
    from dpip.client.tool_settings import fewer_downloads, has_own_certificates

    # After `dpip setup`, the node must be kept out of lock files. Variables that are set already,
    # by the user or for the proxy, take precedence.
    own, name = command.environ, next((word for word in command.words if word in REMOTE), "")
    if command.program in {"pipenv", "pip-compile"}:
        environ |= without_setup(url, upstream, own) | environ
    elif name == "lock" and without_setup(url, upstream, own):
        # `pip lock` writes down the links of its index. Asked at upstream's URL, behind the proxy,
        # it gets upstream's links, and the files still come from the node.
        environ.setdefault("PIP_INDEX_URL", upstream)
    environ |= fewer_downloads(command)
    is_pdm = command.program == "pdm"
    if is_pdm and has_own_certificates(command) and not own.get("REQUESTS_CA_BUNDLE"):
        # With this variable, pdm forgets its client certificates. It also reads SSL_CERT_FILE.
        del environ["REQUESTS_CA_BUNDLE"]
