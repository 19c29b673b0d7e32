"""The one table of pip's options: for command lines, requirements files and settings.

It has those of pip 23.0 to 26.3, and a test compares it with both. `OptionTable` explains the rows.
The source is `cli/cmdoptions.py` in pip.

Before you add an option, see whether it can take pip past dpip's proxy. If so, it also belongs in
`BYPASSES` (`client/command/pip_bypasses.py`): all others count as safe once they are here.
"""

from __future__ import annotations

from functools import cache

from dpip.base.option_parser import OptionTable

# `no-cache` is only an abbreviation, but so usual that it counts as a name.
_GENERAL = """
    cache-dir= cert= client-cert= debug disable-pip-version-check exists-action= help,-h isolated
    keyring-provider= log,log-file,local-log= no-cache-dir,no-cache no-color no-input no-proxy-env
    no-python-version-warning proxy= python= quiet,-q require-virtualenv,require-venv
    resume-retries= retries= timeout,default-timeout= trusted-host= use-deprecated= use-feature=
    verbose,-v version,-V
"""
_SOURCES = """
    all-releases= extra-index-url= find-links,-f= index-url,pypi-url,-i= no-binary= no-index
    only-binary= only-final= pre prefer-binary
"""
_INDEXES = f"{_SOURCES} refresh-package= uploaded-prior-to="
_LISTS = "constraint,-c= requirement,-r= require-hashes no-require-hashes"
_PROJECTS = "config-settings,-C= editable,-e="
_RESOLVING = f"""
    {_INDEXES} {_LISTS} build-constraint= check-build-dependencies group= ignore-requires-python
    no-build-isolation no-clean no-deps,no-dependencies only-deps,only-dependencies progress-bar=
    requirements-from-script= src,source,source-dir,source-directory= use-pep517
"""
_OLD_BUILDS = "global-option= no-use-pep517"
_TAGS = "abi= implementation= platform= python-version="

COMMANDS = {
    "cache": "format=",
    "check": "",
    "completion": "bash,-b fish,-f powershell,-p zsh,-z",
    "config": "editor= global site user",
    "debug": _TAGS,
    "download": f"""
        {_RESOLVING} {_OLD_BUILDS} {_TAGS} dest,destination-dir,destination-directory,-d=
    """,
    "freeze": "all exclude= exclude-editable local,-l path= requirement,-r= user",
    "hash": "algorithm,-a=",
    "help": "",
    "index": f"{_INDEXES} {_TAGS} ignore-requires-python json",
    "inspect": "local path= user",
    "install": f"""
        {_RESOLVING} {_OLD_BUILDS} {_PROJECTS} {_TAGS} break-system-packages compile dry-run
        force-reinstall ignore-installed,-I install-option= no-compile no-user no-warn-conflicts
        no-warn-script-location prefix= report= root= root-user-action= target,-t= upgrade,-U
        upgrade-strategy= user
    """,
    "list": f"""
        {_INDEXES} editable,-e exclude= exclude-editable format= include-editable local,-l
        not-required outdated,-o path= uptodate,-u user
    """,
    "lock": f"{_RESOLVING} {_PROJECTS} output,-o=",
    "search": "index,-i=",
    "show": "files,-f",
    "uninstall": "break-system-packages requirement,-r= root-user-action= yes,-y",
    "wheel": f"{_RESOLVING} {_OLD_BUILDS} {_PROJECTS} build-option= no-verify wheel-dir,-w=",
}
"""The options that each command has besides the general ones."""
_IN_FILES = f"{_SOURCES} {_LISTS} {_PROJECTS} global-option= hash= trusted-host= use-feature="


@cache
def options_of(command: str) -> OptionTable:
    """Return the options of one of `COMMANDS`; for "", those that may stand before a command."""
    return OptionTable(f"{_GENERAL} {COMMANDS.get(command, '')}", abbreviates=True)


@cache
def options_of_files() -> OptionTable:
    """Return the options of requirements files. uv reads those too, and accepts `-r=FILE`."""
    return OptionTable(_IN_FILES, abbreviates=True, strips_equals=True)


@cache
def options_of_installs() -> OptionTable:
    """Return the options of all commands that get packages, and of their requirements files."""
    rows = (COMMANDS[command] for command in ("lock", "wheel", "download", "install"))
    return OptionTable(" ".join((_GENERAL, _IN_FILES, *rows)), abbreviates=True)
