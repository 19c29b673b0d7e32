"""Let the node fetch what `pip install` and `pip download` will need, while pip is still starting.

pip requests one page or file after the other. So the node resolves the same requirements with all
requests in parallel, and downloads the chosen files. This is only a guess: pip never waits for it,
decides everything itself, and reports all errors.

A wrong guess must do no harm. No name is sent to an index that pip would not use, and installed
packages are left out. With unknown options, paths or URLs, nothing is guessed. If pip may find
files elsewhere, only pages and metadata are fetched.
"""

from __future__ import annotations

import argparse
import configparser
import contextlib
import os
import subprocess
import sys
from functools import partial
from hashlib import sha224
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, NoReturn

from packaging.specifiers import SpecifierSet

from dpip.errors import DpipError, UsageError
from dpip.http.connection_settings import from_environment
from dpip.http.pip_config import configuration
from dpip.http.transport import Request, Transport
from dpip.http.urls import index_root
from dpip.resolve.closure import protocol
from dpip.resolve.fetcher import in_parallel
from dpip.resolve.formats import requirements_txt
from dpip.resolve.markers.environment import target
from dpip.resolve.names import normalize
from dpip.resolve.project.files import ProjectFiles
from dpip.resolve.search.facts import Requirement
from dpip.resolve.search.request import (
    ALL,
    FormatControl,
    ReleaseControl,
    ResolveRequest,
    UserRequirement,
)
from dpip.safe_path import with_safe_path

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping, Sequence

    from dpip.client.proxy import NodeAccess

MAX_TRANSFERS = 16
_FLAGS = (
    "--upgrade -U", "--ignore-installed -I --force-reinstall", "--no-deps --no-dependencies",
    "--pre", "--prefer-binary", "--ignore-requires-python", "--no-index", "--dry-run",
    "--no-cache-dir",
    # These do not affect what pip fetches.
    "--quiet -q --verbose -v --user --compile --no-compile --no-input --no-color --no-clean",
    "--disable-pip-version-check --no-warn-script-location --no-warn-conflicts --require-hashes",
    "--break-system-packages --no-build-isolation --use-pep517 --require-virtualenv",
)  # fmt: skip
_VALUES = (
    "--target -t", "--python-version", "--implementation", "--cache-dir",
    # Nor do these, or they only make it fetch more.
    "--dest -d --prefix --root --report --log --progress-bar --root-user-action --timeout",
    "--retries --trusted-host --exists-action --config-settings -C --upgrade-strategy",
)  # fmt: skip
_LISTS = (
    "--requirement -r", "--constraint -c", "--index-url -i --pypi-url", "--no-binary",
    "--only-binary", "--find-links -f --extra-index-url", "--platform", "--abi",
)  # fmt: skip
_NOT_FOLLOWED = ("--python", "--editable", "--uploaded-prior-to", "--isolated")
"""Settings that prevent a guess. On the command line, every unknown option does."""
_PROBE = "import sys; print('%d.%d.%d' % sys.version_info[:3], *sys.path, sep='\\n')"


class PipGuess(NamedTuple):
    """What pip will resolve, whether it will download the files from the node, and its cache."""

    request: ResolveRequest
    needs_files: bool
    cache: Path | None


def look_ahead(command: Sequence[str], node: NodeAccess, indexes: Collection[str]) -> None:
    """Fetch what `PYTHON -m pip …` will need from `indexes`, the URLs that the node answers for."""
    found = guess(Path(command[0]), command[3:], os.environ, indexes)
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
            # The last byte arrives when the node has the whole file.
            last_byte = Request(node.url + path, {**headers, "Range": "bytes=-1"})
            with contextlib.suppress(DpipError), transport.send(last_byte) as response:
                response.read(1)

        paths = [path for path, url in missing if not _is_cached(url, found.cache)]
        in_parallel([partial(download, path) for path in paths], MAX_TRANSFERS)


def guess(
    python: Path, words: Sequence[str], environ: Mapping[str, str], indexes: Collection[str]
) -> PipGuess | None:
    """Return what pip will do with these arguments; None if it cannot be followed."""
    if words[0] == "--python" and Path(words[1]).is_file():
        python, words = Path(words[1]).absolute(), words[2:]
    try:
        name = _PipOptions().parse_intermixed_args(words).command
        sources = [[*_from_files(python, name, environ)], [*_from_variables(environ)]]
        args = _PipOptions().parse_intermixed_args([*sources[0], *sources[1], *words])
        inputs = _read_inputs(args, environ)
    except (DpipError, OSError, ValueError, configparser.Error):
        return None
    # The priorities of configuration files are not known here, so all of them have to agree.
    in_files = _PipOptions().parse_args([name, *sources[0]]).index_url
    named = [inputs.index_url] if inputs.index_url else args.index_url[len(in_files) :][-1:]
    is_ours = {*map(index_root, named or in_files)} <= {*map(index_root, indexes)}
    given = (*inputs.requirements, *inputs.constraints)
    if not is_ours or args.no_index or inputs.no_index or any(e.requirement.url for e in given):
        return None
    request = _request(python, args, inputs)
    elsewhere = args.find_links or inputs.find_links or inputs.extra_index_urls
    found = PipGuess(request, not (elsewhere or args.dry_run), _cache_directory(args, environ))
    return found if request.requirements else None


class _PipOptions(argparse.ArgumentParser):
    def __init__(self) -> None:
        super().__init__(add_help=False, allow_abbrev=False)
        self.add_argument("command", choices=["install", "download"])
        self.add_argument("names", nargs="*")
        for names in _FLAGS:
            self.add_argument(*names.split(), action="store_true")
        for names in _VALUES:
            self.add_argument(*names.split())
        for names in _LISTS:
            self.add_argument(*names.split(), action="append", default=[])

    def error(self, message: str) -> NoReturn:
        raise UsageError(message)


def _from_files(python: Path, command: str, environ: Mapping[str, str]) -> Iterator[str]:
    """Yield pip's configuration as options. `pip config` would take as long as pip's own start."""
    if environ.get("PIP_CONFIG_FILE") == os.devnull:
        return
    for path in filter(Path.is_file, configuration(python, environ)):
        file = configparser.RawConfigParser()
        file.read(path)
        for section in filter(file.has_section, ("global", command)):
            for key, value in file.items(section):
                yield from _as_options(key, value)


def _from_variables(environ: Mapping[str, str]) -> Iterator[str]:
    for name, value in environ.items():
        if name.startswith("PIP_"):
            yield from _as_options(name.removeprefix("PIP_"), value)


def _as_options(key: str, value: str) -> list[str]:
    option = "--" + key.lower().replace("_", "-").removeprefix("--")
    if option in " ".join(_FLAGS).split():
        return [option] if value.lower() in {"1", "y", "yes", "t", "true", "on"} else []
    if option in " ".join(_LISTS).split():
        return [f"{option}={word}" for word in value.split()]
    is_relevant = option in (*" ".join(_VALUES).split(), *_NOT_FOLLOWED)
    return [f"{option}={value}"] if is_relevant and value else []


def _read_inputs(args: argparse.Namespace, environ: Mapping[str, str]) -> requirements_txt.Inputs:
    inputs, here = requirements_txt.Inputs(all_releases=[ALL] if args.pre else []), str(Path.cwd())
    for value in args.no_binary:
        requirements_txt.apply_names(value, inputs.no_binary, inputs.only_binary)
    for value in args.only_binary:
        requirements_txt.apply_names(value, inputs.only_binary, inputs.no_binary)
    for text in args.names:
        inputs.requirements.append(requirements_txt.parse_requirement(text, working_directory=here))
    read = partial(requirements_txt.read, working_directory=here, environ=environ, into=inputs)
    for path in args.requirement:
        read(path, _text)
    for path in args.constraint:
        read(path, _text, constraints=True)
    return inputs


def _text(path: str) -> str:
    # Whatever is read from a pipe or from standard input would be missing for pip.
    if path.startswith(("/dev/", "/proc/")):
        raise UsageError(f"{path} is not a regular file")
    return ProjectFiles().text(path)


def _request(
    python: Path, args: argparse.Namespace, inputs: requirements_txt.Inputs
) -> ResolveRequest:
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
    default = "~/Library/Caches" if sys.platform == "darwin" else "~/.cache"
    folder = args.cache_dir or f"{environ.get('XDG_CACHE_HOME') or default}/pip"
    return None if args.no_cache_dir else Path(folder).expanduser()


def _is_cached(url: str, cache: Path | None) -> bool:
    """Return whether pip has a file in its own cache, and so will not request it."""
    key = sha224(url.encode()).hexdigest()
    return cache is not None and cache.joinpath("http-v2", *key[:5], key).exists()
