"""What a user asks of the resolver, on the command line or through the Python API."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from dpip.resolver.inputs import IndexStrategy, Resolution


class IndexOfUv(str):
    """An extra index that was given with uv's `--index`, and so keeps its place in the order."""

    __slots__ = ()


class ResolveOptions(msgspec.Struct, frozen=True, kw_only=True):
    """Requirements, indexes and rules, as the user wrote them.

    A field without a description is the option of `dpip resolve` with that name.
    """

    warn: Callable[[str], object]
    """Gets each warning, as one line."""
    origin: str = "the command line"
    """Where `requirement` is from, for messages."""

    requirement: Sequence[str] = ()
    requirements: Sequence[str] = ()
    """Files, as given with `-r`."""
    extra: Sequence[str] = ()
    all_extras: bool = False
    constraint: Sequence[str] = ()
    override: Sequence[str] = ()
    exclude: Sequence[str] = ()
    excludes: Sequence[str] = ()
    """Files with names for `exclude`."""
    group: Sequence[str] = ()
    requirements_from_script: Sequence[str] = ()
    is_for_pack: bool = False
    """Whether the command chooses its Pythons after reading the inputs."""
    program: str | None = None
    """The script that `dpip pack` packs, which need not have inline metadata."""
    editable: Sequence[str] = ()
    no_sources: bool = False
    no_sources_package: Sequence[str] = ()
    no_deps: bool = False
    require_hashes: bool = False
    no_config: bool = False
    isolated: bool = False

    build_constraint: Sequence[str] = ()
    no_build: bool = False
    no_build_isolation: bool = False
    config_settings: Sequence[str] = ()

    index_url: str | None = None
    extra_index_url: Sequence[str] = ()
    index_strategy: IndexStrategy | None = None
    find_links: Sequence[str] = ()
    no_index: bool = False
    trusted_host: Sequence[str] = ()
    proxy: str | None = None
    cert: str | None = None
    client_cert: str | None = None

    python_version: str | None = None
    environment_python: str | None = None
    """The whole version of the user's Python, if `python_version` is its short form."""
    python_platform: str | None = None
    platform: Sequence[str] = ()
    implementation: str | None = None
    abi: Sequence[str] = ()
    ignore_requires_python: bool = False
    universal: bool = False
    required_environment: Sequence[str] = ()

    pre: bool = False
    choices: Sequence[tuple[str, str]] = ()
    """`--only-binary`, `--no-binary`, `--all-releases` and `--only-final`, each with its value.

    They are in one list because a later one undoes an earlier one."""
    prefer_binary: bool = False
    resolution: Resolution | None = None
    exclude_newer: float | None = None
    """Seconds since the epoch, as in `exclude_newer_package`."""
    exclude_newer_package: Sequence[tuple[str, float]] = ()

    cache_dir: str | None = None
    no_cache: bool = False
    refresh: bool = False
    offline: bool = False
