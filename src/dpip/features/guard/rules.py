"""What decides about a file. Pure: the time and all facts are arguments.

The first of these that applies decides:

1. Blocked: by the owner, a trusted node, a malicious-package record, or its index's quarantine.
   The file is not listed and not served.
2. Allowed by the owner, for a limited time. This lifts the cooldown, never a block.
3. In cooldown. The file is not listed, so no resolver chooses it, but it is served by its hash.

A cooldown gives others time to discover that a new release is malicious. Whoever asks for a file by
its hash has chosen it already, as in a lock file, and gets it with a warning.

A `RuleEntry` is what a person has decided about a `Subject`, as with `dpip block lamp==2.0`.
`ProjectRules` gathers the rule entries and all other facts about one project, and returns a
`Notice` for each file that they affect.
"""

from __future__ import annotations

import contextlib
import enum
import re
import shlex
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from functools import lru_cache
from math import inf
from typing import TYPE_CHECKING

import msgspec
from packaging.specifiers import InvalidSpecifier, SpecifierSet
from packaging.utils import canonicalize_version
from packaging.version import InvalidVersion, Version

from dpip.base.errors import DpipError, UsageError
from dpip.base.times import moment, parse_time
from dpip.ipc.admin import ANOTHER_VERSION
from dpip.simple.codecs import file_keys
from dpip.simple.model import is_valid_name
from dpip.simple.names import normalize, version_in

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from dpip.features.guard.feeds.osv import Advisory
    from dpip.simple.model import Project
    from dpip.store.quarantine import Quarantine

DAY = 86400.0
MAX_REASON = 300
TEAM_ISSUER = "team"
"""The issuer of the rule entries among the rules of a team."""
_SHA256 = re.compile(r"(?:sha256[:=])?([0-9a-f]{64})")
_VERSION = re.compile(r"[0-9a-z][0-9a-z.!+_-]{0,99}")
_RANGE = re.compile(r"([\w.-]+) *([<>~!=]=?[0-9a-z.!+*<>~=, ]{1,200})")


class PackageBlocked(DpipError):
    """The file is blocked as malicious (HTTP 403; 410 at the IPFS gateway)."""

    slug = "blocked"
    # The reason for a block is written for everybody, and may link to an advisory.
    has_public_urls = True
    http_status = 403
    short_hint = "see `dpip outdated`"


class ContentBlocked(PackageBlocked):
    """The same, with the status that IPFS gateways have for content that they refuse to serve."""

    http_status = 410


class NoticeKind(enum.StrEnum):
    """BLOCKED, ALLOWED and COOLDOWN decide about a file. The others only inform: alarms."""

    BLOCKED = "blocked"
    ALLOWED = "allowed"
    COOLDOWN = "cooldown"
    MALWARE_SERVED = "malware-served"
    BLOCKED_SERVED = "blocked-served"
    AGE_UNKNOWN = "age-unknown"
    VANISHED = "vanished"


WITHHELD = frozenset({NoticeKind.BLOCKED, NoticeKind.COOLDOWN})
"""The kinds of notices that say why a file is not served."""


class Notice(msgspec.Struct, frozen=True):
    """A decision or an alarm. Without `filename` it is about the whole project."""

    kind: NoticeKind
    project: str
    version: str
    filename: str
    message: str
    hint: str = ""
    until: float | None = None
    reason: str | None = None
    """What the message of a decision says after its subject, such as "is blocked by …"."""


class Subject(msgspec.Struct, frozen=True):
    """What a command is about: a project, some of its releases, or a file by its hash.

    `version` is one version, or a range such as `>=1.1,<1.3`.
    """

    name: str = ""
    version: str = ""
    sha256: str = ""

    @classmethod
    def parse(cls, text: str) -> Subject:
        """Read `NAME`, `NAME==VERSION`, a name with a range, or a SHA-256. Raises UsageError."""
        text = text.strip().lower()
        # Also with the prefix that it has in a lock file ("sha256:") or in a link ("sha256=").
        if match := _SHA256.fullmatch(text):
            return cls(sha256=match[1])
        name, equals, version = map(str.strip, text.partition("=="))
        # "lamp" or "lamp==2.0". A wildcard, as in "lamp==2.*", makes it a range.
        if is_valid_name(name) and (not equals or _VERSION.fullmatch(version)):
            return cls(normalize(name), version)
        # "===" compares versions as text, so it would miss other spellings of the same release.
        if (match := _RANGE.fullmatch(text)) and is_valid_name(match[1]) and "===" not in text:
            with contextlib.suppress(InvalidSpecifier):
                specifiers = str(SpecifierSet(match[2]))
                # `a==1,` would be a second spelling of one version.
                if re.search("[<>~*,]|!=", specifiers):
                    return cls(normalize(match[1]), specifiers)
        raise UsageError(f"{text[:200]!r} is not NAME, NAME==VERSION, a range or a SHA-256")

    @property
    def is_range(self) -> bool:
        """Whether `version` is a range."""
        return self.version.startswith(tuple("<>~!="))

    def __str__(self) -> str:
        if self.is_range:
            return self.name + self.version
        return self.sha256 or (f"{self.name}=={self.version}" if self.version else self.name)

    @property
    def key(self) -> str:
        """A string that is equal for all spellings of the version."""
        return str(Subject(self.name, _canonical(self.version), self.sha256))

    def covers(self, version: str) -> bool:
        """Return whether a version is meant. As in PEP 440, `==1.0` includes 1.0.0 and 1.0+cpu."""
        if not self.version:
            return True
        if self.is_range:
            # `dpip rules explain "lamp<2"` passes the range itself in place of a version.
            return version == self.version or _is_in(version, self.version)
        canonical = _canonical(version)
        without_local = canonical.partition("+")[0]
        return _canonical(self.version) in {canonical, without_local}


class Action(enum.StrEnum):
    """The command that made a rule entry."""

    BLOCK = "block"
    UNBLOCK = "unblock"
    ALLOW = "allow"


class RuleEntry(msgspec.Struct, frozen=True):
    """A decision of a person. `issuer` is the RID of their node, empty for this home.

    Times are seconds since the epoch.
    """

    action: Action
    subject: Subject
    why: str
    by: str
    at: float
    until: float | None = None
    issuer: str = ""


class ListedFile(msgspec.Struct, frozen=True, gc=False):
    """What rules read of a file on a page. `key` is its SHA-256, if that is known."""

    filename: str
    key: str
    upload_time: str | None = None
    is_from_ipfs: bool = False
    """Whether a snapshot or a followed index has added it to the page."""

    @property
    def uploaded(self) -> float | None:
        """The upload time in seconds since the epoch; None if it is missing or invalid."""
        return parse_time(self.upload_time)


def listed_files(project: Project | None) -> list[ListedFile]:
    """Return the files on a page, if there is one."""
    files = project.files if project else ()
    pairs = zip(files, file_keys(files), strict=True)
    return [
        ListedFile(file.filename, key, file.upload_time, file.url.startswith("ipfs://"))
        for file, key in pairs
    ]


@dataclass(frozen=True, slots=True)
class Cooldown:
    """How old a file must be, in seconds. Exceptions are patterns of names, and index URLs."""

    seconds: float = 0.0
    exceptions: Sequence[str] = ()

    def of(self, name: str, index: str) -> float:
        """Return the cooldown of a project that comes from an index."""
        for text in self.exceptions:
            if "://" in text:
                if _location(text) == _location(index):
                    return 0.0
            elif fnmatchcase(name, normalize(text)):
                return 0.0
        return self.seconds

    def exceptions_without_credentials(self) -> tuple[str, ...]:
        """Return the exceptions in a form that others may see."""
        return tuple(re.sub(r"://.*@", "://", text) for text in self.exceptions)


@dataclass(frozen=True, slots=True)
class ProjectRules:
    """All that bears on the files of one project.

    `hashes` are the blocks by SHA-256. `quarantine` is that of the project's index.
    `arrivals` has the time at which a file without an upload time appeared here (`first_seen.py`).
    """

    name: str
    rule_entries: Sequence[RuleEntry] = ()
    hashes: Mapping[str, RuleEntry] = field(default_factory=dict)
    malicious: Sequence[Advisory] = ()
    quarantine: Quarantine | None = None
    cooldown: float = 0.0
    arrivals: Mapping[str, float] = field(default_factory=dict)

    def __bool__(self) -> bool:
        """Return whether any rule may apply. If none does, a page need not even be decoded."""
        return bool(self.cooldown or self.hashes or self.names_project)

    @property
    def names_project(self) -> bool:
        """Whether a rule is about this very project."""
        return bool(self.rule_entries or self.malicious) or self.quarantine is not None

    def decide(self, files: Iterable[ListedFile], now: float) -> list[Notice]:
        """Return a notice for each file that is blocked, allowed or in cooldown."""
        # Most files are years old, which shows without parsing their times: ISO dates sort as
        # text. The extra day covers any time zone.
        old = moment(now - self.cooldown - DAY)[:10]
        by_name, hashes, notices = self.names_project, self.hashes, []
        for file in files:
            notice = None
            # Finding the version of a file is slow, so it is done only if a block may apply.
            if by_name or (hashes and file.key in hashes):
                notice = self.block(version_in(file.filename, self.name), file.filename, file.key)
            if notice is None and self.cooldown:
                # A missing time sorts before every date too, but does not make a file old.
                is_old = "1" < (file.upload_time or "") < old
                if not is_old:
                    notice = self._cooldown(file, now)
            if notice is not None:
                notices.append(notice)
        return notices

    def block(self, version: str = "", filename: str = "", sha256: str = "") -> Notice | None:
        """Return why a file or a release is blocked; without arguments, the whole project."""
        why = self.why_blocked(version, filename, sha256)
        if why is None:
            return None
        # The name is empty if only the hash of a file is known.
        subject = str(Subject(self.name, version)) or sha256
        reason = f"is blocked {short_line(why)}"
        remedy = ANOTHER_VERSION
        if not version or self.why_blocked("", "", ""):
            remedy = "use another package"
        hint = f"{remedy}; see `dpip rules explain {shlex.quote(subject)}`"
        about = self.name, version, filename
        return Notice(NoticeKind.BLOCKED, *about, f"{subject} {reason}", hint, reason=reason)

    def why_blocked(self, version: str, filename: str, sha256: str) -> str | None:
        """Return the first reason for a block: a rule entry, a malware record, or a quarantine."""
        for entry in (self.hashes.get(sha256), *self.rule_entries):
            if entry and entry.action is Action.BLOCK and entry.subject.covers(version):
                return f"by {issuer_name(entry)}: {entry.why}"
        for advisory in self.malicious:
            if advisory.affects(self.name, version):
                return f"by {advisory.id}: {advisory.summary or 'malicious package'}"
        if self.quarantine is not None and self.quarantine.covers(filename, sha256):
            return f"by {self.quarantine.title}: {self.quarantine.reason or 'no reason given'}"
        return None

    def _cooldown(self, file: ListedFile, now: float) -> Notice | None:
        """Return the notice of a file that is too young; None if it is old enough."""
        # Many private indexes give no upload times. Then a file is as old as it has been listed
        # here.
        published = file.uploaded or self.arrivals.get(file.filename, -inf)
        end = published + self.cooldown
        if end <= now:
            return None
        version = version_in(file.filename, self.name)
        subject, about = Subject(self.name, version), (self.name, version, file.filename)
        for entry in self.rule_entries:
            until = entry.until or 0.0
            if entry.action is Action.ALLOW and until > now and entry.subject.covers(version):
                reason = f"is allowed until {moment(until)}: {entry.why}"
                return Notice(NoticeKind.ALLOWED, *about, f"{subject} {reason}", "", until, reason)
        reason, hint = f"is in cooldown until {moment(end)}", cooldown_hint(subject)
        if file.uploaded is None:
            # Also in the message, because tools show no hint.
            reason += " (its index gives no upload time, and is not in cooldown_exceptions)"
            exempt = "`dpip config set cooldown_exceptions URL`, which replaces the list"
            hint = f"if you trust that index, exempt it with {exempt}; {hint}"
        return Notice(NoticeKind.COOLDOWN, *about, f"{subject} {reason}", hint, end, reason)


def cooldown_hint(subject: Subject) -> str:
    """Return how to use a release before its cooldown ends."""
    return f"to use it now: `dpip rules allow {subject} --for 3d --why TEXT`"


def issuer_name(entry: RuleEntry) -> str:
    """Return who made a rule entry, for all clients to see."""
    if entry.issuer == TEAM_ISSUER:
        return "the team server"
    # An RID is "orn:koi-net.node:NAME+HASH", with the hash of the node's key.
    name, _, key = entry.issuer.removeprefix("orn:koi-net.node:").rpartition("+")
    return f"the trusted node {name} ({key[:8]})" if entry.issuer else "the owner of this node"


def short_line(text: str) -> str:
    """Return text from outside as one short line that is safe on a terminal."""
    return "".join(c if c.isprintable() else " " for c in text[: 2 * MAX_REASON]).strip()


@lru_cache(maxsize=4096)
def _canonical(version: str) -> str:
    return canonicalize_version(version)


@lru_cache(maxsize=4096)
def _is_in(version: str, specifiers: str) -> bool:
    try:
        return SpecifierSet(specifiers).contains(Version(version), prereleases=True)
    except (InvalidVersion, InvalidSpecifier):
        return False


def _location(url: str) -> str:
    """Return an index URL without scheme and credentials, which do not make it another index."""
    return url.partition("://")[2].rpartition("@")[2].rstrip("/").lower()
