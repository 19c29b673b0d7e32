"""pip's commands, and other tools, run through the node.

The arguments, the output and the exit code are pip's own. If no node can be started, pip runs with
the user's settings and a warning. But if the home has private packages, routes or other rules,
the command fails: only a node applies them, and pip would ask the public index for all names.
`--no-node` runs a command without the node in any case.
"""

from __future__ import annotations

import contextlib
import os
import sys
import time
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError, PortTaken, UsageError
from dpip.base.safe_path import with_safe_path
from dpip.cli import command_table
from dpip.home import Home

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence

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
_STOPPED = frozenset({129, 130, 143})
"""Exit codes after SIGHUP, SIGINT and SIGTERM: nobody waits for the reason of such a failure."""


class BypassesNode(UsageError):
    """A tool has a setting that bypasses the node, or one that dpip does not know."""


def run_raw(argv: Sequence[str]) -> int:
    """Run pip with these arguments; returns its exit code. Raises NoEnvironment, PipMissing."""
    from dpip.client.bytecode import run_pip
    from dpip.client.environment import run
    from dpip.client.target_environment import pip_command, pip_process

    words = [word for word in argv if word != NO_NODE]
    name = _command_name(argv)
    asks_help = argv[-1] in {"-h", "--help"} and not any(w.startswith("-") for w in argv[:-1])
    command = pip_command(name, words, os.environ, only_help=asks_help)
    if len(words) < len(argv) or not name or name in LOCAL or asks_help:
        return run(*pip_process(command, os.environ))
    return run_through_node(command, "pip runs with your own settings", run_pip)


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

    # pipenv asks through pip, but writes a lock file: the node looks for this mark.
    more = {"PIP_USER_AGENT_USER_DATA": "pipenv"} if Path(command[0]).stem == "pipenv" else {}
    is_pip = _is_pip(command) and Path(command[0]).stem != "uv"
    words, variables = without_cert_option(command) if is_pip else (command, {})
    report, reason = ProxyReport(), ""
    with environment_through_node(words, fallback, variables, report) as environ:
        began = time.time()
        words = words if environ else command
        code = (launch or run)(words, {**(environ or os.environ), **more})
    if code != 0 and code not in _STOPPED and environ:
        from dpip.client.failure import failure_reason

        reason = failure_reason(command, began)
    if not {"--locked", "--frozen"}.isdisjoint(command):
        report.followed.clear()  # uv has written no lock file
    sys.stderr.writelines(f"dpip: {line}\n" for line in report.lines(reason))
    if code == 0 and environ and {"install", "sync", "add"} & {*command}:
        mention_lan()
    return code


def mention_lan() -> None:
    """Mention the setting `lan` once, on a terminal, unless the user has chosen already."""
    from dpip import settings

    if not sys.stderr.isatty():
        return
    with contextlib.suppress(OSError, DpipError):
        loaded = settings.load()
        if not loaded.cluster and settings.origins(loaded.home)["lan"] == "default":
            Home(loaded.home).lan_hint.touch(0o600, exist_ok=False)
            sys.stderr.write(
                "dpip: to share downloads on your local network, run `dpip config set lan on`\n"
            )


def _check_bypasses(
    command: Sequence[str], environ: Mapping[str, str], settings: ToolSettings, loaded: Settings
) -> None:
    """Raise BypassesNode or warn if the tools of a command would not use the proxy of dpip."""
    from dpip.client.tool_settings import own_proxy

    _check_pip_options(command, environ, loaded)
    if scheme := settings.unsupported_proxy:
        raise BypassesNode(f"a {scheme}:// proxy bypasses the node", hint="use an http:// proxy")
    if found := own_proxy(command, Path.cwd(), environ):
        message = "{} bypasses the node, because {} sets a proxy".format(*found)
        _refuse_or_warn(loaded, message, "use the variable HTTPS_PROXY instead")


def _check_pip_options(
    command: Sequence[str], environ: Mapping[str, str], loaded: Settings
) -> None:
    """Raise BypassesNode if pip leaves the proxy or, in a home with rules, if it may."""
    from dpip.client.pip_bypasses import BYPASSES, first_unknown, unsafe_options
    from dpip.client.processes import package_tool

    options = unsafe_options(command, Path.cwd(), environ)
    if found := next((option for option in options if option.name in BYPASSES), None):
        message, hint = f"{found.shown} bypasses the node", BYPASSES[found.name]
        if package_tool(command) == "pip":
            raise BypassesNode(message, hint=hint)
        # The other tools of the command can still use the node.
        _refuse_or_warn(loaded, f"pip's {message}", hint)
    elif options and _has_rules(loaded) and (found := first_unknown(options, command, environ)):
        raise BypassesNode(
            f"dpip does not know pip's option {found.shown}, which may bypass your rules",
            hint="check its spelling, or upgrade dpip",
        )


def _refuse_or_warn(loaded: Settings, message: str, hint: str) -> None:
    if _has_rules(loaded):
        raise BypassesNode(message, hint=hint)
    sys.stderr.write(f"dpip: not cached: {message}; {hint}\n")


def _may_go_without_node(loaded: Settings, error: DpipError) -> bool:
    """Return whether tools give the same result without the node, which has failed."""
    from dpip.client import control

    if isinstance(error, PortTaken | control.SettingsDiffer):
        return False
    if isinstance(error, control.NodeInUse) and (loaded.index_url or loaded.offline):
        return False
    return not _has_rules(loaded)


def _is_pip(command: Sequence[str]) -> bool:
    return any(Path(word).stem in {"pip", "pip3"} for word in command[:3])


def _has_rules(loaded: Settings) -> bool:
    """Return whether tools must not bypass the node of a home."""
    from dpip.store.routing_table import has_rules

    return has_rules(loaded.home) or any(check(loaded) for check in command_table.rule_checks())


@contextlib.contextmanager
def environment_through_node(
    command: Sequence[str],
    fallback: str,
    variables: Mapping[str, str] | None = None,
    report: ProxyReport | None = None,
) -> Iterator[Mapping[str, str] | None]:
    """Yield the environment with more `variables`, in which tools use the node.

    The node is started if necessary. Without one, print a warning that ends with `fallback` and
    yield None; but raise the error if the home has private packages, routes or other rules.
    """
    from dpip import settings
    from dpip.base.http.urls import index_root
    from dpip.cli.additions import ToolRun
    from dpip.client import control
    from dpip.client.environment import as_activated, through_node, with_file_hosts
    from dpip.client.ipc.relay_protocol import plan_headers
    from dpip.client.node_link import NodeLink
    from dpip.client.processes import package_tool
    from dpip.client.project_indexes import extra_indexes, find_links
    from dpip.client.proxy import NodeAccess
    from dpip.client.tool_settings import has_own_certificates, tool_settings

    loaded = settings.load()
    own = as_activated(command[0], {**os.environ, **(variables or {})})
    try:
        connections = tool_settings(command, Path.cwd(), own)
        _check_bypasses(command, own, connections, loaded)
        running = control.ensure_running(loaded)
        for check in command_table.node_checks():
            check(loaded, running)
        link = NodeLink(loaded, running, partial(_may_go_without_node, loaded))
        url = link.node.url
        named = extra_indexes(command, Path.cwd(), own, ())
        found = control.indexes(loaded.home, url, plan_headers(index.url for index in named))
    except DpipError as error:
        if not _may_go_without_node(loaded, error):
            if not _has_rules(loaded):
                raise
            hint = f"{error.hint}; `{NO_NODE}` bypasses the node, and its rules"
            raise type(error)(error.message, hint=hint.removeprefix("; ")) from None
        state = "not cached" if isinstance(error, BypassesNode) else "no node"
        sys.stderr.write(f"dpip: {state} ({error.message}): {fallback}\n")
        yield None
        return
    if warning := control.outdated_warning(link.node):
        sys.stderr.write(f"dpip: warning: {warning}\n")
    is_install = tuple(command[1:3]) == ("-m", "pip") and not INSTALLS.isdisjoint(command)
    node = NodeAccess(url, link.token, time.time() if is_install else None, connect=link.connect)
    aliases = [url.replace("127.0.0.1", host) for host in ("localhost", *loaded.allowed_hosts)]
    known = [*found["urls"], *(f"{each}/simple/" for each in (url, *aliases))]
    has_own_tls = has_own_certificates(command, own)
    named = [index for index in named if index.url not in map(index_root, known)]
    is_guarded = found["has_rules"] and loaded.cache_extra_indexes
    extra = [
        index
        for index in named
        if is_guarded
        or (loaded.cache_extra_indexes and not (has_own_tls and index.url.startswith("https:")))
        # Only the node keeps private names from such an index.
        or (found["has_routes"] and index.for_all_names)
    ]
    direct = {index.url for index in named} - {index.url for index in extra}
    run = ToolRun(command, loaded, link, found["has_routes"], found["has_rules"], direct)
    with contextlib.ExitStack() as stack:
        for step in command_table.steps_around_tool():
            stack.enter_context(step(run))
        proxy = through_node(
            node,
            found["origins"],
            Home(loaded.home.absolute()).tools,
            own,
            settings=connections,
            report=report,
            has_routes=found["has_routes"],
            has_rules=found["has_rules"],
            is_package_tool=bool(package_tool(command)),
            extra=with_file_hosts(extra, found["file_origins"]),
            uncached=[*direct, *find_links(command, Path.cwd(), own)],
            exempt=direct if is_guarded or found["has_routes"] else None,
        )
        environ = stack.enter_context(proxy)
        tool = Path(command[0]).stem
        environ.update(_variables_for_locks(command, url, found["urls"][0], own) | environ)
        if tool == "pdm" and has_own_tls and not own.get("REQUESTS_CA_BUNDLE"):
            # With this variable, pdm forgets its client certificates. It also reads SSL_CERT_FILE.
            del environ["REQUESTS_CA_BUNDLE"]
        yield environ


def _variables_for_locks(
    command: Sequence[str], node_url: str, upstream: str, environ: Mapping[str, str]
) -> dict[str, str]:
    """Return variables that keep the node out of a lock file after `dpip setup`."""
    from dpip.client.environment import without_setup

    if Path(command[0]).stem in {"pipenv", "pip-compile"}:
        return without_setup(node_url, upstream, environ)
    is_lock = next((word for word in command if word in REMOTE), "") == "lock"
    # This way the files come from the node, too.
    return (
        {"PIP_INDEX_URL": upstream}
        if is_lock and without_setup(node_url, upstream, environ)
        else {}
    )
