"""Turns the options of a resolve, and the files that they name, into a request for the resolver.

There are two steps. `read_inputs` reads everything once, and chooses the indexes (`indexes.py`).
`make_request` then adds the target environment. It is a step of its own because `dpip pack` makes
several requests from the same inputs, and because the first pages can be fetched in between.

Many things can be said both by an option and in a file, such as `--index-url` in requirements.txt
or `exclude-newer` in pyproject.toml. Lists are joined, and for a single value the option wins.
uv's settings outside of projects come next, and pip's last.
"""

from __future__ import annotations

import os
import re
import sys
from contextlib import closing
from functools import cache, partial
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

import msgspec

from dpip import projects, settings
from dpip.base.errors import UsageError
from dpip.base.http.transport import Transport, get
from dpip.base.http.urls import index_root, is_on_web
from dpip.base.packages.file_arguments import refuse_file
from dpip.base.packages.python_versions import NamedPython
from dpip.base.packages.requires_python import RequiresPython
from dpip.base.pip.config import install_settings
from dpip.base.pip.indexes import is_public_index, public_index
from dpip.features.resolve.indexes import (
    add_indexes_of_tool,
    configured_environment,
    index_config,
    main_index,
    replacement_for_public_index,
    stands_for_default,
    way_to_indexes,
)
from dpip.features.resolve.uv_defaults import with_files_of_variables
from dpip.projects.files import ProjectFiles, folder_for_includes, with_workspace
from dpip.projects.inputs import IgnoredSetting
from dpip.projects.model import Indexes
from dpip.projects.pip_settings import read_pip_settings, with_pip_settings
from dpip.projects.reader import ProjectReader, folder_of, is_project, to_request
from dpip.projects.settings import OuterSettings
from dpip.projects.uv import is_script
from dpip.resolver.inputs import ALL, PROJECT_FILE, parse_dependency, sources_of, split_group
from dpip.resolver.locking import add_pylock
from dpip.resolver.markers.environment import target
from dpip.resolver.search.facts import PackageSource, Requirement
from dpip.simple.names import normalize
from dpip.tools import is_lock

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from dpip.base.http.connection_settings import ConnectionSettings
    from dpip.base.pip.options import PipSetting
    from dpip.client.proxy.own_commands import HomeNode
    from dpip.features.resolve.indexes import DefaultIndex
    from dpip.features.resolve.options import ResolveOptions
    from dpip.projects.inputs import ProjectInputs
    from dpip.resolver import IndexConfig, ResolveRequest, UserRequirement


class CommandInputs(msgspec.Struct, frozen=True):
    """The requirements and indexes of a command line and of the files that it names."""

    options: ResolveOptions
    inputs: ProjectInputs
    """All that counts, including the settings of pip and uv."""
    own_inputs: ProjectInputs
    """Without the settings of this machine. The output repeats its options."""
    index_config: IndexConfig
    node: HomeNode | None
    """The node through which the indexes are read."""
    main_index: str
    """The index that is no extra one; empty if there is none."""
    uses_upstream: bool
    """Whether the main index is the node's upstream, because the command names none."""
    files: ProjectFiles
    """Knows which files were read."""
    pip_settings: tuple[PipSetting, ...]
    overridden: frozenset[str]
    """The names in the files of `--override`, without the overrides of projects."""

    def urls(self) -> list[str]:
        """Return the URLs of the direct references, and of the sources that are no index."""
        inputs = self.inputs
        given = (*inputs.requirements, *inputs.constraints, *inputs.overrides)
        urls = (*(each.requirement.url for each in given), *(each.url for each in inputs.sources))
        return [url for url in urls if url]

    def names(self) -> list[str]:
        """Return the projects whose pages on the default indexes are needed in any case."""
        inputs = self.inputs
        given = [each.requirement for each in inputs.requirements]
        if any(each.url for each in given):
            return []  # A project that is not read yet may have a source for any of them.
        # A marker may be false, an excluded name is never looked up, and a name with a source must
        # not be sent to any other index.
        plain = [
            each.name for each in given if not each.marker and each.name not in inputs.excluded
        ]
        return [name for name in plain if not sources_of(name, inputs.sources)]


def read_inputs(
    options: ResolveOptions, default: DefaultIndex, lock_file: str | None = None
) -> CommandInputs:
    """Read the command line and its files. `default` is used if they name no index.

    `lock_file` is the one that the command updates. It is skipped among the constraints in pip's
    settings, where it would prevent every upgrade.

    `ignored_settings.py` reports the settings that are not obeyed.

    Raises UsageError with the file and line.
    """
    has_outer = not (options.no_config or options.isolated)
    if has_outer:
        options = with_files_of_variables(options)
    # The inputs are read twice, and a pipe can be read only once.
    read_other = cache(partial(_bytes, options, default.connection))
    # `--no-build` is for files that the user does not trust.
    files = ProjectFiles(read_other=read_other, confines_includes=options.no_build)
    overrides = _limits(options.override, files)
    own_inputs, of_tool, locked = _inputs(options, files, overrides, None)
    with_uv = own_inputs
    if has_outer:
        outer = OuterSettings(os.environ, stands_for_default, bool(options.index_url))
        with_uv, of_tool, locked = _inputs(options, files, overrides, outer)
        _reconcile(own_inputs, with_uv, of_tool, default)
    pip_settings = install_settings(settings.load().url, os.environ, configured_environment())
    if lock_file:
        pip_settings = tuple(each for each in pip_settings if not _is_constraint(each, lock_file))
    # `ignored_settings.py` reports the others.
    pip = read_pip_settings((x for x in pip_settings if x.effect != "error"), files, os.environ)
    choices = [("--pre", "")] if options.pre else []
    inputs = with_pip_settings(with_uv, pip, [*choices, *options.choices])
    # An empty file or group is no mistake, and has an empty solution.
    names_files = options.requirements or options.group or options.requirements_from_script
    if not (inputs.requirements or names_files):
        raise UsageError(
            "no requirements given", hint="give a name such as flask, or a file with -r"
        )
    for path, requires_python in inputs.requires_python.items():
        _check_python(options, path, requires_python)
    for line in dict.fromkeys(inputs.warnings):
        options.warn(line)
    config = index_config(options, inputs, with_uv, default, of_tool)
    if with_uv.forbids_builds:
        # A user who has set UV_NO_BUILD expects that no code runs, also none from a URL or a path.
        reason = "uv's setting no-build forbids that"
        config = msgspec.structs.replace(config, may_build=False, why_no_builds=reason)
    if config.indexes and not options.index_url:
        _check_locked_hosts([source for source in locked if source.url], config)
    # The command's one index needs no source, and may well be a mirror of PyPI.
    asked = set(map(index_root, config.indexes))
    inputs.sources = inputs.sources + [
        each
        for each in locked
        if each.index
        and asked
        and asked != {index_root(each.index)}
        and not is_public_index(each.index)
    ]
    if options.no_build:
        config = msgspec.structs.replace(config, project_folders=_named_folders(options, inputs))
    names_index = options.index_url or options.no_index or inputs.index_url or inputs.no_index
    is_default = not names_index
    node, relay_kind = way_to_indexes(options, inputs, config, default if is_default else None)
    uses_upstream = node is not None and is_default and default.is_upstream
    config = msgspec.structs.replace(config, relay_kind=relay_kind)
    if node is None:
        config = msgspec.structs.replace(config, chosen_index=replacement_for_public_index())
    overridden = frozenset(each.requirement.name for each in overrides)
    return CommandInputs(
        options,
        inputs,
        own_inputs,
        config,
        node,
        main_index(options, inputs, default),
        uses_upstream,
        files,
        pip_settings,
        overridden,
    )


def _reconcile(
    own: ProjectInputs, with_uv: ProjectInputs, of_tool: Indexes, default: DefaultIndex
) -> None:
    """Take the indexes that uv's outer settings replace out of the inputs' `own`."""
    has_others = (own.index_url, own.extra_index_urls) != (
        with_uv.index_url,
        with_uv.extra_index_urls,
    )
    if has_others and any(index.url for index in of_tool.asked):
        text = "uv's settings name an index, and a project has indexes of poetry or pdm"
        with_uv.findings.append(IgnoredSetting(text))
    if own.index_url != with_uv.index_url:
        own.index_url = None
        if default.index_url and index_root(default.index_url) == index_root(
            with_uv.index_url or ""
        ):
            # It is the usual index, which is read through the node. Either URL may have the login.
            with_uv.credentials += filter(None, (with_uv.index_url, default.index_url))
            with_uv.index_url = None
    own.extra_index_urls = [url for url in own.extra_index_urls if url in with_uv.extra_index_urls]


def _check_locked_hosts(locked: Iterable[PackageSource], config: IndexConfig) -> None:
    """Raise UsageError for a package that is locked on a host where the command has no index.

    `pip lock` names no index, so only the URLs of its files tell that a name may be private.
    """
    hosts = {_host_of(place) for place in (*config.indexes, *config.find_links)}
    for source in locked:
        host = _host_of(source.url)
        if host not in hosts and host != public_index().files:
            raise UsageError(
                f"{source.origin} has {source.name} from {host} and names no index for it, so"
                " another index would be asked for that name",
                hint="name its index with --index-url",
            )


def _host_of(url: str) -> str:
    return urlsplit(url).netloc.rpartition("@")[2].lower().removesuffix(":443")


def _named_folders(options: ResolveOptions, inputs: ProjectInputs) -> tuple[Path, ...]:
    """Return the repositories of the files and projects on the command line.

    A clone that requires `../company` would send the names of its dependencies to its own index.
    """
    groups = (split_group(text)[0] for text in options.group)
    files = [*options.requirements, *options.requirements_from_script, *groups]
    files += [*options.constraint, *options.override]
    for given in inputs.requirements:
        if given.origin == options.origin and (folder := folder_of(given.requirement.url)):
            files.append(str(folder / PROJECT_FILE))
    folders = (with_workspace(folder_for_includes(file), Path(file).parent) for file in files)
    return tuple(dict.fromkeys(folders))


def _about_turned_off_indexes(inputs: ProjectInputs, options: ResolveOptions) -> Iterator[str]:
    """Yield a warning for each extra index in the files that is ignored as by pip, unlike by uv."""
    if inputs.no_index or options.no_index:
        return
    for url in inputs.turned_off_indexes():
        if url != inputs.index_url and url not in options.extra_index_url:
            yield (
                f"--extra-index-url {inputs.written.get(url, url)} is ignored,"
                " because for pip a later --index-url turns it off; to use both indexes, put"
                " --index-url first"
            )


def _is_constraint(setting: PipSetting, path: str) -> bool:
    if setting.name != "constraint":
        return False
    return os.path.realpath(setting.value) == os.path.realpath(path)


def make_request(given: CommandInputs) -> ResolveRequest:
    """Return the request for the solver. Options take precedence over the settings in files."""
    options = given.options
    python, system, tags = options.python_version, options.python_platform, options.platform
    wanted = target(python, system, tags, implementation=options.implementation, abis=options.abi)
    for lock, markers in given.inputs.locked_for.items():
        if not (options.universal or any(map(wanted.matches, markers))):
            raise UsageError(
                f"{lock} is only for {' or '.join(markers)}, and may lack packages elsewhere",
                hint="lock for this target, or with --universal; -c takes only its versions",
            )
    request = to_request(given.inputs, wanted)
    exclude_newer = options.exclude_newer
    if exclude_newer is None:  # not `or`, because 0 is a time too
        exclude_newer = request.exclude_newer
    # A project's `environments` and `required-environments` are about a lock file for all
    # platforms. They mean nothing to a solution for a single one.
    environments: tuple[str, ...] = ()
    required_environments = tuple(options.required_environment)
    if options.universal:
        environments = tuple(given.inputs.environments)
        required_environments += tuple(given.inputs.required_environments)
    return msgspec.structs.replace(
        request,
        resolution=options.resolution or request.resolution,
        exclude_newer=exclude_newer,
        exclude_newer_packages={
            **request.exclude_newer_packages,
            **dict(options.exclude_newer_package),
        },
        prefer_binary=options.prefer_binary or request.prefer_binary,
        ignore_requires_python=options.ignore_requires_python or request.ignore_requires_python,
        no_dependencies=options.no_deps,
        universal=options.universal,
        requires_python=_pythons(options),
        environments=environments,
        required_environments=required_environments,
    )


def _pythons(options: ResolveOptions) -> str:
    """Return the lower bound of a universal solution if it has a patch version, else nothing.

    Raises UsageError if any other solution is asked for several versions.
    """
    if not options.python_version:
        return ""
    named = NamedPython.parse(options.python_version)
    if named.and_later and not options.universal:
        hint = f"add --universal for Python {named.short} and later, or leave out the +"
        raise UsageError(f"{named} is not one version of Python", hint=hint)
    # `--python-version 3.9.2` leaves out 3.9.0, and so admits releases that need `>=3.9.2`.
    return f">={named.release}" if options.universal and named.patch is not None else ""


def _inputs(
    options: ResolveOptions,
    files: ProjectFiles,
    overrides: list[UserRequirement],
    outer: OuterSettings | None,
) -> tuple[ProjectInputs, Indexes, list[PackageSource]]:
    """Return what the command names, and the indexes of a project of poetry or pdm among it."""
    reader = ProjectReader(files, Path.cwd(), os.environ, outer=outer)
    inputs = reader.inputs
    inputs.require_hashes = options.require_hashes
    inputs.no_sources += [ALL] if options.no_sources else []
    inputs.no_sources += map(normalize, options.no_sources_package)
    inputs.excluded += map(_name_to_exclude, options.exclude)
    inputs.excluded += [each.requirement.name for each in _limits(options.excludes, files)]
    for text in options.requirement:
        refuse_file(text, f"use -r {text}")
        reader.add_requirement(text, origin=options.origin)
    for text in options.editable:
        reader.add_requirement(text, editable=True)
    locked = _add_files(options, reader)
    inputs.overrides += overrides
    inputs.build_constraints += _limits(options.build_constraint, files)
    of_tools = []
    for path in reader.roots:
        for project in projects.read(path, files).for_other_tools():
            project.reader.add_limits(path.parent, os.environ, inputs)
            of_tools.append(add_indexes_of_tool(project, options, inputs))
            if _choice(of_tools[-1]) != _choice(of_tools[0]):
                text = (
                    f"{project.tool.name} has other indexes for {path} than an earlier project or"
                    " tool has; resolve each project by itself, with the indexes of one tool"
                )
                inputs.findings.append(IgnoredSetting(text))
    reader.finish()
    # The output repeats these after its `--index-url`, where pip would obey all of them.
    inputs.extra_index_urls = inputs.extra_indexes_of_pip()
    inputs.warnings += _about_turned_off_indexes(inputs, options)
    return inputs, max(of_tools, key=lambda each: len(each.asked), default=Indexes()), locked


def _choice(indexes: Indexes) -> list[object]:
    """Return what decides where a package comes from, without the names and files of indexes."""
    return [(x.url, x.is_supplemental, x.included, x.excluded) for x in indexes.asked]


def _limits(paths: Iterable[str], files: ProjectFiles) -> list[UserRequirement]:
    """Return the lines of files with overrides, exclusions or build constraints."""
    # A reader of their own keeps them out of the requirements and constraints of the command.
    reader = ProjectReader(files, Path.cwd(), os.environ)
    for path in paths:
        reader.add_requirements_file(path, constraints=True)
    return [*reader.inputs.constraints, *reader.inputs.requirements]


def _add_files(options: ResolveOptions, reader: ProjectReader) -> list[PackageSource]:
    """Add the files of a command, and return the indexes that lock files among them name."""
    locked: list[PackageSource] = []

    def add_list(path: str, *, constraints: bool = False) -> None:
        if re.fullmatch(r"pylock(\.[^.]+)?\.toml", Path(path).name):
            text = reader.files.includes()(path)
            locked.extend(
                add_pylock(path, text, reader.inputs, os.environ, constraints=constraints)
            )
        else:
            reader.add_requirements_file(path, constraints=constraints)

    if (options.extra or options.all_extras) and not any(map(is_project, options.requirements)):
        raise UsageError("--extra and --all-extras need a project", hint="add -r pyproject.toml")
    extras = " ".join(options.extra).replace(",", " ").split()
    # pip reads these first, which decides whose `--index-url` turns off the other's indexes.
    for path in options.constraint:
        add_list(path, constraints=True)
    for path in options.requirements:
        if is_project(path):
            reader.add_project(path, None if options.all_extras else extras)
        elif is_script(path):
            reader.add_script(path)
        else:
            add_list(path)
    for text in options.group:
        reader.add_group(*split_group(text))
    for path in options.requirements_from_script:
        is_program = options.program is not None and Path(path) == Path(options.program)
        reader.add_script(path, needs_metadata=not is_program)
    return locked


def _name_to_exclude(text: str) -> str:
    named = parse_dependency(text)
    # `--exclude "flask<3"` would exclude all of flask, which is not what it seems to say.
    if named != Requirement(named.name):
        raise UsageError(f"--exclude needs the name of a package, not {text!r}")
    return named.name


def _check_python(options: ResolveOptions, path: str, requires_python: str) -> None:
    """Raise UsageError if a project, script or lock does not support the Python to resolve for."""
    asked = target(options.environment_python or options.python_version, None)
    # A lock file lacks the packages that a later Python needs. `pack` checks each of its Pythons.
    has_upper_bound = is_lock(Path(path).name) and not options.is_for_pack
    supported = RequiresPython.parse(requires_python)
    if not (supported.includes if has_upper_bound else supported.admits)(asked.python):
        raise UsageError(
            f"{path} needs Python {requires_python}, not {asked.python}",
            hint="use --python-version",
        )


def _bytes(options: ResolveOptions, connection: ConnectionSettings, location: str) -> bytes:
    """Return what is not a regular file: standard input, a pipe, or a URL."""
    if location == "-":
        return sys.stdin.read().encode()
    if not is_on_web(location):
        return Path(location).read_bytes()
    if options.offline:
        raise UsageError(f"cannot read {location} offline")
    with closing(Transport(settings=connection.trusting(options.trusted_host))) as transport:
        return get(transport, location, {"Accept-Encoding": "gzip"}, 64 * 2**20)
