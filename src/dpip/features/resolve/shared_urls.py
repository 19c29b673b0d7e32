"""Turns the URLs that the node has given a resolve into those that other machines can use.

The node's own address works on this machine only, and only until it gets another port. So it is
written only if the user has named it. A server has `public_url` in its place.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import replace

from dpip.base.errors import UsageError
from dpip.base.http.own_urls import is_of_any_setup, server_base
from dpip.base.http.urls import origin_of
from dpip.base.units import short_list
from dpip.simple.routing import DEFAULT_SOURCE

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from dpip.client.proxy.own_commands import HomeNode
    from dpip.features.resolve.inputs import CommandInputs
    from dpip.resolver import Pin, Solution
    from dpip.resolver.search.facts import CandidateFile


def with_true_indexes(solution: Solution, given: CommandInputs) -> Solution:
    """Return a solution whose files name the index they are from, not the one that was asked."""
    if (node := given.node) is None:
        return solution

    def corrected(pin: Pin, file: CandidateFile) -> CandidateFile:
        return replace(file, index=node.index_of(pin.name, file)) if file.index else file

    return _with_files(solution, corrected)


def with_shared_urls(solution: Solution, given: CommandInputs) -> Solution:
    """Return a solution for a format with URLs. Raises UsageError if only a node has a file."""
    _refuse_other_node(solution, given, "use `--format requirements`, which needs no URLs")
    if (node := given.node) is None:
        return solution
    local = {pin.name for pin in solution.pins if not pin.url and _is_only_on(node, pin)}
    if not local:
        return solution
    base = _base_url(node, given, local, "use `--format requirements`, which needs no URLs")

    def shared(pin: Pin, file: CandidateFile) -> CandidateFile:
        if pin.name not in local:
            return file
        # A lock file names one index for each package, and only the node's has all these files.
        url = base + file.url.removeprefix(node.url) if node.urls.is_node(file.url) else file.url
        return replace(file, url=url, index=f"{base}/simple/")

    return _with_files(solution, shared)


def index_for_all(solution: Solution, given: CommandInputs) -> str:
    """Return the index that has all pins, in place of upstream; "" if upstream will do.

    With upstream as its index, pip would ask there for private names. Raises UsageError.
    """
    remedy = "leave out --emit-index-url, and install the result through dpip"
    _refuse_other_node(solution, given, remedy)
    if (node := given.node) is None or not given.uses_upstream:
        return ""
    if node.urls.team:
        return f"{node.urls.team}/simple/"
    routes = node.routes
    local = {
        pin.name
        for pin in solution.pins
        if not pin.url
        if routes.source_of(pin.name) != DEFAULT_SOURCE
        or (routes.extends(pin.name) and _is_only_on(node, pin))
    }
    return f"{_base_url(node, given, local, remedy)}/simple/" if local else ""


def _refuse_other_node(solution: Solution, given: CommandInputs, remedy: str) -> None:
    """Raise UsageError for a URL that is there only as another home was set up on this machine."""
    options, own = given.options, given.own_inputs
    named = (options.index_url, *options.extra_index_url, own.index_url, *own.extra_index_urls)
    if any(url and is_of_any_setup(url) for url in named):
        return
    urls = (url for pin in solution.pins if not pin.url for url in (pin.file.url, pin.file.index))
    for url in filter(is_of_any_setup, urls):
        if given.node is None or not given.node.urls.is_node(url):
            raise UsageError(
                f"the packages come through the node of another data directory, on port"
                f" {origin_of(url).port}, whose address does not work elsewhere",
                hint=f"unset DPIP_HOME, name an index with --index-url, or {remedy}",
            )


def _is_only_on(node: HomeNode, pin: Pin) -> bool:
    urls = (url for file in (pin.file, *pin.files) for url in (file.url, file.index))
    return any(map(node.urls.is_node, urls))


def _base_url(node: HomeNode, given: CommandInputs, names: Iterable[str], remedy: str) -> str:
    """Return the URL under which the node may be written. Raises UsageError if there is none."""
    named = (*given.index_config.indexes, *(source.index for source in given.inputs.sources))
    if any(map(node.urls.is_node, named)):
        return node.url
    if public_url := server_base(node.settings.public_url):
        return public_url
    raise UsageError(
        f"dpip knows no URL for {short_list(sorted(names))} but that of this machine's node, which"
        " does not work elsewhere",
        hint=f"{remedy}; to write it all the same, add `--index-url {node.index_url}`",
    )


def _with_files(
    solution: Solution, change: Callable[[Pin, CandidateFile], CandidateFile]
) -> Solution:
    pins = (
        replace(pin, file=change(pin, pin.file), files=tuple(change(pin, x) for x in pin.files))
        for pin in solution.pins
    )
    return replace(solution, pins=tuple(pins))
