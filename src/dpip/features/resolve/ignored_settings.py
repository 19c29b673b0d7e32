"""Stops a resolve if it would ignore a setting of pip or uv that changes the result.

The error names the options that have the effect of each setting. One is passed over if the command
has that effect already, so following the advice ends the error. Some settings for builds and
connections give a warning: without them a command fails, but chooses no other version.
"""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Any

from dpip.base.errors import UsageError
from dpip.cli.text import printable
from dpip.features.resolve import ignored_uv_settings
from dpip.features.resolve.ignored_uv_settings import Ignored, add_options, advice_for_python

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Mapping

    from dpip.base.pip.options import PipSetting
    from dpip.features.resolve.inputs import CommandInputs

OF_OUTPUT = frozenset(
    {"output-file", "upgrade", "upgrade-package", "generate-hashes", "no-annotate", "only-deps"}
    | {"no-strip-markers", "no-emit-package", "emit-index-url", "emit-find-links"}
    | {"emit-build-options"}
)
"""The keys that matter only to a command that writes a lock file."""
OF_TARGET = frozenset(
    {"python", "python-version", "python-platform", "platform", "implementation", "abi"}
    | {"universal", "environments", "required-environments"}
)
"""The keys that do not matter to a command that chooses its targets by itself."""
_FOR_BUILDS_OR_CONNECTIONS = frozenset(
    {"build-constraint-dependencies", "config-settings", "config-settings-package"}
    | {"extra-build-dependencies", "extra-build-variables"}
    | {"no-build-isolation", "no-build-isolation-package"}
    | {"allow-insecure-host", "no-proxy"}
)


def check(
    given: CommandInputs,
    args: Mapping[str, Any],
    *,
    irrelevant: Collection[str] = (),
    way_out: str = "--no-config",
) -> str:
    """Warn of harmless settings, and return that warning or "". Raises UsageError for others.

    `args` are the options as the user gave them, by the names of their attributes. No index gets a
    request.
    """
    if given.options.no_config:
        return ""
    found = list(ignored_uv_settings.find(given, args, irrelevant))
    found += _of_pip(given, args, irrelevant)
    if serious := [each for each in found if each.key not in _FOR_BUILDS_OR_CONNECTIONS]:
        raise UsageError(
            f"dpip does not obey settings that would change the result: {_listed(serious)}",
            hint=f"to go on without them, add {way_out}",
        )
    if not found:
        return ""
    warning = f"uv's settings are ignored: {_listed(found)}; {way_out} ends this warning"
    given.options.warn(warning)
    return warning


def _listed(found: Iterable[Ignored]) -> str:
    return printable("; ".join(dict.fromkeys(f"{each.place} ({each.advice})" for each in found)))


def _of_pip(
    given: CommandInputs, args: Mapping[str, Any], irrelevant: Collection[str]
) -> Iterator[Ignored]:
    for setting in given.pip_settings:
        counts = setting.effect == "error" and setting.switch is not False
        if counts and setting.name not in irrelevant and (advice := _advice(setting, given, args)):
            yield Ignored(setting.name, f"pip's setting {setting.key}", advice)


def _advice(setting: PipSetting, given: CommandInputs, args: Mapping[str, Any]) -> str:
    """Return how to get the effect of a setting of pip; "" if the command has it."""
    name, value = setting.name, setting.value
    attribute = {"requirement": "requirements"}.get(name, name.replace("-", "_"))
    match name:
        case "python" | "python-version":
            return "" if args["python_version"] else advice_for_python(value, given)
        case "no-deps" | "only-deps":
            return "" if args[attribute] else f"add `--{name}`"
        case "platform" | "implementation" | "abi" | "index-url":
            is_given = args[attribute] or (name == "platform" and args["python_platform"])
        case _:
            is_given = os.path.normpath(value) in map(os.path.normpath, args[attribute])
    return "" if is_given else add_options([(f"--{name}", value)])
