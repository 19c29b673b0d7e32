"""`dpip store verify`: check stored packages for damage, and repair them.

Reads state.db, all uploads, and the cache: its catalog, blocks, archives and prepared wheels. With
`--index`, a published index is compared with upstream instead.

The exit code is 1 if something is wrong and was not repaired, and 9 if nothing is, but something
could not be checked.
"""

from __future__ import annotations

import contextlib
import sys
from dataclasses import asdict
from typing import TYPE_CHECKING

from dpip import settings
from dpip.base.errors import DpipError, UsageError
from dpip.base.units import counted, format_size
from dpip.cli.arguments import add_json, whole_project
from dpip.cli.output import Progress, print_result
from dpip.ipc.admin import CHECK_FINDINGS, Admin
from dpip.simple.names import normalize
from dpip.store.checks import verification
from dpip.store.checks.home_check import REPAIR_HINT

if TYPE_CHECKING:
    import argparse

    from dpip.cli.additions import CommandTable
    from dpip.store.checks.scan import Report


UNCHECKED = 9
"""Exit code if nothing is wrong, but something could not be checked."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    text = "Projects to verify (default: all that are stored)"
    parser.add_argument("names", nargs="*", type=whole_project, metavar="NAME", help=text)
    parser.add_argument(
        "--repair", action="store_true", help="Restore damaged files, or have them downloaded again"
    )
    parser.add_argument("--quick", action="store_true", help="Check only names and sizes")
    parser.add_argument(
        "--index",
        metavar="INDEX",
        help="Compare this published index with upstream: k51…[@URL] or a domain name",
    )
    parser.add_argument(
        "--complete", action="store_true", help="With --index, list the files that it lacks"
    )
    parser.add_argument(
        "--index-url", metavar="URL", help="Upstream index (default: the configured one)"
    )
    parser.add_argument(
        "--offline", action="store_true", default=None, help="Do not contact upstream"
    )
    add_json(parser)


def run(args: argparse.Namespace) -> int:
    """Run the checks; returns the exit code."""
    command_table: CommandTable = args.command_table
    flags = {"home": args.home, "index_url": args.index_url, "offline": args.offline}
    config = settings.load(flags)
    _check_options(args, offline=config.offline)
    names = list(dict.fromkeys(map(normalize, args.names)))
    lines: list[str] = []
    with Progress("verifying blocks", unit="B") as blocks, Progress("verifying") as progress:
        if args.index is None:
            report = verification.verify(
                config,
                names,
                quick=args.quick,
                repair=args.repair,
                progress=progress.show,
                block_progress=blocks.show,
            )
        else:
            report, lines = command_table.compare_index(
                config, args.index, names, complete=args.complete, progress=progress.show
            )
    # A node would look by itself in a few seconds, and serve a damaged file until then.
    with contextlib.suppress(DpipError):
        if args.index is None and (admin := Admin.find(config.home)) is not None:
            admin.post(CHECK_FINDINGS)
    for problem in report.problems:
        sys.stderr.write(f"warning: {problem}\n")
    if report.archives or report.blocks or report.prepared or report.projects or report.findings:
        lines += _lines(report)
    else:
        place = args.index or config.home
        sys.stderr.write(f"warning: nothing was checked: found no packages in {place}\n")
    print_result(asdict(report), *lines, as_json=args.json, is_prose=True)
    if any(one.kind == verification.LOST_UPLOAD for one in report.findings):
        sys.stderr.write(f"hint: {REPAIR_HINT}\n")
    if not all(one.repaired for one in report.findings):
        return 1
    return UNCHECKED if report.problems else 0


def _check_options(args: argparse.Namespace, *, offline: bool) -> None:
    if args.index is not None:
        for name in ("repair", "quick"):
            if getattr(args, name):
                raise UsageError(f"--index cannot be used with --{name}")
    elif args.complete:
        raise UsageError("--complete requires --index")
    if offline and args.index is not None:
        hint = "leave out --offline, or set DPIP_OFFLINE=false for this command"
        raise UsageError("cannot compare with upstream offline", hint=hint)


def _lines(report: Report) -> list[str]:
    lines = list(map(str, report.findings))
    hashed = format_size(report.size) if report.hashed else "names and sizes only"
    parts = [
        (report.archives, "stored file", f" ({hashed})"),
        (report.blocks, "block", ""),
        (report.prepared, "prepared wheel", ""),
        (report.projects, "project", f" with {counted(report.files, 'file')}"),
    ]
    checked = ", ".join(counted(count, noun) + more for count, noun, more in parts if count)
    repaired = sum(one.repaired for one in report.findings)
    result = counted(len(report.findings), "error") if report.findings else "no errors"
    result += f", {repaired:,} repaired" if repaired else ""
    return [*lines, f"Checked {checked or 'the data directory'}: {result}"]
