"""The command line of `dpip resolve` and `dpip pack` as a request for the resolver."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path, PurePath
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import urlsplit

import msgspec

from dpip.errors import UsageError
from dpip.home import Home
from dpip.http.urls import without_credentials
from dpip.resolve.formats import requirements_txt
from dpip.resolve.names import normalize
from dpip.resolve.resolver import IndexConfig
from dpip.resolve.search.request import ALL

if TYPE_CHECKING:
    import argparse
    from collections.abc import Iterator

    from dpip.http.connection_settings import ConnectionSettings
    from dpip.resolve.formats.requirements_txt import Inputs
    from dpip.resolve.markers.environment import Target
    from dpip.resolve.metadata.isolated_build import BuildOptions
    from dpip.resolve.search.request import ResolveRequest, UserRequirement
    from dpip.settings import Settings
    from dpip.simple.routing import Routes


class CommandInputs(msgspec.Struct, frozen=True):
    """The requirements and indexes of a command line and of the files that it names."""

    inputs: Inputs
    overrides: Inputs
    places: IndexConfig
    node: str | None
    """The node to ask first. That of the home is not used if the user names an index."""

    def names(self) -> list[str]:
        """Return the projects whose pages are needed in any case."""
        given = [*self.inputs.requirements, *self.overrides.requirements]
        plain = [g.requirement for g in given if not g.requirement.url and not g.requirement.marker]
        return [requirement.name for requirement in plain]


def read(args: argparse.Namespace, where: DefaultIndex) -> CommandInputs:
    """Read the command line and its files. `where` is used if they name no index.

    Raises UsageError with the file and line.
    """
    inputs = _inputs(args)
    overrides = requirements_txt.Inputs()
    for path in args.override:
        _read_file(path, overrides, args)
    if not (inputs.requirements or args.requirements):
        raise UsageError(
            "no requirements given", hint="give a name such as flask, or a file with -r"
        )
    _exclude(args.exclude, inputs, overrides)
    node = args.node if inputs.index_url or inputs.no_index else where.node
    return CommandInputs(inputs, overrides, _places(args, inputs, where, node), node)


def _exclude(names: list[str], inputs: Inputs, overrides: Inputs) -> None:
    """Remove the user's requirements on some projects, and override those of dependencies.

    The override never applies, so the project is not needed. Nodes that are older than `--exclude`
    understand it too.
    """
    if not names:
        return
    from dpip.resolve.formats.requirement import parse
    from dpip.resolve.search.facts import Requirement
    from dpip.resolve.search.request import UserRequirement

    excluded: dict[str, None] = {}
    for text in names:
        named = parse(text)
        if named != Requirement(named.name):
            raise UsageError(f"--exclude needs the name of a package, not {text!r}")
        excluded[named.name] = None
    for given in (inputs.requirements, inputs.constraints, overrides.requirements):
        given[:] = [each for each in given if each.requirement.name not in excluded]
    overrides.requirements += [
        UserRequirement(Requirement(name, marker="python_version < '0'"), "--exclude")
        for name in excluded
    ]


def request(words: CommandInputs, args: argparse.Namespace) -> ResolveRequest:
    """Return the request for the solver."""
    from dpip.resolve.search.request import FormatControl, ReleaseControl, ResolveRequest

    inputs = words.inputs
    return ResolveRequest(
        requirements=tuple(inputs.requirements),
        target=target_of(args, args.python_version),
        constraints=tuple(inputs.constraints),
        overrides=tuple(words.overrides.requirements),
        resolution=args.resolution,
        releases=ReleaseControl(frozenset(inputs.all_releases), frozenset(inputs.only_final)),
        exclude_newer=args.exclude_newer,
        exclude_newer_packages=dict(args.exclude_newer_package),
        prefer_binary=args.prefer_binary or inputs.prefer_binary,
        ignore_requires_python=args.ignore_requires_python,
        no_dependencies=args.no_deps,
        formats=FormatControl(frozenset(inputs.no_binary), frozenset(inputs.only_binary)),
        require_hashes=inputs.require_hashes,
        universal=args.universal,
        requires_python=_pythons(args),
        required_environments=tuple(args.required_environment),
    )


def target_of(args: argparse.Namespace, python: str | None) -> Target:
    """Return the target environment of the command line, for a Python version."""
    from dpip.resolve.markers.environment import target

    system, tags = args.python_platform, args.platform
    return target(python, system, tags, implementation=args.implementation, abis=args.abi)


def _pythons(args: argparse.Namespace) -> str:
    """Return the lower bound of a universal solution if it has a patch version, else nothing."""
    written = str(args.python_version or "").removesuffix("+")
    return f">={written}" if args.universal and written.count(".") > 1 else ""


def _inputs(args: argparse.Namespace) -> Inputs:
    inputs = requirements_txt.Inputs()
    _choose(args, inputs)
    inputs.require_hashes = args.require_hashes
    for words, editable in _direct_words(args):
        inputs.requirements.append(
            requirements_txt.parse_requirement(
                words, working_directory=str(Path.cwd()), editable=editable
            )
        )
    projects = [path for path in args.requirements if is_project(path)]
    if not projects and (args.extra or args.all_extras):
        raise UsageError(
            "--extra and --all-extras need a project",
            hint="add -r pyproject.toml",
        )
    for path in args.requirements:
        if path in projects:
            inputs.requirements += _project(path, args)
        else:
            _read_file(path, inputs, args)
    for path in args.constraint:
        _read_file(path, inputs, args, constraints=True)
    _add_projects(args, inputs)
    return inputs


def _direct_words(args: argparse.Namespace) -> Iterator[tuple[str, bool]]:
    """Yield the requirements on the command line, and whether they are editable."""
    for words in args.requirement:
        if words.endswith((".txt", ".in", ".toml")) and Path(words).is_file():
            raise UsageError(f"{words} is a file, not a package", hint=f"use -r {words}")
        yield words, False
    for words in args.editable:
        yield words, True


def is_project(path: str) -> bool:
    """Return whether a file given with -r describes a project."""
    return PurePath(path).name in {"pyproject.toml", "setup.py", "setup.cfg"}


def _project(path: str, args: argparse.Namespace) -> tuple[UserRequirement, ...]:
    """Return the dependencies of a project. If only a build can tell them, it will be built."""
    from dpip.resolve.formats import pyproject, sources

    text = _text(path, args)
    sources.refuse_in(Path(path).parent)
    if PurePath(path).name == pyproject.PROJECT_FILE:
        with suppress(pyproject.DynamicProject):
            found = pyproject.project(text, path)
            _check_python(args, path, found.requires_python)
            known = [name for name in found.parts if name and " " not in name]
            extras = known if args.all_extras else [*map(normalize, args.extra)]
            if unknown := set(extras).difference(known):
                hint = f"its extras: {', '.join(known) or 'none'}"
                raise pyproject.BadProject(f"{path} has no extra {min(unknown)!r}", hint=hint)
            return tuple(each for part in ("", *extras) for each in found.parts[part])
    if args.all_extras:
        raise UsageError(f"{path} does not list its extras", hint="name them with --extra")
    folder = f"{Path(path).absolute().parent}[{','.join(args.extra)}]".removesuffix("[]")
    given = requirements_txt.parse_requirement(
        folder, working_directory="", origin=f"{path}, dependencies"
    )
    return (msgspec.structs.replace(given, only_dependencies=True),)


def _choose(args: argparse.Namespace, inputs: Inputs) -> None:
    """Apply the format and release options. Those in files are applied later, as in pip."""
    choose = requirements_txt.apply_names
    for value in args.no_binary:
        choose(value, inputs.no_binary, inputs.only_binary)
    for value in args.only_binary:
        choose(value, inputs.only_binary, inputs.no_binary)
    for value in (*args.all_releases, *([ALL] if args.pre else [])):
        choose(value, inputs.all_releases, inputs.only_final)
    for value in args.only_final:
        choose(value, inputs.only_final, inputs.all_releases)


def _add_projects(args: argparse.Namespace, inputs: Inputs) -> None:
    """Add the requirements of dependency groups and scripts."""
    if not args.group and not args.requirements_from_script:
        return
    from dpip.resolve.formats import pyproject, sources

    for words in args.group:
        path, name = pyproject.split_group(words)
        sources.refuse_in(Path(path).parent)
        inputs.requirements += pyproject.group(_text(path, args), name, path)
    for path in args.requirements_from_script:
        script = pyproject.script(_text(path, args), path)
        sources.refuse({"tool": script.tool}, path)
        _check_python(args, path, script.requires_python)
        inputs.requirements += script.requirements


def _check_python(args: argparse.Namespace, path: str, requires_python: str) -> None:
    from dpip.resolve.markers.environment import target

    asked = target(args.python_version, None)
    if not asked.admits_python(requires_python):
        raise UsageError(
            f"{path} needs Python {requires_python}, not {asked.python}",
            hint="use --python-version",
        )


def _read_file(
    path: str, into: Inputs, args: argparse.Namespace, *, constraints: bool = False
) -> None:
    requirements_txt.read(
        path,
        lambda location: _text(location, args),
        working_directory=str(Path.cwd()),
        environ=os.environ,
        constraints=constraints,
        into=into,
        is_there=os.path.exists,
    )


def _text(location: str, args: argparse.Namespace) -> str:
    if location == "-":
        import sys

        return sys.stdin.read()
    try:
        return requirements_txt.decode(_bytes(location, args))
    except (OSError, UnicodeDecodeError, LookupError) as error:
        reason = error.strerror if isinstance(error, OSError) else str(error)
        raise UsageError(f"cannot read {location}: {reason}") from None


def _bytes(location: str, args: argparse.Namespace) -> bytes:
    if location.startswith("file:"):
        from dpip.resolve.fetch.find_links import local_path

        return local_path(location).read_bytes()
    if not location.startswith(("http://", "https://")):
        return Path(location).read_bytes()
    from dpip.http.transport import Transport, get
    from dpip.node.tools.pip_config import connection_settings

    if args.offline:
        raise UsageError(f"cannot read {location} with --offline")
    transport = Transport(settings=connection_settings().trusting(args.trusted_host))
    try:
        return get(transport, location, {"Accept-Encoding": "gzip"}, 64 * 2**20)
    finally:
        transport.close()


def _places(
    args: argparse.Namespace, inputs: Inputs, where: DefaultIndex, node: str | None
) -> IndexConfig:
    routes = None
    main = args.index_url or inputs.index_url
    without = args.no_index or inputs.no_index
    extra = [*args.extra_index_url, *inputs.extra_index_urls]
    find_links = [*args.find_links, *inputs.find_links]
    if not main and not without:
        main = where.index_url
        extra += where.extra_index_urls
        find_links += where.find_links
        routes = _home_routes() if node and extra else where.routes
    connection, host = where.connection, urlsplit(node or "").hostname or ""
    if host in {"localhost", "::1"} or host.startswith("127."):
        # No proxy reaches a node of this machine.
        connection = connection._replace(no_proxy=f"{connection.no_proxy},{host}")
    indexes = () if without else (*extra, *([main] if main else []))
    if not indexes and not find_links:
        raise UsageError("no index configured", hint="use --index-url")
    return IndexConfig(
        indexes=tuple(map(_checked_url, indexes)),
        find_links=tuple(find_links),
        offline=args.offline,
        # Revalidating with a local node is cheap.
        refresh=args.refresh,
        revalidate=node is not None and not args.offline,
        connection=connection.trusting((*args.trusted_host, *inputs.trusted_hosts)),
        routes=routes,
        last_is_node=node is not None,
        builds=_builds(args),
    )


def _home_routes() -> Routes:
    from dpip import settings
    from dpip.node.routes import routes_at

    return routes_at(settings.load().home)


def _builds(args: argparse.Namespace) -> BuildOptions | None:
    """Return the options for builds of source distributions, if there are any."""
    if not (args.build_constraint or args.config_settings or args.no_build_isolation):
        return None
    from dpip.node.tools.pip_config import environment_python
    from dpip.node.tools.target_environment import target_python
    from dpip.resolve.metadata.isolated_build import BuildOptions

    limits, settings = requirements_txt.Inputs(), dict[str, str | list[str]]()
    for path in args.build_constraint:
        _read_file(path, limits, args, constraints=True)
    for text in args.config_settings:
        key, equals, value = text.partition("=")
        if not equals:
            raise UsageError(f"invalid setting {text!r}", hint="write it as KEY=VALUE")
        before = settings.get(key, [])
        values = [*before, value] if isinstance(before, list) else [before, value]
        settings[key] = values if len(values) > 1 else value
    python = (
        str(target_python(os.environ) or environment_python()) if args.no_build_isolation else ""
    )
    return BuildOptions(tuple(limits.constraints), settings, python)


def _checked_url(url: str) -> str:
    if not url.startswith(("http://", "https://")):
        raise UsageError(
            f"{without_credentials(url)!r} is not an index URL",
            hint="use a URL such as https://index.example/simple/",
        )
    return url


# The default index: that of `--node`, else of the running node, else the configured one
# (`index_url`), else the indexes, --find-links and connection settings of the user's pip.


class DefaultIndex(NamedTuple):
    """The index that is used if the command line names none."""

    index_url: str | None
    node: str | None
    connection: ConnectionSettings
    extra_index_urls: tuple[str, ...] = ()
    find_links: tuple[str, ...] = ()
    routes: Routes | None = None
    """The routing table of the home, if no node applies it."""


def find_default_index(node: str | None) -> DefaultIndex:
    """Return the default index; start the node if the home has rules that only a node applies.

    Raises PipMissing, HomeNotWritable and the errors of starting a node.
    """
    from dpip import settings
    from dpip.node.tools.pip_config import (
        command_index,
        connection_settings,
        extra_index_urls,
        upstream_of,
    )

    if node:
        return DefaultIndex(f"{node.rstrip('/')}/simple/", node, connection_settings())
    loaded = settings.load()
    extra = extra_index_urls(loaded.url, os.environ)
    # A node has the user's index as its upstream, not that of one command.
    own = None if loaded.index_url else command_index(loaded.url, os.environ)
    if own and _needs_node(loaded):
        raise UsageError(
            f"the rules of this home do not apply to {without_credentials(own)}, which pip's"
            " variables or the active environment name",
            hint="make it the node's upstream with `dpip config set index_url URL`",
        )
    if not own and running_node():
        # It may have been started with the variables of another command.
        node = _start_node(loaded)
        # Extra indexes are read directly, which would bypass the rules.
        extra = () if extra and _needs_node(loaded) else extra
        return find_default_index(node)._replace(extra_index_urls=extra)
    if _needs_node(loaded):
        return find_default_index(_start_node(loaded))
    found = upstream_of(loaded)
    return DefaultIndex(
        found.index_url, None, found.connection, extra, found.find_links, _home_routes()
    )


def _start_node(loaded: Settings) -> str:
    from dpip.node import control

    url = control.ensure_running(loaded).url
    return running_node() or url


def _needs_node(loaded: Settings) -> bool:
    """Return whether a home has a cooldown, blocks, followed indexes or a mirror's rules."""
    from dpip.node.routes import is_guarded

    return bool(loaded.index) or is_guarded(loaded) or Home(loaded.home).mirror_config.is_file()


def own_index(words: CommandInputs, args: argparse.Namespace) -> str:
    """Return the index that would be used without a node."""
    from dpip import settings
    from dpip.node.tools.pip_config import upstream_of

    return args.index_url or words.inputs.index_url or upstream_of(settings.load()).index_url


def running_node() -> str | None:
    """Return the URL of the running node, with a token if reading requires one."""
    from dpip import settings
    from dpip.node.process import read_record

    loaded = settings.load()
    record = read_record(loaded.home)
    if record is None:
        return None
    if loaded.private_readers == settings.THIS_MACHINE:
        return record.url
    from dpip.node.access.owner import readable_url

    return readable_url(loaded, record.url)


def watched_files() -> list[str]:
    """Return the files that the default index depends on: settings and databases of the home.

    They include the write-ahead log of the catalog.
    """
    from dpip import settings
    from dpip.node.tools import pip_config

    home = settings.load().home
    pip_files = pip_config.configuration(None, os.environ)
    names = [Home.config, Home.node_record, Home.mirror_config, Home.guard, Home.state]
    names += [Home.catalog, Path(f"{Home.catalog}-wal")]
    return [*(str(home / name) for name in names), *map(str, pip_files)]


def local_files(find_links: tuple[str, ...]) -> list[str] | None:
    """Return the paths of --find-links and of the files in them; None if one is a URL."""
    if not find_links:
        return []
    from dpip.resolve.fetch.find_links import local_path

    paths: list[Path] = []
    for place in find_links:
        if place.startswith(("http://", "https://")):
            return None
        path = local_path(place)
        paths.append(path)
        if path.is_dir():
            paths += sorted(path.iterdir())
    return list(map(str, paths))
