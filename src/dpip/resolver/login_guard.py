"""Keeps a stranger's package out when dpip lacks the login for a company's index.

Many indexes do not ask for a login. They answer 404 or 403 for a private name, or redirect it to
PyPI, where anybody can register it. dpip cannot know every way in which a tool finds its login, so
it goes by what it sees. Such a *denial* of a request without a login is believed only if the index
shows that it works without one. The *proof* is one of these, read without a login or a redirect:

- a page with files, which the command often needs anyway;
- the list of projects, up to its first entry. It is requested only when all lookups that run
  meanwhile have ended, or wait for a proof themselves.

Credentials that count as no login, such as a user alone, may be a token all the same. So a proof
holds only for requests with the same credentials (`_Visit`).

A proof is remembered in a small file for each index. That spares a request for an hour, and decides
without a network for as long as it exists. An index that then shows no list loses it.

If dpip knows of a login that it does not send, it does not even ask that index (`missing_login`).

An index that is open only in part passes this guard, and so does a login that has expired.
"""

from __future__ import annotations

import threading
import time
from contextlib import contextmanager, suppress
from functools import cache
from hashlib import sha256
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.errors import DpipError
from dpip.base.http.credentials import Credentials, KnownLogin
from dpip.base.http.errors import BadAnswer, HttpFailure
from dpip.base.http.transport import Request
from dpip.base.http.urls import index_root, is_in_index
from dpip.resolver.errors import LoginNeeded
from dpip.simple.answers import MAX_LIST_START, begins_project_list

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
    from pathlib import Path

    from dpip.base.http.transport import Response, Transport

PROOF_LIFETIME = 3600.0
"""Seconds for which a remembered proof holds while its index can be asked."""
_BY_LIST = "*"
"""What is remembered of a proof by the list of projects. That of a page is the project's name."""
_BY_LOGIN = "+"
"""Remembered if the denials that are stored have come with a login. It counts only offline."""
_LIST_HEADERS = {
    "Accept": "application/vnd.pypi.simple.v1+json, text/html;q=0.5",
    "Accept-Encoding": "gzip",
    "Cache-Control": "max-age=0",
}


class Denial(NamedTuple):
    """An index's answer, to a request without a login, that has not shown a project."""

    root: str
    """The URL of the index, as from `index_root`."""
    name: str
    is_stored: bool = False
    """Whether it is an earlier answer, because the index cannot be asked now."""


class _Visit(NamedTuple):
    """An index, and the credentials with which it is asked."""

    root: str
    authorization: str | None = None

    @classmethod
    def of(cls, index: str, credentials: Credentials) -> _Visit:
        return cls(index, credentials.find(index))


class _Remembered(NamedTuple):
    evidence: str
    age: float


class LoginGuard:
    """Decides for one command which denials are believed. Thread-safe.

    All URLs of indexes that its methods take are as from `index_root`.

    Args:
        folders: Where proofs are remembered: one beside each cache of pages that the command reads.
        is_public: Returns whether the command needs no login for an index, as for PyPI.
        open_indexes: Further indexes that need no proof, by the user's word.
        upstream_url: The index of the node through which pages are read.
        known_logins: The indexes that must not be asked without a login.
    """

    def __init__(
        self,
        folders: Sequence[Path],
        is_public: Callable[[str], bool],
        open_indexes: Iterable[str] = (),
        upstream_url: str = "",
        known_logins: Mapping[str, KnownLogin] | None = None,
    ) -> None:
        self._folders = folders
        self.is_public = cache(is_public)
        self.upstream = index_root(upstream_url)
        self._known_logins = known_logins or {}
        self._open_indexes = [root for root in map(index_root, open_indexes) if root]
        self._proven: set[_Visit] = set()
        self._searched: dict[_Visit, str | None] = {}
        """The indexes for which a search has found no proof, with the error if it has failed."""
        self._denied: set[tuple[str, str]] = set()
        self._with_login: set[str] = set()
        self._running = self._waiting = 0
        self._changed = threading.Condition()
        self._searching = threading.Lock()

    def missing_login(self, url: str, credentials: Credentials) -> LoginNeeded | None:
        """Return the error for an index that would be asked without a login that dpip knows of.

        `url` is that of the index, or of a page of --find-links. It may have credentials.
        """
        index = index_root(url)
        if index is None or self.is_public(index) or credentials.is_never_sent(index):
            return None
        known = self._known_logins.get(index)
        may_need_login = known is None and index not in self._open_indexes
        if may_need_login and (unread := credentials.unread_file_for(index)):
            known = KnownLogin(unread, "mend that file")
        # No other login helps an index that has a variable in its path.
        if known is None or (credentials.login_for(url) and "${" not in index):
            return None
        return LoginNeeded(f"{index} is not asked without its login: {known.why}", hint=known.hint)

    def needs_proof(self, index: str, transport: Transport) -> bool:
        """Return whether a denial of an index cannot be believed so far."""
        credentials = transport.credentials
        if index in self._open_indexes or self.is_public(index) or credentials.is_never_sent(index):
            return False
        return _Visit.of(index, credentials) not in self._proven

    def take_late_proofs(self) -> set[str]:
        """Return, each only once, the indexes that a page has proved after a search had failed."""
        with self._searching, self._changed:
            late = self._proven.intersection(self._searched)
            for visit in late:
                del self._searched[visit]
        return {visit.root for visit in late}

    @contextmanager
    def looking_up(self) -> Iterator[None]:
        """Enclose the lookup of a project, which may bring a proof that others wait for."""
        with self._changed:
            self._running += 1
        try:
            yield
        finally:
            with self._changed:
                self._running -= 1
                self._changed.notify_all()

    def note_page(
        self, index: str, name: str, credentials: Credentials, *, is_stored: bool
    ) -> None:
        """Take a page with files as proof. It must have come without a login or a redirect."""
        visit = _Visit.of(index, credentials)
        self._prove(visit)
        if not is_stored:
            self._remember(visit, name)

    def note_denial(self, denial: Denial) -> None:
        """Take note of a denial, which ends an earlier proof by the page of that project."""
        self._denied.add((denial.root, denial.name))

    def note_denial_with_login(self, index: str) -> None:
        """Take note of a denial that has come with a login, which may be unset when offline."""
        if index not in self._with_login:
            self._with_login.add(index)
            if self._recall(_Visit(index)) is None:
                self._remember(_Visit(index), _BY_LOGIN)

    def require_proof(self, denial: Denial, transport: Transport) -> None:
        """Raise LoginNeeded unless a denial is believed. May wait for other lookups."""
        index = denial.root
        if not self.needs_proof(index, transport):
            return
        visit = _Visit.of(index, transport.credentials)
        with self._changed:
            self._waiting += 1
            self._changed.notify_all()
            self._changed.wait_for(lambda: visit in self._proven or self._waiting >= self._running)
            self._waiting -= 1
        with self._searching:
            if visit not in self._proven and visit not in self._searched:
                self._search(visit, denial, transport)
            if visit not in self._proven:
                failure = self._searched[visit]
                raise LoginNeeded.for_denial(index, denial.name, self._open_indexes, failure)

    def require_links(self, page: str, transport: Transport) -> None:
        """Raise LoginNeeded for a page of --find-links that has shown no file of its own."""
        root = index_root(page)
        if root and self.needs_proof(root, transport):
            raise LoginNeeded.for_links(root, self._open_indexes)

    def _search(self, visit: _Visit, denial: Denial, transport: Transport) -> None:
        """Look for a proof in the memory, and then in the list of projects."""
        index = visit.root
        # What an index shows to everybody, it shows with any credentials.
        remembered = self._recall(visit) or self._recall(_Visit(index))
        if remembered is not None and (index, remembered.evidence) in self._denied:
            remembered = None
        is_of_proof = remembered is not None and remembered.evidence != _BY_LOGIN
        failure = None
        if denial.is_stored:
            has_proof = remembered is not None
        elif remembered and is_of_proof and 0 <= remembered.age < PROOF_LIFETIME:
            has_proof = True
        else:
            try:
                has_proof = _shows_list(index, transport)
            except DpipError as error:
                # An outage says nothing about logins, so an older proof still holds.
                has_proof, failure = is_of_proof, error.message
            else:
                self._remember(visit, _BY_LIST if has_proof else None)
        if has_proof:
            self._prove(visit)
        else:
            self._searched[visit] = failure

    def _prove(self, visit: _Visit) -> None:
        with self._changed:
            self._proven.add(visit)
            self._changed.notify_all()

    # The memory. It is a cache, so a folder that cannot be written is no error.

    def _paths(self, visit: _Visit) -> list[Path]:
        # The URL may have a token in its path too.
        name = sha256(f"{visit.root}{visit.authorization or ''}".encode()).hexdigest()
        return [folder / name for folder in self._folders]

    def _remember(self, visit: _Visit, evidence: str | None) -> None:
        for path in self._paths(visit):
            with suppress(OSError):
                if evidence is None:
                    path.unlink()
                else:
                    path.parent.mkdir(mode=0o700, exist_ok=True)
                    path.write_text(evidence, "utf-8")

    def _recall(self, visit: _Visit) -> _Remembered | None:
        for path in self._paths(visit):
            with suppress(OSError, ValueError):
                if evidence := path.read_text("utf-8"):
                    return _Remembered(evidence, time.time() - path.stat().st_mtime)
        return None


def _shows_list(index: str, transport: Transport) -> bool:
    """Return whether an index lists a project without a login. The rest of the list is not read.

    Raises DpipError if the index is out of order.
    """

    def refuse_other_place(_response: Response, target: str) -> None:
        if not is_in_index(target, index):
            raise LoginNeeded(f"{index} redirects its list of projects")

    request = Request(index, _LIST_HEADERS, check_redirect=refuse_other_place)
    with suppress(LoginNeeded, BadAnswer), transport.send(request) as response:
        if response.status >= 500 or response.status == 429:
            raise HttpFailure(index, response.status)
        if response.status != 200 or transport.has_sent_login(response):
            return False
        start = b""
        for chunk in response.chunks(at_once=True):
            start += chunk
            if begins_project_list(start[:MAX_LIST_START], response.url):
                return True
            if len(start) >= MAX_LIST_START:
                break
    return False
