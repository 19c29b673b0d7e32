"""`dpip private trust`: which CI jobs and people get a token without an invitation.

dpip private trust add NAME --issuer URL --claim NAME=VALUE [--client-id ID] [--project NAME]
dpip private trust list | remove NAME
"""

from __future__ import annotations

import argparse
import sys
from typing import TYPE_CHECKING

import msgspec

from dpip import settings
from dpip.base.errors import UsageError
from dpip.base.secrets.url_secrets import show_in_full
from dpip.cli.arguments import add_json
from dpip.cli.output import Table, print_result
from dpip.cli.streams import print_summary
from dpip.client.node import changes, on_demand
from dpip.client.node.servers import (
    note_on_member,
    on_the_server,
    warn_that_members_ignore_mirror_rules,
)
from dpip.features.identity.protocol import SignInUnavailable
from dpip.features.identity.provider import discover
from dpip.features.identity.rules import TrustRule
from dpip.features.identity.server.trust import add_trust_rule, remove_trust_rule, trust_rules
from dpip.ipc.admin import NODE_SETTINGS, ask_if_running
from dpip.store.databases import Databases

if TYPE_CHECKING:
    from dpip.settings import Settings


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the commands."""
    actions = parser.add_subparsers(dest="trust_action", required=True, metavar="COMMAND")
    adding = actions.add_parser("add", help="Let CI jobs or people with certain claims sign in")
    add = adding.add_argument
    add("name", help="Name of the rule, such as release or staff")
    text = "The OpenID Connect issuer, such as https://token.actions.githubusercontent.com"
    add("--issuer", required=True, metavar="URL", help=text)
    text = "Required claim, such as repository=acme/tool; * is a wildcard; repeatable"
    add("--claim", action="append", default=[], type=_claim, metavar="NAME=VALUE", help=text)
    text = "Accept the rule because no stranger can have its value of this claim, such as tid"
    add("--vouch-for", default="", metavar="NAME", help=text)
    text = "For people: dpip's client ID at the issuer. Without it, the rule is for CI jobs"
    add("--client-id", default="", metavar="ID", help=text)
    text = "For people: the port of the client's redirect URI, if the issuer accepts only that one"
    add("--callback-port", default=0, type=_port, metavar="PORT", help=text)
    rights = adding.add_mutually_exclusive_group()
    text = "Allow uploads of this project, or of a prefix such as 'acme-*'; repeatable"
    rights.add_argument("--project", action="append", default=[], metavar="NAME", help=text)
    rights.add_argument("--read-only", action="store_true", help="Allow no uploads (default)")
    listing = actions.add_parser("list", help="List the trust rules")
    remove = actions.add_parser("remove", help="Remove a rule, and end the access that it gave")
    remove.add_argument("name", help="Name of the rule")
    add_json(adding, listing)


def _claim(text: str) -> tuple[str, str]:
    name, _, value = text.partition("=")
    if not (name and value and text.isprintable()):
        raise argparse.ArgumentTypeError(f"{text!r} is not NAME=VALUE")
    return name, value


def _port(text: str) -> int:
    # Only root may listen on the lower ones.
    if not (text.isdecimal() and 1024 <= int(text) <= 65535):
        raise argparse.ArgumentTypeError(f"{text!r} is not a port from 1024 to 65535")
    return int(text)


def run(args: argparse.Namespace) -> int:
    """Run one command; returns the exit code. Raises NoSuchTrustRule and UsageError."""
    loaded = settings.load()
    # The server of another office is a member too, and may have rules of its own.
    if loaded.team and not on_demand.serves_others(loaded.home):
        raise UsageError("only the team server has trust rules", hint=on_the_server(loaded))
    if args.trust_action == "add":
        _add(loaded, args)
    elif args.trust_action == "remove":
        changes.change(loaded.home, remove_trust_rule, name=args.name, user=changes.user_name())
        print_summary(f"Removed the trust rule {args.name}, and ended the access that it gave")
    else:
        _list(loaded, as_json=args.json)
    note_on_member(loaded)
    return 0


def _add(loaded: Settings, args: argparse.Namespace) -> None:
    claims = dict(args.claim)
    if len(claims) < len(args.claim):
        hint = "to allow either value, add one rule for each"
        raise UsageError("a rule can name each claim only once", hint=hint)
    fields = {
        "name": args.name,
        "issuer": args.issuer,
        "client_id": args.client_id,
        "claims": claims,
        "projects": args.project,
        "callback_port": args.callback_port,
    }
    on_demand.prepare_to_serve(loaded)
    added = changes.change(
        loaded.home,
        add_trust_rule,
        fields=fields,
        user=changes.user_name(),
        vouched_claim=args.vouch_for,
    )
    rule = msgspec.convert(added, TrustRule)
    rights = f"install, and upload {', '.join(rule.projects)}" if rule.projects else "install"
    line = f"Added {rule.name}: {_whom(rule)} with {_claims(rule)} may {rights}"
    print_result(added, line, as_json=args.json, is_prose=True)
    _warn_of_mistakes(rule)
    warn_that_members_ignore_mirror_rules(loaded.home)
    # A service may have DPIP_PUBLIC_URL, which the administrator's shell lacks.
    node_settings = ask_if_running(loaded.home, lambda admin: admin.get(NODE_SETTINGS))
    url = node_settings["public_url"] if node_settings else loaded.public_url
    if not url.startswith("https://"):
        sys.stderr.write(
            "warning: signing in needs HTTPS, but the setting public_url is not an https URL\n"
            "hint: run `dpip config set public_url https://HOST`\n"
        )
    elif rule.client_id:
        sys.stderr.write(f"They sign in with: dpip join {url}\n")


def _warn_of_mistakes(rule: TrustRule) -> None:
    """Say now what people or jobs would find out later. The issuer may only be down for a while."""
    warnings = []
    if not rule.client_id and rule.claims.keys() & {"groups", "roles", "email"}:
        warnings.append("this looks like a rule for people, which needs --client-id")
    try:
        discover(rule.issuer)
    except SignInUnavailable as error:
        warnings.append(f"nobody can sign in by this rule now: {error.message}")
    sys.stderr.writelines(f"warning: {warning}\n" for warning in warnings)
    if warnings:
        sys.stderr.write(
            f"hint: to correct the rule, run `dpip private trust remove {rule.name}`, and add it"
            " again\n"
        )


def _list(loaded: Settings, *, as_json: bool) -> None:
    with Databases(loaded.home) as databases:
        rules = trust_rules(databases.state)
    rows = [
        (
            rule.name,
            _whom(rule) + _client(rule),
            show_in_full(rule.issuer),
            _claims(rule),
            ", ".join(rule.projects) or "read-only",
        )
        for rule in rules
    ]
    table = Table(("name", "for", "issuer", "claims", "may upload"), rows)
    print_result(msgspec.to_builtins(rules), *table.lines(), as_json=as_json, table=table)
    if not rules:
        print_summary("No trust rules")


def _whom(rule: TrustRule) -> str:
    return "people" if rule.client_id else "CI jobs"


def _client(rule: TrustRule) -> str:
    if rule.callback_port:
        return f" (client {rule.client_id}, port {rule.callback_port})"
    if rule.client_id:
        return f" (client {rule.client_id})"
    return ""


def _claims(rule: TrustRule) -> str:
    return " and ".join(f"{name}={value}" for name, value in rule.claims.items())
