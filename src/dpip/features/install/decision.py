"""Whether dpip handles a command at all, from its options and its environment.

Each function returns if dpip does, and else raises FallbackToPip with the reason. Two more
questions can only be answered later: whether pip's choice of files is certain
(`resolver/search/like_pip.py`), and whether the wheels are ordinary ones (`wheels.py`).
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.base.http.connection_settings import ConnectionSettings
from dpip.base.http.urls import origin_of
from dpip.features.install.option_names import FOR_INDEXES, FOR_TAGS, HANDLED, Option
from dpip.features.install.options import FallbackToPip
from dpip.tools import pip_versions

if TYPE_CHECKING:
    from dpip.features.install.environment import PipFacts, PythonFacts
    from dpip.features.install.options import PipOptions

_FIRST_PIP_WITH = {
    Option.GROUP: pip_versions.FIRST_WITH_GROUP,
    Option.UPLOADED_PRIOR_TO: pip_versions.FIRST_WITH_UPLOADED_PRIOR_TO,
}
OLDEST_PYTHON = (3, 10)
"""Before it, pip asks distutils where to install, which has configuration files of its own."""
_IN_FILES = frozenset({*FOR_INDEXES, Option.REQUIRE_HASHES})
_NOT_AS_SETTINGS = frozenset({*FOR_TAGS, Option.REQUIREMENT, Option.EDITABLE, Option.GROUP})
"""dpip obeys these only as arguments. The probe works out the tags before the settings are read,
and a pip that builds a wheel for dpip would install what the settings require."""
_LOOPBACK = frozenset({"localhost", "127.0.0.1", "::1"})


def check_options(options: PipOptions) -> None:
    """Check that dpip obeys each option, wherever it is given."""
    for option in options.given:
        if not option.name or option.is_turned_off:
            continue
        if option.is_invalid_flag:
            raise FallbackToPip(f"dpip does not handle the setting {option.name} = {option.value}")
        handled, shown = HANDLED[options.command], f"--{option.name}"
        if option.source == "file":
            handled = _IN_FILES
        elif option.source == "setting":
            handled, shown = handled - _NOT_AS_SETTINGS, f"the setting {option.name}"
        if option.name not in handled:
            raise FallbackToPip(f"dpip does not handle {shown}")
        if not option.has_known_value:
            raise FallbackToPip(f"dpip does not handle this value of {shown}")


def check_environment(options: PipOptions, python: PythonFacts, pip: PipFacts) -> None:
    """Check that the pip has the options, and for an install that dpip knows the Python."""
    for name, first in _FIRST_PIP_WITH.items():
        if options.get(name) and pip.release < first:
            raise FallbackToPip(f"pip {pip.version} does not have --{name}")
    if (
        options.get(Option.UPLOADED_PRIOR_TO).startswith("P")
        and pip.release < pip_versions.FIRST_WITH_DURATIONS
    ):
        raise FallbackToPip(f"pip {pip.version} needs a date for --uploaded-prior-to")
    # An older pip refuses this argument, but ignores the setting.
    is_argument = any(
        x.name == Option.REFRESH_PACKAGE and x.source == "argument" for x in options.given
    )
    if is_argument and pip.release < pip_versions.FIRST_TO_CACHE_PAGES:
        raise FallbackToPip(f"pip {pip.version} does not have --refresh-package")
    if options.get(Option.REQUIRE_VIRTUALENV) and not python.is_virtual:
        raise FallbackToPip("a virtual environment is required")
    if options.command == "download":
        return
    if any(map(options.get, FOR_TAGS)) and not options.get(Option.TARGET):
        raise FallbackToPip("an install for another platform needs --target")
    if python.version < OLDEST_PYTHON or python.compiler is None:
        raise FallbackToPip(
            "the Python is not CPython 3.10 or later, or keeps its bytecode elsewhere"
        )


def confirms_pages(options: PipOptions, pip: PipFacts, *, has_rules: bool) -> bool:
    """Return whether the index must confirm each page, even one that it allows caches to keep.

    Since 26.3, pip obeys the `max-age` of a page: https://github.com/pypa/pip/issues/13955
    """
    if pip.release < pip_versions.FIRST_TO_CACHE_PAGES or has_rules:
        return True
    # pip would refresh only the projects that are named. To confirm the others too does no harm.
    return options.has_no_cache or bool(options.values(Option.REFRESH_PACKAGE))


def check_sources(options: PipOptions, pip: PipFacts) -> None:
    """Check that pip would read each index, and would accept the options for other platforms."""
    trusting = ConnectionSettings().trusting(options.values(Option.TRUSTED_HOST))
    remote_links = [url for url in options.values(Option.FIND_LINKS) if url.startswith("http")]
    for url in (*options.indexes(pip.default_index), *remote_links):
        scheme, host, _ = origin_of(url)
        is_exempt = scheme == "http" and (host in _LOOPBACK or trusting.is_trusted(url))
        if scheme != "https" and not is_exempt:
            raise FallbackToPip("an index is neither HTTPS nor a trusted host")
    formats = [
        each for each in options.given if each.name in {Option.ONLY_BINARY, Option.NO_BINARY}
    ]
    if len({each.name for each in formats if each.source == "setting"}) > 1:
        raise FallbackToPip("the order of the settings only-binary and no-binary is not certain")
    only_wheels = {(each.name, each.value) for each in formats} == {(Option.ONLY_BINARY, ":all:")}
    in_files = any(each.source == "file" for each in formats)
    is_without_builds = options.get(Option.NO_DEPS) or (only_wheels and not in_files)
    if any(map(options.get, FOR_TAGS)) and not is_without_builds:
        raise FallbackToPip("another platform needs --only-binary :all: or --no-deps")
