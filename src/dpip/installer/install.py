"""First start of a packed executable: creates a virtual environment with the wheels in its lock.

The environment is built in a temporary directory beside its final place, with scripts that already
name the final place, and is renamed when it is complete. So a killed start leaves nothing that
another one would use, and of concurrent starts the first to finish wins; no lock is needed.

It has no pip, so it needs no `ensurepip`, which Debian ships separately.
"""

from __future__ import annotations

import contextlib
import csv
import json
import os
import shutil
import site
import sys
import time
import venv
import zipfile
from pathlib import Path
from typing import Any

from . import compatibility, places, wheel_install
from .download import CannotStart, WheelSources, cannot_write

LOCK = "lock.json"
MAIN = "dpip-main"
"""Directory of the script that runs the program. A packed script is there in the archive too."""
DAY = 86400.0
_UNFINISHED = ".new-"
_RENAME_ATTEMPTS = 10


def prepare(archive: str, preferred: str, key: str) -> str:
    """Return the path of a complete environment, or "" after printing an error.

    It is `preferred`, unless the home cannot be written.
    """
    try:
        with zipfile.ZipFile(archive) as packed:
            lock = json.loads(packed.read(LOCK))
        interpreter = compatibility.this_interpreter()
        entry = compatibility.choose(lock, interpreter)
        if entry is None:
            raise CannotStart(
                f"{Path(archive).name} does not run with {interpreter}",
                f"it needs {'; or '.join(lock['supported'])}",
            )
        environment = _writable_place(Path(preferred), key)
        if not places.is_complete(str(environment)):
            _install(archive, lock, entry, environment)
    except CannotStart as error:
        sys.stderr.write(f"error: {error}\n" + (f"hint: {error.hint}\n" if error.hint else ""))
        return ""
    return str(environment)


def _writable_place(preferred: Path, key: str) -> Path:
    try:
        if not preferred.is_absolute():
            raise OSError("there is no home directory")
        preferred.parent.mkdir(parents=True, exist_ok=True)
        # Not `tempfile`: on Windows it retries almost forever if permission is denied.
        probe = preferred.parent / f"{_UNFINISHED}{os.urandom(8).hex()}"
        probe.mkdir()
        probe.rmdir()
    except OSError as error:
        fallback = "" if os.environ.get("DPIP_CACHE_DIR") else places.temporary_cache()
        if not fallback:
            raise cannot_write(preferred.parent, error) from None
        return Path(places.environment_path(fallback, key))
    return preferred


def _install(archive: str, lock: dict[str, Any], entry: dict[str, Any], environment: Path) -> None:
    files = {digest: lock["files"][digest] for digest in entry["files"]}
    sources = WheelSources(archive, Path(places.cache(), "files"))
    _remove_abandoned(environment.parent)
    temporary = environment.parent / f"{_UNFINISHED}{os.urandom(8).hex()}"
    tree = temporary / "env"
    try:
        temporary.mkdir()
        layout, python = _create_environment(tree)
        if lock["system_packages"]:
            _show_own_packages(tree / layout.site)
        writer, scripts = wheel_install.ScriptWriter(str(environment / python)), []
        for wheel, (digest, file) in zip(sources.fetch_all(files, temporary), files.items()):  # noqa: B905
            try:
                scripts += wheel_install.install(str(wheel), str(tree), writer, layout)
            except wheel_install.BadWheel as error:
                raise CannotStart(f"cannot install {file['filename']}: {error}") from None
            sources.keep(digest, file, wheel)
        if entry["program"]["file"]:
            with zipfile.ZipFile(archive) as packed:
                packed.extract(f"{MAIN}/{entry['program']['file']}", tree)
        command = _command(entry["program"], tree, layout, python, scripts)
        (tree / places.COMMAND).write_text("\n".join(command), "utf-8")
        _check_whole(tree, layout, python, len(files))
        _publish(tree, environment)
    except (OSError, ValueError) as error:  # ValueError: `venv` refuses some paths
        raise cannot_write(environment, error) from None
    finally:
        shutil.rmtree(temporary, ignore_errors=True)


class _Builder(venv.EnvBuilder):
    def setup_scripts(self, context: Any) -> None:
        """Write no `activate` scripts: they would name the temporary directory."""
        self.context = context


def _create_environment(tree: Path) -> tuple[wheel_install.Layout, str]:
    """Create an empty environment; return its layout and the relative path of its Python."""
    # Before Python 3.11, an environment that is created from another one would depend on it.
    sys._base_executable = places.base_python()  # type: ignore[attr-defined]  # noqa: SLF001
    builder = _Builder(symlinks=os.name != "nt")
    builder.create(tree)
    # `sysconfig` describes the base installation, whose layout differs on Debian and macOS.
    folder = min([*tree.glob("lib/*/site-packages"), *tree.glob("Lib/site-packages")])
    python = Path(builder.context.env_exe).relative_to(tree)
    if os.name != "nt":
        python = python.with_name("python")
    headers = "include/site/python{}.{}/{{name}}".format(*sys.version_info)
    layout = wheel_install.Layout(folder.relative_to(tree).as_posix(), python.parent.name, headers)
    return layout, str(python)


def _show_own_packages(folder: Path) -> None:
    """Let the environment with this site-packages also import the packages of this Python."""
    # `system_site_packages` would skip a virtual environment, and show those of its base.
    known = {*site.getsitepackages(), site.getusersitepackages()}
    sites = [each for each in sys.path if each in known]
    lines = (f"import site; site.addsitedir({each!a})\n" for each in sites)
    (folder / "dpip-system.pth").write_text("".join(lines), "ascii")


def _command(
    program: dict[str, str],
    tree: Path,
    layout: wheel_install.Layout,
    python: str,
    python_scripts: list[Path],
) -> list[str]:
    """Return the command that runs a program, as paths relative to the environment."""
    if program["file"]:
        return [python, str(Path(MAIN, program["file"]))]
    if program["module"]:
        # Not `python -m`, which would import from the current directory.
        script = Path(MAIN, program["module"].partition(".")[0])
        (tree / script.parent).mkdir(exist_ok=True)
        source = wheel_install.script_source(program["module"], program["function"])
        (tree / script).write_text(source, "utf-8")
        return [python, str(script)]
    script = Path(layout.scripts, program["script"])
    if not (tree / script).exists():
        script = script.with_name(f"{script.name}.exe")
    return [python, str(script)] if tree / script in python_scripts else [str(script)]


def _check_whole(tree: Path, layout: wheel_install.Layout, python: str, wheels: int) -> None:
    """Raise CannotStart if somebody has deleted files of a new environment, as a cleaner does."""
    packages = tree / layout.site
    records = list(packages.glob("*.dist-info/RECORD"))
    paths = [tree / python, tree / "pyvenv.cfg"]
    for record in records:
        rows = csv.reader(record.read_text("utf-8").split("\n"))
        paths += (packages / row[0] for row in rows if row)
    if len(records) < wheels or not all(map(os.path.lexists, paths)):
        raise CannotStart("files of the cache were deleted during this start", "start it again")


def _publish(tree: Path, environment: Path) -> None:
    """Rename a complete environment to its final name, unless another process was faster."""
    for attempt in range(1, _RENAME_ATTEMPTS + 1):
        try:
            tree.rename(environment)
        except OSError:
            if places.is_complete(str(environment)):
                return
            if attempt == _RENAME_ATTEMPTS:
                raise
            # Either somebody has deleted a part of an earlier environment, or, on Windows, a virus
            # scanner still has a new file open.
            with contextlib.suppress(OSError):
                environment.rename(tree.with_name(f"damaged-{attempt}"))
                continue
            time.sleep(0.1 * attempt)
        else:
            return


def _remove_abandoned(parent: Path) -> None:
    """Remove the temporary directories of killed processes, when they are older than a day."""
    for left in parent.glob(_UNFINISHED + "*"):
        with contextlib.suppress(OSError):
            if left.stat().st_mtime < time.time() - DAY:
                shutil.rmtree(left, ignore_errors=True)
