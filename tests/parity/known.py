"""Where dpip still breaks the law. Whoever fixes a kind deletes its entry.

The table is strict: a difference that no entry covers fails the run, and so does a case that an
entry names if it shows no such difference.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from tests.parity.cases import Case, is_refused


@dataclass(frozen=True)
class Known:
    cause: str
    when: Callable[[Case], bool] = lambda _: False
    """The combinations that show it."""
    scenarios: str = ""
    """The scenarios that show it, separated by spaces."""
    kind: str = "result"
    """The kind of difference. A wrong result brings other differences with it, or hides them."""
    sometimes: Callable[[Case], bool] = lambda _: False
    """Further combinations, in which a race inside dpip decides. They may show it or not."""

    def names(self, case: Case) -> bool:
        return case.scenario in self.scenarios.split() if case.scenario else self.when(case)


def _is_upstream(case: Case) -> bool:
    """The node takes the index for its upstream."""
    return case.has(tool="pip old-pip", role="default", where="variable user-file")


def _is_overlooked(case: Case) -> bool:
    """The proxy does not know that the host has an index, or leaves it to the tool."""
    return (
        case.has(tool="pdm", where="user-file")
        or case.has(tool="uv uv-pip poetry", login="certificate")
        or (case.role == "find-links" and case.tool != "pdm")
    )


def _is_rewritten(case: Case) -> bool:
    """The tool gets a page that the node has made."""
    return not (_is_overlooked(case) or is_refused(case) or case.page == "latin-1")


def _needs_cache(case: Case) -> bool:
    return case.has(state="outage offline")


KNOWN = [
    Known(
        "Pages announce metadata files that the tool cannot get at the link.",
        lambda case: (
            _is_rewritten(case)
            and case.has(tool="pip uv uv-pip pdm", metadata="no", files="other-host signed")
        ),
        "files-on-another-host same-file-with-new-signature",
    ),
    Known(
        "The node quotes a signed URL anew, and does not renew a link that has expired.",
        lambda case: (
            (case.files == "signed" and not is_refused(case))
            and (_is_upstream(case) or _needs_cache(case))
        ),
        "signature-covers-escapes signed-links-expire",
    ),
    Known(
        "Pages get absolute links, to which poetry does not send the login in its index URL.",
        lambda case: (
            _is_rewritten(case) and case.has(tool="poetry", login="url expiring", files="signed")
        ),
    ),
    Known(
        "Some indexes and hosts of files are not cached, and dpip does not say so.",
        lambda case: (
            _needs_cache(case)
            and (_is_overlooked(case) or case.role == "find-links" or case.files == "other-host")
            and not _is_upstream(case)
        ),
        # The node has upstream's files only if it has fetched them ahead of pip.
        sometimes=lambda case: _needs_cache(case) and case.files == "other-host",
    ),
    Known(
        "The node cannot read pages that are not UTF-8.",
        lambda case: (
            (case.page == "latin-1" and not is_refused(case))
            and (_is_upstream(case) or _needs_cache(case))
        ),
    ),
    Known(
        "401 or 403 for an unknown name is taken for an outage, and is not remembered.",
        lambda case: case.has(
            tool="uv uv-pip poetry pdm", role="extra", answer="401 403", state="outage"
        ),
        "forbidden-names-on-index-of-pip-conf forbidden-names-in-outage",
    ),
    Known(
        "The tool's connection settings are lost.",
        lambda case: case.has(tool="pdm", login="certificate"),
        "long-timeout trusted-host-option trusted-host-in-requirements socks-proxy",
    ),
    Known(
        "The node logs in to upstream by itself, with what it found at its start.",
        lambda case: _is_upstream(case) and case.has(login="expiring wrong", state="warm"),
        "anonymous-clients-are-redirected login-that-only-uv-has "
        "new-token-in-pip-conf new-token-in-keyring",
    ),
    Known(
        "The node keeps the settings of the command that started it.",
        scenarios="index-of-earlier-command trusted-host-of-earlier-command",
    ),
    Known(
        "Upstream answers for the public index, and for all pages below its own URL.",
        scenarios="public-index-as-extra lagging-mirror find-links-below-index",
    ),
    Known(
        "The node's HTTP client is not an installer's: its User-Agent, its limit on headers.",
        scenarios="devpi-wants-an-installer long-header",
    ),
    Known(
        "Without a SHA-256, a file is not checked, and the first download stays.",
        scenarios="forged-file-with-md5 file-replaced-with-new-md5 file-replaced-without-hash "
        "sign-in-page-instead-of-file",
    ),
    Known(
        "An old page is served: for five minutes, if upstream is slow, or if its serial falls.",
        scenarios="new-release new-release-on-slow-index lower-serial",
    ),
    Known(
        "Pages lose upload times in HTML, and links to repositories.",
        scenarios="upload-time-in-html link-to-git",
    ),
    Known(
        "Pages gain hashes, sizes and metadata files, which changes locks.",
        lambda case: _is_rewritten(case) and case.has(tool="pip", hash="none", metadata="no"),
        "lock-after-page-changes",
        kind="lock",
        # The second command may come before or after the node has read the first one's files.
        sometimes=lambda case: (
            _is_rewritten(case)
            and case.state != "cold"
            and (case.hash != "sha256" or (case.tool == "uv" and case.page in {"html", "own"}))
        ),
    ),
    Known(
        "dpip does not say that an answer is stale, or that a rule has changed it.",
        _needs_cache,
        "cooldown-chooses-an-older-release ordinary-indexes-are-cached",
        kind="message",
    ),
    Known(
        "The catalog has upstream's URL with its password.",
        scenarios="password-in-setting-of-dpip",
        kind="secret",
    ),
]


def verdict(case: Case, kinds: set[str], table: list[Known]) -> tuple[str, list[str]]:
    """Return "same", "known", "DIFFERENT" or "FIXED" for the kinds of difference that a case shows.

    The list has the causes of the entries that this is about.
    """
    entries = [
        entry
        for entry in table
        if entry.names(case)
        or (entry.kind in kinds and not case.scenario and entry.sometimes(case))
    ]
    expected = {entry.kind for entry in entries}
    if "result" in expected & kinds:
        return "known", [f"known: {entry.cause}" for entry in entries]
    if kinds - expected:
        return "DIFFERENT", [f"known: {entry.cause}" for entry in entries if entry.kind in kinds]
    if gone := [entry for entry in entries if entry.kind not in kinds]:
        return "FIXED", [f"delete or narrow in known.py: {entry.cause}" for entry in gone]
    return "known" if kinds else "same", [f"known: {entry.cause}" for entry in entries]
