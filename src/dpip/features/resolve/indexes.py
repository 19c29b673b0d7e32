"""Which indexes a resolve reads, and whether it reads them through the home's node.

The default index is the configured one (`index_url`), else pip's, or what the home's node has in
its place. pip's other settings are among the inputs (`inputs.py`).

A resolve needs no node, and starting one takes time. So the node is used for two reasons only:

- The home has rules, such as blocks or private packages, or `index_url` has to stand in for PyPI.
  Then the result would be wrong without the node, and a node that does not start is an error.
- The home has stored packages. Then the node only saves downloads, or answers offline, and a node
  that does not start is a warning.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import urlsplit

from msgspec.structs import replace

from dpip import settings
from dpip.base.errors import DpipError, UsageError
from dpip.base.http.urls import index_root, is_on_web, local_path
from dpip.base.pip import config, indexes, program
from dpip.base.pip.config import connection_settings
from dpip.base.pip.options import PipSetting
from dpip.base.pip.program import environment_python
from dpip.base.system.places import PIP_FILE, environment_of, expand_home
from dpip.cache.upstream_index import own_index_after_setup, upstream_of
from dpip.client.environments.target_environment import NoEnvironment, is_chosen, target_python
from dpip.client.environments.tracked_files import is_tracked
from dpip.client.node.own_urls import own_urls
from dpip.features.guard.policy.in_force import rules_in_force
from dpip.features.resolve.options import IndexOfUv
from dpip.home import Home
from dpip.ipc.process import read_record
from dpip.projects.indexes import note_index
from dpip.projects.model import Indexes, NamedIndex
from dpip.projects.sources import TreeReader
from dpip.resolver import BuildOptions, IndexConfig, RelayKind
from dpip.resolver.inputs import IndexRule

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from dpip.base.http.connection_settings import ConnectionSettings
    from dpip.client.proxy.own_commands import HomeNode
    from dpip.features.resolve.options import ResolveOptions
    from dpip.projects.inputs import ProjectInputs
    from dpip.projects.project import UserProject
    from dpip.settings import Settings

_SOURCES_OF_FILES = frozenset({"index-url", "extra-index-url", "find-links"})
_SAFE_IF_FOUND = _SOURCES_OF_FILES | {
    "no-index",
    "only-binary",
    "no-binary",
    "prefer-binary",
    "pre",
    "all-releases",
    "only-final",
    "uploaded-prior-to",
    "ignore-requires-python",
}
"""The settings of pip that an inactive `./.venv` may have. A proxy, a certificate or a trusted host
would show the user's passwords to a stranger, and a constraints file can name a URL with ${TOKEN}.
"""


class DefaultIndex(NamedTuple):
    """The index that is used if the command line names none."""

    index_url: str | None
    connection: ConnectionSettings
    node: HomeNode | None = None
    """The home's node, if it has anything to offer."""
    is_upstream: bool = False
    """Whether the index is that node's upstream."""


def default_index(options: ResolveOptions) -> DefaultIndex:
    """Return the index of the options, else the configured one.

    Starts the node if the home has stored packages or rules. Raises PipMissing, HomeNotWritable and
    the errors of starting a node.
    """
    environment = configured_environment()
    connection = _connection(options, environment)
    if options.index_url or options.no_index:
        return DefaultIndex(options.index_url, connection)
    loaded = settings.load()
    node = _optional_node(loaded, options, for_store=True)
    if index_url := own_index_after_setup(loaded, environment):
        return DefaultIndex(index_url, connection, node)
    if environment is not None and not loaded.index_url:
        index_url = indexes.pip_index(loaded.url, os.environ, environment=environment)
        if index_url and index_url != indexes.pip_index(loaded.url, os.environ):
            return DefaultIndex(index_url, connection, node)
    # A node that started by itself ignores pip's variables; any other has another shell's.
    if node is not None and node.upstream_is_default_index():
        return DefaultIndex(node.upstream_url, connection, node, is_upstream=True)
    return DefaultIndex(upstream_of(loaded).index_url, connection, node)


def configured_environment() -> Path | None:
    """Return the environment that `dpip install` would use, if it has settings for pip.

    An inactive `./.venv` may have come with the folder. Its settings are ignored if git tracks
    them. Otherwise they may still be from a tar file, so those that could give away a secret are
    refused. Raises UsageError and GitCheckFailed.
    """
    path = _pip_file_of_target()
    if path is None or not os.access(path, os.R_OK):
        return None
    if _is_environment_only_found():
        if is_tracked(Path(".venv")) or is_tracked(path):
            return None
        if unsafe := _options_in(path) - _SAFE_IF_FOUND:
            raise UsageError(
                f"{path} sets {min(unsafe)}, which dpip obeys only in an active environment",
                hint="if you trust that file, activate the environment",
            )
    return path.parent


def _is_environment_only_found() -> bool:
    """Return whether the environment is `./.venv`, and the user has not chosen it."""
    python = target_python(os.environ)
    return python is not None and not is_chosen(python, os.environ)


def _options_in(path: Path) -> set[str]:
    """Return the options in one of pip's files that a resolve would obey."""
    sections = config.read_settings([path], {}).values
    keys = {key for section in sections.values() for key in section}
    return {key for key in keys if PipSetting(key, "").effect == "obeyed"}


def _why_no_builds(options: ResolveOptions) -> str:
    """Return why no code of a package may run; "" if it may."""
    if options.no_build:
        return "--no-build forbids that"
    environment = configured_environment()
    if environment is None or not _is_environment_only_found():
        return ""
    if _options_in(environment / PIP_FILE).isdisjoint(_SOURCES_OF_FILES):
        return ""
    # Otherwise a file that the user has never seen would choose the code that runs.
    return f"{environment / PIP_FILE} chooses the index; to allow builds, activate that environment"


def _pip_file_of_target() -> Path | None:
    # With --python-version, a resolve needs no working environment.
    with suppress(NoEnvironment, PermissionError):
        if python := target_python(os.environ):
            return environment_of(python) / PIP_FILE
    return None


def _connection(options: ResolveOptions, environment: Path | None) -> ConnectionSettings:
    """Return pip's settings with `--proxy` and certificates. Raises UsageError."""
    connection = connection_settings(os.environ, environment)
    if options.proxy:
        connection = connection._replace(
            http_proxy=options.proxy, https_proxy=options.proxy, no_proxy=""
        )
    if options.cert:
        # The file is trusted in addition to the others.
        path = _existing("--cert", options.cert)
        connection = connection._replace(certificates=(path, *connection.certificates))
    if options.client_cert:
        path = _existing("--client-cert", options.client_cert)
        connection = connection._replace(client_certificate=path)
    return connection


def _existing(option: str, value: str) -> str:
    """Return an absolute path: the node may have to read it, and has another working directory."""
    path = expand_home(value).absolute()
    if not path.exists():
        raise UsageError(f"{option} {value}: no such file or directory")
    return str(path)


def stands_for_default(url: str) -> bool:
    """Return whether an index offers the packages that the command gets without any option."""
    return indexes.is_public_index(url) or own_urls(settings.load()).find(url) is not None


def main_index(options: ResolveOptions, inputs: ProjectInputs, default: DefaultIndex) -> str:
    """Return the index that is no extra one; "" if there is none."""
    return options.index_url or inputs.index_url or default.index_url or ""


def _in_order(
    main: str, options: ResolveOptions, inputs: ProjectInputs, own: ProjectInputs
) -> list[str]:
    """Return the indexes in the order in which they are asked. The first that has a project wins.

    pip's indexes have no order. So PyPI, where anybody can register a company's name, comes last,
    and before it the main index, which is often a mirror of PyPI. A project's own list of indexes
    and uv's `--index` do have an order, which is kept.
    """
    extra = [*options.extra_index_url, *inputs.extra_index_urls]
    in_lines = {url for _, url in own.index_lines}
    ordered = {url for url in own.extra_index_urls if url not in in_lines}
    ordered.update(url for url in options.extra_index_url if isinstance(url, IndexOfUv))
    public = [url for url in extra if url not in ordered and indexes.is_open_to_anybody(url)]
    return [*(url for url in extra if url not in public), *filter(None, [main]), *public]


def add_indexes_of_tool(
    project: UserProject, options: ResolveOptions, inputs: ProjectInputs
) -> Indexes:
    """Add the indexes of a project of poetry or pdm to the inputs, and return them.

    The main index of the command stands for PyPI. If the tool does not ask that, one of its own
    indexes becomes the main one, so that pip, given the output, does not ask PyPI either.
    """
    found = [note_index(each, inputs, os.environ) for each in project.indexes.declared]
    if options.index_url:
        found = [each._replace(url="") if each.is_default else each for each in found]
    indexes = project.indexes._replace(declared=tuple(found))
    inputs.find_links += (each.url for each in found if each.is_flat and not each.is_explicit)
    asked = sorted(indexes.asked, key=lambda each: each.is_default)
    urls = [each.url for each in asked]
    if not (options.index_url or inputs.index_url):
        if not urls:
            inputs.no_index |= not inputs.extra_index_urls
        elif all(each.url or each.excluded == ("*",) for each in asked):
            inputs.index_url = next(filter(None, reversed(urls)), None)
    inputs.extra_index_urls += (url for url in urls if url and url != inputs.index_url)
    return indexes


def _as_for_tool(of_tool: Indexes, urls: Sequence[str], public: str) -> Indexes:
    """Return all `urls` of a command under the rule of a tool. `public` stands for PyPI.

    Extra indexes that the tool does not know come first, and PyPI does not compete with them.
    """
    own = of_tool.with_public(public).asked
    others = [NamedIndex(url) for url in urls if url not in {each.url for each in own}]
    last = [x for x in others if x.url == public or indexes.is_open_to_anybody(x.url)]
    if first := [each for each in others if each not in last]:
        last[:0] = [each for each in own if each.url == public]
        own = [each for each in own if each.url != public]
    declared = (*first, *own, *(each._replace(is_supplemental=True) for each in last))
    return of_tool._replace(declared=declared)


def index_config(
    options: ResolveOptions,
    inputs: ProjectInputs,
    own: ProjectInputs,
    default: DefaultIndex,
    of_tool: Indexes,
) -> IndexConfig:
    """Return the indexes to read, and how to connect to them. Raises UsageError.

    `own` are the `inputs` without pip's settings. `of_tool` is from `add_indexes_of_tool`.
    """
    main = main_index(options, inputs, default)
    no_index = options.no_index or inputs.no_index
    find_links = [*options.find_links, *inputs.find_links]
    indexes = [] if no_index else _in_order(main, options, inputs, own)
    rule = IndexRule(inputs.index_strategy or "first-index")
    # With a single index, the tool has no rule that could apply to the command's others.
    if indexes and (len(of_tool.asked) > 1 or any(each.excluded for each in of_tool.asked)):
        # The inputs' own main index is one of the tool's, if it has named that.
        is_of_tool = any(each.url == main for each in of_tool.asked)
        public = (default.index_url or main) if is_of_tool else main
        chosen = _as_for_tool(of_tool, indexes, public)
        indexes, rule = [each.url for each in chosen.asked], chosen.rule
    if options.index_strategy:
        rule = replace(rule, strategy=options.index_strategy, supplemental=frozenset())
    if not indexes and not find_links:
        hint = "use --index-url"
        if no_index:
            hint = "no-index is set, by an option, a file or pip's settings; add --find-links"
        raise UsageError("no index configured", hint=hint)
    why_no_builds = _why_no_builds(options)
    return IndexConfig(
        indexes=tuple(map(_checked_url, indexes)),
        find_links=tuple(find_links),
        offline=options.offline,
        refresh=options.refresh,
        connection=default.connection.trusting((*options.trusted_host, *inputs.trusted_hosts)),
        read_tree=TreeReader(),
        may_build=not why_no_builds,
        why_no_builds=why_no_builds,
        builds=_builds(options, inputs),
        no_sources=tuple(inputs.no_sources),
        credentials=tuple(inputs.credentials),
        rule=rule,
    )


def _builds(options: ResolveOptions, inputs: ProjectInputs) -> BuildOptions | None:
    """Return the options for builds of source distributions, if there are any."""
    strings = [*inputs.config_settings, *options.config_settings]
    is_isolated = not (options.no_build_isolation or inputs.no_build_isolation)
    if is_isolated and not (inputs.build_constraints or strings):
        return None
    values: dict[str, list[str]] = {}
    for text in strings:
        key, equals, value = text.partition("=")
        if not equals:
            raise UsageError(f"invalid setting {text!r}", hint="write it as KEY=VALUE")
        values.setdefault(key, []).append(value)
    # As in pip, the backend gets a string for a key that is given once, and else a list.
    settings = {key: each if len(each) > 1 else each[0] for key, each in values.items()}
    python = ""
    if not is_isolated:
        # The build then needs the packages of the user's environment, so it runs in that Python.
        python = str(target_python(os.environ) or environment_python())
    return BuildOptions(tuple(inputs.build_constraints), settings, python)


def _checked_url(url: str) -> str:
    hint = "use a URL such as https://index.example/simple/"
    try:
        urlsplit(url)
    except ValueError:
        # It is not shown: a password in it cannot be told from the rest.
        raise UsageError("an index URL has an invalid host", hint=hint) from None
    if not url.startswith(("http://", "https://")):
        # Without a scheme, the usual filter would not find a password.
        raise UsageError(f"{url.rpartition('@')[2]!r} is not an index URL", hint=hint)
    return url


def way_to_indexes(
    options: ResolveOptions,
    inputs: ProjectInputs,
    config: IndexConfig,
    default: DefaultIndex | None,
) -> tuple[HomeNode | None, RelayKind]:
    """Return the node through which the indexes are read, if any, and what it does.

    `default` is None if the command names its index. Raises UsageError, and the errors of starting
    the node.
    """
    direct = None, RelayKind.NONE
    # A project that is not read yet may have sources, too.
    has_urls = any(each.requirement.url for each in inputs.requirements)
    has_pages = any(map(index_root, config.find_links))
    if not (config.indexes or inputs.sources or has_urls or has_pages):
        return direct
    loaded = settings.load()
    urls = [*config.indexes, *(source.index for source in inputs.sources if source.index)]
    index_url, is_offline = _index_url_and_offline(loaded)
    if _names_replaced_index(index_url, (*urls, *config.find_links)):
        # Without the node, a stranger's package on PyPI could take the place of the company's.
        return _start_node(loaded), RelayKind.FILTER
    if default is not None:
        node = default.node
    else:
        # An index that the command names needs the node only for its rules, or offline for its
        # store.
        node = _optional_node(loaded, options, for_store=options.offline or is_offline)
    if node is None:
        return direct
    rules = rules_in_force(loaded)
    # The user wants extra indexes to be reached directly. But the resolver has one connection for
    # all its indexes: either all go through the node, or none does.
    if not (loaded.cache_extra_indexes or is_offline):
        known = node.served_index_urls()
        extra = [url for url in urls if index_root(url) not in known]
        if extra and not rules.changes_pages:
            return direct
        # With routes alone, the node is used all the same: it keeps private names from the index.
        if extra and rules.changes_public_pages:
            raise UsageError(
                f"the rules of this node do not apply to {extra[0]}",
                hint="run `dpip config unset cache_extra_indexes`",
            )
    return node, RelayKind.FILTER if rules.changes_pages else RelayKind.CACHE


def _index_url_and_offline(loaded: Settings) -> tuple[str, bool]:
    if read_record(loaded.home) is None:
        return loaded.index_url or "", loaded.offline
    from dpip.client.node.options import index_url_and_offline  # noqa: PLC0415 - slow, and a resolve may need no node

    return index_url_and_offline(loaded)


def _names_replaced_index(index_url: str, urls: Iterable[str]) -> bool:
    """Return whether some URLs are at PyPI, although the setting `index_url` replaces it."""
    if not index_url:
        return False
    others = (url for url in urls if index_root(url) != index_root(index_url))
    return any(map(indexes.is_at_public_index, others)) and not indexes.is_public_index(index_url)


def replacement_for_public_index() -> str:
    """Return the setting `index_url`, also if only the running node has it; "" if it is not set."""
    return _index_url_and_offline(settings.load())[0]


def _optional_node(
    loaded: Settings, options: ResolveOptions, *, for_store: bool
) -> HomeNode | None:
    """Return the home's node if it has rules; with `for_store`, also if it may have packages."""
    # A node that is running may have been started with settings that are in no file, such as
    # `--index-url`. So it is not passed over in silence either.
    is_running = for_store and read_record(loaded.home) is not None
    is_needed = is_running or rules_in_force(loaded).changes_pages
    may_have_packages = for_store and Home(loaded.home).shared.catalog.is_file()
    if not (is_needed or may_have_packages):
        return None
    try:
        return _start_node(loaded)
    except DpipError as error:
        if is_needed:
            raise
        options.warn(f"stored packages are not used: {error.message}")
        return None


def _start_node(loaded: Settings) -> HomeNode:
    """Return the home's node, which is started if necessary. Raises DpipError."""
    from dpip.client.proxy.own_commands import HomeNode  # noqa: PLC0415 - slow, and a resolve may need none
    from dpip.features.team.status import ensure_current  # noqa: PLC0415 - the same

    return HomeNode(loaded, ensure_current(loaded))


def watched_files() -> list[str]:
    """Return the files that the default index depends on: settings and databases of the home.

    They include the write-ahead log of the catalog.
    """
    home = settings.load().home
    python = None
    with suppress(program.PipMissing):
        python = environment_python()
    pip_files = program.configuration(python, os.environ)
    if of_target := _pip_file_of_target():
        pip_files.append(of_target)
    names = [Home.config, Home.node_record, Home.mirror_config, Home.guard, Home.state]
    names += [Home.catalog, Path(f"{Home.catalog}-wal"), Home.changes]
    # A secondary of a shared home has its own files, and depends on the primary's too.
    roots = dict.fromkeys((home, Home(home).shared.root))
    return [*(str(root / name) for root in roots for name in names), *map(str, pip_files)]


def local_files(find_links: tuple[str, ...]) -> list[str] | None:
    """Return the paths of --find-links and of the files in them; None if one is a URL."""
    paths: list[Path] = []
    for place in find_links:
        # Nothing on this machine shows whether that page has changed, so no result is cached.
        if is_on_web(place):
            return None
        path = local_path(place)
        paths.append(path)
        if path.is_dir():
            paths += sorted(path.iterdir())
    # A relative path is another folder in another working directory.
    return [*map(str, paths), *find_links]
