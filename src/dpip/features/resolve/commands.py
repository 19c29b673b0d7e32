"""`dpip resolve`: resolve requirements and write a lock file.

A repeated command line does not get here while its result is fresh: see `command_cache.py`.
"""

from __future__ import annotations

import json
import os
import re
import sys
import time
from functools import cache, partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from dpip import settings
from dpip.base import debug_log
from dpip.base.errors import UsageError
from dpip.base.files import output
from dpip.base.files.cache_directory import state
from dpip.base.files.output import is_stream
from dpip.base.http.urls import index_root, without_credentials
from dpip.base.packages.requirement_lines import format_line
from dpip.base.pip.indexes import is_public_index
from dpip.base.system.allocator import use_one_heap
from dpip.base.units import counted, format_duration
from dpip.cli import arguments
from dpip.cli.output import Progress
from dpip.cli.streams import print_summary
from dpip.features.resolve import (
    aliases,
    command_cache,
    ignored_settings,
    input_files,
    isolation,
    output_file,
    uv_defaults,
)
from dpip.features.resolve.blocked_pins import refuse_blocked_pins
from dpip.features.resolve.indexes import default_index, local_files, watched_files
from dpip.features.resolve.inputs import make_request, read_inputs
from dpip.features.resolve.option_lines import (
    about_replaced_indexes,
    about_unnamed_places,
    may_name_places,
    options_text,
)
from dpip.features.resolve.options import ResolveOptions
from dpip.features.resolve.output_file import EXCLUDED
from dpip.features.resolve.run_resolver import (
    cache_directory,
    open_resolver,
    reason_of_node,
    warnings_of_node,
    with_default_python,
)
from dpip.features.resolve.shared_urls import with_shared_urls, with_true_indexes
from dpip.home import Home
from dpip.projects.reader import is_project
from dpip.projects.uv import is_script
from dpip.resolver import Impossible, UserRequirement
from dpip.resolver.errors import BuildFailed
from dpip.resolver.inputs import (
    ALL,
    INDEX_STRATEGIES,
    parse_date,
    parse_dependency,
    parse_package_date,
    parse_pip_date,
)
from dpip.resolver.locking import (
    EarlierLock,
    about_held_upgrades,
    as_json,
    as_pylock,
    as_requirements,
    loses_unlisted,
    moved_commits,
    portable,
    read_earlier_lock,
    with_hashes,
    with_kept_hashes,
    with_kept_versions,
)
from dpip.simple.names import normalize
from dpip.tools import uv_merge, uv_settings

if TYPE_CHECKING:
    import argparse
    from collections.abc import Callable, Iterable, Iterator

    from dpip.features.resolve.indexes import DefaultIndex
    from dpip.features.resolve.inputs import CommandInputs
    from dpip.resolver import Explanation, Pin, Resolver, ResolveRequest, Solution

FORMATS = ("requirements", "pylock", "json")
_UV_VARIABLES = (*uv_merge.VARIABLES, *uv_settings.FILE_VARIABLES)


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    add, flag, many = _adders(parser)
    text = "Requirement such as flask>=3, a URL or path, or a file as for -r"
    add("requirement", "REQ", text, nargs="*")
    add_resolve_options(parser)
    text = "Write to FILE instead of standard output (-), and keep what it pins"
    add("-o --output --output-file", "FILE", text)
    flag("--check", "Write nothing, and exit with 1 if FILE would change")
    flag("-U --upgrade", "Do not keep the versions, commits and hashes in the output file")
    text = "Do not keep the pin of one package, or change it to VERSION"
    many("-P --upgrade-package", "NAME[==VERSION]", text)
    add(
        "--format",
        None,
        "Output format (default: from FILE's extension)",
        choices=FORMATS,
        type=aliases.format_name,
    )
    flag("--generate-hashes", "Include the hashes of all files")
    flag("--no-annotate", "Omit the comments that say what requires a package")
    flag(
        "--no-strip-markers",
        "Keep the markers of requirements, such as sys_platform, at their pins",
    )
    flag("--no-strip-extras", "Keep extras at their pins, as in flask[async]==3.1.0")
    text = "Include the index URLs, without credentials, in a requirements file"
    parser.add_argument("--emit-index-url", action="store_true", default=None, help=text)
    text = "Include the --find-links of the command line in a requirements file"
    parser.add_argument("--emit-find-links", action="store_true", default=None, help=text)
    many("--no-emit-package", "NAME", "Omit a package from the output, but not its dependencies")
    flag("--only-deps", "Omit the required packages themselves, but not their dependencies")
    add("-d --dest --download", "DIR", "Also download all files to DIR", dest="download")
    flag("--isolated", "Read no settings or variables of pip, uv or dpip, and start no node")
    text = "Say which indexes are asked, which files are chosen, and what holds a package back"
    text += "; -vv writes a debug log"
    parser.add_argument("-v", "--verbose", action="count", default=0, help=text)
    flag("--json", "Print errors as JSON")
    aliases.add_aliases(parser)


def add_resolve_options(parser: argparse.ArgumentParser, *, several_targets: bool = False) -> None:
    """Declare the input files, indexes and rules for versions; `dpip pack` has them too.

    Options that `pip download` has are spelled as there.
    """
    add, flag, many = _adders(parser)
    text = "Requirements file, pylock.toml, script, or a project's pyproject.toml or setup file"
    many("-r --requirement", "FILE", text, dest="requirements")
    many("--extra", "NAME", "Include an extra of the project given with -r")
    flag("--all-extras", "Include all extras of the project given with -r")
    many("-c --constraint", "FILE", "Limit versions without requiring the package")
    many("--override", "FILE", "Replace dependencies' version requirements")
    many("--exclude", "NAME", "Leave out a package, as if it were already installed")
    many("--group", "[PATH:]NAME", "Dependency group of a pyproject.toml")
    many("--requirements-from-script", "FILE", "Script with inline metadata (PEP 723)")
    many("-e --editable", "PATH", "Local project in editable mode")
    flag("--no-sources", "Ignore where projects say that packages come from, as pip does")
    flag("--no-config", "Ignore uv's settings outside of projects, and those that dpip cannot obey")
    flag("--no-deps", "Ignore dependencies")
    many("--build-constraint", "FILE", "Limit the versions of build requirements")
    flag("--no-build", "Run no code of any package or project, whatever the input files say")
    flag("--no-build-isolation", "Build with the packages that are installed")
    settings = "-C --config-settings --config-setting"
    many(settings, "KEY=VALUE", "Setting for build backends", dest="config_settings")
    flag("--require-hashes", "Accept only files whose hash is in a requirements file")
    add("-i --index-url", "URL", "Index to use")
    many("--extra-index-url", "URL", "Additional index")
    text = (
        "How to choose among several indexes that have a package, as in uv (default: first-index)"
    )
    add("--index-strategy", None, text, choices=INDEX_STRATEGIES)
    many("-f --find-links", "PLACE", "Directory or web page with files")
    flag("--no-index", "Use only --find-links")
    many("--trusted-host", "HOST", "Do not verify the certificate of HOST")
    add("--proxy", "URL", "Proxy for the indexes, as [user:password@]host:port")
    add("--cert", "FILE", "Also trust the certificate authorities in FILE")
    _add_choice(parser, several_targets=several_targets)
    add("--cache-dir", "DIR", "Cache directory")
    flag("--no-cache --no-cache-dir", "Disable the cache")
    flag("--refresh", "Check all cached pages with the index")
    many("--refresh-package", "NAMES", "Like --refresh")
    flag("--offline", "Use only what is cached or stored in the data directory")
    flag("-q --quiet", "Hide progress and warnings")
    text = "When to show progress; raw prints lines for programs (default: auto, on terminals)"
    add("--progress-bar", None, text, choices=("auto", "on", "off", "raw"), default="auto")


def _add_choice(parser: argparse.ArgumentParser, *, several_targets: bool) -> None:
    """Declare the target environment, and what versions and files may be chosen."""
    add, flag, many = _adders(parser)

    def choice(option: str, text: str) -> None:
        many(option, "NAMES", text, dest="choices", type=lambda names: (option, names))

    target = many if several_targets else partial(add, action=aliases.OneTarget)
    text = "Resolve for this Python version, such as 3.12"
    target("--python-version", "VERSION", text, type=arguments.python_versions)
    target("--python-platform", "NAME", "Resolve for linux, macos, windows, or a target triple")
    many("--platform", "TAG", "Resolve for this wheel platform tag")
    add("--implementation", "TAG", "Resolve for this Python implementation: cp, pp or py")
    many("--abi", "TAG", "Resolve for this Python ABI, such as cp312")
    flag("--ignore-requires-python", "Ignore which Python versions packages require")
    flag("--universal", "Resolve for all platforms and Python versions")
    text = "Fail unless wheels exist for this environment as well"
    many("--required-environment", "MARKER", text)
    flag("--pre", "Allow pre-releases")
    choice("--all-releases", "Allow pre-releases of these packages, or :all:")
    choice("--only-final", "Exclude pre-releases of these packages, or :all:")
    choice("--only-binary", "Use only wheels for these packages, or :all:")
    choice("--no-binary", "Use only source distributions for these, or :all:")
    flag("--prefer-binary", "Prefer versions with a wheel to newer ones without")
    choices = ("highest", "lowest", "lowest-direct")
    text = "Versions to prefer (default: highest)"
    add("--resolution", None, text, choices=choices)
    text = "Ignore files that were uploaded after DATE, or in the last '7 days'"
    add("--exclude-newer", "DATE", text, type=parse_date)
    many("--exclude-newer-package", "NAME=DATE", "For one package", type=parse_package_date)
    text = "Like --exclude-newer, but a date excludes the day itself"
    add("--uploaded-prior-to", "DATE", text, type=parse_pip_date, dest="exclude_newer")


def _adders(parser: argparse.ArgumentParser) -> tuple[Callable[..., None], ...]:
    """Return functions that add an option with a value, a flag, and an option to repeat."""

    def add(names: str, metavar: str | None, text: str, **options: Any) -> None:
        parser.add_argument(*names.split(), metavar=metavar, help=text, **options)

    def flag(names: str, text: str) -> None:
        parser.add_argument(*names.split(), help=text, action="store_true")

    def many(names: str, metavar: str, text: str, **options: Any) -> None:
        add(names, metavar, text, action="append", default=[], **options)

    return add, flag, many


def run(args: argparse.Namespace) -> int:
    """Print the solution; returns 1 with an explanation if there is none."""
    _complete(args)
    if not args.isolated:
        uv_defaults.set_switches(args)
        return _resolve(args)
    isolation.refuse_rules()
    configured = [] if args.index_url or args.no_index else isolation.configured_indexes()
    with isolation.without_settings():
        return _resolve(args, configured)


def _resolve(args: argparse.Namespace, hidden_indexes: Iterable[str] = ()) -> int:
    began = time.monotonic()
    options = with_default_python(options_of(args))
    default = default_index(options)
    # Before the inputs are read, so that a change in between makes the cached result invalid.
    states = _watched_states(args)
    before = output_file.read_output(args.output, args.format, upgrade=args.upgrade)
    earlier = _pins_to_keep(before, args)
    header = "" if args.no_header else output_file.read_header(args.output, args.format)
    use_one_heap()
    given = _read_inputs(options, default, args.output, before)
    isolation.require_index(hidden_indexes, given)
    ignored_settings.check(given, vars(args))
    if before is not None and not may_name_places(given, args):
        # Before PyPI is asked for these names, and a stranger's source archive is built.
        output_file.check_loses_no_index(before, EarlierLock(), args)
    states = _with_folders(states, given)
    given = replace(given, index_config=replace(given.index_config, commits=earlier.commits()))
    progress = Progress("resolving", quiet=args.quiet, style=args.progress_bar)
    with open_resolver(given, progress.show, earlier) as engine:
        with progress:
            # Making the request takes time, in which the first pages can arrive.
            engine.facts.prefetch(given.names())
            request = _request(given, earlier, before or EarlierLock(), args)
            outcome = _solve(request, earlier, engine, args)
        if isinstance(outcome, Impossible):
            _explain(_naming_pip_settings(outcome.explanation, given), args)
            if reason := reason_of_node(outcome.explanation, engine, given):
                sys.stderr.write(f"dpip: {reason}\n")
            return 1
        outcome = _as_locked(outcome, earlier, request, engine, args)
        if args.download:
            _download(outcome, engine, args)
    solution = with_true_indexes(outcome, given)
    if args.verbose:
        _print_details(solution, given)
    body, lines = rendered(solution, request, given, earlier, args)
    body = header + body
    lines += _about_command(solution, request, given, engine, args)
    warnings = "".join(f"warning: {line}\n" for line in lines)
    moves = output_file.about_moved_pins(solution, earlier, request)
    # These are not cached: the next run changes nothing.
    changes = _checked_changes(before, body, moves, given, args)
    if args.check:
        return _report_check(body, [*warnings.splitlines(), *changes], args)
    command_cache.print_result(body, warnings, args.output, quiet=args.quiet)
    summary = f"Resolved {counted(len({pin.name for pin in solution.pins}), 'package')}"
    if not args.quiet:
        sys.stderr.writelines(f"{line}\n" for line in changes)
        done = f"{summary} and downloaded their files" if args.download else summary
        print_summary(f"{done} in {format_duration(time.monotonic() - began)}")
    directory = cache_directory(options)
    if args.refresh and not args.no_cache:
        command_cache.clear(str(directory))
    elif states is not None and _depends_on_texts_only(given):
        said = warnings_of_node(engine)
        command_cache.store(
            args.argv, str(directory), output=args.output, quiet=args.quiet,
            texts={str(path): text for path, text in given.files.texts.items()}, states=states,
            variables={name: os.environ.get(name, "") for name in _UV_VARIABLES},
            expires_at=engine.indexes.fresh_until,
            warnings="".join(f"warning: {line}\n" for line in said) + warnings,
            body=body, summary=summary,
            kept_pins=bool(earlier.pins or header),
        )  # fmt: skip
    return 0


def _report_check(body: str, lines: Iterable[str], args: argparse.Namespace) -> int:
    if not args.quiet:
        sys.stderr.writelines(f"{line}\n" for line in lines)
    if output_file.has_text(args.output, body):
        return 0
    sys.stderr.write(f"error: {args.output} would change\nhint: run the command without --check\n")
    return 1


def _complete(args: argparse.Namespace) -> None:
    """Fill in what follows from other arguments. Raises OutputNotWritable and UsageError."""
    files = list(filter(input_files.is_input_file, args.requirement))
    args.requirement = [each for each in args.requirement if each not in files]
    args.requirements = [*files, *args.requirements]
    if args.only_deps and (args.requirements or args.group or args.requirements_from_script):
        # pip refuses this too. What such a file lists are dependencies already.
        raise UsageError(
            "--only-deps does not apply to files of requirements, groups or scripts",
            hint="leave it out, or name a project by its directory",
        )
    if args.check and (args.output in {None, "-"} or is_stream(args.output) or args.download):
        raise UsageError("--check needs a file to compare with -o, and excludes --download")
    args.files_without_output = []
    if args.no_build:
        for path in filter(None, (args.output, args.download)):
            output_file.refuse_links(path)
    if args.output == "-":
        args.output = None
    elif not args.output:
        args.files_without_output = files
    elif not args.check:
        output.check(args.output)
    args.format = args.format or _format_of(args.output)
    args.refresh |= args.upgrade or bool(args.upgrade_package or args.refresh_package)
    args.no_emit_package = [*args.no_emit_package, *aliases.unsafe_packages(args)]


def _read_inputs(
    options: ResolveOptions, default: DefaultIndex, path: str | None, before: EarlierLock | None
) -> CommandInputs:
    """Read the inputs. Raises UsageError, also if the output at `path` must not replace one."""
    lock_file = None
    if before is not None and before.has_only_pins:
        lock_file = path
    given = read_inputs(options, default, lock_file)
    if path:
        output_file.check_is_no_input(path, before, given)
    return given


def _solve(
    request: ResolveRequest, earlier: EarlierLock, engine: Resolver, args: argparse.Namespace
) -> Solution | Impossible:
    """Return the solution that keeps the most of the `earlier` pins, or why there is none."""
    outcome = engine.solve(request, confirms_failure=True, on_conflict=_print_conflict)
    if isinstance(outcome, Impossible):
        return outcome
    solve = partial(_try, engine)
    solution = with_kept_versions(outcome, earlier, request, solve)
    # The output file may be from another machine, which has seen newer pages.
    if loses_unlisted(solution, earlier, request, engine.indexes.seen()) and engine.confirm_pages():
        return _solve(request, earlier, engine, args)
    upgraded = {parse_dependency(each).name for each in args.upgrade_package}
    warnings = about_held_upgrades(solution, upgraded, earlier, request, solve)
    return replace(solution, warnings=(*solution.warnings, *warnings))


def _try(engine: Resolver, request: ResolveRequest) -> Solution | None:
    """Return the solution of a trial, if there is one. The command has a solution without it."""
    try:
        outcome = engine.solve(request, with_hints=False)
    except BuildFailed:
        return None
    return None if isinstance(outcome, Impossible) else outcome


def _about_command(
    solution: Solution,
    request: ResolveRequest,
    given: CommandInputs,
    engine: Resolver,
    args: argparse.Namespace,
) -> Iterator[str]:
    """Yield warnings about what the command line lacks."""
    if args.format == "requirements":
        link_of = engine.indexes.find_links.place_of
        emitted = _emitted(solution, request, args)
        yield from about_unnamed_places(emitted, given, args, link_of)
        yield from about_replaced_indexes(emitted, given, args)
    if not args.no_config:
        yield from input_files.about_pip_tools_settings(args.requirements)
    for path in args.files_without_output:
        yield from input_files.about_usual_output(path)


def _checked_changes(
    before: EarlierLock | None,
    body: str,
    moves: Iterable[str],
    given: CommandInputs,
    args: argparse.Namespace,
) -> list[str]:
    """Return lines that say how the output file changes. Raises UsageError if it must not."""
    if before is None:
        return []
    after = read_earlier_lock(body, args.format, os.environ)
    output_file.check_input_loses_no_pin(args.output, before, after, given)
    output_file.check_loses_no_index(before, after, args)
    warnings = (*moves, *output_file.about_losses(before, after, args))
    return [*output_file.list_changes(before, after), *(f"warning: {line}" for line in warnings)]


def options_of(args: argparse.Namespace) -> ResolveOptions:
    """Return the options for the resolver among the arguments of a command."""
    names = set(ResolveOptions.__struct_fields__) - {"warn", "origin"}
    given = {name: value for name, value in vars(args).items() if name in names}
    given["offline"] |= settings.load().offline
    if args.no_build:
        # So that a release with a wheel is chosen. The input files can undo this part, but not
        # the ban on builds.
        given["choices"] = args.choices = [("--only-binary", ALL), *args.choices]
    return ResolveOptions(warn=partial(_warn, args), **given)


def _pins_to_keep(before: EarlierLock | None, args: argparse.Namespace) -> EarlierLock:
    if before is None or args.upgrade:
        return EarlierLock()
    return before.without({parse_dependency(each).name for each in args.upgrade_package})


def _watched_states(args: argparse.Namespace) -> dict[str, str] | None:
    """Return the states of the configuration files; None if nothing must be cached."""
    if args.no_cache or args.download or args.verbose or debug_log.is_on():
        return None
    if args.isolated:
        return None  # The real home may get rules.
    if args.no_build and args.output:
        return None  # A cached result is written without the check for links.
    # Projects and scripts depend on files that may not exist yet.
    has_project = any(is_project(path) or is_script(path) for path in args.requirements)
    if has_project or args.group or args.requirements_from_script:
        return None
    # A requirement means something else once a file has its name.
    paths = [*watched_files(), *args.requirement, *input_files.pip_tools_files(args.requirements)]
    # A running node writes new rules to the log of that database.
    paths += [f"{path}-wal" for path in paths if Path(path).name == Home.state.name]
    paths += map(input_files.usual_output, args.files_without_output)
    paths += uv_settings.searched_files(Path.cwd(), os.environ)
    return {str(path): state(str(path)) for path in paths}


def _with_folders(states: dict[str, str] | None, given: CommandInputs) -> dict[str, str] | None:
    """Add the states of --find-links; None if nothing must be cached."""
    if states is None or given.index_config.builds:
        return None
    paths = local_files(given.index_config.find_links)
    if paths is None:
        return None
    if given.node is not None:
        # The catalog only tells whether there is a node to use, and that node keeps writing to it.
        states = {x: states[x] for x in states if not Path(x).name.startswith(Home.catalog.name)}
    return states | {path: state(path) for path in paths}


def _depends_on_texts_only(given: CommandInputs) -> bool:
    """Return whether the same files give the same result and messages, and may be copied."""
    # What is at a path or a URL, or comes through a pipe, may change unnoticed.
    inputs, files = given.inputs, given.files
    if given.urls() or given.own_inputs.find_links or files.has_read_other:
        return False
    if inputs.warnings or inputs.findings:
        return False
    # A variable may change too, and credentials must not get into the cache.
    return not any(re.search(r"\$\{|://[^/\s]*@", text) for text in files.texts.values())


def _lock_folder(args: argparse.Namespace) -> Path:
    """Return the folder at which the paths in pylock.toml start."""
    is_file = args.output and not is_stream(args.output)
    return Path(os.path.normpath(Path(args.output).absolute().parent)) if is_file else Path.cwd()


def _request(
    given: CommandInputs, earlier: EarlierLock, before: EarlierLock, args: argparse.Namespace
) -> ResolveRequest:
    """Return the request, with what the output needs and what the output file already pins.

    `earlier` has the pins to keep, and `before` also those to upgrade.
    """
    request = make_request(given)
    upgrades = map(parse_dependency, args.upgrade_package)
    limits = [UserRequirement(each, "--upgrade-package") for each in upgrades if each.specifier]
    return replace(
        request,
        constraints=(*request.constraints, *limits),
        preferences=earlier.versions(),
        skips_invalid_requirements=True,
        expected=before.expected(cache(partial(_may_be_asked_again, given))),
        all_files=args.generate_hashes or args.universal or args.format == "pylock",
        keeps_markers=args.no_strip_markers,
        explains_pins=bool(args.verbose),
    )


def _may_be_asked_again(given: CommandInputs, index: str) -> bool:
    """Return whether names from an index may be requested even if they are no longer needed."""
    asked = set(map(index_root, given.index_config.indexes))
    return asked == {index_root(index)} or is_public_index(index)


def _print_details(solution: Solution, given: CommandInputs) -> None:
    lines = []
    # The debug log names the same files, and without the secrets that their URLs may have.
    if not debug_log.is_on():
        lines += [f"index: {without_credentials(url)}" for url in given.index_config.indexes]
        lines += [f"{pin.name}: {without_credentials(pin.file.url)}" for pin in solution.pins]
    held = (pin for pin in solution.pins if pin.held_back)
    lines += [f"{pin.name} {pin.version}: {pin.held_back}" for pin in held]
    sys.stderr.writelines(f"{line}\n" for line in lines)


def _warn(args: argparse.Namespace, line: str) -> None:
    if not args.quiet:
        sys.stderr.write(f"warning: {line}\n")


def _as_locked(
    solution: Solution,
    earlier: EarlierLock,
    request: ResolveRequest,
    engine: Resolver,
    args: argparse.Namespace,
) -> Solution:
    """Return the solution with the hashes to write, compared with those in the output file."""
    warnings = (*solution.warnings, *moved_commits(solution, earlier))
    solution = replace(solution, warnings=warnings)
    if args.format == "requirements" and not args.generate_hashes:
        return solution
    if args.format != "requirements":
        solution = replace(solution, pins=tuple(map(_without_namesakes, solution.pins)))
    # A file that is not written is neither worth a download, nor a reason to fail.
    if not request.all_files:
        solution = replace(solution, pins=tuple(replace(x, files=(x.file,)) for x in solution.pins))
    emitted = _emitted(solution, request, args).pins
    written = {file for pin in emitted for file in pin.files}
    earlier = earlier.without({pin.name for pin in solution.pins} - {pin.name for pin in emitted})
    with Progress("computing hashes", quiet=args.quiet, style=args.progress_bar):
        solution = with_hashes(solution, engine.downloads, written.__contains__)
    return with_kept_hashes(solution, earlier, request)


def _without_namesakes(pin: Pin) -> Pin:
    """Return a pin with one file for each name, for the formats that tell where a file is."""
    first_urls: dict[str, str] = {}
    for file in pin.files:
        first_urls.setdefault(file.filename, file.url)
    return replace(pin, files=tuple(x for x in pin.files if x.url == first_urls[x.filename]))


def _download(solution: Solution, engine: Resolver, args: argparse.Namespace) -> None:
    refuse_blocked_pins(solution.pins)
    with Progress("downloading", unit="B", quiet=args.quiet, style=args.progress_bar) as bar:
        engine.download(solution.pins, Path(args.download), bar.show)
    for pin in solution.pins:
        if not pin.has_file:
            _warn(args, f"{pin.name} has no file to download")


def rendered(
    solution: Solution,
    request: ResolveRequest,
    given: CommandInputs,
    earlier: EarlierLock,
    args: argparse.Namespace,
) -> tuple[str, list[str]]:
    """Return the solution in the requested format, and warnings."""
    inputs = given.own_inputs
    folder = _lock_folder(args) if args.format == "pylock" else None
    exact = _exact_versions(solution, request, earlier)
    solution = _emitted(solution, request, args)
    if args.format != "requirements":
        solution = with_shared_urls(solution, given)
    solution = portable(solution, inputs, os.environ, folder)
    warnings = [*solution.warnings, *(_without_hashes(solution) if args.generate_hashes else ())]
    excluded = ", ".join(sorted(set(inputs.excluded)))
    header = format_line(comment=EXCLUDED + excluded) + "\n" if excluded else ""
    if args.format == "json":
        return as_json(solution, all_files=request.all_files), warnings
    if args.format == "pylock":
        python = request.target.variables["python_version"]
        pythons = request.requires_python or f">={python}"
        body = as_pylock(solution, requires_python=pythons, platform=_platform_of(request))
        if "${" in body:
            warnings.append(
                "pylock.toml has variables, which pip expands only in requirements files"
            )
        return header + body, warnings
    sourced = sorted({pin.name for pin in solution.pins if pin.written and not pin.url})
    if sourced and not args.generate_hashes:
        warnings.append(
            f"a requirements file cannot tie {', '.join(sourced)} to one index: "
            "use --generate-hashes or pylock.toml"
        )
    body = as_requirements(
        solution,
        hashes=args.generate_hashes,
        extras=args.no_strip_extras,
        annotate=not args.no_annotate,
        constraints=inputs.constraints,
        given=request.requirements,
        exact=exact,
    )
    return options_text(solution, given, args) + header + body, warnings


def _platform_of(request: ResolveRequest) -> str:
    """Return the marker of the platform that is resolved for; "" for all."""
    names = () if request.universal else ("sys_platform", "platform_machine")
    variables = request.target.variables
    return " and ".join(f"{name} == '{variables[name]}'" for name in names if variables[name])


def _exact_versions(
    solution: Solution, request: ResolveRequest, earlier: EarlierLock
) -> set[tuple[str, str]]:
    """Return the names and versions that an input, a package or a kept pin requires with `===`."""
    given = (*request.requirements, *request.constraints, *request.overrides)
    requirements = [each.requirement for each in given]
    requirements += [each for pin in solution.pins for each in pin.record.requires]
    exact = {(pin.name, pin.version) for pin in earlier.pins if pin.is_exact}
    for each in requirements:
        versions = re.findall(r"===\s*([^\s,]+)", each.specifier)
        exact.update((each.name, version.lower()) for version in versions)
    return exact


def _emitted(solution: Solution, request: ResolveRequest, args: argparse.Namespace) -> Solution:
    """Return the solution without the pins that are not to be written."""
    left_out = set(map(normalize, args.no_emit_package))
    for given in request.requirements:
        url = given.requirement.url
        if args.only_deps:
            left_out |= {given.requirement.name, url} - {""}
        elif given.only_dependencies:
            # The project itself stays if something else requires it.
            left_out |= {
                pin.name
                for pin in solution.pins
                if pin.url == url
                and pin.required_by <= {pin.name}
                and pin.origins <= {given.origin}
            }
    pins = tuple(pin for pin in solution.pins if left_out.isdisjoint((pin.name, pin.url)))
    return replace(solution, pins=pins)


def _without_hashes(solution: Solution) -> Iterator[str]:
    """Yield a warning for each pin without a hash, because pip then refuses the whole file."""
    for pin in solution.pins:
        if not any(file.sha256 for file in pin.files):
            yield f"{pin.name} has no hash: pip refuses a file in which only some packages have one"


def _format_of(output: str | None) -> str:
    suffix = Path(output).suffix if output else ""
    return {".toml": "pylock", ".json": "json"}.get(suffix, "requirements")


def _print_conflict(first: Explanation) -> None:
    """Print the first conflict, before hints and further conflicts are looked for."""
    sys.stderr.write(first.first_conflict())
    sys.stderr.flush()


def _naming_pip_settings(explanation: Explanation, given: CommandInputs) -> Explanation:
    """Add a hint if pip's settings exclude files. The user may not know that they are set."""
    limits = {"no-index", "only-binary", "no-binary", "only-final", "uploaded-prior-to"}
    found = [f"{each.key} = {each.value}" for each in given.pip_settings if each.name in limits]
    if not found:
        return explanation
    hint = f"pip's settings apply ({'; '.join(found)}); `pip config debug` shows where they are"
    return replace(explanation, hints=(*explanation.hints, hint))


def _explain(explanation: Explanation, args: argparse.Namespace) -> None:
    """Print what `_print_conflict` has not."""
    sys.stderr.write(explanation.advice())
    if args.json or args.format == "json":
        sys.stdout.write(json.dumps(explanation.as_dict(), indent=2) + "\n")
