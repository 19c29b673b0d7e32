"""The names of the options of `pip install` and `pip download`, and which of them dpip obeys.

pip gains options, and any of them may change what it installs. So the sets here list what dpip
knows. An option that is in none of them, or is abbreviated, may mean anything, and then pip has to
do the job. Code names an option as `Option.NO_DEPS`, so that a misspelt name is a type error, and
does not silently mean "off". How options are written is in `base/pip/option_table.py`.
"""

from __future__ import annotations

from enum import StrEnum

from dpip.base.pip.option_table import options_of_installs


class Option(StrEnum):
    """An option of pip, by its long name without the dashes. pip's settings have the same names."""

    # Where packages come from
    INDEX_URL = "index-url"
    EXTRA_INDEX_URL = "extra-index-url"
    NO_INDEX = "no-index"
    FIND_LINKS = "find-links"
    TRUSTED_HOST = "trusted-host"
    ONLY_BINARY = "only-binary"
    NO_BINARY = "no-binary"
    PREFER_BINARY = "prefer-binary"
    PRE = "pre"
    UPLOADED_PRIOR_TO = "uploaded-prior-to"

    # Builds, the cache and the network
    NO_BUILD_ISOLATION = "no-build-isolation"
    USE_PEP517 = "use-pep517"
    CACHE_DIR = "cache-dir"
    NO_CACHE_DIR = "no-cache-dir"
    REFRESH_PACKAGE = "refresh-package"
    CERT = "cert"
    CLIENT_CERT = "client-cert"
    PROXY = "proxy"
    KEYRING_PROVIDER = "keyring-provider"
    TIMEOUT = "timeout"
    RETRIES = "retries"

    # What to install
    REQUIREMENT = "requirement"
    CONSTRAINT = "constraint"
    EDITABLE = "editable"
    GROUP = "group"
    NO_DEPS = "no-deps"
    REQUIRE_HASHES = "require-hashes"
    HASH = "hash"
    UPGRADE = "upgrade"
    UPGRADE_STRATEGY = "upgrade-strategy"
    FORCE_REINSTALL = "force-reinstall"
    IGNORE_INSTALLED = "ignore-installed"

    # For another platform
    PLATFORM = "platform"
    PYTHON_VERSION = "python-version"
    IMPLEMENTATION = "implementation"
    ABI = "abi"

    # Where to install, and how
    DEST = "dest"
    USER = "user"
    TARGET = "target"
    PREFIX = "prefix"
    ROOT = "root"
    DRY_RUN = "dry-run"
    COMPILE = "compile"
    REQUIRE_VIRTUALENV = "require-virtualenv"
    BREAK_SYSTEM_PACKAGES = "break-system-packages"
    EXISTS_ACTION = "exists-action"

    # Output
    QUIET = "quiet"
    VERBOSE = "verbose"
    PROGRESS_BAR = "progress-bar"
    NO_INPUT = "no-input"
    NO_COLOR = "no-color"
    DISABLE_PIP_VERSION_CHECK = "disable-pip-version-check"
    NO_PYTHON_VERSION_WARNING = "no-python-version-warning"
    WARN_CONFLICTS = "warn-conflicts"
    WARN_SCRIPT_LOCATION = "warn-script-location"
    ROOT_USER_ACTION = "root-user-action"

    # Only pip itself obeys these
    IGNORE_REQUIRES_PYTHON = "ignore-requires-python"
    NO_CLEAN = "no-clean"
    REPORT = "report"
    LOG = "log"
    SRC = "src"
    CONFIG_SETTINGS = "config-settings"
    BUILD_CONSTRAINT = "build-constraint"
    ALL_RELEASES = "all-releases"
    ONLY_FINAL = "only-final"
    PYTHON = "python"
    ISOLATED = "isolated"


FOR_INDEXES = frozenset(
    {
        Option.INDEX_URL,
        Option.EXTRA_INDEX_URL,
        Option.NO_INDEX,
        Option.FIND_LINKS,
        Option.TRUSTED_HOST,
        Option.ONLY_BINARY,
        Option.NO_BINARY,
        Option.PREFER_BINARY,
        Option.PRE,
    }
)
"""The options that choose where packages come from. A requirements file may have them too."""
FOR_BUILDS = FOR_INDEXES | {
    Option.UPLOADED_PRIOR_TO,
    Option.NO_BUILD_ISOLATION,
    Option.USE_PEP517,
    Option.CACHE_DIR,
    Option.NO_CACHE_DIR,
    Option.CERT,
    Option.CLIENT_CERT,
    Option.PROXY,
    Option.KEYRING_PROVIDER,
    Option.TIMEOUT,
    Option.RETRIES,
}
"""The options that are passed on to pip when it builds a wheel for dpip."""
FOR_TAGS = (Option.PLATFORM, Option.PYTHON_VERSION, Option.IMPLEMENTATION, Option.ABI)
"""The options that choose wheels for another platform."""
_FOR_BOTH_COMMANDS = FOR_BUILDS | {
    *FOR_TAGS,
    Option.REFRESH_PACKAGE,
    Option.REQUIREMENT,
    Option.CONSTRAINT,
    Option.GROUP,
    Option.NO_DEPS,
    Option.REQUIRE_HASHES,
    Option.REQUIRE_VIRTUALENV,
    Option.EXISTS_ACTION,
    Option.QUIET,
    Option.VERBOSE,
    Option.PROGRESS_BAR,
    Option.NO_INPUT,
    Option.NO_COLOR,
    Option.DISABLE_PIP_VERSION_CHECK,
    Option.NO_PYTHON_VERSION_WARNING,
}
_ONLY_FOR_INSTALL = {
    Option.EDITABLE,
    Option.UPGRADE,
    Option.UPGRADE_STRATEGY,
    Option.FORCE_REINSTALL,
    Option.IGNORE_INSTALLED,
    Option.USER,
    Option.TARGET,
    Option.PREFIX,
    Option.COMPILE,
    Option.BREAK_SYSTEM_PACKAGES,
    Option.WARN_CONFLICTS,
    Option.WARN_SCRIPT_LOCATION,
    Option.ROOT_USER_ACTION,
}
HANDLED = {
    "download": _FOR_BOTH_COMMANDS | {Option.DEST},
    "install": _FOR_BOTH_COMMANDS | _ONLY_FOR_INSTALL,
}
"""For each command, the options that dpip obeys, or that make no difference to it."""
ELSEWHERE = frozenset(
    {Option.TARGET, Option.PREFIX, Option.ROOT, Option.DRY_RUN, Option.PYTHON, Option.ISOLATED}
)
"""With these options, pip may not install into the environment that dpip has examined."""
KNOWN = frozenset(Option) - {Option.PYTHON, Option.ISOLATED}
"""The options whose effect on an install dpip knows.

This set is larger than `HANDLED`. With an option that is known but not handled, such as `--report`,
pip does the install, but dpip can still compile the bytecode afterwards (`with_pip.py`)."""
FLAGS = frozenset(name for name in KNOWN if f"--{name}" not in options_of_installs().with_value)
"""The known options that take no value."""
