"""Let the node fetch what `pip install` and `pip download` will need, while pip is still starting.

pip requests one page or file after the other. So the node resolves the same requirements with all
requests in parallel, and downloads the chosen files. This is only a guess: pip never waits for it,
decides everything itself, and reports all errors.

A wrong guess must do no harm. No name is sent to an index that pip would not use, and installed
packages are left out. With unknown options, paths or URLs, nothing is guessed. If pip may find
files elsewhere, only pages and metadata are fetched.
"""

from __future__ import annotations

import contextlib
import os
import subprocess
from functools import partial
from hashlib import sha224
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from packaging.specifiers import SpecifierSet

from dpip.client.pip_arguments import read_arguments
from dpip.client.pip_inputs import read_inputs
from dpip.errors import DpipError
from dpip.http.connection_settings import from_environment
from dpip.http.transport import Request, Transport
from dpip.http.urls import index_root
from dpip.resolution.closure import protocol
from dpip.resolution.fetcher import in_parallel
from dpip.resolution.markers.environment import target
from dpip.resolution.names import normalize
from dpip.resolution.search.facts import Requirement
from dpip.resolution.search.request import (
    FormatControl,
    ReleaseControl,
    ResolveRequest,
    UserRequirement,
)
from dpip.safe_path import with_safe_path
from dpip.system.places import pip_cache

if TYPE_CHECKING:
    import argparse
    from collections.abc import Collection, Mapping, Sequence

    from dpip.client.pip_arguments import PipArguments
    from dpip.client.proxy import NodeAccess
    from dpip.resolution.formats.requirements_txt import Inputs

MAX_TRANSFERS = 8
"""Enough to stay ahead of pip. Each takes up to 3 MB in the node."""
_PROBE = "import sys; print('%d.%d.%d' % sys.version_info[:3], *sys.path, sep='\\n')"


class PipGuess(NamedTuple):
    """What pip will resolve, whether it will download the files from the node, and its cache."""

    request: ResolveRequest
    needs_files: bool
    cache: Path | None


def look_ahead(command: Sequence[str], node: NodeAccess, indexes: Collection[str]) -> None:
    """Fetch what `PYTHON -m pip …` will need from `indexes`, the URLs that the node answers for."""
    arguments = read_arguments(command, os.environ)
    if arguments is None or (inputs := read_inputs(arguments.options, os.environ)) is None:
        return
    found = guess(arguments, inputs, os.environ, indexes)
    if found is None:
        return
    headers = {"Authorization": f"Bearer {node.token}", "Content-Type": "application/json"}
    with contextlib.closing(Transport((), from_environment({}), attempts=1)) as transport:
        body = protocol.encode(protocol.closure_request(found.request))
        asking = Request(node.url + protocol.MISSING_PATH, headers, "POST", body)
        with transport.send(asking) as response:
            if response.status != 200 or not found.needs_files:
                return
            missing = protocol.decode_missing(response.read(protocol.MAX_RESPONSE))

        def download(path: str) -> None:
            # The last byte arrives when the node has the whole file. Without If-Range, the node
            # would take this for a look at the metadata, and fetch only that byte.
            resumed = {"Range": "bytes=-1", "If-Range": f'"{path.split("/")[-2]}"'}
            last_byte = Request(node.url + path, headers | resumed)
            with contextlib.suppress(DpipError), transport.send(last_byte) as response:
                response.read(1)

        paths = [path for path, url in missing if not _is_cached(url, found.cache)]
        in_parallel([partial(download, path) for path in paths], MAX_TRANSFERS)


def guess(
    arguments: PipArguments, inputs: Inputs, environ: Mapping[str, str], indexes: Collection[str]
) -> PipGuess | None:
    """Return what pip will do; None if it cannot be followed."""
    args, in_files = arguments.options, arguments.indexes_in_files
    # The priorities of configuration files are not known here, so all of them have to agree.
    named = [inputs.index_url] if inputs.index_url else args.index_url[len(in_files) :][-1:]
    is_ours = {*map(index_root, named or in_files)} <= {*map(index_root, indexes)}
    if not is_ours or args.no_index or inputs.no_index:
        return None
    request = _request(arguments.python, args, inputs)
    elsewhere = args.find_links or inputs.find_links or inputs.extra_index_urls
    found = PipGuess(request, not (elsewhere or args.dry_run), _cache_directory(args, environ))
    return found if request.requirements else None


def _request(python: Path, args: argparse.Namespace, inputs: Inputs) -> ResolveRequest:
    version, installed = _environment_of(python)
    if args.command == "download" or args.ignore_installed or args.target:
        installed = {}
    for wanted in (each.requirement for each in inputs.requirements):
        found = installed.get(wanted.name)
        if found and (args.upgrade or not SpecifierSet(wanted.specifier).contains(found, True)):
            del installed[wanted.name]
    if asked := args.python_version:
        version = asked if "." in asked else f"{asked[0]}.{asked[1:] or 0}"
    return ResolveRequest(
        tuple(each for each in inputs.requirements if each.requirement.name not in installed),
        target(version, None, args.platform, implementation=args.implementation, abis=args.abi),
        constraints=tuple(inputs.constraints),
        # An override that never applies removes a dependency.
        overrides=tuple(
            UserRequirement(Requirement(name, marker="python_version < '0'")) for name in installed
        ),
        releases=ReleaseControl(frozenset(inputs.all_releases), frozenset(inputs.only_final)),
        formats=FormatControl(frozenset(inputs.no_binary), frozenset(inputs.only_binary)),
        prefer_binary=args.prefer_binary or inputs.prefer_binary,
        ignore_requires_python=args.ignore_requires_python,
        no_dependencies=args.no_deps,
    )


def _environment_of(python: Path) -> tuple[str, dict[str, str]]:
    """Return the version of a Python, and the versions of its packages by name ("" if unknown)."""
    probe = subprocess.run(
        with_safe_path(python, "-c", _PROBE),
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=True,
    )
    version, *folders = probe.stdout.splitlines()
    installed: dict[str, str] = {}
    for folder in folders:
        for path in Path(folder).glob("[A-Za-z0-9]*.*-info"):
            name, _, rest = path.stem.partition("-")
            installed.setdefault(normalize(name), rest.partition("-")[0])
    return version, installed


def _cache_directory(args: argparse.Namespace, environ: Mapping[str, str]) -> Path | None:
    folder = args.cache_dir or pip_cache(environ)
    return None if args.no_cache_dir else Path(folder).expanduser()


def _is_cached(url: str, cache: Path | None) -> bool:
    """Return whether pip has a file in its own cache, and so will not request it."""
    key = sha224(url.encode()).hexdigest()
    return cache is not None and cache.joinpath("http-v2", *key[:5], key).exists()
