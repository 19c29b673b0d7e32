"""Decides whether dpip can carry out a pip command itself, from its options and its environment.

`commands.py` and `fast_path.py` call the `check_` functions before anything is downloaded. Each
raises FallbackToPip with the reason if pip has to run the command. That includes commands that pip
would refuse, so that the user gets pip's own error message.

Two more questions can only be answered later: whether pip's choice of files is certain
(`resolver/search/like_pip.py`), and whether the wheels have anything unusual (`wheels.py`).
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.base.http.connection_settings import ConnectionSettings
from dpip.base.http.urls import origin_of
from dpip.features.install.pip_command.option_names import FOR_INDEXES, FOR_TAGS, HANDLED, Option
from dpip.features.install.pip_command.options import FallbackToPip
from dpip.tools import pip_versions

if TYPE_CHECKING:
    from dpip.features.install.pip_command.environment import PipFacts, PythonFacts
    from dpip.features.install.pip_command.options import PipOptions

_FIRST_PIP_WITH = {
    Option.GROUP: pip_versions.FIRST_WITH_GROUP,
    Option.UPLOADED_PRIOR_TO: pip_versions.FIRST_WITH_UPLOADED_PRIOR_TO,
}
OLDEST_PYTHON = (3, 10)
"""On older Pythons, pip asks distutils where to install, which has its own configuration files."""
_HANDLED_IN_FILES = frozenset({*FOR_INDEXES, Option.REQUIRE_HASHES})
"""The options that dpip obeys in a requirements file."""
_NOT_HANDLED_IN_SETTINGS = frozenset({*FOR_TAGS, Option.REQUIREMENT, Option.EDITABLE, Option.GROUP})
"""The options that dpip obeys on the command line, but not from pip.conf or `PIP_*` variables.

The wheel tags are computed (`probe.py`) before those settings are read. And a pip that builds a
wheel for dpip reads the settings too, so it would also install the requirements in them."""
_LOOPBACK = frozenset({"localhost", "127.0.0.1", "::1"})


def check_options(options: PipOptions) -> None:
    """Check that dpip obeys each option, wherever it is given."""
    for option in options.given:
        if option.is_package or option.is_turned_off:
            continue
        if option.is_invalid_flag:
            raise FallbackToPip(f"dpip does not handle the setting {option.name} = {option.value}")
        handled = HANDLED[options.command]
        label = f"--{option.name}"
        if option.source == "file":
            handled = _HANDLED_IN_FILES
        elif option.source == "setting":
            handled = handled - _NOT_HANDLED_IN_SETTINGS
            label = f"the setting {option.name}"
        if option.name not in handled:
            raise FallbackToPip(f"dpip does not handle {label}")
        if not option.has_known_value:
            raise FallbackToPip(f"dpip does not handle this value of {label}")


def check_environment(options: PipOptions, python: PythonFacts, pip: PipFacts) -> None:
    """Check that the user's pip has the given options, and that dpip can install for the Python."""
    for name, first_release in _FIRST_PIP_WITH.items():
        if options.get(name) and pip.release < first_release:
            raise FallbackToPip(f"pip {pip.version} does not have --{name}")
    is_duration = options.get(Option.UPLOADED_PRIOR_TO).startswith("P")  # such as P7D
    if is_duration and pip.release < pip_versions.FIRST_WITH_DURATIONS:
        raise FallbackToPip(f"pip {pip.version} needs a date for --uploaded-prior-to")
    # An older pip refuses --refresh-package on the command line, but ignores it as a setting.
    has_refresh_argument = any(
        option.name == Option.REFRESH_PACKAGE and option.source == "argument"
        for option in options.given
    )
    if has_refresh_argument and pip.release < pip_versions.FIRST_TO_CACHE_PAGES:
        raise FallbackToPip(f"pip {pip.version} does not have --refresh-package")
    if options.get(Option.REQUIRE_VIRTUALENV) and not python.is_virtual:
        raise FallbackToPip("a virtual environment is required")
    if options.command == "download":
        return
    if options.has_platform_options and not options.get(Option.TARGET):
        raise FallbackToPip("an install for another platform needs --target")
    if python.version < OLDEST_PYTHON or python.compiler is None:
        raise FallbackToPip(
            "the Python is not CPython 3.10 or later, or keeps its bytecode elsewhere"
        )


def must_revalidate_pages(options: PipOptions, pip: PipFacts, *, has_rules: bool) -> bool:
    """Return whether each cached index page must be revalidated, even within its `max-age`.

    pip always did so before 26.3: https://github.com/pypa/pip/issues/13955
    `has_rules` says that dpip has rules such as blocked releases, which a cached page may predate.
    """
    if pip.release < pip_versions.FIRST_TO_CACHE_PAGES or has_rules:
        return True
    # With --refresh-package, pip revalidates only the named projects. Doing all does no harm.
    return options.has_no_cache or bool(options.values(Option.REFRESH_PACKAGE))


def check_sources(options: PipOptions, pip: PipFacts) -> None:
    """Check that pip would read each index, and would accept the options for other platforms."""
    connection = ConnectionSettings().trusting(options.values(Option.TRUSTED_HOST))
    links = options.values(Option.FIND_LINKS)
    remote_links = [link for link in links if link.lower().startswith(("http://", "https://"))]
    for url in (*options.indexes(pip.default_index), *remote_links):
        scheme, host, _ = origin_of(url)
        is_trusted_http = scheme == "http" and (host in _LOOPBACK or connection.is_trusted(url))
        if scheme != "https" and not is_trusted_http:
            raise FallbackToPip("an index is neither HTTPS nor a trusted host")

    # --only-binary and --no-binary can cancel each other, so their order matters.
    format_options = [
        option for option in options.given if option.name in {Option.ONLY_BINARY, Option.NO_BINARY}
    ]
    names_in_settings = {option.name for option in format_options if option.source == "setting"}
    if len(names_in_settings) > 1:
        raise FallbackToPip("the order of the settings only-binary and no-binary is not certain")

    # pip accepts --platform and the like only if it need not build dependencies. It checks that
    # before it reads requirements files, so an --only-binary in such a file does not count.
    formats = {(option.name, option.value) for option in format_options}
    only_wheels = formats == {(Option.ONLY_BINARY, ":all:")}
    is_in_files = any(option.source == "file" for option in format_options)
    needs_no_builds = options.get(Option.NO_DEPS) or (only_wheels and not is_in_files)
    if options.has_platform_options and not needs_no_builds:
        raise FallbackToPip("another platform needs --only-binary :all: or --no-deps")
