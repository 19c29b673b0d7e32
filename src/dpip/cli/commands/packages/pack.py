"""`dpip pack`: create an executable file that installs its dependencies at the first start."""

from __future__ import annotations

import sys
import time
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec.structs import replace

from dpip import output
from dpip.cli.commands.packages import resolve
from dpip.errors import UsageError

if TYPE_CHECKING:
    import argparse

    from dpip.resolve.pack.archive import Start
    from dpip.resolve.resolver import Resolver
    from dpip.resolve.search.request import ResolveRequest
    from dpip.resolve.search.result import Impossible, Solution


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    resolve.add_question(parser)
    add = parser.add_argument
    add("-o", "--output", metavar="FILE", required=True, help="File to create, such as app.pyz")
    add("-m", "--entry-point", metavar="MODULE[:FUNCTION]", help="Module or function to run")
    add("--script", metavar="NAME", help="Console script to run (default: that of the first REQ)")
    add("--include", action="store_true", help="Include the wheels, so that no download is needed")


def run(args: argparse.Namespace) -> int:
    """Write the file; returns 1 with an explanation if there is no solution."""
    from dpip.cli import resolve_input
    from dpip.cli.output import Progress
    from dpip.resolve.closure.origins import find_origins
    from dpip.resolve.errors import CannotWrite
    from dpip.resolve.fetch.cache import ResolveCache
    from dpip.resolve.fetch.cache_directory import FILE_NAME, default_directory
    from dpip.resolve.pack import archive
    from dpip.resolve.resolver import Resolver

    output.check(args.output)
    where = resolve.default_index(args)
    words = resolve_input.read(args, where)
    names = [
        each.requirement.name for each in words.inputs.requirements if not each.requirement.url
    ]
    start = _start(args, names)
    directory = Path(args.cache_dir or default_directory()).expanduser()
    progress = Progress("resolving", quiet=args.quiet)
    store = ResolveCache(None if args.no_cache else directory / FILE_NAME)
    engine = Resolver(words.places, store, directory, time.time(), progress.show)
    try:
        engine.facts.prefetch(words.names())
        solutions, failure = _solve(engine, resolve_input.request(words, args), args)
        progress.clear()
        if not solutions and failure is not None:
            sys.stderr.write(failure.explanation.text())
            return 1
        origins = {}
        if words.node is not None:
            files = (pin.file for solution in solutions.values() for pin in solution.pins)
            origins = find_origins(engine, words.node, files)
        body = archive.pack(engine, solutions, start, include=args.include, origins=origins)
    except OSError as error:
        raise CannotWrite.because(error) from None
    finally:
        progress.clear()
        engine.close()
    output.write(args.output, body, executable=True)
    if not args.quiet:
        sys.stderr.write(f"{args.output}: {len(body):,} bytes, Python {', '.join(solutions)}\n")
    return 0


def _start(args: argparse.Namespace, names: list[str]) -> Start:
    from dpip.resolve.pack.archive import Start

    if args.entry_point:
        module, _, function = args.entry_point.partition(":")
        return Start(module=module, function=function)
    script = args.script or (names[0] if names else "")
    if not script:
        raise UsageError("nothing to run", hint="use -m MODULE or --script NAME")
    return Start(script=script)


def _solve(
    engine: Resolver, request: ResolveRequest, args: argparse.Namespace
) -> tuple[dict[str, Solution], Impossible | None]:
    """Return the solution for each Python that has one, and the last failure."""
    from dpip.cli.resolve_input import target_of
    from dpip.resolve.pack.archive import PYTHONS
    from dpip.resolve.search.result import Solution

    here = ".".join(map(str, sys.version_info[:2]))
    named = [args.python_version] if args.python_version else sorted({*PYTHONS, here}, key=_key)
    found: dict[str, Solution] = {}
    failure: Impossible | None = None
    for python in named:
        asked = replace(request, target=target_of(args, python))
        outcome = engine.solve(asked)
        if isinstance(outcome, Solution):
            found[".".join(python.split(".")[:2])] = outcome
        else:
            failure = outcome
    return found, failure


def _key(python: str) -> tuple[int, ...]:
    return tuple(map(int, python.split(".")))
