"""What the core of a node tells commands, as it is in JSON. `admin.py` lists the operations.

What an install loads must import this module under `TYPE_CHECKING` only, to start quickly.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NotRequired, TypedDict

from dpip.base.errors import ErrorJson

if TYPE_CHECKING:
    from dpip.store.checks.problems import ProblemJson
    from dpip.store.state.state import LostUploadJson


class ReportedError(ErrorJson):
    """An error. It has no exit code if the request has not reached an operation."""

    exit_code: NotRequired[int]


class LaunchJson(TypedDict):
    """How a node was started. With `any_port`, the system has chosen its port."""

    flags: dict[str, object]
    environ: dict[str, str]
    any_port: bool


class ReloadedSettings(TypedDict):
    """The settings that need a restart, and any option or variable that overrides the new one."""

    need_restart: list[str]
    overrides: str | None


class RepositoryFile(TypedDict):
    """The name and the hash by which `/files/` has a `git-…` project."""

    filename: str
    sha256: str


class Prefetched(TypedDict):
    """What was prefetched for a folder; see `node/for_commands/prefetched.py`."""

    has_additions: bool
    indirect_repositories: list[str]


class RefusalJson(TypedDict):
    """A `Refusal`."""

    project: str
    error: str
    message: str
    hint: str


class LatestRefusal(TypedDict):
    """The most likely reason why a command has failed, and the number of its requests."""

    refusal: RefusalJson | None
    requests: int


class LastWithheld(TypedDict):
    """A refusal by a rule, and its age in seconds."""

    refusal: RefusalJson
    age: float


class RefusedHost(TypedDict):
    """A host name that a client has used for the node in vain, `age` seconds ago."""

    host: str
    age: float


class StoreUse(TypedDict):
    """Bytes: the size of the store, its limit (0: no limit), and the free space of its disk.

    `protected` is the size of the packages that are never removed if they keep the store above its
    limit, else 0.
    """

    size: int
    limit: int
    free: int
    protected: int


class StrangerAccess(TypedDict):
    """What clients on other machines may use without a token.

    `may_use` maps names such as "koi-net" to the setting or command that has opened them; that is
    empty for what every server offers. Clients in `reader_networks` need no token for anything.
    """

    may_use: dict[str, str]
    reader_networks: list[str]


class LossesJson(TypedDict):
    """The `Losses` of a home."""

    state: str
    uploads: list[LostUploadJson]


class SavingsJson(TypedDict):
    """A `SavingsSummary`."""

    percent: int | None
    saved_bytes: int
    team_bytes: int
    reason: str | None
    text: str


class ServiceHealth(TypedDict, total=False):
    """What features add to `/healthz`, as far as the core reads it. A subclass has the rest."""

    peers: int
    files_from_peers: int
    state: str


class Health(ServiceHealth):
    """`/healthz`. Only readers get `readers_only`, and only the owner gets the keys after it."""

    status: str
    name: str
    version: str
    offline: bool
    without_upstream: bool
    savings: SavingsJson
    readers_only: NotRequired[bool]
    upstream: NotRequired[str]
    https: NotRequired[str]


class Readiness(TypedDict):
    """`/readyz`."""

    status: str
    problems: NotRequired[list[ProblemJson]]


class HomeProblems(Readiness):
    """`/readyz`, together with the uploads of `LossesJson`."""

    lost_uploads: list[LostUploadJson]


class NodeIndexes(TypedDict):
    """`/upstream/`: the hosts and the indexes for which the node answers, upstream's URL first."""

    origins: list[str]
    urls: list[str]
    has_routes: bool


class ProxyPlan(NodeIndexes):
    """`/upstream/` for a command that starts. `file_origins` has the hosts of each extra index."""

    file_origins: dict[str, list[str]]
    has_rules: bool
    is_offline: bool
    replaced_origins: list[str]
    """The origins of PyPI, if the node answers for them from another index."""
    sources_digest: str
    """See `Index.sources_digest`."""
    has_snapshots: bool
