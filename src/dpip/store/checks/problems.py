"""A lasting failure as `dpip status` shows it, and those that a home has even without its node.

`node/health/problems.py` has the one list of a running node, which includes these.
"""

from __future__ import annotations

import time
from dataclasses import dataclass
from typing import TYPE_CHECKING, NotRequired, TypedDict

from dpip.base.errors import DpipError
from dpip.base.secrets.url_secrets import hide_urls
from dpip.base.units import counted
from dpip.home import Home
from dpip.store import team_config
from dpip.store.checks.damage import DAMAGED_CATALOG, REPLACED_KEY
from dpip.store.checks.home_check import REPAIR_HINT
from dpip.store.state import findings, restores
from dpip.store.state.state import StateLost
from dpip.store.team_config import team_id_of
from koinode import KoiError
from koinode.signing import PrivateKey, key_id

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence
    from pathlib import Path

    from dpip.store.state.state import State

MAX_NAMED = 3
"""Files that one line names."""
DAMAGE = ("state", "uploads", "files", "key")
"""The parts whose problems are damage, and not an outage."""
_KEY_HINT = (
    "take the folder koi from a backup, and restart the node; without a backup, invite all members"
    " again, and revoke the old invitations with `dpip private token remove`"
)


class ProblemJson(TypedDict):
    """A `Problem` in JSON."""

    part: str
    message: str
    hint: str
    tasks: NotRequired[list[str]]
    detail: NotRequired[str]


@dataclass(frozen=True, slots=True)
class Problem:
    """Why a node is not ready, or with `is_degraded` limited.

    Everybody may see `part`, `message` and `hint`, so they name no package. Only the owner sees
    `detail`. `tasks` are failing background tasks.
    """

    part: str
    message: str
    hint: str
    detail: str = ""
    tasks: tuple[str, ...] = ()
    is_degraded: bool = False

    def as_dict(self, *, detailed: bool) -> ProblemJson:
        """Return the JSON form."""
        # The hint may be that of any error.
        hint = self.hint if detailed else hide_urls(self.hint)
        fields: ProblemJson = {"part": self.part, "message": self.message, "hint": hint}
        if self.tasks:
            fields["tasks"] = list(self.tasks)
        if self.detail and detailed:
            fields["detail"] = self.detail
        return fields


def status_of(problems: Sequence[Problem]) -> str:
    """Return "ok", "degraded" or "not-ready"."""
    if not problems:
        return "ok"
    return "degraded" if all(problem.is_degraded for problem in problems) else "not-ready"


def problems_of_home(home: Home, state: State, state_damage: str = "") -> list[Problem]:
    """Return what is recorded in a home, and what is wrong with its key. Blocks briefly.

    `state_damage` is `Losses.state` of the last check. None of these makes a node "not ready": a
    load balancer would take away the server that still has all other packages.
    """
    if not state_damage:
        try:
            return [*_lost_uploads(state), *_files(state), *_key(home, state), *_restored(state)]
        except StateLost as error:
            state_damage = error.message
        except DpipError as error:
            return [_degraded("state", "state.db cannot be read:", error.hint, error.message)]
    return [_degraded("state", "state.db is damaged:", StateLost.default_hint, state_damage)]


def is_key_lost(key: Path) -> bool:
    """Return whether a private key is missing or damaged, whatever its password."""
    try:
        if b"ENCRYPTED" not in key.read_bytes():
            PrivateKey.load(key)
    except (FileNotFoundError, KoiError):
        return True
    except OSError:
        return False  # not readable for this user
    return False


def _degraded(part: str, message: str, hint: str, detail: str = "") -> Problem:
    return Problem(part, message, hint, detail, is_degraded=True)


def _named(names: Sequence[str], command: str) -> str:
    more = f", and more that `{command}` lists" if len(names) > MAX_NAMED else ""
    return ", ".join(names[:MAX_NAMED]) + more


def _lost_uploads(state: State) -> Iterator[Problem]:
    if lost := [loss.filename for loss in state.lost_uploads()]:
        message = f"{counted(len(lost), 'lost upload')}:"
        yield _degraded("uploads", message, REPAIR_HINT, _named(lost, "dpip store verify --quick"))


def _files(state: State) -> Iterator[Problem]:
    damaged = [each for each in findings.recorded(state) if each.kind != REPLACED_KEY]
    for catalog in (each for each in damaged if each.kind == DAMAGED_CATALOG):
        yield _degraded("files", f"{catalog.name} is damaged.", catalog.detail)
    if names := [each.name for each in damaged if each.kind != DAMAGED_CATALOG]:
        message = f"The cache has {counted(len(names), 'damaged, missing or stray file')}:"
        hint = "run `dpip store verify --repair`"
        yield _degraded("files", message, hint, _named(names, "dpip store verify"))


def _key(home: Home, state: State) -> Iterator[Problem]:
    if state.is_in_postgres:
        # The ID of a team is the hash of its key. A server's own key is not what members know.
        key = team_config.read_file(state, Home.node_key) or b""
        if state.read("SELECT 1 FROM cached_database WHERE team_id!=?", team_id_of(key)):
            message = "The team's key in the database is damaged, so members get no rules."
            yield _degraded("key", message, "restore the database from a dump or a backup")
        return
    # A node that has not started yet has no key.
    has_had_key = (home.koi / "identity.json").exists()
    if has_had_key and is_key_lost(home.node_key):
        message = "The node's key is missing or damaged. A restart replaces it with a new one."
        hint = _KEY_HINT if state.admits_members() else "run `dpip node restart`"
        yield _degraded("key", message, hint, f"({home.node_key})")
    elif _has_invitations_for_earlier_key(home, state):
        message = "The node's key was damaged and has been replaced, so its members refuse it."
        yield _degraded("key", message, _KEY_HINT)


def _has_invitations_for_earlier_key(home: Home, state: State) -> bool:
    for finding in findings.recorded(state):
        if finding.kind != REPLACED_KEY or finding.fingerprint == _id_of(home.node_key):
            continue  # The earlier key is back.
        replaced_at = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(finding.at))
        earlier = state.read(
            "SELECT id FROM tokens WHERE projects='[]' AND created<=?", replaced_at
        )
        if {token_id for (token_id,) in earlier} & {token.id for token in state.valid_tokens()}:
            return True
    return False


def _id_of(key: Path) -> str | None:
    try:
        return key_id(PrivateKey.load(key).public_text)
    except (KoiError, OSError):
        return None


def _restored(state: State) -> Iterator[Problem]:
    if restores.is_waiting(state):
        yield _degraded("restored", restores.WAITING, restores.RESUME_HINT)
