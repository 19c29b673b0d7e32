"""Decide whether a package tool may run without the node.

`dpip install` and `dpip run` send a tool's requests through a local proxy to the node
(`tool_environment.py`). That can fail for two reasons: the tool has a setting that leads around
dpip's proxy, such as `pip --proxy URL`, or no node can be started.

Either way, the question is whether the home has rules, such as private packages, blocks or routes
to other indexes, or the setting `index_url` or `offline`. If it has none, the node is only a cache.
A tool that misses the cache is merely slower, so dpip warns. Otherwise the tool might install what
the rules forbid, or a stranger's package from PyPI in place of the company's, so dpip refuses. The
option `--no-node` runs a command without the node in any case. The rules belong to dpip's features,
so this module asks for them through `ToolAdditions`.

Root never uses the node of another user's home (`cli/as_root.py`). So `sudo -E dpip install` may go
on only if root can get the same packages without that home: see `why_root_needs_home`.
"""

from __future__ import annotations

import contextlib
import json
import os
import sys
from typing import TYPE_CHECKING

from dpip.base import debug_log
from dpip.base.errors import DpipError, HomeOfAnotherUser, PortTaken, UsageError
from dpip.base.http.own_urls import OwnUrls
from dpip.base.pip.indexes import is_public_index, pip_index
from dpip.base.system import users
from dpip.client.command.pip_bypasses import BYPASSES, first_real_pip_option, unsafe_options
from dpip.client.command.tool_settings import (
    ToolSettings,
    own_proxy,
    unknown_settings,
)
from dpip.client.node import control, on_demand
from dpip.client.node.options import index_url_and_offline
from dpip.home import Home
from dpip.settings import saved
from dpip.store.state.rules_in_force import RulesInForce, mark_for_shells
from dpip.tools.pip import PIP

if TYPE_CHECKING:
    from pathlib import Path

    from dpip.client.command.command_files import ToolCommand
    from dpip.client.run.tool_additions import ToolAdditions
    from dpip.settings import Settings

NO_NODE = "--no-node"
"""The option that runs a command with the user's own settings."""


class BypassesNode(UsageError):
    """A tool has a setting that bypasses the node, or one that dpip does not know."""


def check_bypasses(
    command: ToolCommand, tool_settings: ToolSettings, settings: Settings, additions: ToolAdditions
) -> None:
    """Raise BypassesNode or warn if the tools of a command would not use the proxy of dpip."""
    _check_pip_options(command, settings, additions)
    # The node connects in place of the tool, which it cannot do through a socks5:// proxy, say.
    if scheme := tool_settings.unsupported_proxy:
        raise BypassesNode(f"a {scheme}:// proxy bypasses the node", hint="use an http:// proxy")
    # For example `https-proxy` in uv.toml, which uv prefers to the variables that dpip sets.
    if tool_and_source := own_proxy(command):
        tool, source = tool_and_source
        message = f"{tool} bypasses the node, because {source} sets a proxy"
        _refuse_or_warn(settings, additions, message, "use the variable HTTPS_PROXY instead")
    # A configuration file that dpip cannot parse may set a proxy too. Without rules, it is left to
    # the tool to accept or refuse that file. The files are checked before the rules, because they
    # have been parsed already, and reading the rules is slow.
    problem = unknown_settings(command)
    if problem and _needs_node(settings, additions):
        raise BypassesNode(
            f"dpip cannot tell whether the command would bypass your rules or settings, because"
            f" {problem}",
            hint="correct that file",
        )


def _check_pip_options(command: ToolCommand, settings: Settings, additions: ToolAdditions) -> None:
    """Raise BypassesNode, or warn, if an option of pip bypasses dpip's proxy.

    In a home with rules, also raise it for an option that dpip does not know.
    """
    options = unsafe_options(command)
    if bypass := next((option for option in options if option.name in BYPASSES), None):
        message, hint = f"{bypass.shown} bypasses the node", BYPASSES[bypass.name]
        # The command itself takes pip's options, so no part of it would use the node. In a home
        # without rules, the caller catches the error and runs pip as it is.
        if command.tool is PIP:
            raise BypassesNode(message, hint=hint)
        # pip is only one of the tools that the command may start. The others can use the node.
        _refuse_or_warn(settings, additions, f"pip's {message}", hint)
        return
    # The remaining options are unknown to dpip, perhaps those of a newer pip. Without rules, the
    # worst that such an option can do is to miss the cache, which is no reason to refuse it.
    if not options or not _needs_node(settings, additions):
        return
    if unknown := first_real_pip_option(options, command):
        raise BypassesNode(
            f"dpip does not know pip's option {unknown.shown}, which may bypass your rules or"
            " settings",
            hint="check its spelling, or upgrade dpip",
        )


def _refuse_or_warn(settings: Settings, additions: ToolAdditions, message: str, hint: str) -> None:
    if _needs_node(settings, additions):
        raise BypassesNode(message, hint=hint)
    sys.stderr.write(f"dpip: not cached: {message}; {hint}\n")


def go_without_node_or_raise(
    settings: Settings, additions: ToolAdditions, error: DpipError, fallback_message: str
) -> None:
    """Warn that the command runs without the node because of an error, or raise that error.

    `fallback_message` ends the warning, and tells the user what happens instead.
    """
    if may_go_without_node(settings, additions, error):
        debug_log.debug("going on without the node: %s", error, error=error)
        label = "not cached" if isinstance(error, BypassesNode) else "no node"
        sys.stderr.write(f"dpip: {label} ({error.message}): {fallback_message}\n")
        if isinstance(error, control.StartFailed):
            sys.stderr.write(f"dpip: hint: {error.hint}\n")
    elif isinstance(error, on_demand.SettingsDiffer):
        raise error  # The node works, so the user needs no way around it.
    elif ignored_settings := _describe_ignored_settings(settings, additions):
        # Name the option in the hint. Without it, a node that cannot start would leave the user no
        # way to install anything.
        hint = f"`{NO_NODE}` bypasses the node, and so ignores {ignored_settings}"
        if control.has_fixed_port(settings.home):
            # After `dpip setup`, the tool's own settings lead to the node too.
            hint = f"after `dpip setup --undo`, {hint}"
        if error.hint:
            hint = f"{error.hint}; {hint}"
        raise type(error)(error.message, hint=hint) from None
    else:
        raise error


def may_go_without_node(settings: Settings, additions: ToolAdditions, error: DpipError) -> bool:
    """Return whether it is safe to run without the node, after `error` has made it unusable."""
    # PortTaken: `dpip setup` has written the node's port into pip.conf, and another program now
    # listens there. SettingsDiffer: the user has asked for a setting, such as DPIP_OFFLINE=1, that
    # the tool would ignore without the node.
    if isinstance(error, PortTaken | on_demand.SettingsDiffer):
        return False
    # A home of another user fails every command, and a warning would lack the hint that fixes it.
    if isinstance(error, HomeOfAnotherUser):
        return False
    # After `dpip setup`, the user's own settings lead to the very node that has not started.
    if isinstance(error, control.StartFailed) and control.has_fixed_port(settings.home):
        return False
    return not _needs_node(settings, additions)


def refuse_unchecked_result(rules: RulesInForce) -> None:
    """Raise DpipError if a home has got its first block during a command that has no node."""
    if RulesInForce.WITHHELD_RELEASES in rules:
        raise DpipError(
            "a release was blocked while the command was running, and no node could check it",
            hint="run the command again",
        )


def why_root_needs_home(home: Path, owner: int, additions: ToolAdditions) -> str:
    """Return why root cannot get the same packages without another user's home; "" if it can."""

    def read_as_json() -> str:
        # Root's own variables apply to its command in any case, so only saved settings count.
        settings = saved(home)
        has_rules = additions.rules_in_force(settings).forbids_bypass
        ignored_settings, index_url = _ignored_settings_and_index_url(settings, has_rules=has_rules)
        if settings.team:
            ignored_settings = "its team"
        node_url = settings.url if home.exists() else ""
        return json.dumps([ignored_settings, index_url, control.has_fixed_port(home), node_url])

    try:
        # Read in a child process that runs as the owner, because even reading a database creates
        # files beside it, and those must not belong to root.
        answer = users.call_as(owner, read_as_json)
    except ChildProcessError as error:
        return f"root cannot tell whether it has rules: {error}"
    ignored_settings, index_url, is_set_up, node_url = json.loads(answer)
    if ignored_settings:
        return f"root would ignore {ignored_settings}"
    if index_url and not is_public_index(index_url):
        return "root would ignore its index"
    # Without `dpip setup`, the user may have written the node's URL into pip.conf by hand.
    if is_set_up or OwnUrls(node_url).is_node(pip_index("", os.environ) or ""):
        return "that user's tools are set up for its node, from which root does not install"
    return ""


def _needs_node(settings: Settings, additions: ToolAdditions) -> bool:
    return bool(_describe_ignored_settings(settings, additions))


def _describe_ignored_settings(settings: Settings, additions: ToolAdditions) -> str:
    """Return what a tool would not obey without the node, such as "its rules"; "" if nothing."""
    has_rules = additions.rules_in_force(settings).forbids_bypass
    ignored_settings, index_url = _ignored_settings_and_index_url(settings, has_rules=has_rules)
    # `dpip setup` always sets `index_url`. If it names PyPI, the node replaces nothing.
    if index_url and not is_public_index(index_url):
        return "its setting index_url"
    return ignored_settings


def _ignored_settings_and_index_url(settings: Settings, *, has_rules: bool) -> tuple[str, str]:
    """Return what a tool would ignore without the node, and the home's setting `index_url`.

    The first value is a phrase for messages, such as "its rules", or "" if nothing is lost. It is
    never about `index_url`: to judge that takes pip, which root's child process may be unable to
    run as another user. The URL is "" whenever there is a phrase.
    """
    if has_rules:
        return "its rules", ""
    try:
        index_url, is_offline = index_url_and_offline(settings)
    except DpipError:
        return "the settings that it was started with", ""
    if is_offline:
        return "its setting offline", ""
    return "", index_url


def update_no_rules_mark(home: Path, additions: ToolAdditions) -> None:
    """Record for new shells whether uv may bypass the node once dpip has been uninstalled.

    After `dpip setup`, uv fails without the node. The *mark* is a file in the home which says that
    no rule depends on the node. If dpip is gone and the mark exists, the script that each new shell
    runs (`setup/shell_check.py`) lets uv use its index directly.
    """
    # `RulesInForce.NONE` creates the mark, and None removes it. Remove it if the home cannot be
    # read, since it may have rules, and if `dpip setup` has not been run.
    rules = None
    with contextlib.suppress(DpipError):
        if control.has_fixed_port(home) and not _needs_node(saved(home), additions):
            rules = RulesInForce.NONE
    mark_for_shells(Home(home), rules, may_create=True)
