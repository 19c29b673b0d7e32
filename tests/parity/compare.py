"""The law: what may differ between a plain command and the same one through dpip."""

from __future__ import annotations

import difflib
import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

EXPLANATIONS = {
    "outage": "stale|outage|does not answer|not reached|could not ask|offline",
    "offline": "offline|not reached|could not ask",
    "rule": "cooldown|block|route",
    "forged": "hash mismatch",
    "uncached": "uncached|not cached|without the cache",
}
"""For each difference that the law allows, words of which dpip's line must have one."""


@dataclass(frozen=True)
class Outcome:
    """What one command did."""

    code: int
    files: dict[str, bytes] = field(default_factory=dict)
    """What is installed, by path."""
    lock: bytes = b""
    credentials: frozenset[tuple[str, str]] = frozenset()
    """Hosts with the credentials and certificates that they got."""
    stderr: str = ""
    requests: tuple[str, ...] = ()
    allowed: str = ""
    """Why a difference is allowed: "outage", "offline", "rule" or "forged"."""
    modes: dict[str, int] = field(default_factory=dict)
    """The permissions of `files`."""

    @property
    def summary(self) -> str:
        modules = (data for path, data in sorted(self.files.items()) if "/" not in path)
        installed = ", ".join(data.decode().strip("# \n") for data in modules)
        return f"exit code {self.code}, {installed or 'nothing installed'}"

    def says(self, reason: str) -> bool:
        return bool(re.search(rf"(?im)^dpip: .*({EXPLANATIONS[reason]})", self.stderr))


class Difference(NamedTuple):
    kind: str
    """One of "result", "lock", "credentials", "message", "secret" and "traffic"."""
    text: str
    step: int


def differences(plain: list[Outcome], through: list[Outcome]) -> Iterator[Difference]:
    """Yield what the law does not allow.

    For a step in an outage or offline, `plain` has the outcome from before it: dpip still gives
    that, and says why, unless it had said that it does not cache the index.
    """
    known_to_hosts = frozenset().union(*(each.credentials for each in plain))
    for step, (expected, found) in enumerate(zip(plain, through, strict=True)):
        for kind, text in _in_step(expected, found, through[:step]):
            yield Difference(kind, text, step)
        for host, credentials in sorted(found.credentials - known_to_hosts):
            yield Difference("credentials", f"{host} got {credentials} only through dpip", step)
        # Later, a cache may spare a host the request.
        if step == 0 and expected.code == found.code == 0:
            for host, credentials in sorted(expected.credentials - found.credentials):
                yield Difference("credentials", f"{host} did not get {credentials}", step)


def _in_step(expected: Outcome, found: Outcome, before: list[Outcome]) -> Iterator[tuple[str, str]]:
    is_same = (expected.code, expected.files) == (found.code, found.files)
    if found.allowed == "rule":
        if is_same:
            yield "result", f"the rule had no effect: {found.summary}"
        elif not found.says("rule"):
            yield "message", f"a rule gave {found.summary}, and dpip does not say so"
        return
    has_failed = found.code != 0 and not found.files
    if found.allowed == "forged":
        # The tool never sees the file, so it fails in another way than after its own check.
        if not has_failed:
            yield "result", f"a forged file was not refused: {found.summary}"
        elif not found.says("forged"):
            yield "message", "a forged file was refused, and dpip does not say so"
        return
    if found.allowed and has_failed and any(each.says("uncached") for each in before):
        return
    if expected.summary != found.summary:
        yield "result", f"{found.summary}; plain: {expected.summary}"
    elif not is_same:
        paths = {path for path, _ in expected.files.items() ^ found.files.items()}
        yield "result", f"installed files differ: {', '.join(sorted(paths))}"
    elif expected.modes != found.modes:
        paths = {path for path, _ in expected.modes.items() ^ found.modes.items()}
        yield "result", f"permissions differ: {', '.join(sorted(paths))}"
    elif expected.lock != found.lock:
        old, new = (each.lock.decode().splitlines() for each in (expected, found))
        changes = [x for x in difflib.unified_diff(old, new, n=0, lineterm="") if x[0] != "@"][2:10]
        yield "lock", "\n".join(["the lock differs (- plain, + dpip)", *changes])
    if is_same and found.allowed and found.code == 0 and not found.says(found.allowed):
        yield "message", f"{found.allowed}: dpip answered from its cache, and does not say so"
