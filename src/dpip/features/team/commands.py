"""`dpip join` and `dpip leave`, on the members of a team.

To be a member is to have the setting `team`. `join` tests the invitation before it sets that, and
also does what `dpip setup` does, so that the rules hold for plain pip and uv. Given only a URL, it
first gets an invitation by signing in (`features/identity/`).

An invitation from the variable DPIP_TEAM stays there, because the next job on a runner may be a
stranger's. The home gets only the rules, and plain tools a node that refuses them private names.
"""

from __future__ import annotations

import asyncio
import os
import shlex
import sys
import time
from contextlib import ExitStack, aclosing, contextmanager, nullcontext, suppress
from dataclasses import dataclass
from enum import Enum, auto
from pathlib import Path
from typing import TYPE_CHECKING, Any

from dpip import settings
from dpip.base.errors import DpipError, HomeTooOld, PortTaken, UsageError
from dpip.base.http.invitation import Invitation, is_server_url
from dpip.base.http.public_hosts import PublicHosts
from dpip.base.http.urls import index_root, without_credentials
from dpip.base.pip.indexes import public_index_url
from dpip.base.pip.program import PipMissing
from dpip.base.system.session import is_ci_job
from dpip.base.units import format_days
from dpip.cache.upstream_index import upstream_of
from dpip.cli.additions import DoctorReport
from dpip.cli.arguments import add_json
from dpip.cli.commands import config, setup
from dpip.cli.output import print_result
from dpip.cli.questions import confirm
from dpip.client import settings_file
from dpip.client.node import changes, queries
from dpip.client.setup.inspection import plain_tools
from dpip.client.setup.record import SetupRecord
from dpip.client.setup.setup import SHELLS, UvConfigMethod, current_uv_method, write
from dpip.client.setup.undo import undo
from dpip.features.guard.guarantees import GAPS_HINT
from dpip.features.guard.rules import Action, short_line
from dpip.features.identity.client import sign_in
from dpip.features.identity.client.stored import SignInFile
from dpip.features.identity.protocol import is_from_sign_in
from dpip.features.team.client import (
    InvitationRefused,
    TeamClient,
    TeamError,
    TeamRestored,
    TeamUnreachable,
    machine_name,
    require_online,
)
from dpip.features.team.membership import ask_for_rules, keep_rules
from dpip.features.team.protocol import AskRules, RulesAnswer, index_id
from dpip.features.team.status import VARIABLE, overridden_lines, still_holding
from dpip.features.team.stored_rules import Teams, leave_team, log_joining
from dpip.home import Home
from dpip.simple.routing import TEAM
from dpip.store.catalog.senders import TEAM_SENDER, forget_senders
from dpip.store.databases import Databases

if TYPE_CHECKING:
    import argparse
    from collections.abc import Iterator

    from dpip.features.guard.team_rules import TeamRules
    from dpip.settings import Settings

Result = tuple[dict[str, Any], list[str]]
_UV_IN_JOBS = (
    "warning: in the later steps of this job, plain uv bypasses the team's blocks and private"
    " names; use `dpip run -- uv`, or join with `--uv file`"
)
_TOKEN_WITHOUT_HTTPS = (
    "warning: without HTTPS, the network can read your token. So can a cloned project that sets a"
    " proxy for uv; run uv in a stranger's project only with `dpip run -- uv`"
)


def add_arguments_for(command: str, parser: argparse.ArgumentParser) -> None:
    """Declare the options of one of this module's commands."""
    add = parser.add_argument
    parser.set_defaults(command=command)
    if command == "join":
        text = (
            f"The server's URL, to sign in; or the line from `dpip invite` (default: ${VARIABLE})"
        )
        add("invitation", nargs="?", metavar="URL|INVITATION", help=text)
        add("--no-browser", action="store_true", help="Sign in by typing a code on another device")
        add("--provider", metavar="URL", help="The identity provider, if the team has several")
        add("--no-setup", action="store_true", help="Do not make plain pip and uv use the node")
        text = f"Save the token in ${VARIABLE}, for plain pip and uv and for all later jobs"
        add("--store-token", action="store_true", help=text)
        setup.add_uv_option(parser)
        add("--no-service", action="store_true", help=setup.NO_SERVICE_HELP)
    add_json(parser)


def run(args: argparse.Namespace) -> int:
    """Run one command; returns the exit code. Raises TeamError, NotRunning and UsageError."""
    answer, lines = {"join": _join, "leave": _leave}[args.command](args)
    print_result(answer, *lines, as_json=args.json, is_prose=True)
    return 0


class _Setup(Enum):
    """What `dpip join` does about the user's plain tools."""

    NONE = auto()
    NEW = auto()
    REFRESH = auto()
    """They were set up before, but still need the credentials, or those of a new invitation."""


@dataclass(frozen=True)
class _JoinPlan:
    """All that `dpip join` has found out, and has asked the user, before it changes anything."""

    invitation: Invitation
    signed_in: sign_in.SignedIn | None
    stores_token: bool
    answer: RulesAnswer
    confirmed_at: float
    setup: _Setup
    index_to_switch_to: str | None
    about_other_index: str
    """A warning if the home keeps another index than the team's."""

    @property
    def is_server_up(self) -> bool:
        """Whether the rules are the server's answer, and not stored ones, which name no index."""
        return bool(self.answer.index)


def _join(args: argparse.Namespace) -> Result:
    # The node that is started below must not take it from here: `leave` could not undo that.
    from_variable = os.environ.pop(VARIABLE, None)
    if args.uv and args.no_setup:
        raise UsageError("--uv and --no-setup cannot be used together")
    loaded = settings.load()
    plan = _plan_join(args, from_variable, loaded)

    record = SetupRecord.of(loaded.home)
    rules, overridden = _become_member(plan, loaded, record)
    if plan.is_server_up:
        asyncio.run(_report_joining(plan, loaded))
    done = None
    if plan.setup is not _Setup.NONE:
        is_new = plan.setup is _Setup.NEW
        record.is_for_team = record.is_for_team or is_new
        uv_method = _uv_method(args, plan)
        as_service = is_new and plan.stores_token and not args.no_service
        if loaded.team and not plan.stores_token:
            _restore_user_files(record)
        with nullcontext() if plan.stores_token else _team_variable(plan.invitation):
            done = setup.set_up(settings.load(), record, as_service=as_service, uv_method=uv_method)
    # With --no-setup, the settings of tools may still have the earlier token.
    is_earlier_token_in_use = plan.setup is _Setup.NONE and record.files
    if loaded.team not in {"", plan.invitation.text} and not is_earlier_token_in_use:
        sign_in.sign_out(Invitation.parse(loaded.team), is_offline=loaded.offline)

    answer = {
        "url": plan.invitation.url,
        "name": rules.name,
        "signed_in_as": plan.signed_in and plan.signed_in.name,
        "setup": done,
        "overridden": overridden,
        "has_other_index": bool(plan.about_other_index),
    }
    return answer, list(_describe_join(plan, rules, done, loaded))


@contextmanager
def _team_variable(invitation: Invitation) -> Iterator[None]:
    os.environ[VARIABLE] = invitation.text
    try:
        yield
    finally:
        del os.environ[VARIABLE]


def _plan_join(args: argparse.Namespace, from_variable: str | None, loaded: Settings) -> _JoinPlan:
    invitation, signed_in = _get_invitation(args, from_variable, loaded)
    answer, confirmed_at = _current_or_stored_rules(invitation, loaded)
    record = SetupRecord.of(loaded.home)
    # A job may also say `dpip join "$DPIP_TEAM"`.
    is_of_variable = bool(from_variable) and args.invitation in {None, from_variable}
    stores_token = args.store_token or not is_of_variable
    if args.no_setup:
        of_tools = _Setup.NONE
    elif record.port and "user" in record.files.values():
        of_tools = _Setup.REFRESH
        setup.refuse_settings_of_other_user()
    else:
        of_tools = _Setup.NEW
        # This raises if the tools cannot be set up, while the home is still unchanged.
        setup.set_up(loaded, record, dry_run=True)
    own_index = upstream_of(loaded).index_url
    switch_to, warning = None, ""
    if _has_other_index(answer, own_index):
        team_index = _index_with_id(answer.index, loaded)
        if team_index is not None and _agrees_to_switch(own_index, team_index):
            switch_to = team_index
        else:
            warning = _about_other_index(own_index, team_index)
    return _JoinPlan(
        invitation, signed_in, stores_token, answer, confirmed_at, of_tools, switch_to, warning
    )


def _become_member(
    plan: _JoinPlan, loaded: Settings, record: SetupRecord
) -> tuple[TeamRules, list[str]]:
    """Store the team's rules and the setting `team`; return them, and what they override."""
    home, invitation = loaded.home, plan.invitation
    with Databases(home) as databases:
        rules = keep_rules(Teams(databases.state), invitation, plan.answer, plan.confirmed_at)
        overridden = databases.state.overridden()
    sys.stderr.writelines(f"warning: {line}\n" for line in overridden_lines(overridden))
    changes.change(home, log_joining, url=invitation.url, user=changes.user_name())
    with _storing_sign_in(loaded, invitation, plan.signed_in):
        before = settings_file.change(home, "team", invitation.text if plan.stores_token else None)
        if plan.index_to_switch_to is not None:
            _switch_index(home, plan.index_to_switch_to, record)
        if plan.stores_token or loaded.team or plan.index_to_switch_to is not None:
            config.apply(home, "team", before)
    return rules, overridden


async def _report_joining(plan: _JoinPlan, loaded: Settings) -> None:
    """Have the server list this machine from now on, although its node may not start soon."""
    serial = plan.answer.serial
    with suppress(TeamError):
        async with aclosing(TeamClient(plan.invitation, loaded)) as client:
            await client.ask(AskRules(serial, machine_name(loaded), stored=serial))


def _describe_join(
    plan: _JoinPlan, rules: TeamRules, done: dict[str, Any] | None, loaded: Settings
) -> Iterator[str]:
    yield f"joined:  {short_line(rules.name)} at {plan.invitation.url}"
    if plan.signed_in:
        yield f"as:      {plan.signed_in.name}, {plan.signed_in.duration}"
    yield f"rules:   {_summary(rules)}; {GAPS_HINT}"
    if hosts := [entry for entry in rules.public_hosts if entry not in loaded.public_hosts]:
        yield f"public:  {', '.join(hosts)} (files from there are shared with peers too)"
    if done is not None:
        yield from _about_tools(done, has_token=plan.stores_token)
    if not plan.stores_token:
        yield (
            f"token:   not stored, so private packages need {VARIABLE} and `dpip install` or"
            " `dpip run`; see --store-token"
        )
    yield (
        "trust:   the team server sees this machine's name and address, and can see and change"
        " what you install"
    )
    if plan.invitation.url.startswith("http:"):
        yield _TOKEN_WITHOUT_HTTPS
    yield "To undo this: dpip leave"
    if plan.about_other_index:
        yield plan.about_other_index  # It comes last, where it is seen.


def _switch_index(home: Path, url: str, record: SetupRecord) -> None:
    """Make the team's index the upstream of a home, so that `_switch_index_back` undoes it."""
    configured = settings.from_file(Home(home).config).get("index_url")
    before = record.index_of_team[0] if record.index_of_team else configured
    with record.saved():
        record.index_of_team = [before, url]
        settings_file.change(home, "index_url", url)


def _switch_index_back(home: Path, record: SetupRecord) -> None:
    if record.index_of_team:
        with record.saved():
            before, of_team = record.index_of_team
            # The user may have chosen another index since.
            if settings.from_file(Home(home).config).get("index_url") == of_team:
                settings_file.change(home, "index_url", before)
            record.index_of_team = []


def _uv_method(args: argparse.Namespace, plan: _JoinPlan) -> UvConfigMethod | None:
    """Return how `dpip join` sets up uv; None for the default of `dpip setup`."""
    if args.uv:
        return UvConfigMethod(args.uv)
    # The later steps of a job read no startup file, so plain uv would bypass the rules there.
    is_job = args.store_token or not plan.stores_token or (plan.signed_in and plan.signed_in.is_job)
    return UvConfigMethod.FILE if is_job else None


@contextmanager
def _storing_sign_in(
    loaded: Settings, invitation: Invitation, signed_in: sign_in.SignedIn | None
) -> Iterator[None]:
    """Keep the stored sign-in in step with the setting `team`, which the caller changes."""
    if invitation.text == loaded.team and is_from_sign_in(invitation):
        # It was given as an invitation, and the refresh token still belongs to it.
        yield
        return
    # Before the setting, so that an interrupted command leaves no member that never renews.
    file = SignInFile(loaded.home)
    earlier = file.replace(signed_in.to_store if signed_in else None)
    try:
        yield
    except BaseException:
        # If the node does not start with the new setting, the earlier one is back.
        if settings.from_file(Home(loaded.home).config).get("team") != invitation.text:
            file.replace(earlier)
        raise


def _get_invitation(
    args: argparse.Namespace, from_variable: str | None, loaded: Settings
) -> tuple[Invitation, sign_in.SignedIn | None]:
    """Return the invitation that was given, or sign in for one."""
    if url := _url_for_sign_in(args.invitation, from_variable, loaded):
        require_online(loaded, url)
        options = sign_in.options_of(url)
        _check_new_member(loaded, options.key)
        done = sign_in.sign_in(url, options, provider=args.provider, no_browser=args.no_browser)
        return done.invitation, done
    if not (given := args.invitation or from_variable):
        raise UsageError(
            f"no invitation was given, and {VARIABLE} is empty",
            hint="sign in with `dpip join URL`, or ask for an invitation: `dpip invite NAME` prints"
            " it on the team server",
        )
    invitation = Invitation.parse(given)
    _check_new_member(loaded, invitation.key)
    return invitation, None


def _url_for_sign_in(given: str | None, from_variable: str | None, loaded: Settings) -> str | None:
    """Return the server at which `dpip join` signs in; None if it has, or needs, an invitation."""
    if given:
        # A damaged invitation must not pass for a URL, which messages would repeat.
        return given.strip().rstrip("/") if is_server_url(given.strip()) else None
    if (
        loaded.team
        and not from_variable
        and is_from_sign_in(joined := Invitation.parse(loaded.team))
    ):
        return joined.url
    return None


def examine_index(loaded: Settings) -> DoctorReport:
    """Tell `dpip doctor` whether a member still uses its old index, or its pip bypasses the team.

    Each alone may be a choice, and is a warning: the rules apply with any index behind the node,
    and `dpip join --no-setup` leaves pip alone. Both together fail the check: that pip gets neither
    the team's rules nor its packages.
    """
    if not loaded.team:
        return DoctorReport({"has_other_index": False}, [])
    lines = []
    has_other_index = False
    # `examine_team` reports it if the team server does not answer.
    with suppress(DpipError):
        if not loaded.offline:
            own_index = upstream_of(loaded).index_url
            answer = asyncio.run(_ask_rules(Invitation.parse(loaded.team), loaded))
            if has_other_index := _has_other_index(answer, own_index):
                lines.append(_about_other_index(own_index, _index_with_id(answer.index, loaded)))
    node_url = SetupRecord.of(loaded.home).node or queries.running(loaded.home).url
    pip = next(each for each in plain_tools(Path.cwd(), os.environ, node_url) if each.tool == "pip")
    has_failed = has_other_index and not pip.uses_node
    if not pip.uses_node:
        level = "problem" if has_failed else "warning"
        lines.append(f"{level}: plain pip may bypass the team's blocks and private names")
    return DoctorReport({"has_other_index": has_other_index}, lines, failed=has_failed)


def _has_other_index(answer: RulesAnswer, own_index: str) -> bool:
    return answer.index not in {"", index_id(index_root(own_index) or "")}


def _index_with_id(wanted: str, loaded: Settings) -> str | None:
    """Return the public index that has an `index_id`; None if it is none that this home knows."""
    urls = list(PublicHosts(loaded.public_hosts).indexes)
    with suppress(PipMissing):
        urls.append(public_index_url())
    return next((url for url in urls if index_id(index_root(url) or "") == wanted), None)


def _agrees_to_switch(own_index: str, team_index: str) -> bool:
    # Only a person can decide this: a stranger may own the old index's private names on PyPI.
    return confirm(
        f"this machine gets packages from {without_credentials(own_index)}, but the team from"
        f" {team_index}. Keep yours only if it has private packages that the team server lacks.",
        "Switch to the team's index?",
    )


def _about_other_index(own_index: str, team_index: str | None) -> str:
    command = f"`dpip config set index_url {shlex.quote(team_index or 'URL')}`"
    where = "" if team_index else " with the upstream that `dpip status` shows on the team server"
    return (
        f"warning: public packages still come from {without_credentials(own_index)}, which is not"
        f" the team's index, so `uv add` may fail. To switch, run {command}{where}"
    )


def _about_tools(done: dict[str, Any], *, has_token: bool) -> list[str]:
    """Return the result of `set_up` as one line, and one more for each tool that needs the user."""
    # Each name is that of a tool, or such as "uv's login".
    tools = dict.fromkeys(each["tool"] for each in done["changed"] if each["tool"] != SHELLS)
    line = f"set up:  {', '.join(tools) or 'nothing'}"
    if tools and has_token:
        line += " (their settings now contain a token)"
    problems = list(setup.describe_problems(done))
    if done["uv"] and (command := done["uv"]["command"]):
        line += f"; for uv, open a new shell or run `{command}`"
        if is_ci_job():
            # The steps of a job are new shells, but read no startup file.
            problems.append(_UV_IN_JOBS)
    notes = [f"note:    {setup.ABOUT_UV_CACHE}"] if done["uv"] and not is_ci_job() else []
    return [line, *notes, *problems]


def _check_new_member(loaded: Settings, key: str) -> None:
    """Raise UsageError if a home has another team, or is the team server itself."""
    if loaded.team and (joined := Invitation.parse(loaded.team)).key != key:
        message = f"this node is a member of another team, at {joined.url}"
        raise UsageError(message, hint="run `dpip leave` first")
    with suppress(OSError):
        if key in Home(loaded.home).koi_identity.read_text("utf-8"):
            raise UsageError("this node is the team server itself", hint="join on another machine")


def _current_or_stored_rules(invitation: Invitation, loaded: Settings) -> tuple[RulesAnswer, float]:
    """Return the team's rules, and when its node has confirmed them. Raises TeamError.

    The home of a CI runner has rules before it joins: they come with its restored cache.
    """
    try:
        return asyncio.run(_ask_rules(invitation, loaded)), time.time()
    except (TeamUnreachable, TeamRestored) as error:
        # An address that does not answer must not replace one that may work.
        is_new_address = loaded.team and Invitation.parse(loaded.team).url != invitation.url
        if is_new_address or not Home(loaded.home).has_state():
            raise
        with Databases(loaded.home) as databases:
            stored = Teams(databases.state).of(invitation.key)
        if stored is None:
            raise
        if stored[0].is_refused:
            raise InvitationRefused(
                f"the team server has refused this machine's last invitation, and {error.message}",
                hint="run `dpip join` again when the server answers",
            ) from None
        (serial, confirmed_at), rules = stored
        age = still_holding(max(0.0, time.time() - confirmed_at))
        sys.stderr.write(f"warning: {error.message}; {age}\n")
        # Which index the team server has is not stored.
        return RulesAnswer(serial, rules, index=""), confirmed_at


async def _ask_rules(invitation: Invitation, loaded: Settings) -> RulesAnswer:
    with ExitStack() as stack:
        teams = None
        # A bad invitation must not create a home.
        if Home(loaded.home).has_state():
            teams = Teams(stack.enter_context(Databases(loaded.home)).state)
        async with aclosing(TeamClient(invitation, loaded)) as client:
            answer = await ask_for_rules(client, AskRules(), teams)
    if not isinstance(answer, RulesAnswer):
        raise TeamError(f"the team server {invitation.url} has sent no rules")
    return answer


def _summary(rules: TeamRules) -> str:
    names = sum(source == TEAM for source in rules.routes.values())
    blocks = sum(entry.action is Action.BLOCK for entry in rules.rule_entries)
    counts = {"private names": names, "blocks": blocks, "known malware": len(rules.malicious)}
    parts = [f"{what}: {count:,}" for what, count in counts.items() if count]
    if rules.cooldown:
        parts.append(f"cooldown: {format_days(rules.cooldown)}")
    return ", ".join(parts) or "none yet"


def _restore_user_files(record: SetupRecord) -> None:
    """Take an earlier setup out of the user's files, before they are set up without the token."""
    # A file that has nothing but the credentials would not be written again.
    for name, scope in record.files.items():
        if scope == "user" and Path(name).is_file():
            write(Path(name), record.original_text(Path(name)))


def _remove_credentials(record: SetupRecord) -> list[str]:
    """Set up the user's tools anew, without the team; returns what the user has to know."""
    method = current_uv_method("user", os.environ)
    _restore_user_files(record)
    done = setup.set_up(settings.load(), record, as_service=False, uv_method=method)
    lines = [
        "Your own `dpip setup` still applies, without the team's credentials",
        *done["warnings"],
    ]
    if done["uv"] and (command := done["uv"]["command"]):
        # Their variables name the team's index, which uv.toml no longer has.
        lines.append(f"note: in open shells, uv stops until you run `{command}`")
    return lines


def _has_rules_of_team(home: Path) -> bool:
    with suppress(HomeTooOld):
        if Home(home).has_state():
            with Databases(home) as databases:
                return databases.state.has_team()
    return False


def _leave(_: argparse.Namespace) -> Result:
    home = settings.find_home()
    if os.environ.get(VARIABLE):
        raise UsageError(f"{VARIABLE} makes this node a member", hint="unset it first")
    # The settings are not loaded, so that an invalid invitation can be removed.
    invitation_text = settings.from_file(Home(home).config).get("team")
    if not (invitation_text or _has_rules_of_team(home)):
        SignInFile(home).replace(None)
        return {"url": None, "restored": []}, ["This node is not a member of a team"]
    record = SetupRecord.of(home)
    user_files = [name for name, scope in record.files.items() if scope == "user"]
    if user_files:
        # Here already, so that nothing is left half done.
        setup.refuse_settings_of_other_user()
    SignInFile(home).replace(None)
    url = _sign_out(str(invitation_text))
    _switch_index_back(home, record)
    is_setup_for_team = record.is_for_team
    restored = user_files if is_setup_for_team else []
    if is_setup_for_team:
        undo(home, record, restored)
    _end_membership(home)
    about_own_setup = _remove_credentials(record) if user_files and not is_setup_for_team else []
    # This comes last, because a node repeats it at its next start if it fails.
    with Databases(home) as databases:
        forget_senders(databases.catalog, lambda name: not name.startswith(TEAM_SENDER)).result()
    return {"url": url, "restored": restored}, [
        f"Left {url}: its rules no longer apply, and its private names may now come from PyPI",
        "Deleted the pages that came from it: run `dpip prefetch` before you install offline",
        *(f"Undid the changes to {name}" for name in restored),
        *setup.about_open_shells(restored),
        *about_own_setup,
    ]


def _sign_out(invitation_text: str) -> str:
    """End the token of a sign-in, if that is possible; return how to name the team in a message."""
    url, is_offline = "the team", False
    with suppress(DpipError):
        is_offline = settings.load().offline
    with suppress(DpipError):
        invitation = Invitation.parse(invitation_text)
        url = invitation.url
        sign_in.sign_out(invitation, is_offline=is_offline)
    return url


def _end_membership(home: Path) -> None:
    """Remove the setting `team`, and the team's rules."""
    try:
        config.apply(home, "team", settings_file.change(home, "team", None))
    except PortTaken:
        # The undo has brought back the default port, which another user's node may have. The node
        # stays stopped, and the next install starts it on a free port.
        settings_file.change(home, "team", None)
    changes.change(home, leave_team, user=changes.user_name())
