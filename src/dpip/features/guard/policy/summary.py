"""All rules of a home as one value, for `dpip rules`, `dpip team` and the web page."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

import msgspec

from dpip.base.times import moment
from dpip.base.units import counted, format_days
from dpip.features.guard.policy.policy import describe
from dpip.features.guard.rules import RuleEntry, short_line
from dpip.simple.routing import DEFAULT_SOURCE, EXTENDED, PRIVATE, TEAM, shown_routes

if TYPE_CHECKING:
    from collections.abc import Mapping

    from dpip.features.guard.policy.policy import GuardPolicy

_SOURCES = {
    EXTENDED: "from upstream, with uploads",
    PRIVATE: "private",
    TEAM: "from the team server",
    DEFAULT_SOURCE: "from upstream",
}


class CooldownRule(msgspec.Struct, frozen=True):
    """A cooldown of this home, or of the team that it is a member of."""

    seconds: float
    exceptions: tuple[str, ...]
    is_of_team: bool

    @property
    def text(self) -> str:
        """Such as "3 days, except for acme-*"."""
        exceptions = f", except for {', '.join(self.exceptions)}" if self.exceptions else ""
        of_team = " (set by the team server)" if self.is_of_team else ""
        return short_line(f"{format_days(self.seconds)}{exceptions}") + of_team


class RuleSummary(msgspec.Struct, frozen=True):
    """The rules in force. `routes` has the source of each name or pattern, without credentials.

    `malware_feeds` counts the home's own feeds, and `unloaded_feeds` those of them that were never
    loaded. `team_malware` counts the projects that its team knows as malware.
    """

    blocks: list[RuleEntry]
    exceptions: list[RuleEntry]
    cooldowns: list[CooldownRule]
    routes: dict[str, str]
    malware_feeds: int
    team_malware: int
    quarantines: int = 0
    unloaded_feeds: int = 0

    @classmethod
    def of(cls, policy: GuardPolicy, routes: Mapping[str, str]) -> RuleSummary:
        """Collect the rules of a policy and of a routing table."""
        own, team = policy.cooldown, policy.team
        cooldowns = [
            CooldownRule(own.seconds, own.exceptions_without_credentials(), is_of_team=False),
            CooldownRule(team.cooldown, team.cooldown_exceptions, is_of_team=True),
        ]
        return cls(
            blocks=policy.blocks,
            exceptions=[each for each in policy.rule_entries if (each.until or 0) > time.time()],
            cooldowns=[each for each in cooldowns if each.seconds],
            routes=shown_routes(routes),
            malware_feeds=policy.feed_count,
            team_malware=len(team.malicious),
            quarantines=len(policy.quarantines.in_force),
            unloaded_feeds=len(policy.advisories.never_loaded),
        )

    def routes_by_source(self, *, with_urls: bool) -> dict[str, list[str]]:
        """Return the patterns by their source, in words. The path of an index may be a secret."""
        by_source: dict[str, list[str]] = {}
        for pattern, source in self.routes.items():
            of_index = f"from {source if with_urls else 'another index'}"
            by_source.setdefault(_SOURCES.get(source, of_index), []).append(pattern)
        return by_source

    @property
    def malware(self) -> str:
        """What is known of malware, in words; empty if nothing."""
        parts = []
        if loaded := self.malware_feeds - self.unloaded_feeds:
            parts.append(f"refused by {counted(loaded, 'feed')}")
        if self.unloaded_feeds:
            parts.append(f"{counted(self.unloaded_feeds, 'feed')} not loaded yet, blocking nothing")
        if self.team_malware:
            parts.append(f"{counted(self.team_malware, 'project')} known to the team server")
        if self.quarantines:
            parts.append(f"{counted(self.quarantines, 'project')} in quarantine")
        return "; ".join(parts)

    def lines(self) -> list[str]:
        """Return a line for each rule entry, then the rules of other kinds, if there are any."""
        rule_entries = (*self.blocks, *self.exceptions)
        lines = [f"{moment(each.at)}  {describe(each)}" for each in rule_entries]
        lines = lines or ["No blocks or exceptions."]
        lines += [f"cooldown: {each.text}" for each in self.cooldowns]
        lines += [f"malware: {self.malware}"] if self.malware else []
        for source, patterns in self.routes_by_source(with_urls=True).items():
            lines.append(f"{source}: {', '.join(patterns)}")
        return lines
