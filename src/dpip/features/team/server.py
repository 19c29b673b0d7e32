"""`/team/`: what members ask their team server. `features/team/protocol.py` has the messages."""

from __future__ import annotations

import asyncio
import contextlib
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from dpip.base.errors import DpipError
from dpip.base.handlers.requests import BadRequest, client_address, header, read_body
from dpip.base.handlers.responses import uncached
from dpip.base.secrets.url_secrets import hide_urls
from dpip.features.guard.rules import short_line
from dpip.features.team import protocol, receipts
from dpip.features.team.members import ALL_JOBS
from dpip.features.team.protocol import (
    Answer,
    AskPage,
    CannotAnswer,
    Nothing,
    PageAnswer,
    RulesAnswer,
    TokenRefused,
)
from dpip.node.access.refusal_log import RefusalLog
from dpip.node.http.limits import Limits, raise_file_limit
from dpip.simple.model import MEDIA_PREFIX, files_of_index, is_valid_name, with_files
from dpip.simple.names import normalize
from dpip.simple.page import PARTIAL_WARNING, Freshness, Page, PageRequest, PageResponse, Purpose
from dpip.simple.repository import ProjectNotFound
from dpip.simple.routing import project_of
from dpip.simple.upload import token_digest, token_from_header
from dpip.store.catalog.file_records import OWN_INDEX

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from starlette.requests import Request
    from starlette.responses import Response

    from dpip.features.identity.server.tokens import IdentityTokens
    from dpip.features.team.issuer import RulesIssuer
    from dpip.features.team.members import Members
    from dpip.node.core import NodeCore
    from koinode.signing import PrivateKey

_STALE = {"warning": '110 - "Response is Stale"'}
_RESTORED = CannotAnswer("it was restored from a backup, and waits for its owner", is_restored=True)
_MSGPACK = "application/vnd.msgpack"


class _WholePage(NamedTuple):
    """An answer with the body of a page, which is yet to be made. `make_answer` blocks."""

    page: Page
    make_answer: Callable[[], Answer]


class TeamServer:
    """Answers whoever has a token. `key` returns the node's key once it has started."""

    def __init__(
        self,
        core: NodeCore,
        identity_tokens: IdentityTokens,
        issuer: RulesIssuer,
        members: Members,
        key: Callable[[], Awaitable[PrivateKey]],
    ) -> None:
        self._core = core
        self._tokens = core.access.tokens
        self._identity_tokens = identity_tokens
        self._issuer = issuer
        self._members = members
        self._key = key
        self._refusals = RefusalLog()
        self._verifying = asyncio.Lock()
        self._max_waiting = raise_file_limit(Limits().connections) // 2
        """Members that wait leave half of the connections to everybody else."""

    async def answer(self, request: Request) -> Response:
        """Return the signed answer to a query. Members believe no refusal that is not signed."""
        body = await read_body(request, protocol.MAX_REQUEST)
        try:
            query = msgspec.json.decode(body, type=protocol.TeamRequest).query
        except (ValueError, msgspec.DecodeError, RecursionError) as error:
            raise BadRequest(f"not a query of a member: {error}") from None
        key = await self._key()
        try:
            answer = await self._answer(request, query, key)
            if isinstance(answer, _WholePage):
                # Its body is unpacked, compressed and signed in one turn, so that the requests
                # which wait hold no page in memory.
                whole = answer
                signed = await self._core.pages.workers.run(
                    request, whole.page, lambda: protocol.sign(body, whole.make_answer(), key)
                )
                return uncached(signed, _MSGPACK)
        except ProjectNotFound:
            answer = Nothing()
        except DpipError as error:
            answer = CannotAnswer(hide_urls(error.message))
        sign = partial(protocol.sign, body, answer, key)
        # A thread costs more than the signature of a short answer.
        signed = sign() if isinstance(answer, Nothing) else await asyncio.to_thread(sign)
        return uncached(signed, _MSGPACK)

    async def _answer(
        self, request: Request, query: protocol.Query, key: PrivateKey
    ) -> Answer | _WholePage:
        if isinstance(query, protocol.AskKey):
            return Nothing()
        # A receipt needs no token: this node has signed it, and may have lost the token as well.
        if isinstance(query, protocol.ReturnReceipt):
            return await self._take_back(query, key)
        if (
            isinstance(query, protocol.AskRules)
            and query.offers_receipt
            and not await self._knows_rules_of(query)
        ):
            return protocol.ReceiptWanted()
        secret = token_from_header(header(request, b"authorization") or "")
        if not secret or (grant := await self._tokens.check_again(secret)) is None:
            if secret:
                self._refusals.note("a member", client_address(request))
            return await self._refusal()
        # The server of another office must not answer without the rules of its own team.
        await self._core.rule_checks.require(is_for_member=True)
        if isinstance(query, protocol.AskFiles):
            return await self._files(query.name)
        if isinstance(query, AskPage):
            return await self._page(request, query)
        if isinstance(query, protocol.AskTicket):
            return protocol.TicketAnswer(self._core.owner.ticket(member=token_digest(secret)))
        return await self._about_rules(query, grant.owner, secret, key)

    async def _refusal(self) -> Answer:
        # A refusal stops the member, whose token this server may just have forgotten.
        return _RESTORED if await self._issuer.is_waiting() else TokenRefused()

    async def _about_rules(
        self,
        query: protocol.AskRules | protocol.AwaitEvents | protocol.CopiesReport,
        invitation: str,
        secret: str,
        key: PrivateKey,
    ) -> Answer:
        members = self._members
        machine = short_line(query.machine)
        member = f"{invitation}, {machine}"
        is_job = query.machine.startswith(protocol.JOB_PREFIX)
        if secret.startswith(self._identity_tokens.prefix):
            # Such a token tells for certain, even if somebody has the variable CI on a laptop.
            rule = self._identity_tokens.rule_of_job(secret)
            is_job, invitation = rule is not None, rule or invitation
            if not is_job:
                member = f"{invitation}, {machine.removeprefix(protocol.JOB_PREFIX)}"
        # A hundred jobs a day would bury the one laptop that lacks the rules.
        listed_as = f"{invitation}, {ALL_JOBS}" if is_job else member
        # A machine that is not listed gets the rules all the same.
        is_listed = bool(query.machine) and members.admit(invitation, listed_as)
        if isinstance(query, protocol.CopiesReport):
            # The query may be one that another server has only just passed on.
            await members.exchange()
            if is_listed:
                members.report(member, query.subject, query.copies)
            return Nothing()
        version = self._issuer.version()
        wanted = members.wanted_from(member, listed_as) if is_listed else []
        update = await self._rules_update(query, key)
        report = query.report if isinstance(query, protocol.AskRules) else None
        members.note(listed_as, query.known, report)
        if isinstance(query, protocol.AskRules):
            has_rules = isinstance(update, RulesAnswer)
            return protocol.CopiesWanted(wanted) if wanted and not has_rules else update
        if members.waiting >= self._max_waiting:
            return CannotAnswer("too many members are waiting")
        if isinstance(update, Nothing) and version == self._issuer.version() and not wanted:
            await members.await_change(self._issuer.version)
            # The token may have been revoked in the meantime.
            if await self._tokens.check_again(secret) is None:
                return await self._refusal()
            return await self._rules_update(query, key)
        return update

    async def _rules_update(
        self, query: protocol.AskRules | protocol.AwaitEvents, key: PrivateKey
    ) -> RulesAnswer | Nothing | CannotAnswer:
        """Return the rules, unless the member has them or this node issues none."""
        # In this order, or the rules could be from just before a receipt was merged.
        follows_yours = await self._knows_rules_of(query)
        rules = await self._issuer.rules(key)
        if rules is None:
            return _RESTORED
        if rules.serial == query.known:
            return Nothing()
        if not follows_yours and _is_from_earlier_dpip(query):
            # It would replace its rules without returning or comparing them.
            return CannotAnswer("it has lost this machine's rules; update dpip here to return them")
        return msgspec.structs.replace(rules, follows_yours=follows_yours)

    async def _knows_rules_of(self, query: protocol.AskRules | protocol.AwaitEvents) -> bool:
        serial = query.known
        if serial is None and isinstance(query, protocol.AskRules):
            serial = query.stored
        return serial is not None and await self._issuer.knows(serial)

    async def _take_back(self, query: protocol.ReturnReceipt, key: PrivateKey) -> Answer:
        # Anybody can send one, and so must not be able to occupy more than one thread.
        async with self._verifying:
            receipt = await asyncio.to_thread(receipts.verify, query.receipt, key.public_text)
        if receipt is None:
            return CannotAnswer("the returned rules are not signed with its key")
        # If the member hangs up, what was stored must still be applied.
        await asyncio.shield(self._issuer.take_back(receipt))
        return Nothing()

    async def _page(self, request: Request, query: AskPage) -> Answer | _WholePage:
        name = query.name
        if not is_valid_name(project_of(name)) or name != normalize(name):
            return Nothing()
        # A member whose rules are a moment behind must not take one kind of page for the other.
        if self._core.index.is_private(name):
            return Nothing() if query.index else await self._own_page(request, query)
        return await self._public_page(query) if query.index else Nothing()

    async def _files(self, name: str) -> Answer:
        if not is_valid_name(name) or name != normalize(name) or self._core.index.is_private(name):
            return Nothing()
        return protocol.FilesAnswer(sorted(await self._core.pages.files_in_outage(name)))

    async def _own_page(self, request: Request, query: AskPage) -> Answer | _WholePage:
        wanted = PageRequest(query.name, Freshness.CONFIRMED, Purpose.INSTALL)
        page = await self._core.pages.get(wanted)
        rendered = await self._core.pages.rendered.get(request, page)
        headers = {"content-type": f"{MEDIA_PREFIX}v1+json", "etag": rendered.etag}
        if rendered.etag == query.etag:
            return PageAnswer(PageResponse("", 304, headers))
        return _WholePage(page, lambda: PageAnswer(PageResponse("", 200, headers, rendered.json)))

    async def _public_page(self, query: AskPage) -> Answer | _WholePage:
        """Return upstream's own bytes, so that locks are the same. The member applies the rules.

        Only a page from which upstream has deleted a pinned file is written anew.
        """
        name = query.name
        if query.index != self._core.index.upstream.root:
            return Nothing()
        pages, wanted = self._core.pages, PageRequest(name, Freshness.CONFIRMED, Purpose.INSTALL)
        # A stored absence does not say whether it was a 404, a redirect or the rule of a mirror.
        last = pages.upstream.catalog.page_record(name)
        freshness = Freshness.RELOADED if last and last.absent else Freshness.CONFIRMED
        try:
            page = await asyncio.wait_for(
                pages.upstream.get(PageRequest(name, freshness)),
                self._core.settings.timeouts.team_page,
            )
        except TimeoutError:
            return Nothing()
        except ProjectNotFound as error:
            with contextlib.suppress(ProjectNotFound):
                return self._with_pins(await pages.deleted.in_place_of(error, OWN_INDEX, wanted))
            if error.context.get("status") != 404 or self._core.index.is_restricted():
                return Nothing()
            return PageAnswer(PageResponse(f"{query.index}{name}/", 404, {}))
        stored = page.content.head
        if stored is None or stored.url != f"{query.index}{name}/":
            return Nothing()
        if stored.has_credentials or not stored.accepts_json:
            return Nothing()
        if (with_pins := await pages.deleted.apply(page, wanted)).is_filtered:
            return self._with_pins(with_pins, is_partial=stored.is_partial)
        headers = stored.headers | (_STALE if page.is_stale and not stored.is_partial else {})
        # A client certificate or a VPN may protect the index. The member then shares as little.
        has_credentials = self._core.index.is_restricted()
        etag = stored.headers.get("etag") or self._stored_etag(page)
        if etag is not None and etag == query.etag:
            return PageAnswer(
                PageResponse(stored.url, 304, headers, has_credentials=has_credentials)
            )

        def make_answer() -> Answer:
            if (whole := page.content.response) is None:
                return Nothing()  # The stored page is damaged.
            return PageAnswer(
                msgspec.structs.replace(whole, headers=headers, has_credentials=has_credentials)
            )

        return _WholePage(page, make_answer)

    def _stored_etag(self, page: Page) -> str | None:
        """Return the ETag that nodes make up from the bytes of a page whose index sends none."""
        catalog = self._core.pages.upstream.catalog
        record = catalog.page_record(page.name)
        is_that_page = catalog.revision(page.name) == page.content.version
        return record.etag if record and is_that_page else None

    def _with_pins(self, page: Page, *, is_partial: bool = False) -> _WholePage:
        """Return a page with the files that upstream has deleted, and that this server keeps."""
        index, has_credentials = self._core.index, self._core.index.is_restricted()
        warning = PARTIAL_WARNING if is_partial else _STALE["warning"] if page.is_stale else ""

        def make_answer() -> Answer:
            project = page.content.project
            # Without upstream's serial and ETag, which do not change when a pin is made or removed.
            own = replace(with_files(project, files_of_index(project)), last_serial=None)
            response = PageResponse.of_project(index.upstream.root, own, warning)
            return PageAnswer(msgspec.structs.replace(response, has_credentials=has_credentials))

        return _WholePage(page, make_answer)


def _is_from_earlier_dpip(query: protocol.Query) -> bool:
    """Return whether a member has rules, but a dpip that knows nothing of receipts."""
    return isinstance(query, protocol.AskRules) and bool(query.known) and not query.stored
