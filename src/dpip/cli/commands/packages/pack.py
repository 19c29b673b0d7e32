"""`dpip pack`: create an executable file that installs its dependencies at the first start."""

from __future__ import annotations

import argparse
import sys
import time
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from dpip import output
from dpip.cache_directory import FILE_NAME, default_directory
from dpip.cli import resolve_input
from dpip.cli.commands.packages import resolve
from dpip.cli.output import Progress
from dpip.errors import UsageError
from dpip.resolve.errors import CannotWrite
from dpip.resolve.fetch.cache import ResolveCache
from dpip.resolve.markers.environment import admits
from dpip.resolve.pack import archive
from dpip.resolve.pack.errors import CannotPack
from dpip.resolve.pack.plan import COMMON_PLATFORMS, LAST_MINOR, NamedPython, PackPlanner
from dpip.resolve.pack.program import PackedProgram
from dpip.resolve.pack.wheels import WheelReader
from dpip.resolve.resolver import Resolver

if TYPE_CHECKING:
    from dpip.cli.resolve_input import CommandInputs
    from dpip.resolve.pack.plan import PackPlan
    from dpip.resolve.search.request import ResolveRequest


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    resolve.add_question(parser, several_targets=True)
    add = parser.add_argument
    add("-o", "--output", metavar="FILE", required=True, help="File to create, such as app.pyz")
    add("-m", "--entry-point", metavar="MODULE[:FUNCTION]", help="Module or function to run")
    add("--script", metavar="NAME", help="Script to run (default: that of the first REQ)")
    add("--include", action="store_true", help="Include the wheels, so that no download is needed")


def run(args: argparse.Namespace) -> int:
    """Write the file. Raises CannotPack if the application would not start."""
    _check_options(args)
    pythons = [NamedPython.parse(text) for text in args.python_version]
    program = PackedProgram(args.script or "")
    if args.entry_point:
        program = PackedProgram.from_reference(args.entry_point)
    platforms = args.python_platform or (COMMON_PLATFORMS if args.universal else [None])
    output.check(args.output)
    where = resolve.default_index(args)
    words = resolve_input.read(_for_target(args, f"3.{LAST_MINOR}", None), where)
    directory = Path(args.cache_dir or default_directory()).expanduser()
    progress = Progress("resolving", quiet=args.quiet, style=args.progress_bar)
    store = ResolveCache(None if args.no_cache else directory / FILE_NAME)
    try:
        with closing(
            Resolver(words.places, store, directory, time.time(), progress.show)
        ) as engine:
            engine.facts.prefetch(words.names())
            wheels = WheelReader(engine, words.file_node, include=args.include)
            planner = PackPlanner(engine, wheels, partial(_request, args, words), program, pythons)
            plan = planner.plan(platforms, others_if_pure=platforms == [None] and not args.platform)
            body = archive.pack(plan, system_packages=bool(words.inputs.excluded))
    except OSError as error:
        raise CannotWrite.because(error) from None
    finally:
        progress.clear()
    output.write(args.output, body, executable=True)
    if not args.quiet:
        _report(args, plan, len(body))
    return 0


def _check_options(args: argparse.Namespace) -> None:
    if args.script and args.entry_point:
        raise UsageError("--script and -m exclude each other")
    if args.required_environment:
        hint = "name each platform with --python-platform"
        raise UsageError("--required-environment does not apply to dpip pack", hint=hint)
    if sum(map(bool, (args.platform, args.python_platform, args.universal))) > 1:
        raise UsageError("--platform, --python-platform and --universal exclude each other")
    if args.abi and len(args.python_version) != 1:
        raise UsageError("--abi needs one --python-version")


def _for_target(args: argparse.Namespace, python: str, platform: str | None) -> argparse.Namespace:
    """Return the arguments as `dpip resolve` would have them for one Python and platform."""
    target = {"python_version": python, "python_platform": platform, "universal": False}
    return argparse.Namespace(**vars(args) | target)


def _request(
    args: argparse.Namespace, words: CommandInputs, python: str, platform: str | None
) -> ResolveRequest:
    for path, bounds in words.inputs.requires_python.items():
        if not admits(python, bounds):
            raise CannotPack(f"{path} needs Python {bounds}")
    return resolve_input.request(words, _for_target(args, python, platform))


def _report(args: argparse.Namespace, plan: PackPlan, size: int) -> None:
    lines = [f"warning: {warning}" for warning in plan.warnings]
    lines.append(f"{args.output}: {size:,} bytes")
    included = {wheel.project for each in plan.environments for wheel in each.wheels if wheel.path}
    if included and not args.include:
        lines.append(f"  includes {', '.join(sorted(included))}")
    lines += [f"  runs with {line}" for line in plan.supported()]
    sys.stderr.write("".join(f"{line}\n" for line in lines))
