"""Stops a resolve if it would ignore a setting of pip, uv, poetry or pdm that changes the result.

The error names the options that have the effect of each setting. One is passed over if the command
has that effect already, so following the advice ends the error. Some settings for builds and
connections give a warning: without them a command fails, but chooses no other version.
"""

from __future__ import annotations

import os
import shlex
from pathlib import Path
from typing import TYPE_CHECKING, Any

from dpip.base.errors import UsageError
from dpip.base.http.urls import index_root
from dpip.base.secrets.url_secrets import hide_secrets
from dpip.cli.text import printable
from dpip.features.resolve import uv_defaults
from dpip.features.resolve.indexes import stands_for_default
from dpip.projects.inputs import IgnoredSetting
from dpip.projects.keys import UV_KEYS, KeyEffect
from dpip.projects.model import index_roots
from dpip.projects.uv import asked_indexes, settings_of_uv_pip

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
    | {"universal"}
)
"""The keys that do not matter to a command that chooses its targets by itself."""
_OPTIONS = {"python": "python-version", "http-proxy": "proxy", "https-proxy": "proxy"}
"""The keys of uv for which dpip's option has another name."""
_ATTRIBUTES = {"requirement": "requirements", "output-file": "output"}


def check(
    given: CommandInputs,
    args: Mapping[str, Any],
    *,
    irrelevant: Collection[str] = (),
    way_out: str = "--no-config",
) -> None:
    """Warn of harmless settings. Raises UsageError for others.

    `args` are the options as the user gave them, by the names of their attributes. No index gets a
    request.
    """
    findings = [
        advised
        for finding in given.inputs.findings
        if finding.key not in irrelevant and (advised := _with_advice(finding, given, args))
    ]
    if not given.options.no_config:
        findings += _of_pip(given, args, irrelevant)
        if stops := dict.fromkeys(x.text for x in findings if x.severity == "stop"):
            listed = printable("; ".join(stops))
            hint = f"to go on without them, add {way_out}"
            if lost := _outer_indexes(given):
                hint += f"; that also ignores uv's index {', '.join(lost)}, so name it as an option"
            raise UsageError(
                f"dpip does not obey settings that would change the result: {listed}", hint=hint
            )
    for text in dict.fromkeys(finding.text for finding in findings):
        given.options.warn(printable(text))


def _outer_indexes(given: CommandInputs) -> list[str]:
    """Return the indexes that only uv's settings outside of the inputs name."""
    own = map(index_root, (given.own_inputs.index_url or "", *given.own_inputs.extra_index_urls))
    of_uv = asked_indexes(settings_of_uv_pip(Path.cwd(), os.environ))
    roots = set(index_roots(index.url for index in of_uv)).difference(own)
    return sorted(root for root in roots if not stands_for_default(root))


def _with_advice(
    finding: IgnoredSetting, given: CommandInputs, args: Mapping[str, Any]
) -> IgnoredSetting | None:
    """Return a finding with the option that has its effect; None if the command has that effect."""
    key, options = finding.key or "", given.options
    effect = UV_KEYS.get(key)
    if effect is KeyEffect.SPLITS and not options.universal:
        return None
    if key == "no-build-isolation" and options.no_build_isolation:
        return None
    if effect is KeyEffect.FOR_PROXY:
        return finding._replace(severity="stop") if options.proxy else None
    if key == "allow-insecure-host" and options.trusted_host:
        return None
    named_indexes = (options.index_url or "", *options.extra_index_url)
    if key == "torch-backend" and any("torch" in url for url in named_indexes):
        return None  # The user has named PyTorch's index.
    if effect not in {KeyEffect.OPTION, KeyEffect.SWITCH}:
        return finding
    option, values = _OPTIONS.get(key, key), finding.value
    if args.get(_attribute(option)) or uv_defaults.is_turned_off(key, args.get("argv", ())):
        return None
    if option == "python-version":
        advice = _advice_for_python(str(values), given)
    elif values is True:
        advice = f"add `--{option}`"
    else:
        advice = _add_option(option, values if isinstance(values, list) else [values])
    return finding._replace(text=f"{finding.text} ({advice})") if advice else None


def _of_pip(
    given: CommandInputs, args: Mapping[str, Any], irrelevant: Collection[str]
) -> Iterator[IgnoredSetting]:
    for setting in given.pip_settings:
        counts = setting.effect == "error" and setting.switch is not False
        if counts and setting.name not in irrelevant and (advice := _advice(setting, given, args)):
            yield IgnoredSetting(f"pip's setting {setting.key} ({advice})")


def _advice(setting: PipSetting, given: CommandInputs, args: Mapping[str, Any]) -> str | None:
    """Return how to get the effect of a setting of pip; None if the command has it."""
    name, value = setting.name, setting.value
    attribute = _attribute(name)
    match name:
        case "python" | "python-version":
            return None if args["python_version"] else _advice_for_python(value, given)
        case "no-deps" | "only-deps":
            return None if args[attribute] else f"add `--{name}`"
        case "platform" | "implementation" | "abi" | "index-url":
            is_given = args[attribute] or (name == "platform" and args["python_platform"])
        case _:
            is_given = os.path.normpath(value) in map(os.path.normpath, args[attribute])
    return None if is_given else _add_option(name, [value])


def _advice_for_python(request: str, given: CommandInputs) -> str | None:
    """Return how to resolve for a Python, by its version or path; None if it is the target."""
    if uv_defaults.is_met(request, given.options.python_version):
        return None
    if version := uv_defaults.version_in(request):
        return _add_option("python-version", [version])
    return "add `--python-version` with its version"


def _add_option(name: str, values: Iterable[object]) -> str:
    words = (f"--{name} {shlex.quote(hide_secrets(str(value)))}" for value in values)
    return f"add `{' '.join(words)}`"


def _attribute(option: str) -> str:
    return _ATTRIBUTES.get(option, option.replace("-", "_"))
