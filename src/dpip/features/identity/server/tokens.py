"""The short-lived tokens that a server issues for identities.

There may be a thousand a day, so they are kept like notes, and not like the owner's tokens: issuing
or ending one takes no lock, is not logged for ever, and changes none of the team's rules.

A token stores no rights, only the rules that its identity has matched. Each use looks these up, and
whether the person was removed. Those are decisions of the owner, which apply on all servers at
once, and also while the database is down.

With PostgreSQL, a server looks a token up when it is used, and relies on that for `LEASE` seconds.
It also copies all tokens now and then, so that it can go on accepting them during an outage.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
import time
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from dpip.features.identity.protocol import (
    TOKEN_LETTERS,
    TOKEN_PREFIX,
    IdentityRefused,
    TokenResponse,
)
from dpip.features.identity.rules import VerifiedIdentity, describe_pipeline, main_rule_name, shown
from dpip.features.identity.server.trust import People, trust_rules
from dpip.node.access.tokens import TokenSource
from dpip.simple.upload import TokenPermissions, token_digest
from dpip.store.state.shared_database import LEASE, DatabaseUnavailable
from dpip.store.state.sql import upsert_into

if TYPE_CHECKING:
    from collections.abc import Sequence

    from dpip.features.identity.rules import TrustRule
    from dpip.store.state.state import State

LIFETIME = 3600
"""Seconds for which the token of a job is valid, and any token that may upload."""
MEMBER_LIFETIME = 24 * 3600
"""The same for the token with which a person has joined, from its last renewal."""
MAX_TOKENS = 5000
"""Tokens of one identity at a time. All jobs on one branch of a repository are one identity."""
_HOLDER_LETTERS = 10
"""Letters of a secret that are not random. The others have 168 bits."""
_MAX_LOOKUP = 500
"""Tokens in one query."""
_STORE = upsert_into("identity_tokens", "digest", "holder", "expires", "body")


class _Token(msgspec.Struct, frozen=True):
    holder: VerifiedIdentity
    rule_ids: list[str]
    may_upload: bool
    expires: int
    lifted_removals: frozenset[str]
    """The IDs of the holder's earlier removals. A later one ends the token, even once lifted."""


class _Copy(NamedTuple):
    token: _Token
    read_at: float
    """A time of `time.monotonic` before the database was asked."""


class _Lookup(NamedTuple):
    """A query that has not begun, and so can still get more digests."""

    digests: set[str]
    has_answer: asyncio.Task[bool]


class IdentityTokens(TokenSource):
    """The tokens of a home, by their SHA-256. Methods raise the errors of `State`."""

    prefix = TOKEN_PREFIX

    def __init__(self, state: State) -> None:
        self._state = state
        self._people = People(state)
        self._copies: dict[str, _Copy] = {}
        # Anybody can make up tokens. So that they neither occupy all threads nor delay real ones
        # for long, one query runs at a time, and the next is for hundreds of those that wait.
        self._looking_up = asyncio.Lock()
        self._next_lookup: _Lookup | None = None

    # Issuing

    async def issue(
        self,
        holder: VerifiedIdentity,
        rules: Sequence[TrustRule],
        *,
        may_upload: bool,
        secret: str | None = None,
    ) -> TokenResponse:
        """Return a new token, or renew the one with `secret`. Raises IdentityRefused.

        A renewed token need not exist any more: it may have expired, or been lost in a restore.
        """
        removals = self._people.removals(holder)
        if removals.in_force:
            # A restore may have lost the name, by which the owner could lift this.
            await asyncio.to_thread(self._people.remember_if_new, holder)
            raise IdentityRefused(
                f"{holder.name} was removed from the team",
                hint="an administrator can lift that with `dpip team remove --undo`; your subject"
                f" is {shown(holder.subject)!r}",
            )
        is_for_member = holder.is_person and not may_upload
        if secret and not is_for_member:
            raise IdentityRefused("only a person's read-only token can be renewed", hint="")
        ending = _ending(holder, removals.ever)
        if secret and not secret.endswith(ending):
            raise IdentityRefused(
                "the token to renew is somebody else's, or has ended when its person was removed",
                hint="sign in again",
            )
        random_part = secrets.token_urlsafe(TOKEN_LETTERS)[: TOKEN_LETTERS - len(ending)]
        secret = secret or TOKEN_PREFIX + random_part + ending
        expires = int(time.time()) + (MEMBER_LIFETIME if is_for_member else LIFETIME)
        token = _Token(holder, [rule.id for rule in rules], may_upload, expires, removals.ever)
        digest, began = token_digest(secret), time.monotonic()
        await asyncio.to_thread(self._state.even_if_full, lambda: self._store(digest, token))
        self._keep_copy(digest, token, began)
        return TokenResponse(secret, expires, holder.name, sorted(_projects(token, rules)))

    def _store(self, digest: str, token: _Token) -> None:
        holder = token.holder
        if holder.is_person:
            self._people.remember(holder)
        with self._state.transaction_for_notes() as database:
            query = "SELECT count(*) FROM identity_tokens WHERE holder=? AND expires>?"
            if database.execute(query, (holder.key, time.time())).fetchone()[0] >= MAX_TOKENS:
                hint = "reuse a token, or wait until some have expired"
                raise IdentityRefused(f"{holder.name} has {MAX_TOKENS:,} tokens already", hint=hint)
            body = msgspec.json.encode(token).decode()
            database.execute(_STORE, (digest, holder.key, token.expires, body))

    async def burn(self, secret: str) -> None:
        """End a token on all servers. Any other secret is ignored."""
        digest = token_digest(secret)
        await self.refresh(digest)
        if self._find(digest) is None:
            return
        await asyncio.to_thread(self._delete, "digest=?", digest)
        self._copies.pop(digest, None)
        if self._state.is_in_postgres:
            await asyncio.sleep(LEASE)

    # Checking

    def permissions(self, digest: str) -> TokenPermissions | None:
        """Return what a token may do; None if it is not valid."""
        token = self._find(digest)
        if token is None or not (rules := self._rules_in_force(token)):
            return None
        holder = token.holder
        pipeline = "" if holder.is_person else describe_pipeline(rules, holder.subject)
        return TokenPermissions(holder.name, _projects(token, rules), pipeline)

    def rule_of_job(self, secret: str) -> str | None:
        """Return the name of a CI job's rule; None for any other token."""
        token = self._find(token_digest(secret))
        if token is None or token.holder.is_person or not (rules := self._rules_in_force(token)):
            return None
        return main_rule_name(rules)

    async def names_with_access(self) -> set[str]:
        """Return the names of the people with a valid token, and of the rules for CI jobs."""
        try:
            tokens = list((await asyncio.to_thread(self._read, "expires>?", time.time())).values())
        except DatabaseUnavailable:
            tokens = [copy.token for copy in self._copies.values()]
        people = {t.holder.name for t in tokens if t.holder.is_person and self._rules_in_force(t)}
        return people | {rule.name for rule in trust_rules(self._state) if not rule.client_id}

    def _rules_in_force(self, token: _Token) -> list[TrustRule]:
        """Return the rules that still give a token its rights; none if it has ended."""
        removals = self._people.removals(token.holder)
        is_removed = removals.in_force or removals.ever - token.lifted_removals
        if is_removed or token.expires <= time.time():
            return []
        return trust_rules(self._state, token.rule_ids)

    def _find(self, digest: str) -> _Token | None:
        if self._state.is_in_postgres:
            return copy.token if (copy := self._copies.get(digest)) else None
        return self._read("digest=?", digest).get(digest)

    # Keeping up with the database

    async def refresh(self, digest: str) -> None:
        """Learn what other servers have done to a token.

        Raises DatabaseUnavailable during an outage, if this server has no copy of the token.
        """
        database = self._state.database
        if database is None:
            return
        if (copy := self._copies.get(digest)) is not None:
            # A token that has ended is always looked up, because it may just have been renewed.
            is_current = time.monotonic() - copy.read_at < LEASE and self._rules_in_force(
                copy.token
            )
            if is_current or database.failure is not None:
                return
        if not self._state.trust_rule_names():
            return
        if self._next_lookup is None or len(self._next_lookup.digests) >= _MAX_LOOKUP:
            digests = set[str]()
            self._next_lookup = _Lookup(digests, asyncio.create_task(self._look_up(digests)))
        self._next_lookup.digests.add(digest)
        # If this client hangs up, the others still need the answer.
        if not await asyncio.shield(self._next_lookup.has_answer) and digest not in self._copies:
            message = "this token cannot be checked while the team's database is down"
            raise DatabaseUnavailable(message, retry_after=1)

    async def _look_up(self, digests: set[str]) -> bool:
        """Update the copies of some tokens; return whether the database has answered."""
        async with self._looking_up:
            if self._next_lookup is not None and self._next_lookup.digests is digests:
                self._next_lookup = None
            condition, began = f"digest IN ({','.join('?' * len(digests))})", time.monotonic()
            try:
                found = await asyncio.to_thread(self._read, condition, *digests)
            except DatabaseUnavailable:
                return False
            for digest in digests:
                self._keep_copy(digest, found.get(digest), began)
            return True

    async def maintain(self) -> None:
        """Copy all tokens for an outage, and delete those that have expired."""
        with contextlib.suppress(DatabaseUnavailable):  # That is a known problem already.
            began, now = time.monotonic(), time.time()
            tokens = await asyncio.to_thread(self._read, "expires>?", 0)
            for digest in tokens.keys() | self._copies.keys():
                self._keep_copy(digest, tokens.get(digest), began)
            if any(token.expires <= now for token in tokens.values()):
                await asyncio.to_thread(self._delete, "expires<=?", now)

    def _keep_copy(self, digest: str, token: _Token | None, read_at: float) -> None:
        earlier = self._copies.get(digest)
        # A slow query must not undo what a later one has found.
        if not self._state.is_in_postgres or (earlier and earlier.read_at > read_at):
            return
        if token is None:
            self._copies.pop(digest, None)
        else:
            self._copies[digest] = _Copy(token, read_at)

    def _read(self, condition: str, *values: object) -> dict[str, _Token]:
        query = f"SELECT digest, body FROM identity_tokens WHERE {condition}"
        if self._state.is_in_postgres:
            with self._state.transaction_for_notes() as database:
                rows = database.execute(query, values).fetchall()
        else:
            rows = self._state.read(query, *values)
        return {digest: msgspec.json.decode(body, type=_Token) for digest, body in rows}

    def _delete(self, condition: str, value: object) -> None:
        with self._state.transaction_for_notes() as database:
            database.execute(f"DELETE FROM identity_tokens WHERE {condition}", (value,))


def _ending(holder: VerifiedIdentity, removals: frozenset[str]) -> str:
    """Return the end of a secret, which shows whose it is even after the token has been deleted.

    Each removal changes it. Otherwise a token that has leaked would be renewed once that is lifted.
    """
    key = token_digest(" ".join([holder.key, *sorted(removals)])) if removals else holder.key
    return key[:_HOLDER_LETTERS]


def _projects(token: _Token, rules: Sequence[TrustRule]) -> frozenset[str]:
    """Return what a token may upload: all that any of its rules allows."""
    return frozenset(name for rule in rules for name in rule.projects if token.may_upload)
