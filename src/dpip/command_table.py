"""The table of commands, and of what features add to the commands of the core.

This is the only module of the command line that names features, as `compose.py` is for the node.
Only `__main__.py` imports it, and passes it to `cli/main.py`. The commands know it by the protocol
`CommandTable` (`cli/additions.py`), so a new function here needs a line there.

Every command line imports it, `dpip --version` too. So it imports nothing at the top, not even
`typing`: a command is the name of its module, and each list is in a function that imports its items
when a command asks for them.
"""

from __future__ import annotations

import os

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence
    from contextlib import AbstractContextManager
    from pathlib import Path
    from types import ModuleType

    from dpip.cache.configured import ConfiguredIndex
    from dpip.cache.protocols import PageFetcher
    from dpip.cli.additions import DoctorReport, StatusReport, TeamPinCommands
    from dpip.cli.output import Field
    from dpip.client.node.link import NodeLink
    from dpip.client.run.node_session import NodeSession
    from dpip.client.run.tool_additions import ToolRun
    from dpip.features.prefetch.stored.index import SnapshotFiles
    from dpip.ipc.admin import Admin
    from dpip.ipc.answers import Health
    from dpip.ipfs import CID
    from dpip.ipfs.disk import Archives
    from dpip.node.admin.settings import Launch
    from dpip.node.lifecycle import Node
    from dpip.settings import Settings
    from dpip.store.catalog.catalog import Catalog
    from dpip.store.checks.scan import Report
    from dpip.store.databases import Databases
    from dpip.store.state.rules_in_force import RulesInForce
    from dpip.tools.uv_bytecode import CompileRequest

COMMANDS: dict[str, tuple[str, str]] = {
    "run": ("cli.commands.run", "Run uv, pdm or another tool with dpip's cache"),
    "resolve": ("features.resolve.commands", "Resolve requirements and write a lock file"),
    "outdated": (
        "features.watch.commands",
        "Show which locked releases are blocked, yanked or out of date",
    ),
    "prefetch": ("features.prefetch.commands", "Fetch what projects need to be installed offline"),
    "snapshot": (
        "features.snapshots.commands",
        "Carry a project's packages to a machine without a network",
    ),
    "pack": ("features.pack.commands", "Create an executable file from an application"),
    "setup": ("cli.commands.setup", "Make plain pip and uv use the node from now on"),
    "doctor": ("cli.commands.doctor", "Check whether installs go through the node"),
    "status": ("cli.commands.status", "Show the status of the node"),
    "node": (
        "cli.commands.node.process",
        "Start, stop or back up the node; show its logs or its web page",
    ),
    "node open": ("features.web.commands", "Open the node's web page in a browser"),
    "node migrate": (
        "features.servers.commands",
        "Move the state to PostgreSQL, for a team with several servers",
    ),
    "node recover": (
        "features.private.commands.recover",
        "Replace a lost or damaged state.db with what is left of it",
    ),
    "node service": ("cli.commands.node.service", "Start the node at login"),
    "config": ("cli.commands.config", "Show and change settings"),
    "peers": ("features.peers.commands", "List, add and remove peers"),
    "invite": ("features.team.invite", "Print an invitation to the team of this node"),
    "join": ("features.team.commands", "Use the cache, packages and rules of a team"),
    "leave": ("features.team.commands", "Leave the team, and undo what `join` has changed"),
    "team": ("features.team.show", "Show the members, the savings and the rules of the team"),
    "team open": ("features.team.member_commands", "Open the team's web page, signed in"),
    "team token": ("features.team.member_commands", "Print a short-lived token for uploads"),
    "block": (
        "features.guard.commands.block",
        "Stop serving a package; on a team server, for all members",
    ),
    "rules": (
        "features.guard.commands.listing",
        "List and explain rules; make exceptions and routes",
    ),
    "rules allow": (
        "features.guard.commands.block",
        "Exempt a release from the cooldown for a while",
    ),
    "rules dismiss": (
        "features.guard.commands.reports",
        "End the alarms and downloads of a package",
    ),
    "rules explain": (
        "features.guard.commands.reports",
        "Show why a release is served or not, and its alarms",
    ),
    "rules who-has": ("features.guard.commands.reports", "Find the machines that have a package"),
    "rules osv": (
        "features.guard.commands.osv",
        "Load the records of malware",
    ),
    "rules route": (
        "features.private.commands.route",
        "Choose the index that a package comes from",
    ),
    "private": ("features.private.commands", "Manage uploaded packages and upload tokens"),
    "private yank": (
        "features.team.member_commands",
        "Yank a release: installers skip it unless pinned",
    ),
    "private trust": (
        "features.identity.commands",
        "Let CI jobs and people sign in with OpenID Connect",
    ),
    "mirror": ("features.mirror.commands", "Mirror an index, or a part of it"),
    "index": ("features.published.commands.index", "Publish an index over IPFS, or follow one"),
    "store": ("cli.commands.store", "Free disk space; verify and pin stored files"),
    "store gc": ("cli.commands.store.gc", "Delete unpinned files to free disk space"),
    "store verify": (
        "cli.commands.store.verify",
        "Check stored packages for damage, and repair them",
    ),
    "store pin": ("cli.commands.store.pin", "Protect files from garbage collection"),
    "store unpin": ("cli.commands.store.pin", "Remove pins"),
    "store pins": ("cli.commands.store.pin", "List pins"),
    "ipfs": ("features.published.commands.ipfs", "Add and read IPFS content, and manage keys"),
    "completion": ("cli.commands.completion", "Print a script for shell completion"),
}
"""Command to (module below `dpip`, summary). A module may declare further subcommands."""

RAW_COMMANDS: frozenset[str] = frozenset({"run"})
"""Commands that parse their arguments themselves."""

WITHOUT_HOME: frozenset[str] = frozenset({"run", "resolve", "pack", "completion"})
"""Commands that lack the option `--home`. All others get it from `cli/command_tree.py`."""

NEED_PRIMARY: frozenset[str] = frozenset(
    {"index", "ipfs", "mirror", "snapshot", "invite", "peers remove"}
    | {"private import", "private extend", "private give-back", "private trust", "node migrate"}
    | {"store pin", "store unpin", "store pins", "node backup", "node restore", "node recover"}
)
"""Commands that a secondary of a shared home refuses: it has no lasting place for their data."""

CHANGE_RULES: frozenset[str] = frozenset(
    {"setup", "join", "leave", "block", "rules route", "config set", "config unset"}
    | {"private", "mirror", "index", "snapshot", "node restore", "node recover"}
    # These two follow an edit of config.toml, which has made the mark invalid.
    | {"node start", "node restart"}
)
"""Commands after which `Home.no_rules_mark` is updated, because no node may be running."""

ADMINISTER: frozenset[str] = frozenset(
    {"block", "rules", "invite", "team", "private", "peers", "mirror", "index", "config set"}
)
"""Commands that say so if they have created the data directory: another one may be meant."""

OTHER_NAMES: dict[str, str] = {
    "add": "install",
    "upgrade": "install --upgrade",
    "remove": "uninstall",
    "rm": "uninstall",
    "ls": "list",
    "sync": "run -- uv sync",
    "compile": "resolve",
    "unblock": "block --undo",
    "unyank": "private yank --undo",
    "login": "join",
    "logout": "leave",
    "clean": "store gc",
    "prune": "store gc",
    "fsck": "store verify",
    "pin ls": "store pins",
    "pin list": "store pins",
    "pin rm": "store unpin",
}
"""What users of other tools type, and the command that is suggested to them."""


# Before any command


def print_cached_result(argv: Sequence[str]) -> bool:
    """Print the result that a command line had before, if it still holds; return whether it did."""
    # Under sudo, the result also depends on the rules of the caller (`cli/as_root.py`).
    if argv[0] != "resolve" or "SUDO_UID" in os.environ:
        return False
    from dpip.features.resolve import command_cache

    return command_cache.print_cached(argv[1:])


def register_driver() -> None:
    """Tell the store which module opens a team's database, if a home turns out to have one."""
    from dpip import settings

    # This is `features.DATABASE_DRIVER`, but not every command imports that package.
    settings.register_driver("dpip.features.servers.driver")


def import_command(name: str) -> ModuleType:
    """Import and return the module of a command in `COMMANDS`."""
    from importlib import import_module

    return import_module(f"dpip.{COMMANDS[name][0]}")


# `dpip node run`


def node_builder() -> Callable[[Settings, Launch], Node]:
    """Return the function that builds a node with all features."""
    from dpip.compose import build

    return build


# `dpip install`, the other commands of pip, and `dpip run`


def rules_in_force(settings: Settings) -> RulesInForce:
    """Return the kinds of rules that a home has, which decide whether a tool may miss the node."""
    from dpip.features.guard.policy import in_force

    return in_force.rules_in_force(settings)


def list_rules(settings: Settings) -> Sequence[tuple[str, str, str, str]]:
    """Return each thing that a home has chosen about packages, as an `OwnerChoice`."""
    from dpip.features.guard.policy.choices import choices_of

    return list(choices_of(settings))


def node_checks(settings: Settings) -> list[Callable[[Settings, NodeLink], None]]:
    """Return the checks of a running node before a tool uses it. They warn, or raise DpipError."""
    if not settings.team:
        return []  # each install would wait for the import
    from dpip.features.team.status import require_rules

    return [require_rules]


def steps_around_tool() -> list[Callable[[ToolRun], AbstractContextManager[None]]]:
    """Return the context managers in which a tool runs, the outermost first."""
    from dpip.features.guard.copies.tool_runs import guarded_run

    return [guarded_run]


def repair_install(command: Sequence[str], environ: Mapping[str, str]) -> bool:
    """Undo what a killed install has left for `PYTHON -m pip install …`; return whether it had."""
    from dpip.features.install.placing.staging import repair

    return repair(command, environ)


def prepare_install(command: Sequence[str], environ: Mapping[str, str]) -> None:
    """Use the time in which the node starts for the first steps of `run_install`."""
    from dpip.features.install.commands import get_ready

    get_ready(command, environ)


def run_install(command: Sequence[str], session: NodeSession, *, use_pip: bool) -> int:
    """Do the job of `PYTHON -m pip install …` or `download …`, and return its exit code."""
    from dpip.features.install.commands import run

    return run(command, session, use_pip=use_pip)


def run_uv_and_compile(
    command: Sequence[str], request: CompileRequest, environ: Mapping[str, str]
) -> int:
    """Run a call of uv that asks for bytecode, supply that, and return uv's exit code."""
    from dpip.features.install.bytecode.after_uv import run_uv

    return run_uv(command, request, environ)


# `dpip status`


def status_queries() -> list[Callable[[Admin], StatusReport]]:
    """Return the functions that ask the node for more facts. The last one has the first lines."""
    from dpip.features.guard.status_lines import guard_status
    from dpip.features.team.status import team_status

    # The team comes first: its query makes a member fetch the rules, whose blocks then count.
    return [team_status, guard_status]


def status_of_transfers() -> list[Callable[[Health, Settings], list[Field]]]:
    """Return the functions that turn `/healthz` into the fields below the one about the store."""
    from dpip.features.peers.status_lines import peer_fields

    return [peer_fields]


# `dpip doctor`


def doctor_of_home() -> list[Callable[[Settings], DoctorReport]]:
    """Return the checks of the home. They run before all others, and may start the node."""
    from dpip.features.guard.doctor import examine_rules
    from dpip.features.team.commands import examine_index
    from dpip.features.team.status import examine_team

    # The team comes first, as for `dpip status`.
    return [examine_team, examine_index, examine_rules]


def doctor_gaps() -> DoctorReport:
    """Return the answer of `dpip doctor --gaps`."""
    from dpip.features.guard.doctor import list_gaps

    return list_gaps()


def doctor_of_folder() -> list[Callable[[Settings], DoctorReport]]:
    """Return the checks of the projects in the current folder. They are shown last."""
    from dpip.features.team.projects import examine_project

    return [examine_project]


# `dpip config set`


def setting_checks(name: str) -> list[Callable[[Settings], None]]:
    """Return the checks of a changed setting. They raise UsageError if it cannot work.

    They get settings in which all others have their defaults.
    """
    if name == "followed_indexes":
        from dpip.features.published.indexes import check_followed_indexes

        return [check_followed_indexes]
    if name == "lan":
        from dpip.features.peers.discovery.multicast import check_zeroconf

        return [check_zeroconf]
    if name in {"name", "public_url", "first_contact", "peer_networks", "trusted_nodes"}:
        from dpip.features.peers.configuration import check_settings

        return [check_settings]
    if name == "osv_feeds":
        from dpip.features.guard.feeds.feeds import check_feeds

        return [check_feeds]
    if name == "database_url":
        from dpip.features.servers.driver import check_database_url

        return [check_database_url]
    if name == "kubo":
        from dpip.features.published.kubo import check_address

        return [check_address]
    from dpip.node.admin.setting_checks import BY_SETTING

    return [BY_SETTING[name]] if name in BY_SETTING else []


# `dpip store gc`, `pin` and `unpin`


def after_store_change() -> list[Callable[[Settings, str], None]]:
    """Return what is called once a command has changed the store, and has closed it.

    The text says what was done, for a message such as "pinned 1 file in this home, but …".
    """
    from dpip.features.published.kubo import update_daemon

    return [update_daemon]


def team_pins() -> TeamPinCommands:
    """Return the functions that make pins hold on all servers of a team, or end them there."""
    from dpip.features.servers import pin_commands

    return pin_commands


def root_at_address(settings: Settings, archives: Archives, address: str, *, fetch: bool) -> CID:
    """Return the CID at an IPFS address. With `fetch`, all that it links to is stored."""
    from dpip.features.published.commands.addresses import root_at

    return root_at(settings, archives, address, fetch=fetch)


def open_snapshots(settings: Settings) -> AbstractContextManager[SnapshotFiles]:
    """Open the snapshots that a home uses, for `dpip prefetch`, which cannot import them."""
    from dpip.features.snapshots import stored as stored_snapshots

    return stored_snapshots.open_snapshots(settings)


def blocked_uploads(settings: Settings, databases: Databases, names: set[str]) -> set[str]:
    """Return the names of blocked uploads, for `dpip private delete`, which cannot import rules."""
    from dpip.features.guard.policy import policy

    return policy.blocked_uploads(settings, databases, names)


def filtered_upstream(upstream: ConfiguredIndex, home: Path, catalog: Catalog) -> PageFetcher:
    """Return the pages of upstream as the node would store them, for a command that stores some."""
    from dpip.features.mirror.mirror import LiveScope
    from dpip.features.mirror.mirrored_pages import MirroredPages

    return MirroredPages(upstream, LiveScope(home, catalog), catalog)


# `dpip index remove`


def before_index_ends() -> list[Callable[[Settings, str], None]]:
    """Return what is called with the IPNS name of an own index, so that nothing publishes it."""
    from dpip.features.mirror.mirror import stop_publishing

    return [stop_publishing]


# `dpip store verify`


def compare_index(
    settings: Settings,
    index: str,
    names: Sequence[str],
    *,
    complete: bool,
    progress: Callable[[int, int], object],
) -> tuple[Report, list[str]]:
    """Compare the projects `names` of a published index, or else all of them, with upstream.

    Returns the report, and lines about the files that the index lacks. With `complete`, these name
    each file.
    """
    import asyncio

    from dpip.features.published.following.comparison import compare

    report = asyncio.run(compare(settings, index, names, complete=complete, progress=progress))
    return report, report.describe_missing()
