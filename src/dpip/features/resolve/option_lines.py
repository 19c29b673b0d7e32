"""The options at the top of a requirements file, with which pip installs what was resolved.

Those of the input files are repeated. pip's settings are not, because pip has them anyway, and on
another machine they may differ. Those of the command line are written on request, and a warning
says if a pin depends on one.

So each `args.emit_…` has three values: None for the lines of the input files, True to add those of
the command line, and False for none.
"""

from __future__ import annotations

import os
import sys
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from dpip import settings
from dpip.base.http.urls import index_root, without_credentials
from dpip.base.pip.indexes import is_public_index, pip_index, public_index_url
from dpip.base.pip.program import PipMissing
from dpip.client.node.own_urls import own_urls
from dpip.features.resolve.indexes import configured_environment
from dpip.features.resolve.shared_urls import index_for_all
from dpip.resolver.formats.requirements_txt import CHOICES
from dpip.resolver.locking import option_lines

if TYPE_CHECKING:
    import argparse
    from collections.abc import Callable, Iterator

    from dpip.features.resolve.inputs import CommandInputs
    from dpip.resolver import Solution

_SWITCH_OF = {
    "--index-url": "emit_index_url",
    "--extra-index-url": "emit_index_url",
    "--find-links": "emit_find_links",
    "--trusted-host": "emit_trusted_host",
    **dict.fromkeys(CHOICES, "emit_build_options"),
}


class _WrittenIndexes(NamedTuple):
    """The values of `--index-url` and `--extra-index-url` in the output."""

    main: str | None
    extra: list[str]


def options_text(solution: Solution, given: CommandInputs, args: argparse.Namespace) -> str:
    """Return the lines, and an empty one after them."""
    main, extra = _written_indexes(solution, given, args)
    inputs = replace(given.own_inputs, index_url=main, extra_index_urls=extra)
    inputs = replace(inputs, choices=_choices(given))
    if args.emit_find_links:
        as_written = {place: place for place in args.find_links} | inputs.written
        inputs = replace(inputs, find_links=args.find_links + inputs.find_links, written=as_written)
        # Without this line, pip would also ask an index for the packages of those links.
        inputs = replace(inputs, no_index=args.no_index or inputs.no_index)
    if args.emit_trusted_host:
        inputs = replace(inputs, trusted_hosts=args.trusted_host + inputs.trusted_hosts)
    if args.emit_build_options:
        flags = {"--pre": args.pre, "--prefer-binary": args.prefer_binary}
        choices = [(flag, "") for flag, is_given in flags.items() if is_given]
        inputs = replace(inputs, choices=choices + args.choices + inputs.choices)
    lines = option_lines(solution, inputs)
    lines = [line for line in lines if not is_turned_off(line.split()[0], args)]
    if not lines:
        return ""
    return "\n".join(lines) + "\n\n"


def how_to_keep(option: str) -> str:
    """Return advice on how to get a line with this option into the output."""
    advice = "add it to an input file"
    if switch := _SWITCH_OF.get(option):
        advice += f", or to the command together with --{switch.replace('_', '-')}"
    return advice


def how_to_drop(option: str) -> str:
    """Return advice on how to leave a line of the earlier output out on purpose."""
    switch = _SWITCH_OF[option].replace("_", "-")
    return f"to drop it, delete it from the file, or add --no-{switch}"


def may_name_places(given: CommandInputs, args: argparse.Namespace) -> bool:
    """Return whether the output can get a line with an index or a link, whatever the solution."""
    own = given.own_inputs
    is_in_inputs = own.index_url or own.extra_index_urls or own.find_links
    # A project that is required by its path or URL may have sources too.
    has_sources = given.inputs.sources or any(
        wanted.requirement.url for wanted in given.inputs.requirements
    )
    return bool(is_in_inputs or has_sources or args.emit_index_url or args.emit_find_links)


def is_turned_off(option: str, args: argparse.Namespace) -> bool:
    """Return whether the command asks for no lines with this option."""
    if args.emit_options is False:
        return True
    return option in _SWITCH_OF and getattr(args, _SWITCH_OF[option]) is False


def _written_indexes(
    solution: Solution, given: CommandInputs, args: argparse.Namespace
) -> _WrittenIndexes:
    """Return the indexes of the input files; with --emit-index-url, those that were used."""
    options, own = given.options, given.own_inputs
    if not (args.emit_index_url and given.index_config.indexes):
        named = options.index_url
        is_replaced = named and index_root(named) != index_root(own.index_url or "")
        # As a line, a project's setting for PyPI would override the mirror of whoever installs.
        is_in_lines = ("--index-url", own.index_url) in own.index_lines
        is_implied = not is_in_lines and is_public_index(own.index_url or "")
        return _WrittenIndexes(
            None if is_replaced or is_implied else own.index_url, own.extra_index_urls
        )
    main, extra = given.main_index, list(given.index_config.indexes)
    if main:
        extra.remove(main)
    # Those of pip's settings stay out. But if the command names none, it can only mean these.
    is_configured = any(each.name.endswith("index-url") for each in given.pip_settings)
    if is_configured and (options.index_url or options.extra_index_url):
        main = options.index_url or own.index_url or ""
        extra = [*options.extra_index_url, *own.extra_index_urls]
    main = index_for_all(solution, given) or main

    def without_secrets(url: str) -> str:
        return url if url in given.inputs.written else without_credentials(url)

    return _WrittenIndexes(without_secrets(main) or None, list(map(without_secrets, extra)))


def _choices(given: CommandInputs) -> list[tuple[str, str]]:
    """Return the choices of the input files, without a project's that the command has undone."""
    own = given.own_inputs
    in_force = {"--no-binary": given.inputs.no_binary, "--only-binary": given.inputs.only_binary}
    choices = []
    for option, value in own.choices:
        if (option, value) in own.choices_in_lines or option not in in_force:
            choices.append((option, value))
        elif names := [name for name in value.split(",") if name in in_force[option]]:
            choices.append((option, ",".join(names)))
    return choices


def about_replaced_indexes(
    solution: Solution, given: CommandInputs, args: argparse.Namespace
) -> Iterator[str]:
    """Yield a warning for each index that a pin needs, but that an `--index-url` line turns off."""
    written = _written_indexes(solution, given, args)
    if not (args.emit_index_url and written.main) or is_turned_off("--index-url", args):
        return
    needed = {index_root(pin.file.index) for pin in solution.pins if not (pin.url or pin.written)}
    needed -= set(map(index_root, (written.main, *written.extra)))
    for url in given.inputs.extra_index_urls:
        if index_root(url) in needed:
            yield (
                "the --index-url in the output turns off an index of pip's settings that pins need;"
                f" add `--extra-index-url {without_credentials(url)}`"
            )


def about_unnamed_places(
    solution: Solution,
    given: CommandInputs,
    args: argparse.Namespace,
    link_of: Callable[[str], str],
) -> Iterator[str]:
    """Yield a warning for each index or link of the command line that pip would need, and lack.

    `link_of` returns the value of --find-links that has the file with some URL, or "".
    """
    of_command = {index_root(url) for url in (args.index_url, *args.extra_index_url) if url}
    by_link: dict[str, list[str]] = {}
    by_index: dict[str, list[str]] = {}
    for pin in solution.pins:
        if pin.url or pin.written:
            continue  # The output names its URL, or the index of its source.
        if link := link_of(pin.file.url):
            by_link.setdefault(link, []).append(pin.name)
        elif index_root(pin.file.index) in of_command:
            by_index.setdefault(pin.file.index, []).append(pin.name)
    if not (args.emit_find_links or is_turned_off("--find-links", args)):
        for link, names in by_link.items():
            if link not in given.inputs.find_links:
                yield _warning(link, names, "--emit-find-links")
    if not (args.emit_index_url or is_turned_off("--index-url", args)):
        for index, names in by_index.items():
            if not _needs_no_line(index, given, _written_indexes(solution, given, args)):
                yield _warning(index, names, "--emit-index-url")


def _needs_no_line(index: str, given: CommandInputs, written: _WrittenIndexes) -> bool:
    """Return whether pip asks an index anyway, or it is this home's node, which stays out."""
    own = own_urls(settings.load())
    if own.is_node(index):
        return True
    of_pip = pip_index(own.node, os.environ, environment=configured_environment())
    # If the input files name none, a constraints file in pip's settings may.
    named = written.main if given.own_inputs.index_url else given.inputs.index_url
    main = named or of_pip or ""
    with suppress(PipMissing):
        main = main or public_index_url(Path(sys.executable))
    return index_root(index) in map(index_root, (main, *given.inputs.extra_index_urls))


def _warning(place: str, names: list[str], option: str) -> str:
    first, *others = dict.fromkeys(names)
    packages = first
    if others:
        packages += f" and {len(others)} more"
    return (
        f"the output does not name {without_credentials(place)}, so pip may look for {packages}"
        f" elsewhere; add {option}, or name it in an input file"
    )
