"""pip's warnings and notices, for installs that dpip does without pip (`fast_path.py`).

They keep pip's wording, because people and scripts search the output for it. Only the advice at the
end of AS_ROOT differs, as it does between versions of pip.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.base.http.urls import without_credentials
from dpip.resolver.installing import admits, applies, parse_dependency

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping, Sequence

    from dpip.features.install.choosing.distributions import PackageMetadata
    from dpip.resolver.installing import PipChoice

CONFLICTS = (
    "ERROR: pip's dependency resolver does not currently take into account all the packages that"
    " are installed. This behaviour is the source of the following dependency conflicts."
)
AS_ROOT = (
    "WARNING: Running pip as the 'root' user can result in broken permissions and conflicting"
    " behaviour with the system package manager. It is recommended to use a virtual environment"
    " instead. Use the --root-user-action option to suppress this warning."
)
DEFAULTING_TO_USER = "Defaulting to user installation because normal site-packages is not writeable"


def not_on_path(scripts: Sequence[str], folder: str) -> str:
    """Return the warning about scripts that a shell will not find."""
    *others, last = scripts
    subject = f"scripts {', '.join(others)} and {last} are" if others else f"script {last} is"
    return (
        f"WARNING: The {subject} installed in '{folder}' which is not on PATH.\n"
        "Consider adding this directory to PATH or, if you prefer to suppress this warning,"
        " use --no-warn-script-location."
    )


def warnings(choices: Sequence[PipChoice], *, with_extras: bool) -> Iterator[str]:
    """Yield the warnings about extras that do not exist, and about yanked files."""
    for choice in choices:
        name, version, file = choice.metadata.name, choice.metadata.version, choice.file
        if with_extras:
            for extra in sorted(choice.extras.difference(choice.metadata.extras)):
                yield f"WARNING: {name} {version} does not provide the extra '{extra}'"
        if file is not None and file.yanked is not None:
            yield (
                "WARNING: The candidate selected for download or install is a yanked version:"
                f" {name!r} candidate (version {version} at {without_credentials(file.url)})\n"
                f"Reason for being yanked: {file.yanked or '<none given>'}"
            )


def conflicts(
    packages: Mapping[str, PackageMetadata], new: Collection[str], markers: Mapping[str, str]
) -> list[str]:
    """Return the lines of pip's report on dependency conflicts after an install; [] if none.

    `packages` has all packages of the environment after the install, and `new` the names of those
    that were just installed. A package is checked only if it is not new itself, but requires a new
    one. `markers` has the values of the environment markers. Raises PipMayDiffer.
    """
    missing, incompatible = [], []
    for name, package in packages.items():
        # This first test ignores markers. It saves parsing the metadata of most packages again.
        may_require_new = any(required.name in new for required in package.parsed.requires)
        if name in new or not may_require_new:
            continue
        lines = {parse_dependency(line): line for line in package.raw.requires_dist}
        requirements = [required for required in lines if applies(required, markers, ())]
        if not any(required.name in new for required in requirements):
            continue
        for required in sorted(requirements, key=str):
            dependency = packages.get(required.name)
            if dependency is not None and admits(required, dependency.parsed.version):
                continue
            from packaging.requirements import Requirement  # noqa: PLC0415 - slow, rarely needed

            start = f"{name} {package.parsed.version} requires {Requirement(lines[required])}"
            if dependency is None:
                missing.append(f"{start}, which is not installed.")
            else:
                installed = f"{required.name} {dependency.parsed.version}"
                incompatible.append(f"{start}, but you have {installed} which is incompatible.")
    return [CONFLICTS, *missing, *incompatible] if missing or incompatible else []
