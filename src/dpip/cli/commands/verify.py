"""`dpip verify`: compare stored packages with this node's index and with upstream.

Lists missing, additional, different and yanked files with their hashes in index, upstream and
store. The exit code is 1 if there are differences, and 9 if there are none but something could not
be compared. An interrupted run over all projects is resumed. With `--provenance`, a file whose
attestations are invalid counts as a difference.

With `--index`, a published index is compared with upstream instead. The exit code is 0 if every
file that it lists has upstream's hash.
"""

from __future__ import annotations

import sys
from dataclasses import asdict
from typing import TYPE_CHECKING

from dpip import settings
from dpip.cli.arguments import add_home, add_json
from dpip.errors import UsageError

if TYPE_CHECKING:
    import argparse

    from dpip.mirror.check.differences import Difference
    from dpip.node.mirroring.verification import Report
    from dpip.simple.provenance import VerificationResult


UNCOMPARED = 9
"""Exit code without differences if something could not be compared."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    parser.add_argument(
        "names", nargs="*", metavar="NAME", help="Projects to verify (default: all that are stored)"
    )
    add_home(parser)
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
    parser.add_argument(
        "--provenance", action="store_true", help="Also verify attestations (PEP 740)"
    )
    parser.add_argument(
        "--publisher",
        action="append",
        default=[],
        metavar="URL",
        help="Fail unless this repository (or e-mail address) published every file; repeatable",
    )
    parser.add_argument("--restart", action="store_true", help="Start over instead of resuming")
    add_json(parser)


def run(args: argparse.Namespace) -> int:
    """Run the comparison; returns the exit code."""
    import asyncio

    from dpip.cli.output import Progress, print_result
    from dpip.node.mirroring.verification import verify
    from dpip.simple.names import normalize

    flags = {"home": args.home, "index_url": args.index_url, "offline": args.offline}
    config = settings.load(flags)
    with_provenance = args.provenance or bool(args.publisher)
    if args.index is not None:
        if with_provenance:
            raise UsageError("--index cannot be used with --provenance or --publisher")
        return _verify_index(config, args)
    if args.complete:
        raise UsageError("--complete requires --index")
    progress = Progress("verifying")
    try:
        report = asyncio.run(
            verify(
                config,
                [normalize(name) for name in args.names],
                with_provenance=with_provenance,
                publishers=[one.rstrip("/") for one in args.publisher],
                restart=args.restart,
                progress=lambda state: progress.show(state.total, state.projects),
            )
        )
    finally:
        progress.clear()
    for problem in report.problems:
        sys.stderr.write(f"warning: {problem}\n")
    print_result(
        asdict(report), *_lines(report, with_provenance=with_provenance), as_json=args.json
    )
    if report.differences or any(one.problems for one in report.attested.values()):
        return 1
    return UNCOMPARED if report.problems else 0


def _verify_index(config: settings.Settings, args: argparse.Namespace) -> int:
    import asyncio

    from dpip.cli.output import Progress, print_result
    from dpip.node.mirroring.published_index import compare
    from dpip.simple.names import normalize

    progress = Progress("verifying")
    try:
        report = asyncio.run(
            compare(
                config,
                args.index,
                [normalize(name) for name in args.names],
                complete=args.complete,
                progress=lambda state: progress.show(state.total, state.projects),
            )
        )
    finally:
        progress.clear()
    for problem in report.problems:
        sys.stderr.write(f"warning: {problem}\n")
    lines = [f"missing: {filename}" for filename in report.missing_files or ()]
    lines += map(_line, report.differences)
    if report.missing:
        lines.append(f"upstream has {report.missing} more files of these projects")
    counted = f"{report.projects} of {report.total} projects, {report.files} files"
    lines.append(f"{counted}: {len(report.differences) or 'no'} differences")
    print_result(asdict(report), *lines, as_json=args.json)
    return 1 if report.differences else UNCOMPARED if report.problems else 0


def _lines(report: Report, *, with_provenance: bool) -> list[str]:
    lines = [_line(one) for one in report.differences]
    lines += [f"provenance: {name}: {_outcome(one)}" for name, one in report.attested.items()]
    if report.resumed:
        lines.append(f"resumed after {report.resumed} projects")
    if with_provenance:
        found = report.attested.values()
        failed = sum(bool(one.problems) for one in found)
        without = sum(not one.problems and not one.attestations for one in found)
        verified = len(found) - failed - without
        lines.append(f"provenance: {verified} verified, {failed} failed, {without} not attested")
    counted = f"{report.projects} projects, {report.files} files, {report.size / 1e6:,.1f} MB"
    lines.append(f"{counted}: {len(report.differences) or 'no'} differences")
    return lines


def _outcome(one: VerificationResult) -> str:
    if one.problems:
        return f"FAILED: {'; '.join(one.problems)}"
    if not one.attestations:
        return "no attestations"
    return f"verified, published by {', '.join(one.publishers)}"


def _line(one: Difference) -> str:
    hashes = f"index {one.index or '-'} upstream {one.upstream or '-'} store {one.store or '-'}"
    return f"{one.kind}: {one.filename}: {one.detail} ({hashes})"
