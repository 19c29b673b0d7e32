"""Finds the denials and the proofs among the answers of indexes, for `login_guard.py`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.base.http.urls import (
    ANSWERED_BY,
    BY_INDEX,
    BY_REDIRECT,
    BY_UPSTREAM,
    index_root,
    is_in_index,
    without_credentials,
)
from dpip.resolver.login_guard import Denial

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable

    from dpip.base.http.transport import Response, Transport
    from dpip.resolver.errors import LoginNeeded
    from dpip.resolver.login_guard import LoginGuard


class IndexDenials:
    """The answers that need a proof, among those that one `transport` gets. Thread-safe.

    Each `index` is the URL that was asked, and each `name` is normalized.
    """

    def __init__(self, guard: LoginGuard, transport: Transport, *, offline: bool = False) -> None:
        self.guard = guard
        self._transport = transport
        self._offline = offline
        self._found: dict[tuple[str, str], Denial] = {}

    def last_denial(self, index: str, name: str) -> Denial | None:
        """Return the last answer of an index about a project, if that is a denial."""
        return self._found.get((index, name))

    def denials_of(self, names: Collection[str]) -> list[Denial]:
        """Return the denials of some projects, by any index."""
        return [denial for denial in list(self._found.values()) if denial.name in names]

    def require_proof(self, denials: Iterable[Denial]) -> None:
        """Raise LoginNeeded unless all of some denials are believed."""
        for denial in denials:
            self.guard.require_proof(denial, self._transport)

    def needs_proof(self, index: str) -> bool:
        """Return whether a denial of an index cannot be believed so far."""
        return self.guard.needs_proof(_root(index), self._transport)

    def has_credentials(self, index: str) -> bool:
        """Return whether a request to an index that may have logins would be sent with any."""
        has_logins = not self.guard.is_public(_root(index))
        return has_logins and self._transport.credentials.find(index) is not None

    def lacks_login(self, index: str) -> bool:
        """Return whether an index must not be asked, because its login would not be sent."""
        return self._missing_login(index) is not None

    def before_request(self, index: str, name: str) -> None:
        """Raise LoginNeeded if an index `lacks_login`. Else forget its last answer about a name."""
        if error := self._missing_login(index):
            raise error
        self._found.pop((index, name), None)

    def add(self, index: str, name: str, *, is_stored: bool, denied_by: str = "") -> Denial:
        """Add a denial. If a node was asked, `denied_by` is the index behind it."""
        denial = Denial(_root(denied_by or index), name, is_stored)
        self._found[index, name] = denial
        self.guard.note_denial(denial)
        return denial

    def note_redirect(
        self, index: str, name: str, response: Response, target: str
    ) -> Denial | None:
        """Take note of a redirect, and return it if it is a denial."""
        return None if is_in_index(target, index) else self.note_refusal(index, name, response)

    def note_refusal(self, index: str, name: str, response: Response) -> Denial | None:
        """Take note of a response that is no page, and return it if it is a denial."""
        if self.guard.is_public(_root(index)) or not _is_answer_of(index, response):
            return None
        is_stored = self._is_stored(response)
        if not self._transport.has_sent_login(response):
            return self.add(index, name, is_stored=is_stored)
        if not is_stored:
            self.guard.note_denial_with_login(_root(index))
        return None

    def note_page(
        self, index: str, name: str, response: Response, has_files: Callable[[], bool]
    ) -> None:
        """Take note of a response with a page. It may be a proof, or have come by a redirect."""
        is_stored = self._is_stored(response)
        source = response.headers.get(ANSWERED_BY) if response.is_relayed else None
        if source in {BY_UPSTREAM, BY_REDIRECT}:
            upstream = self.guard.upstream
            if upstream and source == BY_REDIRECT:
                self.add(index, name, is_stored=is_stored, denied_by=upstream)
            elif upstream and self.needs_proof(upstream) and has_files():
                self.note_open_page(upstream, name, has_files, is_stored=is_stored)
        elif self.needs_proof(index) and self._is_open_page(index, name, response):
            self.note_open_page(index, name, has_files, is_stored=is_stored)

    def note_open_page(
        self, index: str, name: str, has_files: Callable[[], bool], *, is_stored: bool
    ) -> None:
        """Take note of a page that an index has sent itself, to a request without a login.

        With files it is a proof, and without any it is a denial.
        """
        if not self.needs_proof(index):
            return
        if has_files():
            credentials = self._transport.credentials
            self.guard.note_page(_root(index), name, credentials, is_stored=is_stored)
        else:
            self.add(index, name, is_stored=is_stored)

    def _missing_login(self, index: str) -> LoginNeeded | None:
        credentials = self._transport.credentials
        return None if self._offline else self.guard.missing_login(index, credentials)

    def _is_open_page(self, index: str, name: str, response: Response) -> bool:
        """Return whether a page has come from an index itself, without a login or a redirect."""
        is_direct = _is_answer_of(index, response) and self.last_denial(index, name) is None
        return is_direct and not self._transport.has_sent_login(response)

    def _is_stored(self, response: Response) -> bool:
        """Return whether a response is an earlier one of the index, which a node has repeated."""
        return self._offline or (response.is_relayed and "warning" in response.headers)


def _root(index: str) -> str:
    # An index with an unusual host has no such root, and must be guarded all the same.
    return index_root(index) or without_credentials(index)


def _is_answer_of(index: str, response: Response) -> bool:
    """Return whether a response is from an index itself, and not from another source of a node."""
    is_passed_on = not response.is_relayed or response.headers.get(ANSWERED_BY) == BY_INDEX
    return is_passed_on and is_in_index(response.url, index)
