"""Turns the options of a resolve, and the files that they name, into a request for the resolver."""

from __future__ import annotations

import os
import sys
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import urlsplit

import msgspec

from dpip import settings
from dpip.base.errors import DpipError, UsageError
from dpip.base.http import pip_config
from dpip.base.http.pip_config import (
    connection_settings,
    environment_python,
    extra_index_urls,
    find_links,
    upstream_of,
)
from dpip.base.http.transport import Transport, get
from dpip.base.http.urls import index_root, local_path, without_credentials
from dpip.client.ipc.owner import Owner, readable_url
from dpip.client.ipc.process import read_record
from dpip.client.target_environment import target_python
from dpip.home import Home
from dpip.resolver import IndexConfig, ProxyKind
from dpip.resolver.formats import requirements_txt
from dpip.resolver.inputs import (
    ALL,
    ProjectReader,
    is_project,
    is_script,
    parse_dependency,
    sources_of,
    split_group,
    to_request,
)
from dpip.resolver.markers.environment import target
from dpip.resolver.project_files import ProjectFiles
from dpip.resolver.search.facts import Requirement
from dpip.store import routing_table

if TYPE_CHECKING:
    from collections.abc import Iterable

    from dpip.base.http.connection_settings import ConnectionSettings
    from dpip.client.own_proxy import HomeNode
    from dpip.features.resolve.options import ResolveOptions
    from dpip.resolver import BuildOptions, ResolveRequest, UserRequirement
    from dpip.resolver.formats.requirements_txt import Inputs
    from dpip.resolver.markers.environment import Target
    from dpip.settings import Settings


class CommandInputs(msgspec.Struct, frozen=True):
    """The requirements and indexes of a command line and of the files that it names."""

    inputs: Inputs
    places: IndexConfig
    node: HomeNode | None
    """The node through which the indexes are read."""
    uses_upstream: bool
    """Whether the last index is the node's upstream, because the command names none."""

    def names(self) -> list[str]:
        """Return the projects whose pages on the default indexes are needed in any case."""
        inputs = self.inputs
        given = [each.requirement for each in inputs.requirements]
        if any(each.url for each in given):
            return []  # A project that is not read yet may have a source for any of them.
        plain = [
            each.name for each in given if not each.marker and each.name not in inputs.excluded
        ]
        return [name for name in plain if not sources_of(name, inputs.sources)]


def read(options: ResolveOptions, where: DefaultIndex) -> CommandInputs:
    """Read the command line and its files. `where` is used if they name no index.

    Warns of what is ignored. Raises UsageError with the file and line.
    """
    inputs = _inputs(options)
    if not (
        inputs.requirements
        or options.requirements
        or options.group
        or options.requirements_from_script
    ):
        raise UsageError(
            "no requirements given", hint="give a name such as flask, or a file with -r"
        )
    for path, requires_python in inputs.requires_python.items():
        _check_python(options, path, requires_python)
    for line in dict.fromkeys(inputs.warnings):
        options.warn(line)
    places = _places(options, inputs, where)
    is_default = not (options.index_url or options.no_index or inputs.index_url or inputs.no_index)
    node, proxy = _way_to_indexes(options, inputs, places, where if is_default else None)
    uses_upstream = node is not None and is_default and where.is_upstream
    return CommandInputs(inputs, msgspec.structs.replace(places, proxy=proxy), node, uses_upstream)


def request(words: CommandInputs, options: ResolveOptions) -> ResolveRequest:
    """Return the request for the solver. Options take precedence over the settings in files."""
    found = to_request(words.inputs, target_of(options, options.python_version))
    return msgspec.structs.replace(
        found,
        resolution=options.resolution or found.resolution,
        exclude_newer=found.exclude_newer
        if options.exclude_newer is None
        else options.exclude_newer,
        exclude_newer_packages={
            **found.exclude_newer_packages,
            **dict(options.exclude_newer_package),
        },
        prefer_binary=options.prefer_binary or found.prefer_binary,
        ignore_requires_python=options.ignore_requires_python,
        no_dependencies=options.no_deps,
        universal=options.universal,
        requires_python=_pythons(options),
        environments=tuple(words.inputs.environments) if options.universal else (),
        required_environments=(
            *options.required_environment,
            *(words.inputs.required_environments if options.universal else ()),
        ),
    )


def target_of(options: ResolveOptions, python: str | None) -> Target:
    """Return the target environment of the command line, for a Python version."""
    system, tags = options.python_platform, options.platform
    return target(python, system, tags, implementation=options.implementation, abis=options.abi)


def _pythons(options: ResolveOptions) -> str:
    """Return the lower bound of a universal solution if it has a patch version, else nothing."""
    written = str(options.python_version or "").removesuffix("+")
    return f">={written}" if options.universal and written.count(".") > 1 else ""


def _inputs(options: ResolveOptions) -> Inputs:
    files = ProjectFiles(read_other=partial(_bytes, options=options))
    reader = ProjectReader(files, Path.cwd(), os.environ)
    inputs = reader.inputs
    _choose(options, inputs)
    inputs.require_hashes = options.require_hashes
    inputs.no_sources += [ALL] if options.no_sources else []
    inputs.excluded += map(_name_to_exclude, options.exclude)
    for words in options.requirement:
        if words.endswith((".txt", ".in", ".toml")) and Path(words).is_file():
            raise UsageError(f"{words} is a file, not a package", hint=f"use -r {words}")
        reader.add_requirement(words, origin=options.origin)
    for words in options.editable:
        reader.add_requirement(words, editable=True)
    _add_files(options, reader)
    inputs.overrides += _limits(options.override, files)
    inputs.build_constraints += _limits(options.build_constraint, files)
    return reader.finish()


def _limits(paths: Iterable[str], files: ProjectFiles) -> list[UserRequirement]:
    reader = ProjectReader(files, Path.cwd(), os.environ)
    for path in paths:
        reader.add_requirements_file(path, constraints=True)
    return [*reader.inputs.constraints, *reader.inputs.requirements]


def _add_files(options: ResolveOptions, reader: ProjectReader) -> None:
    if (options.extra or options.all_extras) and not any(map(is_project, options.requirements)):
        raise UsageError("--extra and --all-extras need a project", hint="add -r pyproject.toml")
    for path in options.requirements:
        if is_project(path):
            reader.add_project(path, None if options.all_extras else options.extra)
        elif is_script(path):
            reader.add_script(path)
        else:
            reader.add_requirements_file(path)
    for path in options.constraint:
        reader.add_requirements_file(path, constraints=True)
    for words in options.group:
        reader.add_group(*split_group(words))
    for path in options.requirements_from_script:
        reader.add_script(path)


def _name_to_exclude(text: str) -> str:
    named = parse_dependency(text)
    if named != Requirement(named.name):
        raise UsageError(f"--exclude needs the name of a package, not {text!r}")
    return named.name


def _choose(options: ResolveOptions, inputs: Inputs) -> None:
    """Apply the format and release options. Those in files are applied later, as in pip."""
    choose = requirements_txt.apply_names
    for value in options.no_binary:
        choose(value, inputs.no_binary, inputs.only_binary)
    for value in options.only_binary:
        choose(value, inputs.only_binary, inputs.no_binary)
    for value in (*options.all_releases, *([ALL] if options.pre else [])):
        choose(value, inputs.all_releases, inputs.only_final)
    for value in options.only_final:
        choose(value, inputs.only_final, inputs.all_releases)


def _check_python(options: ResolveOptions, path: str, requires_python: str) -> None:
    asked = target(options.python_version, None)
    if not asked.admits_python(requires_python):
        raise UsageError(
            f"{path} needs Python {requires_python}, not {asked.python}",
            hint="use --python-version",
        )


def _bytes(location: str, options: ResolveOptions) -> bytes:
    """Return what is not a regular file: standard input, a pipe, or a URL."""
    if location == "-":
        return sys.stdin.read().encode()
    if not location.startswith(("http://", "https://")):
        return Path(location).read_bytes()
    if options.offline:
        raise UsageError(f"cannot read {location} offline")
    connection = _with_options(connection_settings(), options)
    transport = Transport(settings=connection.trusting(options.trusted_host))
    try:
        return get(transport, location, {"Accept-Encoding": "gzip"}, 64 * 2**20)
    finally:
        transport.close()


def _with_options(connection: ConnectionSettings, options: ResolveOptions) -> ConnectionSettings:
    """Return the settings with `--proxy` and `--cert`. Raises UsageError."""
    if options.proxy:
        connection = connection._replace(
            http_proxy=options.proxy, https_proxy=options.proxy, no_proxy=""
        )
    if options.cert:
        path = Path(options.cert).expanduser().absolute()
        if not path.exists():
            raise UsageError(f"--cert {options.cert}: no such file or directory")
        connection = connection._replace(certificates=(str(path), *connection.certificates))
    return connection


def _places(options: ResolveOptions, inputs: Inputs, where: DefaultIndex) -> IndexConfig:
    main = options.index_url or inputs.index_url
    without = options.no_index or inputs.no_index
    extra = [*options.extra_index_url, *inputs.extra_index_urls]
    find_links = [*options.find_links, *inputs.find_links]
    if not main and not without:
        main = where.index_url
        extra += where.extra_index_urls
        find_links += where.find_links
    indexes = () if without else (*extra, *([main] if main else []))
    if not indexes and not find_links:
        raise UsageError("no index configured", hint="use --index-url")
    return IndexConfig(
        indexes=tuple(map(_checked_url, indexes)),
        find_links=tuple(find_links),
        offline=options.offline,
        refresh=options.refresh,
        connection=where.connection.trusting((*options.trusted_host, *inputs.trusted_hosts)),
        builds=_builds(options, inputs),
        no_sources=tuple(inputs.no_sources),
        logins=tuple(inputs.logins),
    )


def _way_to_indexes(
    options: ResolveOptions, inputs: Inputs, places: IndexConfig, default: DefaultIndex | None
) -> tuple[HomeNode | None, ProxyKind]:
    """Return the node through which the indexes are read, if any, and what it does.

    `default` is None if the command names its index. Raises UsageError, and the errors of starting
    the node.
    """
    direct = None, ProxyKind.PLAIN
    # A project that is not read yet may have sources, too.
    has_urls = any(each.requirement.url for each in inputs.requirements)
    if not (places.indexes or inputs.sources or has_urls):
        return direct
    loaded = settings.load()
    # An index that the command names needs the node only for its rules, or offline for its store.
    node = default.node if default else _optional_node(loaded, options, for_store=options.offline)
    if node is None:
        return direct
    has_rules = _has_rules(loaded)
    if not loaded.cache_extra_indexes:
        urls = [*places.indexes, *(source.index for source in inputs.sources if source.index)]
        known = node.answers_for()
        extra = [url for url in urls if index_root(url) not in known]
        if extra and not has_rules:
            return direct
        # With routes alone, the node is used all the same: it keeps private names from the index.
        if extra and _withholds_files(loaded):
            raise UsageError(
                f"the rules of this home do not apply to {without_credentials(extra[0])}",
                hint="run `dpip config unset cache_extra_indexes`",
            )
    return node, ProxyKind.FILTER if has_rules else ProxyKind.CACHE


def _builds(options: ResolveOptions, inputs: Inputs) -> BuildOptions | None:
    """Return the options for builds of source distributions, if there are any."""
    texts = [*inputs.config_settings, *options.config_settings]
    if not (inputs.build_constraints or texts or options.no_build_isolation):
        return None
    from dpip.resolver import BuildOptions  # noqa: PLC0415 - rarely needed

    settings: dict[str, str | list[str]] = {}
    for text in texts:
        key, equals, value = text.partition("=")
        if not equals:
            raise UsageError(f"invalid setting {text!r}", hint="write it as KEY=VALUE")
        before = settings.get(key, [])
        values = [*before, value] if isinstance(before, list) else [before, value]
        settings[key] = values if len(values) > 1 else value
    python = (
        str(target_python(os.environ) or environment_python()) if options.no_build_isolation else ""
    )
    return BuildOptions(tuple(inputs.build_constraints), settings, python)


def _checked_url(url: str) -> str:
    hint = "use a URL such as https://index.example/simple/"
    try:
        urlsplit(url)
    except ValueError:
        # It is not shown: a password in it cannot be told from the rest.
        raise UsageError("an index URL has an invalid host", hint=hint) from None
    if not url.startswith(("http://", "https://")):
        raise UsageError(f"{without_credentials(url)!r} is not an index URL", hint=hint)
    return url


# The default index: the configured one (`index_url`), else pip's, or what the home's node has in
# its place. pip's extra indexes, --find-links and connections are kept.


class DefaultIndex(NamedTuple):
    """The index that is used if the command line names none."""

    index_url: str | None
    connection: ConnectionSettings
    extra_index_urls: tuple[str, ...] = ()
    find_links: tuple[str, ...] = ()
    node: HomeNode | None = None
    """The home's node, if it has anything to offer."""
    is_upstream: bool = False
    """Whether the index is that node's upstream."""


def default_index(options: ResolveOptions) -> DefaultIndex:
    """Return the index of the options, else the configured one.

    Starts the node if the home has stored packages or rules. Raises PipMissing, HomeNotWritable and
    the errors of starting a node.
    """
    connection = _with_options(connection_settings(), options)
    if options.index_url or options.no_index:
        return DefaultIndex(options.index_url, connection)
    loaded = settings.load()
    extra, links = extra_index_urls(loaded.url, os.environ), find_links(os.environ)
    node = _optional_node(loaded, options, for_store=True)
    # A node that started by itself ignores pip's variables; any other has another shell's.
    if node is not None and node.has_default_index():
        return DefaultIndex(node.upstream_url, connection, extra, links, node, is_upstream=True)
    return DefaultIndex(upstream_of(loaded).index_url, connection, extra, links, node)


def _optional_node(
    loaded: Settings, options: ResolveOptions, *, for_store: bool
) -> HomeNode | None:
    """Return the home's node if it has rules; with `for_store`, also if it may have packages."""
    is_needed = _has_rules(loaded) or (for_store and read_record(loaded.home) is not None)
    if not (is_needed or (for_store and Home(loaded.home).catalog.is_file())):
        return None
    from dpip.client.own_proxy import HomeNode  # noqa: PLC0415 - slow, and a resolve may need none

    try:
        return HomeNode(loaded)
    except DpipError as error:
        if is_needed:
            raise
        options.warn(f"stored packages are not used: {error.message}")
        return None


def _has_rules(loaded: Settings) -> bool:
    """Return whether a home has routes or any other rules. Only its node applies them."""
    return _withholds_files(loaded) or routing_table.has_rules(loaded.home)


def _withholds_files(loaded: Settings) -> bool:
    """Return whether a home has a cooldown, blocks, followed indexes or a mirror's rules."""
    return (
        bool(loaded.followed_indexes)
        or routing_table.is_guarded(loaded)
        or Home(loaded.home).mirror_config.is_file()
    )


def running_node(loaded: Settings) -> str | None:
    """Return the URL of the running node, with a token if reading requires one."""
    record = read_record(loaded.home)
    if record is None:
        return None
    # A node that listens on one address of the network sees that as its client's, too.
    if loaded.private_readers == settings.THIS_MACHINE and "//127.0.0.1:" in record.url:
        return record.url
    return readable_url(loaded, record.url, Owner.token)


def watched_files() -> list[str]:
    """Return the files that the default index depends on: settings and databases of the home.

    They include the write-ahead log of the catalog.
    """
    home = settings.load().home
    pip_files = pip_config.configuration(None, os.environ)
    names = [Home.config, Home.node_record, Home.mirror_config, Home.guard, Home.state]
    names += [Home.catalog, Path(f"{Home.catalog}-wal")]
    return [*(str(home / name) for name in names), *map(str, pip_files)]


def local_files(find_links: tuple[str, ...]) -> list[str] | None:
    """Return the paths of --find-links and of the files in them; None if one is a URL."""
    if not find_links:
        return []
    paths: list[Path] = []
    for place in find_links:
        if place.startswith(("http://", "https://")):
            return None
        path = local_path(place)
        paths.append(path)
        if path.is_dir():
            paths += sorted(path.iterdir())
    # A relative path is another folder in another working directory.
    return [*map(str, paths), *find_links]
