"""Each table of `state.db`: its key, whom it is shared with, and what a backup needs of it.

A table's SQL is in `schema.py`. Everything else that differs from table to table is declared here,
and the code for PostgreSQL, for shared homes and for backups derives its lists from that. So a new
table takes a migration and one entry in `TABLES`, and a new column takes only the migration.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum, auto

OF_PRIMARY = " of the primary"


class OnServers(Enum):
    """Where a table is for a team with several servers (`features/servers/`)."""

    CACHED = auto()
    """In PostgreSQL, and each server has a copy in its `state.db`."""
    UNCACHED = auto()
    """Only in PostgreSQL, because it changes too often for a copy."""
    LOCAL = auto()
    """Only in `state.db`, because it is about one home and its cache."""


class OnSecondaries(Enum):
    """What a secondary of a shared home has in a table (`shared_state.py`)."""

    COPIED = auto()
    """The primary's rows. Only the primary may change them."""
    PASSED_ON = auto()
    """The same, but a secondary may change them too. Such rows have a key, and need no others."""
    MERGED = auto()
    """Its own rows, and those of the primary with `OF_PRIMARY` after their key."""
    OWN = auto()
    """Only its own rows."""


@dataclass(frozen=True, slots=True)
class NeededRows:
    """How to tell that an earlier backup has rows which the home has lost. It is not replaced then.

    `in_backup` selects a key and a name for people from a backup, which may have an earlier format.
    `in_home` selects the keys that the home has, or has removed on purpose. If a key can come
    back after that, both also select the time of its last change, as their last column.
    """

    description: str
    """What stands before the name in a message."""
    in_backup: str
    in_home: str


@dataclass(frozen=True, slots=True)
class StateTable:
    """A table of `state.db`. The defaults are those of rows that hold for a whole team."""

    name: str
    key: tuple[str, ...]
    """The columns of its primary key. Without one, PostgreSQL could not publish its changes."""
    on_servers: OnServers = OnServers.CACHED
    on_secondaries: OnSecondaries = OnSecondaries.COPIED
    needed_in_backup: NeededRows | None = None
    has_secrets: bool = False
    """Whether `dpip node backup --packages-only` leaves its rows out."""
    has_decisions: bool = False
    """Whether nothing can bring its rows back, so a home with any must not become a cache."""
    only_numbers_rules: bool = False
    """Whether a server has nothing to apply when it changes."""
    is_append_only: bool = False
    """Whether readers find new rows by the table's growth, so that a copy must only add to it."""
    is_salvaged: bool = True
    """Whether `dpip node recover` keeps those of its rows that can still be read."""


UPLOADS = StateTable(
    "uploads",
    key=("filename",),
    needed_in_backup=NeededRows(
        "the upload",
        in_backup="SELECT sha256, filename FROM uploads WHERE deleted=0",
        in_home="SELECT sha256 FROM uploads",
    ),
    has_decisions=True,
)

TABLES = (
    # Private packages, and who may use them.
    UPLOADS,
    StateTable("upload_log", key=("filename", "number")),
    StateTable("lost_uploads", key=("sha256",), on_servers=OnServers.LOCAL),
    StateTable(
        "tokens",
        key=("id",),
        needed_in_backup=NeededRows(
            "the token",
            in_backup="SELECT id, name FROM tokens",
            in_home="SELECT id FROM tokens UNION SELECT subject FROM owner_log WHERE step='revoke'",
        ),
        has_secrets=True,
        has_decisions=True,
    ),
    StateTable(
        "trust_rules",
        key=("id",),
        needed_in_backup=NeededRows(
            "the trust rule",
            in_backup="SELECT id, name FROM trust_rules",
            in_home="SELECT id FROM trust_rules"
            " UNION SELECT subject FROM owner_log WHERE step='revoke'",
        ),
        # A rule is no secret, but a copy of the packages must let nobody in.
        has_secrets=True,
        has_decisions=True,
    ),
    StateTable(
        "identity_tokens",
        key=("digest",),
        on_servers=OnServers.UNCACHED,
        on_secondaries=OnSecondaries.OWN,
        has_secrets=True,
    ),
    # Rules.
    StateTable(
        "rulings",
        key=("topic", "at"),
        on_secondaries=OnSecondaries.PASSED_ON,
        needed_in_backup=NeededRows(
            "a rule about",
            in_backup="SELECT topic, substr(topic, instr(topic, ' False ') + 7), at FROM rulings",
            in_home="SELECT topic, max(at) FROM rulings GROUP BY topic",
        ),
        has_decisions=True,
        is_append_only=True,
    ),
    StateTable(
        "routes",
        key=("pattern",),
        on_secondaries=OnSecondaries.PASSED_ON,
        needed_in_backup=NeededRows(
            "the route for",
            in_backup="SELECT pattern, pattern,"
            " (SELECT coalesce(max(at), 0) FROM owner_log WHERE subject=pattern) FROM routes"
            # The marks of extended projects are no names, and the log does not have them.
            " WHERE pattern NOT GLOB '*[^a-z0-9*-]*'",
            in_home="SELECT subject, max(at) FROM (SELECT subject, at FROM owner_log"
            # A route that is in force is not lost, however old it is.
            " UNION SELECT pattern, 1e99 FROM routes UNION SELECT project, 1e99 FROM uploads)"
            " GROUP BY subject",
        ),
        has_decisions=True,
    ),
    StateTable(
        "quarantines",
        key=("source", "project"),
        on_secondaries=OnSecondaries.PASSED_ON,
        has_decisions=True,
    ),
    StateTable("blocked_nodes", key=("node",), has_decisions=True),
    StateTable(
        "owner_log",
        key=("step", "subject", "at"),
        on_secondaries=OnSecondaries.PASSED_ON,
        has_decisions=True,
    ),
    # A team's server.
    StateTable(
        "own_rules", key=("serial",), on_secondaries=OnSecondaries.OWN, only_numbers_rules=True
    ),
    StateTable(
        "known_serials",
        key=("highest",),
        on_secondaries=OnSecondaries.OWN,
        only_numbers_rules=True,
        # Without these rows, a recovered server asks each member to return its rules.
        is_salvaged=False,
    ),
    StateTable("team_recovery", key=("id",)),
    StateTable("lost_changes", key=("description",)),
    StateTable("team_settings", key=("name",)),
    StateTable("team_files", key=("path",)),
    StateTable("team_pins", key=("cid", "name")),
    StateTable(
        "notes",
        key=("kind", "subject"),
        on_servers=OnServers.UNCACHED,
        on_secondaries=OnSecondaries.OWN,
        has_secrets=True,
    ),
    StateTable("cached_database", key=("database_id",), on_servers=OnServers.LOCAL),
    # A team's member. `shared_state.py` has a rule of its own for the primary's rows.
    StateTable("teams", key=("key",), on_servers=OnServers.LOCAL, on_secondaries=OnSecondaries.OWN),
    # What prefetched and pinned files need to install.
    StateTable(
        "prefetches",
        key=("install",),
        on_servers=OnServers.LOCAL,
        on_secondaries=OnSecondaries.MERGED,
    ),
    StateTable(
        "prefetch_trials",
        key=("install",),
        on_servers=OnServers.LOCAL,
        on_secondaries=OnSecondaries.MERGED,
    ),
    StateTable(
        "kept_pages",
        key=("project",),
        on_servers=OnServers.LOCAL,
        on_secondaries=OnSecondaries.OWN,
        # Earlier releases have stored a page with the password of its route. The catalog has these
        # pages too, and the node saves them again.
        has_secrets=True,
    ),
    # Damage that has been found, and is not mended yet.
    StateTable(
        "findings",
        key=("kind", "name", "sha256"),
        on_servers=OnServers.LOCAL,
        on_secondaries=OnSecondaries.OWN,
    ),
)


def on_servers(*places: OnServers) -> tuple[str, ...]:
    """Return the names of the tables that a team with several servers has in one of `places`."""
    return tuple(table.name for table in TABLES if table.on_servers in places)


def on_secondaries(*kinds: OnSecondaries) -> tuple[StateTable, ...]:
    """Return the tables that a secondary shares in one of these ways."""
    return tuple(table for table in TABLES if table.on_secondaries in kinds)
