"""`dpip node service`: start the node at login."""

from __future__ import annotations

import os
import sys
from typing import TYPE_CHECKING

from dpip import settings
from dpip.base.system import users
from dpip.client.setup import service

if TYPE_CHECKING:
    import argparse


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the commands."""
    actions = parser.add_subparsers(dest="action", required=True, metavar="COMMAND")
    actions.add_parser(
        "install", help="Start the node now and at each login; as root, at each boot"
    )
    actions.add_parser("uninstall", help="Stop the node, and do not start it at login")


def run(args: argparse.Namespace) -> int:
    """Run one command; returns the exit code. Raises NoServiceManager."""
    home = settings.named_home().absolute()
    if users.other_owner(home) is None:
        home = settings.load().home
    if args.action == "install":
        sys.stdout.write(f"Installed {service.install(home, os.environ)}\n")
    else:
        path = service.uninstall(home)
        sys.stdout.write(f"Removed {path}\n" if path else "No service is installed\n")
    return 0
