"""Runs the resolver for `dpip resolve`, `dpip pack` and the Python API.

`inputs.py` reads what is asked. The functions here answer it, through the home's node if it
has something to offer, and leave the output to their caller.
"""

from __future__ import annotations

import os
import tempfile
import time
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import lru_cache, partial
from pathlib import Path
from typing import TYPE_CHECKING, cast

from msgspec.structs import replace

from dpip.base.errors import DpipError
from dpip.base.files.cache_directory import FILE_NAME, default_directory, own_cache
from dpip.base.http.errors import HttpFailure
from dpip.base.http.urls import is_on_web
from dpip.base.packages.python_versions import NamedPython
from dpip.base.system import machines
from dpip.base.system.places import expand_home
from dpip.base.system.search_barrier import builds_folder
from dpip.client.command.login_guard import login_guard
from dpip.client.environments.target_environment import (
    is_free_threaded,
    target_python,
    target_version,
)
from dpip.features.resolve.uv_defaults import wanted_python
from dpip.projects.indexes import known_logins
from dpip.projects.model import NamedIndex
from dpip.resolver import ResolveCache, Resolver
from dpip.settings import load as load_settings

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from dpip.base.git.sources import GitSource
    from dpip.client.proxy.own_commands import OwnRelay
    from dpip.features.resolve.inputs import CommandInputs
    from dpip.features.resolve.options import ResolveOptions
    from dpip.resolver import Explanation, LoginGuard
    from dpip.resolver.locking import EarlierLock


def with_default_python(options: ResolveOptions) -> ResolveOptions:
    """Return options with a Python: their own, that of uv's settings, or the environment's."""
    if not (options.python_version or options.no_config or options.isolated):
        options = replace(options, python_version=wanted_python(options))
    if options.python_version or not (version := target_version(os.environ)):
        return options
    named = NamedPython.parse(version)
    if options.universal:
        # A universal lock file must not depend on the patch version of one machine.
        return replace(options, python_version=named.short, environment_python=version)
    python = target_python(os.environ)
    if python and is_free_threaded(python) and not (options.abi or options.implementation):
        options = replace(options, abi=[f"cp{named.major}{named.minor}t"])
    return replace(options, python_version=version)


def cache_directory(options: ResolveOptions) -> Path:
    """Return the directory of the resolver's cache."""
    if options.cache_dir:
        return Path(own_cache(str(expand_home(options.cache_dir))))
    return Path(default_directory())


def _database_in(directory: Path) -> Path | None:
    """Return the file of the resolver's cache: a local one if another machine has that."""
    # The cache reports a directory that cannot be written.
    with suppress(OSError):
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    if not os.access(directory, os.W_OK) or machines.other_primary(directory) is None:
        return directory / FILE_NAME
    with suppress(OSError):
        return machines.make_local_folder(directory) / FILE_NAME
    return None


@contextmanager
def open_resolver(
    given: CommandInputs,
    progress: Callable[[int, int], object] = lambda _requested, _received: None,
    earlier: EarlierLock | None = None,
    locked: Sequence[tuple[str, list[str]]] = (),
) -> Iterator[Resolver]:
    """Yield a resolver for the indexes of `given`, which asks the node if there is one.

    If an index fails, the error gets the reason that the node knows as its hint. Otherwise
    `options.warn` is told if an outage or a rule has changed the pages. `earlier` is the output
    file whose pins are kept. `locked` are more projects with the SHA-256 hashes of their files,
    which the node offers even if the index has deleted them.
    """
    options, config = given.options, given.index_config
    directory, began = cache_directory(options), time.time()
    relay = None
    with ExitStack() as stack:
        if given.node is not None:
            from dpip.client.proxy.own_commands import OwnRelay  # noqa: PLC0415 - slow

            assert config.connection is not None, "`read_inputs` has set it"
            stack.enter_context(given.node.link.announcing_waits())
            indexes = [*config.indexes, *(source.index for source in given.inputs.sources)]
            relay = OwnRelay(given.node, config.connection, indexes, offline=config.offline)
            relay.named_files.add_link_pages(config.find_links)
            for url in given.urls():
                relay.named_files.add_direct(url)
            links = list(filter(is_on_web, config.find_links))
            relay.set_locked([*_locked_hashes(given, earlier), *locked], links)
            config = replace(config, relay=relay, sources_digest=given.node.sources_digest)
        cache = ResolveCache(
            None if options.no_cache else _database_in(directory), warn=options.warn
        )
        # Downloads and built wheels are a cache too. Offline, the old ones are all that there is.
        if options.no_cache or not (config.offline or os.access(directory, os.W_OK)):
            parent = builds_folder(directory)
            temporary = tempfile.TemporaryDirectory("", "dpip-", parent, ignore_cleanup_errors=True)
            directory = Path(stack.enter_context(temporary))
        pinned = [*_locked_hashes(given, None), *locked]
        files = frozenset((name, digest) for name, hashes in pinned for digest in hashes)
        config = replace(config, login_guard=_login_guard(given, directory), pinned_files=files)
        stored = lru_cache(partial(_stored_repository, given))
        resolver = None
        try:
            resolver = Resolver(config, cache, directory, began, progress, stored_repository=stored)
            yield stack.enter_context(closing(resolver))
        except DpipError as error:
            if relay is not None and (hint := relay.mirror_hint()):
                error.hint = hint
            elif relay is not None and isinstance(error, HttpFailure):
                from dpip.client.run.failure import failure_reason  # noqa: PLC0415 - rarely needed

                error.hint = failure_reason(began) or error.hint
            elif relay is not None and resolver and resolver.unmet_build_requirements:
                from dpip.client.run.failure import no_solution_reason  # noqa: PLC0415 - the same

                unmet = resolver.unmet_build_requirements
                error.hint = no_solution_reason(unmet, began) or error.hint
            raise
        for line in warnings_of_node(resolver):
            options.warn(line)


def _login_guard(given: CommandInputs, directory: Path) -> LoginGuard:
    node, config = given.node, given.index_config
    indexes = map(NamedIndex, (*config.indexes, *config.find_links))
    return login_guard(
        node.settings if node else load_settings(),
        cache_directory=directory,
        node_url=node.url if node else None,
        upstream_url=node.upstream_url if node else "",
        known_logins=known_logins(indexes, os.environ) | given.inputs.known_logins,
    )


def warnings_of_node(resolver: Resolver) -> list[str]:
    """Return how the pages of the node, if one was used, have differed from the indexes'."""
    relay = cast("OwnRelay | None", resolver.config.relay)
    return relay.warnings(offline=resolver.config.offline) if relay else []


def _stored_repository(given: CommandInputs, source: GitSource) -> Path | None:
    """Return the node's copy of a repository, if it has to replace the host."""
    if given.node is None:
        return None
    from dpip.client.git.redirects import Redirects  # noqa: PLC0415 - rarely needed
    from dpip.client.proxy.report import ProxyReport  # noqa: PLC0415 - the same

    node = given.node
    report = ProxyReport()
    offline = given.index_config.offline
    redirects = Redirects(node.settings.home, node.link, os.environ, report, offline=offline)
    repository = redirects.repository_for(source)
    for error in report.repository_errors:
        given.options.warn(f"cannot use a stored copy of {error}")
    for line in report.about_recorded_refs():
        given.options.warn(line)
    return repository


def _locked_hashes(
    given: CommandInputs, earlier: EarlierLock | None
) -> Iterator[tuple[str, list[str]]]:
    """Yield projects with the SHA-256 hashes that the inputs and the output file have for them."""
    for each in (*given.inputs.requirements, *given.inputs.constraints):
        hashes = [one.removeprefix("sha256:") for one in each.hashes if one.startswith("sha256:")]
        yield each.requirement.name, hashes
    for pin in earlier.pins if earlier else ():
        if not pin.url:
            yield pin.name, [sha256 for _, sha256 in pin.files]


def reason_of_node(explanation: Explanation, resolver: Resolver, given: CommandInputs) -> str:
    """Return why the home's node lacks or withholds what a failed resolve needs; may be empty."""
    if given.node is None:
        return ""
    from dpip.client.proxy.own_commands import OwnRelay  # noqa: PLC0415 - slow
    from dpip.client.run.failure import no_solution_reason  # noqa: PLC0415 - rarely needed

    relay = resolver.config.relay
    if isinstance(relay, OwnRelay) and (hint := relay.mirror_hint()):
        return hint
    projects = [*explanation.projects(), *resolver.unmet_build_requirements]
    return no_solution_reason(projects, resolver.now)
