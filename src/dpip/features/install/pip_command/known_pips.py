"""Decides whether dpip knows the user's version of pip well enough to install in its place.

`commands.py` calls `check`. With an unknown pip, dpip does not imitate it, and runs it instead.

The tests compare dpip with the oldest and the newest pip that it supports. But pip has a release
each quarter, which many users get at once. So dpip also accepts the releases of the following year,
if their source passes two checks: the options have the defaults that dpip expects, and the
template for console scripts is one that dpip can fill in. The source is read and not imported,
because importing it takes as long as starting pip.
"""

from __future__ import annotations

import ast
import re
import textwrap
from contextlib import suppress
from pathlib import Path

from dpip.features.install.pip_command.environment import PipFacts, release_of_pip
from dpip.features.install.pip_command.options import FallbackToPip
from dpip.tools import pip_versions

DEFAULTS = {
    "build_isolation": {"True"},
    "compile": {"True"},
    "format_control": {"format_control"},
    "index_url": {"PyPI.simple_url"},
    "release_control": {"release_control"},
    "upgrade_strategy": {"'only-if-needed'"},
    "warn_about_conflicts": {"True"},
}
"""The defaults that dpip expects for pip's options, as source code, by the `dest` of each option.

Every other option must have a default in `_OFF`, or be listed in `_HARMLESS`."""
_OFF = frozenset({"None", "False", "0", "''", "[]", "set()"})
_HARMLESS = frozenset(
    {
        "cache_dir",
        "disable_pip_version_check",
        "keyring_provider",
        "progress_bar",
        "resume_retries",
        "retries",
        "root_user_action",
        "src_dir",
        "timeout",
        "use_pep517",
        "warn_script_location",
    }
)
"""Options whose defaults change no file that dpip writes."""
_TEMPLATE = re.compile(
    r"""script_template = textwrap\.dedent\(\s*(\"\"\".*?\"\"\")|SCRIPT_TEMPLATE = (r'''.*?''')""",
    re.DOTALL,
)
"""Matches the template for console scripts, in pip's own source or in its vendored distlib."""
_PLACEHOLDERS = {"module", "import_name", "func"}
"""The fields of that template that `scripts.py` can fill in."""


class PipTooNew(FallbackToPip):
    """pip has to do the job, but a newer dpip could probably do it."""

    def __init__(self, version: str) -> None:
        super().__init__(f"dpip does not know pip {version}")
        self.version = version


def is_untested(version: str) -> bool:
    """Return whether a version of pip is newer than those that dpip was compared with."""
    return release_of_pip(version) > pip_versions.NEWEST_TESTED


def check(pip: PipFacts) -> None:
    """Raise FallbackToPip, or its subclass PipTooNew, unless dpip can stand in for a pip."""
    if pip.release < pip_versions.OLDEST_SUPPORTED:
        raise FallbackToPip(f"dpip does not know pip {pip.version}")
    if not is_untested(pip.version):
        return
    if pip.release <= pip_versions.NEWEST_ACCEPTED:
        # A pip whose source cannot be read or parsed counts as too new.
        with suppress(OSError, SyntaxError, ValueError):
            if _defaults(pip) == DEFAULTS and script_template(pip):
                return
    raise PipTooNew(pip.version)


def _defaults(pip: PipFacts) -> dict[str, set[str]]:
    """Return the defaults in a pip's definitions of options, in the form of `DEFAULTS`."""
    defaults: dict[str, set[str]] = {}
    for module in ("cli/cmdoptions.py", "commands/install.py"):
        tree = ast.parse(Path(pip.folder, "_internal", module).read_bytes())
        for call in (node for node in ast.walk(tree) if isinstance(node, ast.Call)):
            keywords = {keyword.arg: keyword.value for keyword in call.keywords}
            # A call with these two keywords is taken for the definition of an option.
            if "default" in keywords and "help" in keywords:
                name = ast.literal_eval(keywords["dest"]) if "dest" in keywords else ""
                default = ast.unparse(keywords["default"])
                if default not in _OFF and name not in _HARMLESS:
                    defaults.setdefault(name, set()).add(default)
    return defaults


def script_template(pip: PipFacts) -> str:
    """Return a pip's template for console scripts; empty if it is unfamiliar. Raises OSError."""
    source = Path(pip.folder, "_internal/operations/install/wheel.py").read_text("utf-8")
    if "script_template" not in source and not is_untested(pip.version):
        # Older pips use the template of distlib. A pip that is new to dpip must have its own.
        source = Path(pip.folder, "_vendor/distlib/scripts.py").read_text("utf-8")
    match = _TEMPLATE.search(source)
    if not match:
        return ""
    template = textwrap.dedent(ast.literal_eval(match[1] or match[2]))
    placeholders = set(re.findall(r"%\((\w+)\)", template))
    return template if placeholders == _PLACEHOLDERS else ""
