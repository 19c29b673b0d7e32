"""`dpip pack`: create an executable file that installs its dependencies at the first start."""

from __future__ import annotations

import re
import sys
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec.structs import replace

from dpip import settings
from dpip.base.errors import UsageError
from dpip.base.files import output
from dpip.base.http.public_hosts import PublicHosts
from dpip.base.packages.file_arguments import names_file, refuse_file
from dpip.base.units import format_size
from dpip.cli.output import Progress
from dpip.features.pack import archive
from dpip.features.pack.errors import CannotPack
from dpip.features.pack.plan import COMMON_PLATFORMS, LAST_MINOR, PackPlanner, packable_python
from dpip.features.pack.program import OWN_CODE, PackedProgram
from dpip.features.pack.project_lock import ProjectLock
from dpip.features.pack.wheels import WheelReader
from dpip.features.resolve import commands as resolve
from dpip.features.resolve import ignored_settings, uv_defaults
from dpip.features.resolve.indexes import default_index
from dpip.features.resolve.inputs import make_request, read_inputs
from dpip.features.resolve.output_file import check_is_no_input, refuse_links
from dpip.features.resolve.run_resolver import open_resolver
from dpip.projects.reader import is_project
from dpip.projects.uv import is_script
from dpip.resolver.errors import BuildFailed, CannotWrite

if TYPE_CHECKING:
    import argparse

    from dpip.features.pack.plan import PackPlan
    from dpip.features.resolve.inputs import CommandInputs
    from dpip.features.resolve.options import ResolveOptions
    from dpip.resolver import ResolveRequest


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    resolve.add_resolve_options(parser, several_targets=True)
    add = parser.add_argument
    add(
        "requirement",
        metavar="REQ",
        nargs="*",
        help="Requirement such as flask>=3, a URL or path, or a script",
    )
    add("-o", "--output", metavar="FILE", required=True, help="File to create, such as app.pyz")
    add("-m", "--entry-point", metavar="MODULE[:FUNCTION]", help="Module or function to run")
    add("--script", metavar="NAME", help="Script to run (default: that of the first REQ)")
    text = "Include the wheels, so that no download is needed"
    add("--include", action="store_true", default=None, help=text)
    text = "Also leave out wheels that need a login; the first start takes it from .netrc"
    add("--no-include", action="store_false", default=None, dest="include", help=text)
    add("--no-lock", action="store_true", help="Ignore the project's lock file")


def run(args: argparse.Namespace) -> int:
    """Write the file. Raises CannotPack if the application would not start."""
    script = _take_script(args)
    _check_options(args)
    pythons = [packable_python(text) for text in args.python_version]
    program = PackedProgram(args.script or "", file=script.name if script else "")
    if args.entry_point:
        program = PackedProgram.from_reference(args.entry_point)
    platforms = args.python_platform or (COMMON_PLATFORMS if args.universal else [None])
    output.check(args.output)
    if args.no_build:
        refuse_links(args.output)
    irrelevant = ignored_settings.OF_OUTPUT | ignored_settings.OF_TARGET
    uv_defaults.set_switches(args, irrelevant)
    options = replace(
        resolve.options_of(args), is_for_pack=True, program=str(script) if script else None
    )
    if args.include is False and options.offline:
        raise UsageError("--no-include has to try the links, which it cannot do offline")
    default = default_index(options)
    given = read_inputs(_for_target(options, f"3.{LAST_MINOR}", None), default)
    ignored_settings.check(given, vars(args), irrelevant=irrelevant)
    lock = None if args.no_lock else ProjectLock.find(given)
    _check_may_replace(args.output, given)
    if lock is not None:
        given = replace(given, index_config=lock.index_config())
    try:
        with (
            Progress("resolving", quiet=args.quiet, style=args.progress_bar) as progress,
            open_resolver(given, progress.show, locked=[*lock.hashes()] if lock else ()) as engine,
        ):
            engine.facts.prefetch(given.names())
            public_hosts = PublicHosts(settings.load().public_hosts)

            def make_plan() -> PackPlan:
                wheels = WheelReader(engine, public_hosts, include=args.include, node=given.node)
                request = partial(_request, given, lock)
                bounds = given.inputs.requires_python
                planner = PackPlanner(
                    engine, wheels, request, program, pythons, lock=lock, requires_python=bounds
                )
                others_if_pure = platforms == [None] and not args.platform
                return planner.plan(platforms, others_if_pure=others_if_pure)

            try:
                plan = make_plan()
            except (CannotPack, BuildFailed):
                # Only now, and not for each Python without a solution: most programs have some.
                if not engine.confirm_pages():
                    raise
                plan = make_plan()
            body = archive.pack(plan, system_packages=bool(options.exclude), script=script)
    except CannotPack as error:
        if lock is not None and not error.hint:
            error.hint = f"the versions are those in {lock.name}: update it, or use --no-lock"
        raise
    except OSError as error:
        raise CannotWrite.because(error) from None
    output.write(args.output, body, executable=True)
    if not args.quiet:
        _report(args, plan, len(body), lock)
    return 0


def _take_script(args: argparse.Namespace) -> Path | None:
    """Return the Python file among the requirements, and make it an input. Raises UsageError."""
    scripts = [text for text in args.requirement if is_script(text) and names_file(text)]
    if not scripts:
        return None
    if len(scripts) > 1 or args.script or args.entry_point:
        raise UsageError(f"{scripts[0]} is the program, so no other can be named", hint=OWN_CODE)
    args.requirement = [text for text in args.requirement if text not in scripts]
    args.requirements_from_script = [*scripts, *args.requirements_from_script]
    return Path(scripts[0])


def _check_options(args: argparse.Namespace) -> None:
    for text in args.requirement:
        # In the wrong folder, tool.py would be a stranger's package tool-py.
        if re.fullmatch(r"[\w.-]+\.py", text) and not Path(text).exists():
            hint = f"if you do mean a package, write '{text}>=0'"
            raise UsageError(f"there is no script {text}", hint=hint)
        if is_project(text):
            refuse_file(text, "pack a project by its directory, as in `dpip pack .`")
    if args.script and args.entry_point:
        raise UsageError("--script and -m exclude each other")
    if args.required_environment:
        hint = "name each platform with --python-platform"
        raise UsageError("--required-environment does not apply to dpip pack", hint=hint)
    if sum(map(bool, (args.platform, args.python_platform, args.universal))) > 1:
        raise UsageError("--platform, --python-platform and --universal exclude each other")
    if args.abi and len(args.python_version) != 1:
        raise UsageError("--abi needs one --python-version")


def _check_may_replace(name: str, given: CommandInputs) -> None:
    """Raise UsageError unless the output is new, empty or an earlier program."""
    path = Path(name)
    if output.is_stream(name) or not path.is_file() or archive.is_packed(path):
        return
    check_is_no_input(name, None, given)
    # A build may read any file of a project, such as its README.
    output.check_replaceable(name, "a packed program", lambda: path.resolve().suffix == ".pyz")


def _for_target(options: ResolveOptions, python: str, platform: str | None) -> ResolveOptions:
    """Return the options as `dpip resolve` would have them for one Python and platform."""
    return replace(options, python_version=python, python_platform=platform, universal=False)


def _request(
    given: CommandInputs, lock: ProjectLock | None, python: str, platform: str | None
) -> ResolveRequest:
    request = make_request(replace(given, options=_for_target(given.options, python, platform)))
    return lock.apply(request) if lock else request


def _report(args: argparse.Namespace, plan: PackPlan, size: int, lock: ProjectLock | None) -> None:
    lines = [f"warning: {warning}" for warning in plan.warnings]
    lines.append(f"{args.output}: {format_size(size)}")
    if lock is not None:
        packed = {wheel.project for each in plan.environments for wheel in each.wheels}
        # Only uv lists the project itself.
        packed -= {planned.release.project for planned in plan.environments if planned.release}
        lines.append(f"  has the versions in {lock.name}")
        if unlocked := sorted(packed - {package.name for package in lock.packages}):
            lines.insert(0, f"warning: {lock.name} does not lock {', '.join(unlocked)}")
    included = {wheel.project for each in plan.environments for wheel in each.wheels if wheel.path}
    if included and not args.include:
        lines.append(f"  includes {', '.join(sorted(included))}")
    lines += [f"  runs with {line}" for line in plan.supported()]
    sys.stderr.write("".join(f"{line}\n" for line in lines))
