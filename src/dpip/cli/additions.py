"""What the commands of the core exchange with the features in `command_table.py`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from dpip.client.run.tool_additions import ToolAdditions

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Mapping, Sequence
    from pathlib import Path
    from types import ModuleType

    from dpip.cache.configured import ConfiguredIndex
    from dpip.cache.protocols import PageFetcher
    from dpip.cli.output import Field
    from dpip.client.run.node_session import NodeSession
    from dpip.ipc.admin import Admin
    from dpip.ipc.answers import Health
    from dpip.ipfs import CID
    from dpip.ipfs.disk import Archives, ContentPin
    from dpip.node.admin.settings import Launch
    from dpip.node.lifecycle import Node
    from dpip.settings import Settings
    from dpip.store.catalog.catalog import Catalog
    from dpip.store.checks.scan import Report
    from dpip.tools.uv_bytecode import CompileRequest


class DoctorReport(NamedTuple):
    """What a feature has found for `dpip doctor`."""

    facts: dict[str, Any]
    """Added to the output of `--json`."""
    lines: list[str]
    failed: bool = False
    """Whether the command exits with 1."""


class StatusReport(NamedTuple):
    """What a feature has learned from the node for `dpip status`."""

    facts: Mapping[str, object]
    """Added to the output of `--json`."""
    fields: list[Field]
    status: str = ""
    """Replaces the status of the node, unless it is empty."""
    has_team: bool = False
    """Whether the node is a member of a team, and so saves more than its own cache does."""


class TeamPinCommands(Protocol):
    """The module `features/servers/pin_commands.py`. With one server, it does nothing."""

    def share(self, home: Path, pins: Collection[ContentPin]) -> None: ...
    def share_all(self, home: Path) -> None: ...
    def withdraw(self, home: Path, pins: Collection[ContentPin]) -> list[ContentPin]: ...
    def holding(self, home: Path) -> set[ContentPin]: ...
    def remove_unused(self, home: Path) -> int: ...
    def take_from_bucket(
        self, loaded: Settings, archives: Archives, arguments: list[str]
    ) -> None: ...


class CommandTable(ToolAdditions, Protocol):
    """The module `command_table.py`, in which each of these names is documented.

    That module imports the features, and they import `cli/`. So commands do not import it, but get
    it as `args.command_table`. mypy compares it with this protocol in `__main__.py`.
    """

    COMMANDS: dict[str, tuple[str, str]]
    RAW_COMMANDS: frozenset[str]
    WITHOUT_HOME: frozenset[str]
    NEED_PRIMARY: frozenset[str]
    CHANGE_RULES: frozenset[str]
    ADMINISTER: frozenset[str]
    OTHER_NAMES: dict[str, str]

    def list_rules(self, settings: Settings) -> Sequence[tuple[str, str, str, str]]: ...
    def print_cached_result(self, argv: Sequence[str]) -> bool: ...
    def register_driver(self) -> None: ...
    def import_command(self, name: str) -> ModuleType: ...
    def node_builder(self) -> Callable[[Settings, Launch], Node]: ...
    def repair_install(self, command: Sequence[str], environ: Mapping[str, str]) -> bool: ...
    def prepare_install(self, command: Sequence[str], environ: Mapping[str, str]) -> None: ...
    def run_install(
        self, command: Sequence[str], session: NodeSession, *, use_pip: bool
    ) -> int: ...
    def run_uv_and_compile(
        self, command: Sequence[str], request: CompileRequest, environ: Mapping[str, str]
    ) -> int: ...
    def status_queries(self) -> list[Callable[[Admin], StatusReport]]: ...
    def status_of_transfers(self) -> list[Callable[[Health, Settings], list[Field]]]: ...
    def doctor_of_home(self) -> list[Callable[[Settings], DoctorReport]]: ...
    def doctor_gaps(self) -> DoctorReport: ...
    def doctor_of_folder(self) -> list[Callable[[Settings], DoctorReport]]: ...
    def setting_checks(self, name: str) -> list[Callable[[Settings], None]]: ...
    def before_index_ends(self) -> list[Callable[[Settings, str], None]]: ...
    def after_store_change(self) -> list[Callable[[Settings, str], None]]: ...
    def team_pins(self) -> TeamPinCommands: ...
    def root_at_address(
        self, settings: Settings, archives: Archives, address: str, *, fetch: bool
    ) -> CID: ...
    def filtered_upstream(
        self, upstream: ConfiguredIndex, home: Path, catalog: Catalog
    ) -> PageFetcher: ...
    def compare_index(
        self,
        settings: Settings,
        index: str,
        names: Sequence[str],
        *,
        complete: bool,
        progress: Callable[[int, int], object],
    ) -> tuple[Report, list[str]]: ...
