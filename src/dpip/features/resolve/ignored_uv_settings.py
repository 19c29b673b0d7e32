"""Finds the settings that `uv pip compile` would obey, and `dpip resolve` does not.

dpip obeys uv's settings only for a project among its inputs: users of pip-compile would not expect
more. `ignored_settings.py` decides what follows for the others, and
docs/manual/resolving.md#project-files has the rules for users.
"""

from __future__ import annotations

import os
import re
import shlex
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from dpip import settings
from dpip.base.errors import UsageError
from dpip.base.http.urls import index_root, is_on_web, local_path
from dpip.base.pip.indexes import is_public_index
from dpip.base.secrets.url_secrets import HIDDEN, bare_url, hide_secrets
from dpip.base.system.places import environment_of
from dpip.client.environments.target_environment import NoEnvironment, target_python
from dpip.client.node.own_urls import own_urls
from dpip.projects.uv import asked_indexes, declared_indexes, default_index
from dpip.resolver.inputs import ALL, parse_dependency
from dpip.resolver.markers.environment import target
from dpip.simple.names import normalize
from dpip.tools.files import table, why_not_understood
from dpip.tools.uv_merge import UvSettings
from dpip.tools.uv_settings import settings_of_uv

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Mapping

    from dpip.features.resolve.inputs import CommandInputs
    from dpip.projects.model import NamedIndex
    from dpip.resolver import UserRequirement
    from dpip.tools.uv_merge import UvSetting

_WITH_ONE_VALUE = frozenset(
    {"exclude-newer", "resolution", "prerelease", "index-strategy"}
    | {"python", "python-version", "python-platform", "output-file", "torch-backend"}
    | {"http-proxy", "https-proxy"}
)
_FLAGS = frozenset(
    {"no-index", "no-sources", "no-build-isolation", "offline", "upgrade", "universal", "no-deps"}
    | {"all-extras", "generate-hashes", "no-annotate", "no-strip-markers", "emit-index-url"}
    | {"emit-find-links", "emit-build-options", "no-build"}
)
"""The keys that are true or false, and for which dpip has an option of the same name."""
_WITHOUT_OPTION = frozenset(
    {"fork-strategy", "dependency-metadata", "extra-build-dependencies", "extra-build-variables"}
    | {"config-settings-package", "no-build-isolation-package", "no-proxy"}
)
_DEFAULTS = {
    "fork-strategy": ("requires-python",),
    "prerelease": ("if-necessary", "if-necessary-or-explicit"),
    "exclude-newer": ("false",),
}
_NO_OPTION = "dpip has no option for this"


class Ignored(NamedTuple):
    """A setting, where it is written, and how to get its effect."""

    key: str
    place: str
    advice: str


def find(
    given: CommandInputs, args: Mapping[str, Any], irrelevant: Collection[str]
) -> Iterator[Ignored]:
    """Yield the settings whose effect the command lacks, except for the `irrelevant` keys."""
    if given.options.no_build:
        given.files.check_uv_settings(Path.cwd())
    merged = settings_of_uv((), Path.cwd(), os.environ).for_pip()
    files, obeyed = merged.files, set(map(os.path.realpath, given.inputs.uv_settings_files))
    own = {path: each for path, each in files.items() if os.path.realpath(path) in obeyed}
    for path in files:
        if reason := why_not_understood(path):
            yield Ignored("", _short_path(path), f"cannot be read: {reason}")

    indexes = _indexes(merged, given)
    ignored = [each for each in indexes if each.setting.file not in own]
    lacking = [each for each in ignored if not _is_asked(each, given)]
    if lacking or (ignored and not _has_same_order(indexes, given)):
        places = dict.fromkeys(_place(each.setting) for each in lacking or ignored)
        yield Ignored("index", ", ".join(places), _how_to_add(indexes, given))
    replacing = list(_replacing(merged, UvSettings(own, {}, is_for_pip=True), given))
    for setting in merged.in_force:
        # The reader of projects passes over these, because prefetch connects as the node does.
        is_left = setting.file not in own or setting.key in {"offline", "http-proxy", "https-proxy"}
        if is_left and setting.key not in irrelevant:
            advice = next((text for each, text in replacing if each == setting), "")
            if advice := _advice(setting, given, args) or advice:
                yield Ignored(setting.key, _place(setting), advice)


def _replacing(
    merged: UvSettings, own: UvSettings, given: CommandInputs
) -> Iterator[tuple[UvSetting, str]]:
    """Yield the settings that seem to have no effect, but undo one of the project's `own`."""
    for setting in merged.in_force:
        if not (_is_neutral(setting) or ":none:" in _items(setting)):
            continue
        key = "no-build" if setting.key == "only-binary" else setting.key
        if key in {"no-binary", "no-build", "no-sources"}:
            left = merged.packages(key)
            is_undone = ALL not in left and not set(own.packages(key)).issubset(left)
        else:
            is_single = not isinstance(setting.value, list | dict)
            is_undone = is_single and own.value(setting.key) not in (None, setting.value)
        if is_undone:
            yield setting, "it turns off a setting of the project"
    for index in declared_indexes(own):
        is_default = index == default_index(own) and not given.options.index_url
        for other in declared_indexes(merged):
            if (index.name and index.name == other.name) or (is_default and other.is_default):
                if (other.url, other.is_default) != (index.url, index.is_default):
                    yield other.setting, "it replaces an index of the project"
                break


def _is_neutral(setting: UvSetting) -> bool:
    """Return whether a setting has the value that uv has without it."""
    return setting.value in (False, "", [], {}, *_DEFAULTS.get(setting.key, ()))


def _place(setting: UvSetting) -> str:
    """Return words such as "pip.universal in uv.toml" or "the variable UV_RESOLUTION"."""
    if setting.file is None:
        return f"the variable {setting.variable}"
    return f"{'.'.join(setting.keys)} in {_short_path(setting.file)}"


def _items(setting: UvSetting) -> list[Any]:
    """Return a value as a list. A table gives `NAME=VALUE` for each of its keys."""
    if isinstance(setting.value, dict):
        return [f"{name}={_text(value)}" for name, value in setting.value.items()]
    return setting.value if isinstance(setting.value, list) else [setting.value]


def _location(setting: UvSetting, written: str) -> str:
    """Return a URL as it is, and a path as it has to be written in the working directory."""
    if "://" in written or setting.file is None:
        return written
    return _short_path(setting.file.parent / written)


# -- indexes


def configured_indexes() -> list[str]:
    """Return the URLs and paths of the indexes that uv would ask for any package."""
    merged = settings_of_uv((), Path.cwd(), os.environ).for_pip()
    return [_location(each.setting, each.url) for each in asked_indexes(merged)]


def _indexes(merged: UvSettings, given: CommandInputs) -> list[NamedIndex]:
    """Return the indexes that uv would ask with this command line, in its order."""
    if given.options.no_index:
        return []
    found = [
        each._replace(url=_location(each.setting, each.url))
        for each in asked_indexes(merged)
        if not (each.is_default and given.options.index_url)
    ]
    # In the last place, such an index changes nothing. Before another one, it hides packages.
    while found and stands_for_default(found[-1].url):
        found.pop()
    return found


def _option(index: NamedIndex) -> str:
    """Return the option that makes dpip ask an index."""
    if index.is_flat:
        return "--find-links"
    return "--index-url" if index.is_default else "--extra-index-url"


def stands_for_default(url: str) -> bool:
    """Return whether an index offers the packages that the command gets without any option."""
    return is_public_index(url) or own_urls(settings.load()).find(url) is not None


def _is_asked(index: NamedIndex, given: CommandInputs) -> bool:
    """Return whether the command gets the packages of an index, or those of its own mirror."""
    config = given.index_config
    places = config.find_links if index.is_flat else config.indexes
    if normal_location(index.url) in map(normal_location, places):
        return True
    if stands_for_default(index.url):
        return True
    if given.node is None:
        return False
    return index_root(index.url) in given.node.served_index_urls() - {None}


def _has_same_order(indexes: list[NamedIndex], given: CommandInputs) -> bool:
    """Return whether no index comes before those that uv prefers, or after its default one.

    `indexes` is not empty. The first index that has a name wins.
    """
    if any(each.is_flat for each in indexes):
        return False  # The files of --find-links only join those of the index.
    preferred = [index_root(each.url) for each in indexes if not each.is_default]
    # For uv too, the command line and its inputs may put further indexes first.
    named = (*given.options.extra_index_url, *given.own_inputs.extra_index_urls)
    further = set(map(index_root, named)).difference(preferred)
    asked = [url for url in map(index_root, given.index_config.indexes) if url not in further]
    if indexes[-1].is_default:
        # uv asks no other default index, where a stranger may have published the same names.
        others = set(asked).difference(index_root(each.url) for each in indexes)
        own = own_urls(settings.load())
        if any(url and not own.find(url) for url in others):
            return False
    preferred = list(dict.fromkeys(preferred))
    return list(dict.fromkeys(asked))[: len(preferred)] == preferred


def _how_to_add(indexes: list[NamedIndex], given: CommandInputs) -> str:
    """Return the options for all of uv's indexes: adding only some would change their order."""
    if any(not (each.is_flat or is_on_web(each.url)) for each in indexes):
        return "dpip reads no index in a folder, so serve it over HTTP, and add its URL"
    if all(each.is_flat for each in indexes) and indexes[-1].is_default:
        return f"add `--no-index {_as_arguments((_option(each), each.url) for each in indexes)}`"
    advice = add_options((_option(each), each.url) for each in indexes)
    if given.options.extra_index_url:
        advice += " in place of your other --extra-index-url, or before them"
    if any(bare_url(each.url) != each.url for each in indexes):
        advice += ", with the credentials"
    elif HIDDEN in advice:
        advice += f", with the real text in place of {HIDDEN}"
    if any(each.is_flat for each in indexes):
        advice += " and --no-config, but a newer version on an index then wins over those files"
    return advice


def normal_location(location: str) -> str:
    """Return a URL without credentials and with a final slash, or an absolute path."""
    if is_on_web(location):
        return index_root(location) or location
    with suppress(ValueError, RuntimeError):
        return os.path.realpath(local_path(location))
    return location


# -- other settings


def _advice(setting: UvSetting, given: CommandInputs, args: Mapping[str, Any]) -> str:
    """Return how to get the effect of a setting; "" if it has none, or the command has it."""
    key, options = setting.key, given.options
    if _is_neutral(setting):
        return ""
    if key in _WITHOUT_OPTION:
        return _NO_OPTION
    if key in _FLAGS:
        # For uv too, an option such as --no-generate-hashes overrides the setting.
        opposite = key.removeprefix("no-") if key.startswith("no-") else f"no-{key}"
        is_given = getattr(options, _attribute(key), False) or args[_attribute(key)]
        return "" if is_given or f"--{opposite}" in args.get("argv", ()) else f"add `--{key}`"
    if key == "index":
        return _advice_for_rows(setting, given)
    if key in _WITH_ONE_VALUE:
        return _advice_for_value(setting, given, args)
    if key == "environments":
        return "only a project among the inputs can set this" if options.universal else ""
    inputs = given.inputs
    requirements = {
        "constraint-dependencies": ("--constraint", options.constraint, inputs.constraints),
        "override-dependencies": ("--override", options.override, inputs.overrides),
        "build-constraint-dependencies": (
            "--build-constraint",
            options.build_constraint,
            inputs.build_constraints,
        ),
    }
    if key in requirements:
        option, files, present = requirements[key]
        if setting.file is None:
            return _add_missing(option, _items(setting), files)
        if all(_has_requirement(present, each) for each in _items(setting)):
            return ""
        return f"write them to a file, and add `{option} FILE`"
    return _advice_for_list(setting, given, args)


def _advice_for_rows(setting: UvSetting, given: CommandInputs) -> str:
    """As `_advice`, for what the rows of `[[index]]` say besides where an index is."""
    for row in map(table, _items(setting)):
        if row.get("explicit") and row.get("default") and not given.options.index_url:
            return "it turns the public index off; name your indexes with `--index-url`"
        keys = [key for key in ("exclude-newer", "ignore-error-codes") if row.get(key)]
        if keys and not row.get("explicit"):
            return f"dpip has no option for its {keys[0]}"
    return ""


def _advice_for_value(setting: UvSetting, given: CommandInputs, args: Mapping[str, Any]) -> str:
    """As `_advice`, for a single value. An option replaces it, for uv as well."""
    key, value, options = setting.key, _text(setting.value), given.options
    match key:
        case "resolution" if value == given.inputs.resolution:
            return ""
        case "index-strategy" if value == (given.inputs.index_strategy or "first-index"):
            return ""
        case "prerelease":
            if options.pre or any(
                name.endswith(("releases", "final")) for name, _ in options.choices
            ):
                return ""
            return add_options([("--prerelease", value)]) if value != "explicit" else _NO_OPTION
        case "python" | "python-version":
            return "" if args["python_version"] else advice_for_python(value, given)
        case "python-platform" if args["python_platform"] is None:
            try:
                target(None, value)
            except UsageError:
                return "dpip does not know that platform"
        case "output-file":
            return (
                ""
                if args["output"]
                else add_options([("--output-file", _location(setting, value))])
            )
        case "http-proxy" | "https-proxy":
            return "" if options.proxy else "add `--proxy URL`"
        case "torch-backend":
            if options.index_url or options.extra_index_url:
                return ""
            return "add `--extra-index-url` with that index of PyTorch"
    return add_options([(f"--{key}", value)]) if args[_attribute(key)] is None else ""


def advice_for_python(wanted: str, given: CommandInputs) -> str:
    """Return how to resolve for a version of Python or the path of one; "" if the command does."""
    if version := re.fullmatch(r"(?:c?python[@-]?)?(3[\d.]*)", wanted):
        actual = target(given.options.python_version, None).python
        if f"{actual}.".startswith(f"{version[1]}."):
            return ""
        return add_options([("--python-version", version[1])])
    with suppress(NoEnvironment, OSError):
        python = target_python(os.environ)
        if python and (python.samefile(wanted) or environment_of(python).samefile(wanted)):
            return ""
    return "add `--python-version` with its version"


def _advice_for_list(setting: UvSetting, given: CommandInputs, args: Mapping[str, Any]) -> str:
    """As `_advice`, for a list or a table. Returns "" for a key that changes no result."""
    inputs, options = given.inputs, given.options
    # `true` stands for all packages, as in `no-binary = true`.
    items = [ALL] if setting.value is True else _items(setting)
    if ":none:" in items:
        # It empties the list so far.
        items = items[items.index(":none:") + 1 :]
    if setting.key == "find-links":
        present = set(map(normal_location, given.index_config.find_links))
        places = (_location(setting, _text(each)) for each in items)
        return add_options(("--find-links", x) for x in places if normal_location(x) not in present)
    if setting.key == "exclude-dependencies" and setting.file is None:
        return _add_missing("--excludes", items, options.excludes)
    if setting.key == "required-environments" and not options.universal:
        return ""
    lists: dict[str, tuple[str, Collection[str]]] = {
        "allow-insecure-host": ("--trusted-host", [*options.trusted_host, *inputs.trusted_hosts]),
        "config-settings": (
            "--config-settings",
            [*options.config_settings, *inputs.config_settings],
        ),
        "exclude-dependencies": ("--exclude", inputs.excluded),
        "exclude-newer-package": ("--exclude-newer-package", dict(options.exclude_newer_package)),
        "extra": ("--extra", options.extra),
        "group": ("--group", options.group),
        "no-binary": ("--no-binary", inputs.no_binary),
        "no-binary-package": ("--no-binary", inputs.no_binary),
        "no-build-package": ("--only-binary", inputs.only_binary),
        "no-emit-package": ("--no-emit-package", args.get("no_emit_package", ())),
        "no-sources-package": ("--no-sources-package", inputs.no_sources),
        "only-binary": ("--only-binary", inputs.only_binary),
        "prerelease-package": ("--prerelease-package", [*inputs.all_releases, *inputs.only_final]),
        "required-environments": ("--required-environment", options.required_environment),
        "upgrade-package": ("--upgrade-package", args.get("upgrade_package", ())),
    }
    if setting.key not in lists:
        return ""
    option, present_items = lists[setting.key]
    return _add_missing(option, items, present_items)


def _add_missing(option: str, items: Iterable[Any], present: Collection[str]) -> str:
    """Return the advice to add an option for each item that the command does not have."""
    if ALL in present:
        return ""
    known = set(map(normalize, present))

    def is_missing(text: str) -> bool:
        # For `NAME=VALUE`, an option with the same name replaces the setting.
        return known.isdisjoint(map(normalize, (text, text.partition("=")[0])))

    return add_options((option, text) for text in map(_text, items) if is_missing(text))


def _has_requirement(present: Iterable[UserRequirement], item: Any) -> bool:
    try:
        wanted = parse_dependency(str(item))
    except UsageError:
        return False
    return any(each.requirement == wanted for each in present)


def add_options(options: Iterable[tuple[str, str]]) -> str:
    """Return the advice to add options with their values; "" if there are none."""
    arguments = _as_arguments(options)
    return f"add `{arguments}`" if arguments else ""


def _as_arguments(options: Iterable[tuple[str, str]]) -> str:
    return " ".join(f"{option} {shlex.quote(hide_secrets(value))}" for option, value in options)


def _attribute(key: str) -> str:
    return key.replace("-", "_")


def _text(value: Any) -> str:
    """Return a value of TOML as it is written in an option."""
    if isinstance(value, bool):
        return str(value).lower()
    return str(value.isoformat() if hasattr(value, "isoformat") else value)


def _short_path(path: Path) -> str:
    """Return a path in the working directory as a relative one."""
    return str(path.relative_to(Path.cwd()) if path.is_relative_to(Path.cwd()) else path)
