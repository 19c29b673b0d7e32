"""pip's settings as inputs of a resolve. `base/pip/options.py` says which of them count.

The settings are read by themselves, and then put beneath the inputs of a command. The two are kept
apart because a lock file repeats what the project says, but not how one machine is set up.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec.structs import replace

from dpip.base.errors import UsageError
from dpip.projects.inputs import ProjectInputs
from dpip.resolver import dates
from dpip.resolver.formats.requirements_txt import RequirementsReader
from dpip.resolver.search.request import ALL

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from dpip.base.pip.options import PipSetting
    from dpip.projects.files import ProjectFiles

_Choice = tuple[str, str]


def read_pip_settings(
    settings: Iterable[PipSetting], files: ProjectFiles, environ: Mapping[str, str]
) -> ProjectInputs:
    """Return what pip's settings say about the choice of files. Raises UsageError.

    Settings that are not obeyed are named in `warnings`. The main index and the connections are
    left out: a node needs them too, so `base/pip/` has functions for them.

    `settings` is the result of `install_settings` in `base/pip/config.py`. The constraints files
    that they name may be anywhere, and `environ` expands references such as `${TOKEN}` in those.
    """
    inputs = ProjectInputs()
    # pip reads files after all its settings, so the options in a constraints file come last.
    for setting in sorted(settings, key=lambda setting: setting.name == "constraint"):
        if setting.effect == "obeyed":
            reader = RequirementsReader(
                files.includes(), str(Path.cwd()), environ, inputs, os.path.exists
            )
            try:
                _obey(setting, reader, inputs)
            except UsageError as error:
                message = f"pip's setting {setting.key}: {error.message}"
                raise UsageError(message, hint="`pip config debug` shows where it is set") from None
        elif setting.effect != "no effect" and setting.switch is not False:
            inputs.warnings.append(f"pip's setting {setting.key} is ignored")
    return inputs


def _obey(setting: PipSetting, reader: RequirementsReader, inputs: ProjectInputs) -> None:
    value = setting.value
    match setting.name:
        case "extra-index-url" | "only-binary" | "no-binary" | "all-releases" | "only-final":
            inputs.apply(f"--{setting.name}", value)
        case "no-index" | "prefer-binary" | "pre" if _is_on(setting):
            inputs.apply(f"--{setting.name}")
        case "find-links":
            _add_links(value, inputs)
        case "uploaded-prior-to":
            inputs.exclude_newer = dates.pip_date(value)
        case "ignore-requires-python":
            inputs.ignore_requires_python = _is_on(setting)
        case "constraint":
            reader.read(value, constraints=True)
        case "build-constraint":
            of_file = replace(reader, inputs=ProjectInputs()).read(value, constraints=True)
            inputs.build_constraints += [*of_file.constraints, *of_file.requirements]
        case "no-build-isolation":
            # pip stores this value as "isolate builds", so it is "no" that turns isolation off.
            inputs.no_build_isolation = not _is_on(setting)
        case "config-settings":
            inputs.config_settings.append(value)


def _is_on(setting: PipSetting) -> bool:
    if setting.switch is None:
        raise UsageError(f"{setting.value!r} is neither yes nor no")
    return setting.switch


def _add_links(value: str, inputs: ProjectInputs) -> None:
    place = os.path.expanduser(value)  # noqa: PTH111 - it may be a URL
    if "://" in place or place.startswith("file:") or os.path.lexists(place):
        inputs.find_links.append(place)
    else:
        # A setting holds for all projects, and not each has such a folder. pip goes on too.
        inputs.warnings.append(f"pip's setting find-links names {value}, which does not exist")


def with_pip_settings(
    own: ProjectInputs, pip: ProjectInputs, of_command: Sequence[_Choice] = ()
) -> ProjectInputs:
    """Return inputs that also have pip's settings. Where the two disagree, `own` wins.

    `own` is from a `ProjectReader`, and `pip` from `read_pip_settings`. `of_command` has the
    options of the command line on formats and pre-releases, with their values.
    """
    choices = _choices(own, pip, of_command)
    exclude_newer = own.exclude_newer
    if exclude_newer is None:
        exclude_newer = pip.exclude_newer
    return replace(
        own,
        requirements=own.requirements + pip.requirements,
        constraints=own.constraints + pip.constraints,
        index_url=own.index_url or pip.index_url,
        extra_index_urls=own.extra_indexes_of_pip(pip.extra_indexes_of_pip()),
        no_index=own.no_index or pip.no_index,
        find_links=own.find_links + pip.find_links,
        trusted_hosts=own.trusted_hosts + pip.trusted_hosts,
        no_binary=choices.no_binary,
        only_binary=choices.only_binary,
        all_releases=choices.all_releases,
        only_final=choices.only_final,
        prefer_binary=own.prefer_binary or pip.prefer_binary,
        exclude_newer=exclude_newer,
        ignore_requires_python=own.ignore_requires_python or pip.ignore_requires_python,
        build_constraints=own.build_constraints + pip.build_constraints,
        no_build_isolation=own.no_build_isolation or pip.no_build_isolation,
        config_settings=pip.config_settings + own.config_settings,
        warnings=own.warnings + pip.warnings,
        findings=list(own.findings),
    )


def _choices(
    own: ProjectInputs, pip: ProjectInputs, of_command: Sequence[_Choice]
) -> ProjectInputs:
    """Return inputs with the combined options on formats and pre-releases. Later options win.

    The order is pip's settings, projects, the command line, and lines of requirements files. But as
    for uv, what a project says about one package holds until the command names that package.
    """
    of_projects = _in_force(own)
    in_force = [*of_projects, *_in_force(_applied(of_command))]
    for_all = [(option, name) for option, name in of_projects if name == ALL]
    named = [(option, name) for option, name in in_force if name != ALL]
    return _applied([*pip.choices, *for_all, *of_command, *named, *own.choices_in_lines])


def _applied(choices: Iterable[_Choice]) -> ProjectInputs:
    inputs = ProjectInputs()
    for option, value in choices:
        inputs.apply(option, value)
    return inputs


def _in_force(inputs: ProjectInputs) -> list[_Choice]:
    """Return an option for each name, or ":all:", that has a format or a rule for pre-releases."""
    names = {
        "--no-binary": inputs.no_binary,
        "--only-binary": inputs.only_binary,
        "--all-releases": inputs.all_releases,
        "--only-final": inputs.only_final,
    }
    return [(option, name) for option in names for name in names[option]]
