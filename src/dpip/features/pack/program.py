"""The program of an application: the script, module or function that its executable runs."""

from __future__ import annotations

import re
import sys
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.errors import UsageError
from dpip.features.pack.errors import CannotPack
from dpip.installer import wheel_install
from dpip.simple.names import normalize

if TYPE_CHECKING:
    from collections.abc import Sequence

    from dpip.features.pack.wheels import PackedWheel

_SITE = f"{wheel_install.FLAT.site}/"
_SCRIPTS = f"{wheel_install.FLAT.scripts}/"
_MAX_LISTED = 12
_CHOOSE = "choose what to run with --script NAME or -m MODULE[:FUNCTION]"
OWN_CODE = (
    "pack one file of your own with `dpip pack FILE.py`; give several a pyproject.toml that lists"
    " them, such as with"
    " `py-modules` in [tool.setuptools], and run `dpip pack . -m MODULE`"
)


class PackedProgram(NamedTuple):
    """A script, a module, a function or a file. Empty: the script of the first package."""

    script: str = ""
    module: str = ""
    function: str = ""
    file: str = ""
    """The name of the user's own Python file, which is packed beside the wheels."""

    @classmethod
    def from_reference(cls, text: str) -> PackedProgram:
        """Read `module` or `module:function`. Raises UsageError."""
        match = wheel_install.REFERENCE.fullmatch(text)
        if match is None:
            raise UsageError(f"{text!r} is not a module or function", hint=_CHOOSE)
        return cls(module=match[1], function=match[2] or "")


def find_program(
    wanted: PackedProgram, project: str, wheels: Sequence[PackedWheel], *, local_project: str = ""
) -> PackedProgram:
    """Return the program to run. Raises CannotPack unless the wheels have it.

    `project` is the first one that the user named, or "". `local_project` is one that was built
    from a directory, or "".
    """
    if wanted.file:
        return wanted
    if wanted.module:
        _check_reference(wanted.module, wanted.function, wheels, local_project)
        return wanted
    owners = {name: wheel for wheel in wheels for name in _scripts(wheel)}
    script = wanted.script or _default_script(project, wheels, list(owners))
    if script not in owners:
        raise CannotPack(f"no package has a script {script!r}", hint=_hint(list(owners)))
    if script in owners[script].entry_points:
        # Only the package: it may create its modules when it is imported.
        package = owners[script].entry_points[script][0].partition(".")[0]
        if not _is_importable(package, wheels):
            raise CannotPack(f"the script {script} imports {package}, which is in no wheel")
    return PackedProgram(script)


def _scripts(wheel: PackedWheel) -> list[str]:
    files = (path.removeprefix(_SCRIPTS) for path in wheel.members if path.startswith(_SCRIPTS))
    names = {name.removesuffix(".exe") for name in files if "/" not in name}
    return sorted(names.union(wheel.entry_points))


def _default_script(project: str, wheels: Sequence[PackedWheel], everything: list[str]) -> str:
    """Return the script that is named like the project, else the project's only one."""
    own = [name for wheel in wheels if wheel.project == project for name in _scripts(wheel)]
    for name in (*own, *everything):
        if normalize(name) == project:
            return name
    if len(own) == 1:
        return own[0]
    problem = f"{project} has {'several scripts' if own else 'no script'}"
    raise CannotPack(problem if project else "nothing to run", hint=_hint(own or everything))


def _hint(scripts: list[str]) -> str:
    listed = ", ".join(sorted(scripts)[:_MAX_LISTED]) + (", ..." if scripts[_MAX_LISTED:] else "")
    return f"{_CHOOSE}; the scripts are: {listed}" if scripts else _CHOOSE


def _check_reference(
    module: str, function: str, wheels: Sequence[PackedWheel], local_project: str
) -> None:
    if module.partition(".")[0] in sys.stdlib_module_names:
        return
    if not _is_importable(module, wheels):
        hint = OWN_CODE
        if local_project:
            hint = (
                f"the wheel of {local_project} lacks it: list it in the project's pyproject.toml,"
                " such as with `py-modules` or `packages` in [tool.setuptools]"
            )
        raise CannotPack(f"no package has a module {module}", hint=hint)
    base = _SITE + module.replace(".", "/")
    if not function:
        is_package = any(path.startswith(f"{base}/") for each in wheels for path in each.members)
        if is_package and not _is_importable(f"{module}.__main__", wheels):
            raise CannotPack(f"{module} is a package without a module __main__", hint=_CHOOSE)
        return
    # Without running the module, only a name that does not occur at all is certainly wrong.
    name = function.partition(".")[0]
    for wheel in wheels:
        for path in wheel.members.keys() & {f"{base}.py", f"{base}/__init__.py"}:
            with wheel.open() as archive:
                files = wheel_install.ZippedWheel(archive)
                source = wheel_install.read_text(files, wheel.members[path])
            if not re.search(rf"\b{name}\b|import\s*\*|__getattr__|globals\(|sys\.modules", source):
                raise CannotPack(f"the module {module} has no function {name}", hint=_CHOOSE)


def _is_importable(module: str, wheels: Sequence[PackedWheel]) -> bool:
    """Return whether a module may exist. A .pth file can make any directory a root of imports."""
    paths = [path for wheel in wheels for path in wheel.members if path.startswith(_SITE)]
    has_other_roots = any(path.endswith(".pth") and path.count("/") == 1 for path in paths)
    pattern = re.compile(
        (".*/" if has_other_roots else re.escape(_SITE))
        + module.replace(".", "/")
        + r"(?:/.*|\.pyc?|(?:\.[\w-]+)?\.(?:so|pyd))"
    )
    return module in sys.stdlib_module_names or any(map(pattern.fullmatch, paths))
