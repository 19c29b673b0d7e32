"""Index client: reads project pages from the cache while they are fresh, else from the index.

Freshness follows the server's Cache-Control (RFC 9111); without it, each run revalidates the page.
With several indexes, an `IndexRule` decides; by default, a project belongs to the first index that
has it. Under every rule, names that a routing table routes elsewhere are not requested at all, and
a `page_key` with an index is looked up there and nowhere else. Files from --find-links are added.

A fresh page may lack a release that is a minute old. `confirmed` is for a run that would fail
because of that.

A name that an index has denied to a request without a login goes to no other index before
`login_guard.py` believes that denial.
"""

from __future__ import annotations

import threading
from functools import partial
from hashlib import sha256
from math import inf
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import quote

from msgspec.structs import replace

from dpip.base import debug_log
from dpip.base.errors import UsageError
from dpip.base.files.cache_directory import MAX_LIFETIME, is_fresh
from dpip.base.http.caching import FRESH_FOR, max_age
from dpip.base.http.credentials import HOW_TO_AUTHENTICATE
from dpip.base.http.errors import OWN_ERROR, BadAnswer, HttpFailure, NotOffline
from dpip.base.http.transport import Request
from dpip.base.http.urls import (
    HIDDEN_PROJECT,
    NOT_STORED,
    index_root,
    origin_of,
    without_credentials,
)
from dpip.base.pip.indexes import is_at_public_index, is_public_index
from dpip.base.secrets.url_secrets import bare_url
from dpip.base.threads.workers import in_parallel
from dpip.resolver.config import IndexConfig, RelayKind
from dpip.resolver.errors import LoginNeeded
from dpip.resolver.fetch import page_parser
from dpip.resolver.fetch.cache import CachedPage
from dpip.resolver.fetch.denials import IndexDenials
from dpip.resolver.fetch.find_links import FindLinks
from dpip.resolver.fetch.page_parser import absolute_url
from dpip.resolver.login_guard import Denial, LoginGuard
from dpip.resolver.search.facts import NOT_ON_INDEX, ProjectPage, UnavailableFact, split_page_key
from dpip.simple.answers import (
    LOGIN_HINT,
    MAX_WITHOUT_FILES,
    NOT_A_PAGE,
    IndexAnswer,
    IndexResponse,
    Stored,
    judge,
)
from dpip.simple.routing import DEFAULT_SOURCE

if TYPE_CHECKING:
    from collections.abc import Callable, Collection

    from dpip.base.http.transport import Response, Transport
    from dpip.resolver.fetch.cache import ResolveCache

    Listing = bytes | UnavailableFact
    """What one index says about a project: the record of its page, or why there is none."""

_HEADERS = {
    "Accept": "application/vnd.pypi.simple.v1+json, "
    "application/vnd.pypi.simple.v1+html;q=0.2, text/html;q=0.01",
    "Accept-Encoding": "gzip",
}
"""Headers of a request for a project page."""
_PARSING = threading.Semaphore(1)
"""Pages are decompressed and parsed one at a time: threads would only use more memory."""
NOT_FOUND = b""
"""Digest and record of a page that does not exist, which is cached too."""
_WITH_CREDENTIALS = b" with credentials"
"""The end of the digest of a page that was read with credentials."""
_DENIED = b"denied without a login "
"""The start of the digest of a `Denial`: "not found", or the page after a redirect."""
_NOT_LISTED = UnavailableFact("not-found")
"""The answer of an index that has no such project."""
_NEVER_ASKED = UnavailableFact("offline", "it is not in the cache, and dpip is offline")
"""In place of an answer that would take a request. The index may have the project."""
_WITHOUT_FILES = UnavailableFact("offline", "no file of it is stored, and dpip is offline")
"""The index has the project, but the node can offer nothing of it."""
_IF_DELETED = "if the project has moved, give it one source with `dpip rules route set`"
MAX_CONFIRMED_AT_ONCE = 50
PRIVATE = "it is private, or routed to another index"


class _Answers(NamedTuple):
    """What the indexes say about a project."""

    records: dict[str, bytes]
    """The pages, by index."""
    stopped_by: UnavailableFact | None
    """The answer of an index that may have the project, so that no other must take its place."""
    passed_over: UnavailableFact | None
    """The first reason why an index has no page for us, other than not having the project."""
    denials: list[Denial]


class ProjectPages:
    """Reads project pages from all indexes. Thread-safe.

    `now` is used as the current time for the whole run, in seconds since the epoch.
    """

    def __init__(
        self, config: IndexConfig, transport: Transport, cache: ResolveCache, now: float
    ) -> None:
        self._config = config
        self._transport = transport
        self._cache = cache
        self._now = now
        self.find_links = FindLinks(config, transport)
        self._headers = {**_HEADERS, "Cache-Control": "max-age=0"} if config.refresh else _HEADERS
        self._kept: dict[str, ProjectPage | UnavailableFact] = {}
        """Each build has a resolve of its own, which must not request these again."""
        self._seen: dict[str, ProjectPage | UnavailableFact] = {}
        """All that was returned, also from the cache."""
        self._hidden: dict[str, tuple[str, list[str]]] = {}
        guard = config.login_guard or LoginGuard((), is_public=lambda _index: True)
        self._denials = IndexDenials(guard, transport, offline=config.offline)
        self._pinned: dict[str, set[str]] = {}
        for name, digest in config.pinned_files:
            self._pinned.setdefault(name, set()).add(digest)
        self._lock = threading.Lock()
        self.has_seen_quarantine = False
        """Whether a page has said that its project is in quarantine (PEP 792)."""
        self.fresh_until = inf
        """When the first of the pages that were read expires, in seconds since the epoch."""

    def cached(self, key: str) -> ProjectPage | UnavailableFact | None:
        """Return a project if all pages that it depends on are fresh in the cache, else None."""
        if (
            key in self._kept
            or self._config.refresh
            or self._config.relay_kind is not RelayKind.NONE
        ):
            return self._kept.get(key)
        name, source = split_page_key(key)
        answers = self._ask_in_order(name, source, self._from_cache_if_believed)
        if answers.stopped_by is _NEVER_ASKED:
            return None
        return self._note_seen(key, self._merged(name, source, answers))

    def project(self, key: str) -> ProjectPage | UnavailableFact:
        """Return a project from the indexes that the rule chooses, by requests if needed.

        Raises Unreachable, HttpFailure or BadAnswer if an index fails. It does not continue with
        the next index then, because an outage must not change the result. Raises LoginNeeded.
        """
        config = self._config
        try:
            page = self._look_up(key)
        except LoginNeeded:
            if config.refresh or config.offline or config.relay_kind is RelayKind.NONE:
                raise
            # The relay may have repeated an answer from before it was given the login.
            config = replace(config, refresh=True)
            page = ProjectPages(config, self._transport, self._cache, self._now).project(key)
            self._expire_at(0.0)
        return self._note_seen(key, self._kept.setdefault(key, page))

    def _look_up(self, key: str) -> ProjectPage | UnavailableFact:
        name, source = split_page_key(key)
        ask = self._from_index if self._config.relay_kind is RelayKind.NONE else self._from_relay
        with self._denials.guard.looking_up():
            answers = self._believed(name, self._ask_in_order(name, source, ask))
            page = self._merged(name, source, answers)
            if isinstance(page, UnavailableFact) and page.cause == "not-found":
                try:
                    self._denials.require_proof(answers.denials)
                except LoginNeeded as error:
                    return replace(page, detail=f"{page.detail}: {error.message}; {error.hint}")
        return page

    def require_proofs(self) -> None:
        """Raise LoginNeeded unless each denial of a project that an index has is believed.

        This is for a caller that names the index in each `page_key`, and merges the pages itself.
        """
        found = (key for key, page in self.seen().items() if isinstance(page, ProjectPage))
        names = {split_page_key(key)[0] for key in found}
        self._denials.require_proof(self._denials.denials_of(names))

    def seen(self) -> dict[str, ProjectPage | UnavailableFact]:
        """Return the projects that have been read so far, by their `page_key`."""
        with self._lock:
            return dict(self._seen)

    def confirmed(self) -> ProjectPages | None:
        """Check the pages read so far with their indexes; return a new reader if any has changed.

        Even a page that was just downloaded is checked: it may have come from the cache of a node
        or of a team's server. Returns None without a request when offline, or if each request has
        asked for that check already. Raises the errors of `project`.
        """
        if self._config.offline or self._config.refresh:
            return None
        config = replace(self._config, refresh=True)
        current = ProjectPages(config, self._transport, self._cache, self._now)
        before = self.seen()
        after = in_parallel([partial(current.project, x) for x in before], MAX_CONFIRMED_AT_ONCE)
        if all(map(_is_same, before.values(), after)):
            return None
        return current

    def hiding_index(self, name: str) -> tuple[str, list[str]] | None:
        """Return the index that has provided a project, and those that were not asked therefore."""
        return self._hidden.get(name)

    def _ask_in_order(self, name: str, source: str, ask: Callable[[str, str], Listing]) -> _Answers:
        """Ask the indexes that the rule chooses."""
        records: dict[str, bytes] = {}
        denials: list[Denial] = []
        provider, skipped, passed_over = "", [], None
        for index in self._indexes_for(name, source):
            if provider and not self._config.rule.also_asks(index, name):
                skipped.append(without_credentials(index))
                continue
            if name not in self._pinned:
                # The next index must not even learn a name that may be private.
                self._denials.require_proof(denials)
            answer = ask(index, name)
            if denial := self._denials.last_denial(index, name):
                denials.append(denial)
            if isinstance(answer, bytes):
                provider, records[index] = provider or index, answer
            elif answer is _WITHOUT_FILES:
                provider, passed_over = provider or index, passed_over or answer
            elif answer.is_forbidden and self._config.rule.skips_forbidden:
                # 401 is never passed over: the tool may have credentials that dpip lacks.
                passed_over = passed_over or answer
            elif answer is not _NOT_LISTED:
                return _Answers(records, answer, passed_over, denials)
        if skipped:
            self._hidden[name] = without_credentials(provider), skipped
        return _Answers(records, None, passed_over, denials)

    def _believed(self, name: str, answers: _Answers) -> _Answers:
        """Return answers, with only the pinned files if a denial among them is not believed."""
        if not answers.denials or not any(map(_has_files, answers.records.values())):
            return answers
        try:
            self._denials.require_proof(answers.denials)
        except LoginNeeded:
            hashes = self._pinned.get(name, set())
            pinned = {index: _only(record, hashes) for index, record in answers.records.items()}
            if not any(map(_has_files, pinned.values())):
                raise
            return answers._replace(records=pinned)
        return answers

    def _indexes_for(self, name: str, source: str) -> list[str]:
        if self._is_routed_elsewhere(name):
            return []
        if source:
            self._refuse_public_index(name, source, source)
            return [source.rstrip("/") + "/"]
        urls = self._config.rule.indexes_for(name, self._config.indexes)
        return list(dict.fromkeys(url.removesuffix("/") + "/" for url in urls))

    def _refuse_public_index(self, name: str, index: str, url: str) -> None:
        """Raise UsageError if an index leads to a URL at PyPI, and the user has replaced that."""
        chosen = self._config.chosen_index
        # The chosen index itself may send its clients on to PyPI.
        if not chosen or index_root(index) == index_root(chosen):
            return
        if is_at_public_index(url) and not is_public_index(chosen):
            raise UsageError(
                f"{index} leads to PyPI for {name}, but the setting index_url replaces PyPI",
                hint="name your own index; if a dependency names PyPI, run `dpip node start`",
            )

    def _merged(self, name: str, source: str, answers: _Answers) -> ProjectPage | UnavailableFact:
        records, stopped_by, passed_over, _ = answers
        if stopped_by and (records or stopped_by.cause == "refused"):
            return stopped_by
        if not records and passed_over and passed_over.cause == "refused":
            return passed_over
        pages = {index: self._page(name, source, record) for index, record in records.items()}
        if listed := {index: page for index, page in pages.items() if page is not None}:
            return self._config.rule.merge(listed)
        # Offline, --find-links is all that can be had.
        if (linked := self._page(name, source, NOT_FOUND)) is not None:
            return linked
        return stopped_by or passed_over or self._why_missing(name, source)

    def _cache_key(self, index: str, name: str) -> str:
        url = without_credentials(page_url(index, name))
        # Any requirements file can say --trusted-host. A page that was read like that, perhaps from
        # an impostor, must not serve the runs that check the certificate.
        return url if self._transport.checks_certificate(url) else f"unverified {url}"

    def _is_routed_elsewhere(self, name: str) -> bool:
        routes = self._config.routes
        return routes is not None and routes.source_of(name) != DEFAULT_SOURCE

    def _page(self, name: str, source: str, record: bytes) -> ProjectPage | None:
        """Return the page in a record with the files of --find-links; None if neither has one."""
        page = page_parser.decode(record) if record != NOT_FOUND else None
        if page is not None and page.status == "quarantined":
            self.has_seen_quarantine = True
        if page is not None and b"file:" in record.lower():
            page = _without_local(page)
        if page is not None and self._config.withheld is not None:
            rows = list(page_parser.rows(page))
            files = [(row.filename, row.sha256 or "", row.upload_time) for row in rows]
            withheld = self._config.withheld(name, files)
            kept = (row for row in rows if row.filename not in withheld)
            page = page_parser.group(kept, page.name, page.base, page.index, page.dropped)
        if not source:
            page = self.find_links.add_to(page, name)
        return None if page is None else page_parser.project(page)

    def _why_missing(self, name: str, source: str) -> UnavailableFact:
        if self._is_routed_elsewhere(name):
            return UnavailableFact("refused", PRIVATE)
        if self._config.offline:
            return _NEVER_ASKED  # It may have been published since.
        if source:
            return NOT_ON_INDEX
        return UnavailableFact("not-found", f"no index has a project {name}")

    def _from_cache(self, index: str, name: str) -> Listing:
        """Return the answer of one index if the cache has it, and it needs no confirmation."""
        config, cached = self._config, self._cache.page(self._cache_key(index, name))
        if cached is None or self._denials.lacks_login(index):
            return _NEVER_ASKED
        if not config.offline and (config.refresh or not is_fresh(cached.fresh_until, self._now)):
            return _NEVER_ASKED
        if cached.digest.startswith(_DENIED):
            if not config.offline and self._denials.has_credentials(index):
                return _NEVER_ASKED
            self._denials.add(index, name, is_stored=config.offline)
        elif not cached.digest.endswith(_WITH_CREDENTIALS) and _is_from(cached, index, name):
            has_files = partial(_has_files, cached.record)
            self._denials.note_open_page(index, name, has_files, is_stored=True)
        debug_log.cache_lookup("page", name, is_hit=True)
        return self._use(cached)

    def _from_cache_if_believed(self, index: str, name: str) -> Listing:
        """Return what `_from_cache` does, unless that would have to wait for a proof."""
        answer = self._from_cache(index, name)
        is_in_doubt = self._denials.last_denial(index, name) and self._denials.needs_proof(index)
        return _NEVER_ASKED if is_in_doubt else answer

    def _from_index(self, index: str, name: str) -> Listing:
        answer = self._from_cache(index, name)
        if answer is not _NEVER_ASKED or self._config.offline:
            return answer
        key = self._cache_key(index, name)
        return self._request(index, name, key, self._cache.page(key))

    def _from_relay(self, index: str, name: str) -> Listing:
        """Return a page as the relay has it now: what it withholds may change at any moment."""
        # The relay's page may differ from that of the index, so a run without it must not get it.
        key = f"proxy {self._cache_key(index, name)}"
        try:
            answer = self._request(index, name, key, self._cache.page(key))
        except NotOffline:
            answer = _NEVER_ASKED
        if self._config.offline or isinstance(answer, UnavailableFact):
            self._expire_at(0.0)
        has_none = answer in (_NEVER_ASKED, _WITHOUT_FILES, _NOT_LISTED)
        if has_none and self._config.offline and self._config.relay_kind is RelayKind.CACHE:
            # An earlier run may have read the index without the relay.
            earlier = self._from_cache(index, name)
            return answer if earlier is _NEVER_ASKED else earlier
        return answer

    def _request(self, index: str, name: str, key: str, cached: CachedPage | None) -> Listing:
        """Request a page, and cache it under `key`."""
        url = page_url(index, name)
        bare = without_credentials(url)
        self._denials.before_request(index, name)
        headers = {**self._headers, **_validators(cached)}
        request = Request(url, headers, check_redirect=partial(self._check_redirect, index, name))
        with self._transport.send(request) as response:
            if without_credentials(response.url) != bare:
                self._refuse_public_index(name, index, response.url)
            debug_log.cache_lookup("page", name, is_hit=response.status == 304)
            until = self._now + min(self._lifetime(response), MAX_LIFETIME)
            if response.status == 404 and (lacking := response.headers.get(NOT_STORED)):
                return _WITHOUT_FILES if lacking == "files" else _NEVER_ASKED
            received = response.receive(page_parser.MAX_PAGE) if response.status == 200 else b""
        with _PARSING:
            body = response.decode(received, page_parser.MAX_PAGE) if received else b""
            stored, status = _stored(cached, index), response.status
            if HIDDEN_PROJECT in response.headers:
                stored = Stored.PROTECTED_PAGE
            is_sent_on = stored is Stored.PROTECTED_PAGE and _is_sent_on(bare, response)
            if is_sent_on:
                status = 302
            facts = IndexResponse(
                name,
                bare,
                status,
                body,
                has_credentials=response.has_credentials,
                is_conditional=cached is not None,
                # The transport has followed each redirect that has a target.
                has_location=is_sent_on,
            )
            answer = judge(facts, stored)
            if answer is IndexAnswer.PAGE and response.status == 200:
                fresh = _read(response, body, index, name, until=until, cached=cached)
        if answer is IndexAnswer.UNUSABLE:
            raise BadAnswer(f"{bare} {NOT_A_PAGE}") if status == 200 else _failure(bare, response)
        if answer is not IndexAnswer.PAGE:
            self._denials.note_refusal(index, name, response)
        if answer is IndexAnswer.REFUSAL:
            return _refusal(bare, status)
        if status == 410:
            # pip would go on to its next index, but uv stops.
            return UnavailableFact(
                "refused", f"{bare} responded with status 410", is_forbidden=True
            )
        if answer is IndexAnswer.NO_PROJECT:
            fresh = CachedPage(None, None, until, digest=NOT_FOUND, record=NOT_FOUND)
        elif response.status == 304 and cached is not None:
            if not cached.digest.removeprefix(_DENIED).startswith(_digest_of_place(response.url)):
                # The page has moved, and the files with it.
                return self._request(index, name, key, None)
            fresh = cached._replace(fresh_until=until)
        self._denials.note_page(index, name, response, partial(_has_files, fresh.record))
        mark = _DENIED if self._denials.last_denial(index, name) else b""
        fresh = fresh._replace(digest=mark + fresh.digest.removeprefix(_DENIED))
        self._store(key, fresh, cached)
        return self._use(fresh)

    def _store(self, key: str, page: CachedPage, cached: CachedPage | None) -> None:
        """Cache a page in place of `cached`. One that has not changed is not written again."""
        if cached is None or cached._replace(fresh_until=page.fresh_until) != page:
            self._cache.put_page(key, page)
        elif is_fresh(page.fresh_until, self._now) or is_fresh(cached.fresh_until, self._now):
            # SQLite writes the whole row again, and a node's pages are never fresh anyway.
            self._cache.refresh_page(key, page.fresh_until)

    def _check_redirect(self, index: str, name: str, response: Response, target: str) -> None:
        """Raise LoginNeeded before a redirect is followed that is a denial, and is not believed."""
        denial = self._denials.note_redirect(index, name, response, target)
        if denial and name not in self._pinned:
            self._denials.require_proof([denial])

    def _lifetime(self, response: Response) -> int:
        if self._config.relay_kind is RelayKind.NONE:
            return max_age(response.headers)
        seconds = response.headers.get(FRESH_FOR, "")
        return int(seconds) if seconds.isdecimal() and len(seconds) < 10 else 0

    def _expire_at(self, moment: float) -> None:
        with self._lock:
            self.fresh_until = min(self.fresh_until, moment)

    def _note_seen(
        self, key: str, page: ProjectPage | UnavailableFact
    ) -> ProjectPage | UnavailableFact:
        with self._lock:
            return self._seen.setdefault(key, page)

    def _use(self, cached: CachedPage) -> Listing:
        """Return the answer in a page of the cache, and note when that expires."""
        self._expire_at(cached.fresh_until)
        return _NOT_LISTED if cached.record == NOT_FOUND else cached.record


def _is_same(old: ProjectPage | UnavailableFact, new: ProjectPage | UnavailableFact) -> bool:
    if isinstance(old, ProjectPage) and isinstance(new, ProjectPage):
        return old.versions == new.versions and old.files == new.files
    return old == new


def _is_from(cached: CachedPage, index: str, name: str) -> bool:
    """Return whether a cached page has come from an index without a redirect."""
    return cached.digest.startswith(_digest_of_place(page_url(index, name)))


def _has_files(record: bytes) -> bool:
    if record == NOT_FOUND:
        return False
    return len(record) > MAX_WITHOUT_FILES or bool(page_parser.decode(record).files)


def _only(record: bytes, hashes: Collection[str]) -> bytes:
    """Return the record of a page with only the files that have one of some SHA-256 hashes."""
    page = page_parser.decode(record)
    kept = (row for row in page_parser.rows(page) if row.sha256 in hashes)
    return page_parser.encode(page_parser.group(kept, page.name, page.base, page.index))


def _without_local(page: page_parser.ParsedPage) -> page_parser.ParsedPage:
    """Remove `file:` URLs: an index must not refer to files on this machine."""
    kept = [
        row for row in page_parser.rows(page) if not _is_local(absolute_url(page.base, row.url))
    ]
    return page_parser.group(kept, page.name, page.base, page.index, page.dropped)


def _is_local(url: str) -> bool:
    return url.lstrip().lower().startswith("file:")


def _validators(cached: CachedPage | None) -> dict[str, str]:
    if cached is not None and cached.etag:
        return {"If-None-Match": cached.etag}
    return {"If-Modified-Since": cached.modified} if cached is not None and cached.modified else {}


def _digest_of_place(url: str) -> bytes:
    """Return the start of a page's digest. Its relative links depend on where it comes from."""
    return sha256(ascii(bare_url(url)).encode()).digest()[:8]


def _stored(cached: CachedPage | None, index: str) -> Stored:
    if cached is None or not _has_files(cached.record):
        return Stored.NO_PAGE
    # PyPI ignores credentials, such as the `default` entry of a netrc file.
    is_protected = cached.digest.endswith(_WITH_CREDENTIALS) and not is_public_index(index)
    return Stored.PROTECTED_PAGE if is_protected else Stored.OPEN_PAGE


def _is_sent_on(url: str, response: Response) -> bool:
    """Return whether a request has ended at another host, which has got no credentials."""
    return not response.has_credentials and origin_of(response.url).host != origin_of(url).host


def _failure(url: str, response: Response) -> HttpFailure:
    """Return the error for an unexpected status, which need not be the index's own."""
    error = HttpFailure(url, response.status)
    if response.is_relayed and response.status == 503 and OWN_ERROR in response.headers:
        error.message = f"the node cannot get {url} now (status 503; see `dpip status`)"
    return error


def _refusal(url: str, status: int) -> UnavailableFact:
    """Return why an index that may have a project has not shown it."""
    detail = f"{url} responded with status {status}"
    if status in {401, 407}:
        return UnavailableFact("refused", f"{detail} ({HOW_TO_AUTHENTICATE})")
    if status == 403:
        detail += " (the login may be missing, or have expired)"
    else:
        detail += f", although it has had this project ({LOGIN_HINT}; {_IF_DELETED})"
    return UnavailableFact("refused", detail, is_forbidden=True)


def _read(
    response: Response,
    body: bytes,
    index: str,
    name: str,
    *,
    until: float,
    cached: CachedPage | None,
) -> CachedPage:
    """Return a page as it is cached. It is parsed only if it has changed."""
    headers = response.headers
    kind = headers.get("content-type", "")
    digest = _digest_of_place(response.url) + sha256(body).digest()[:16]
    if response.has_credentials:
        digest += _WITH_CREDENTIALS
    if cached is not None and cached.digest.removeprefix(_DENIED) == digest:
        record = cached.record
    else:
        base, listed = without_credentials(response.url), without_credentials(index)
        record = page_parser.encode(page_parser.parse(body, kind, name, base, listed))
    if not page_parser.is_standard(kind):
        # `dpip install` must refuse such a page, and "not modified" would not show its type.
        return CachedPage(etag=None, modified=None, fresh_until=until, digest=digest, record=record)
    return CachedPage(
        etag=headers.get("etag"),
        modified=headers.get("last-modified"),
        fresh_until=until,
        digest=digest,
        record=record,
    )


def page_url(index: str, name: str) -> str:
    """Return the URL of a project's page (PEP 503)."""
    return f"{index}{quote(name)}/"
