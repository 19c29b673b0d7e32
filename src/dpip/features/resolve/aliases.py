"""The options of pip-compile and `uv pip compile` that dpip spells otherwise, or does not need.

People bring their scripts, so these are accepted. The help has one spelling for each thing, and
docs/reference/pip-compile.md lists the others (docs/design.md#commands-and-settings). `-n` and `-p`
are not among them, because the two tools mean different things by them.
"""

from __future__ import annotations

import argparse
import re
from functools import partial
from typing import Any, NoReturn

from dpip.cli import arguments
from dpip.features.resolve.options import IndexOfUv
from dpip.resolver.inputs import ALL

_WITHOUT_EFFECT = (
    "--reuse-hashes", "--no-color", "--no-python-downloads", "--native-tls", "--system-certs",
    "--no-emit-index-annotation",
)  # fmt: skip
_VALUES_WITHOUT_EFFECT = {
    "--resolver": ["backtracking"],
    "--annotation-style": ["split"],
    "--fork-strategy": ["requires-python"],
    "--color": ["auto", "never"],
    "--max-rounds": None,
    "--link-mode": None,
    "--tls-ca-store": None,
    "--custom-compile-command": None,
}
"""With the values that dpip can honour; None for any."""
_LISTS = {
    "--constraints": "constraint",
    "--overrides": "override",
    "--excludes": "excludes",
    "-b": "build_constraint",
    "--build-constraints": "build_constraint",
    "--allow-insecure-host": "trusted_host",
    "--no-sources-package": "no_sources_package",
    "--unsafe-package": "unsafe_package",
}
_FLAGS = {
    "--annotate": ("no_annotate", False),
    "--strip-extras": ("no_strip_extras", False),
    "--strip-markers": ("no_strip_markers", False),
    "--build-isolation": ("no_build_isolation", False),
    "--no-upgrade": ("upgrade", False),
    "--no-generate-hashes": ("generate_hashes", False),
    "--rebuild": ("refresh", True),
    "--no-progress": ("progress_bar", "off"),
    "--allow-unsafe": ("allow_unsafe", True),
    "--no-allow-unsafe": ("allow_unsafe", False),
    "--no-header": ("no_header", True),
    "--no-emit-index-url": ("emit_index_url", False),
    "--no-emit-find-links": ("emit_find_links", False),
    "--emit-trusted-host": ("emit_trusted_host", True),
    "--no-emit-trusted-host": ("emit_trusted_host", False),
    "--emit-build-options": ("emit_build_options", True),
    "--no-emit-build-options": ("emit_build_options", False),
    "--emit-options": ("emit_options", True),
    "--no-emit-options": ("emit_options", False),
}
"""With the attribute that each sets, and its value."""
_MISSING = {
    "--dry-run": "`--check` lists the changes, and writes nothing",
    "--header": "dpip writes no header, but keeps the one that the output file has",
    "--pip-args": "give pip's options directly, or as variables such as PIP_ONLY_BINARY",
    "--config": "give its settings as options",
    "--no-reuse-hashes": "`--upgrade-package NAME==VERSION` renews the hashes of a package",
    "--all-build-deps": "list the build requirements in an input file",
    "--build-deps-for": "list the build requirements in an input file",
    "--only-build-deps": "list the build requirements in an input file",
}
"""With what to do instead. The option with the most similar name would be a misleading hint."""
_UNSAFE = ("pip", "setuptools", "distribute")
"""What pip-compile leaves out, unless it is told otherwise."""


class OneTarget(argparse.Action):
    """Stores a Python or a platform, and refuses another one: the first would be lost."""

    def __call__(self, _parser: Any, namespace: Any, values: Any, _option: Any = None) -> None:
        """Store the value."""
        if getattr(namespace, self.dest) not in (None, values):
            hint = "run the command once for each, or use --universal"
            raise argparse.ArgumentError(self, f"a result is for one target\nhint: {hint}")
        setattr(namespace, self.dest, values)


def add_aliases(parser: argparse.ArgumentParser) -> None:
    """Declare the aliases. Call this last: the first option for an attribute gives its default."""
    add = partial(parser.add_argument, help=argparse.SUPPRESS)
    add(*_WITHOUT_EFFECT, action="store_true", dest="without_effect")
    for option, choices in _VALUES_WITHOUT_EFFECT.items():
        add(option, choices=choices, dest="without_effect")
    for option, name in _LISTS.items():
        add(option, action="append", dest=name, default=[])
    for option, (name, value) in _FLAGS.items():
        add(option, action="store_const", dest=name, const=value)
    for option, advice in _MISSING.items():
        add(option, nargs="?", const="", type=partial(_refuse, advice), dest="without_effect")
    add("--client-cert")
    add("--default-index", dest="index_url", type=_without_name)
    add("--index", action="append", dest="extra_index_url", type=_index_of_uv)
    add("--python", dest="python_version", type=_python_version, action=OneTarget)
    add("--prerelease", "--prerelease-package", action="extend", dest="choices", type=_prerelease)


def unsafe_packages(args: argparse.Namespace) -> list[str]:
    """Return the packages that pip-compile's options on "unsafe" ones leave out of the output."""
    if args.allow_unsafe:
        return []
    if args.allow_unsafe is False and not args.unsafe_package:
        return list(_UNSAFE)
    return list(args.unsafe_package)


def format_name(text: str) -> str:
    """Read the name of a format, also as uv spells it. The type of an argument."""
    return {"requirements.txt": "requirements", "pylock.toml": "pylock"}.get(text, text)


def _refuse(advice: str, _value: str) -> NoReturn:
    raise argparse.ArgumentTypeError(f"dpip lacks this option of pip-compile\nhint: {advice}")


def _without_name(index: str) -> str:
    return re.sub(r"^[\w.-]+=", "", index)


def _index_of_uv(index: str) -> IndexOfUv:
    return IndexOfUv(_without_name(index))


def _python_version(text: str) -> str:
    version = text.removeprefix("python")
    # For uv, this may also be a path, or "3" for any Python 3.
    if version == "3" or not version.startswith("3"):
        raise argparse.ArgumentTypeError("give a version such as 3.12, or activate the environment")
    return arguments.python_version(version)


def _prerelease(text: str) -> list[tuple[str, str]]:
    """Return pip's options for uv's `MODE` or `NAME=MODE`, with their values."""
    name, _, mode = text.rpartition("=")
    if mode == "allow":
        return [("--all-releases", name or ALL)]
    if mode == "disallow":
        return [("--only-final", name or ALL)]
    if mode in {"if-necessary", "if-necessary-or-explicit"} and not name:
        return [("--all-releases", ":none:"), ("--only-final", ":none:")]
    raise argparse.ArgumentTypeError("use allow or disallow")
