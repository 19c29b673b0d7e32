"""Chooses the Python environment that a command such as `dpip install` or `dpip resolve` works on.

pip works on the environment in which it is installed. That would be wrong for dpip, which pipx or
uv may have installed in a *tool environment* of its own, where nobody wants packages. So
`target_python` takes the first of these:

1. The active environment, by VIRTUAL_ENV or CONDA_PREFIX.
2. `./.venv`, which may also be a file that holds the path of the environment (PEP 832).
3. The Python of the first `pip` on PATH, as after `ENV PATH=/opt/venv/bin:$PATH` in a Dockerfile.
4. conda's base environment, or else dpip's own Python, unless that is in a tool environment.

`pip_command` then chooses the pip to run. That is the environment's own pip if it has one. If not,
as after `uv venv`, dpip's pip works on the environment with `--python`. But a new pip does not run
on an old Python, so if the user names an old one with `--python`, its own pip is run instead.

`./.venv` may have come with a cloned repository, and its `python` may then be any program. Unless
the user has activated it, that Python runs only for pip's commands, and not even for those if git
tracks it. All other commands only read its files.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
from contextlib import suppress
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.base.pip.program import PipMissing, environment_python, has_pip, pip_of
from dpip.base.system.files import user_id
from dpip.base.system.places import environment_of, environment_program
from dpip.base.system.programs import absolute_search_path, find_program
from dpip.base.system.safe_path import with_safe_path
from dpip.base.system.venv_file import VENV, venv_in
from dpip.client.environments.tracked_files import GitCheckFailed, is_tracked
from dpip.tools.calls import pip_call

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

_COMMANDS_NEEDING_ENVIRONMENT = frozenset(
    {"check", "freeze", "inspect", "install", "list", "show", "uninstall"}
)
_NO_ENVIRONMENT_OPTIONS = ("help", "target", "path")
"""Options with which these commands leave the environment alone."""
_VERSION = r"(?m)^(?:version(?:_info)?\s*=\s*|python-)(\d\.\d{1,2}(?:\.\d{1,2})?)\b"
"""The version of Python in pyvenv.cfg, or in the name of one of conda's records."""
_QUOTED_PYTHON = rb'"((?:/|[A-Za-z]:\\)[^"\n]*(?:python|pypy)[\w.]*)"'
_UNQUOTED_PYTHON = rb"((?:/|[A-Za-z]:\\)\S*(?:python|pypy)[\w.]*)"
_INTERPRETER = re.compile(rb"(?:#! ?|'''exec' )(?:%s|%s)\s" % (_QUOTED_PYTHON, _UNQUOTED_PYTHON))
"""Finds the interpreter of a console script. It is in the shebang, or in the `exec` line that pip
writes for a long path or one with spaces. On Windows, the shebang follows the launcher's code."""
_ENVIRONMENT_MARKERS = ("pyvenv.cfg", "conda-meta")
"""A folder with one of these is an environment."""
STAGING_FOLDER = ".dpip-staging"
"""Where `dpip install` prepares its changes, inside an environment."""


class NoEnvironment(DpipError):
    """No environment is active, and the current folder has no usable .venv."""

    slug = "no-environment"
    exit_code = 7
    default_hint = (
        "create one with `python3 -m venv .venv`, activate one, "
        "or name one: `dpip --python PATH install …`"
    )


def pip_command(
    name: str, arguments: Sequence[str], environ: Mapping[str, str], *, only_help: bool = False
) -> list[str]:
    """Return the command line for pip's command `name`; `arguments` are all of pip's arguments.

    Raises NoEnvironment, GitCheckFailed and PipMissing. `only_help` says that the command only
    prints help. dpip's own pip is then used if the environment is unusable, or is a `./.venv` that
    the user has not activated.
    """
    if only_help:
        with suppress(NoEnvironment, GitCheckFailed):
            python = target_python(environ, for_pip=True)
            # Asking for help is no reason to run a program that has come with the folder.
            if python is None or is_chosen(python, environ):
                return pip_command(name, arguments, environ)
        return [str(_own_python()), "-m", "pip", *arguments]
    call = pip_call(arguments)
    if call.may_have("python") or environ.get("PIP_PYTHON"):
        return _for_named_python(name, arguments, environ)
    python = target_python(environ, for_pip=True)
    if python is None:
        if name in _COMMANDS_NEEDING_ENVIRONMENT and not call.may_have(*_NO_ENVIRONMENT_OPTIONS):
            raise NoEnvironment("no virtual environment found")
        python = Path(sys.executable)
    if not is_chosen(python, environ) and is_tracked(Path(".venv")):
        raise NoEnvironment(
            ".venv is tracked by git, so it may have come with the repository",
            hint="activate it if you trust it, or create another one",
        )
    _require_python_3(python, version_from_files(python))
    if name == "lock" and _pip_lacks_lock_command(python):
        # The environment's pip is too old for `pip lock`, as on Debian 12. dpip's own pip is used
        # below, if that is new enough.
        if _pip_lacks_lock_command(_own_python()):
            raise PipMissing("`pip lock` needs pip 25.1 or later", hint="run `dpip install -U pip`")
    elif has_pip(python):
        return [str(python), "-m", "pip", *arguments]
    # The environment has no suitable pip, so dpip's own works on it.
    own_python, version = _own_python(), version_from_files(python)
    if version and version < _oldest_python_for_pip_of(own_python):
        raise _no_usable_pip(python, version)
    return [str(own_python), "-m", "pip", "--python", str(python), *arguments]


def _own_python() -> Path:
    """Return the Python of dpip's own pip, whichever environment is active. Raises PipMissing."""
    return environment_python({})


def _for_named_python(name: str, arguments: Sequence[str], environ: Mapping[str, str]) -> list[str]:
    """Return the command line for `--python` or PIP_PYTHON. Raises NoEnvironment and PipMissing."""
    pips_python = environment_python(environ)
    unchanged_command = [str(pips_python), "-m", "pip", *arguments]
    call = pip_call(arguments)
    # pip refuses the option after its command.
    before_command = call.argv.index(name) if name in call.argv else len(call.argv)
    call = call._replace(arguments=tuple(x for x in call.arguments if x.start < before_command))
    python_option = call.value("python") or environ.get("PIP_PYTHON", "")
    # Like pip, take the folder of an environment too.
    if Path(python_option).is_dir():
        python = environment_program(python_option).absolute()
    else:
        python = Path(python_option).absolute()
    if not python_option or not python.is_file():
        return unchanged_command  # pip says what is wrong
    version = version_from_files(python) or _version_by_running(python)
    _require_python_3(python, version)
    if not version or version >= _oldest_python_for_pip_of(pips_python):
        return unchanged_command
    # The named Python is too old for the pip that would work on it, so its own pip has to run.
    if not has_pip(python) or (name == "lock" and _pip_lacks_lock_command(python)):
        raise _no_usable_pip(python, version)
    return [str(python), "-m", *call.argv_without("python")]


def _pip_lacks_lock_command(python: Path) -> bool:
    """Return whether a Python has a pip from before `pip lock`."""
    folder = pip_of(python)
    return folder is not None and not (folder / "_internal/commands/lock.py").is_file()


def pip_process(
    command: Sequence[str], environ: Mapping[str, str]
) -> tuple[list[str], Mapping[str, str]]:
    """Return the command and variables with which to start `PYTHON -m pip …`.

    The current folder is kept off `sys.path`, so that a `pip.py` in it does not run.

    With `--python`, pip only starts a second pip, and does not pass SIGTERM on: a command that was
    stopped would go on installing. So the second pip is started directly, just as pip would do it.
    """
    python, _, _, *arguments = command
    target = named_python(arguments)
    # pip obeys the last `--python`. `target` is the first one, so the second pip is started
    # directly only if no other follows.
    options = pip_call(arguments).possible_options
    is_last = len({option.start for option in options if option.name == "python"}) == 1
    if target and is_last and python == sys.executable:
        own_pip = find_spec("pip")
        if own_pip and own_pip.origin:
            runner = Path(own_pip.origin).with_name("__pip-runner__.py")
            if runner.is_file():
                second_pip = [target, str(runner), *arguments]
                return second_pip, {**environ, "_PIP_RUNNING_IN_SUBPROCESS": "1"}
    return with_safe_path(*command), environ


def named_python(arguments: Sequence[str]) -> str | None:
    """Return the program that pip would start if its arguments begin with `--python PROGRAM`.

    The path is not normalized, because pip does not normalize it either. It becomes
    `sys.executable`, and from there the shebang of installed scripts, which must match pip's.
    """
    if len(arguments) < 2 or arguments[0] != "--python":
        return None
    # Leave a bare name such as `python3` to pip. pip checks that it exists in the current folder,
    # but then runs the program of that name on PATH.
    has_folder = Path(arguments[1]).name != arguments[1]
    return arguments[1] if has_folder and Path(arguments[1]).is_file() else None


def _oldest_python_for_pip_of(python: Path) -> tuple[int, ...]:
    """Return the oldest version that the pip of a Python runs on, such as (3, 10); else ()."""
    own_pip = find_spec("pip") if python == Path(sys.executable) else None
    folder = Path(own_pip.origin).parent if own_pip and own_pip.origin else pip_of(python)
    if not folder:
        return ()
    # Not `importlib.metadata`, whose import would slow down each install with `--python`.
    for path in folder.parent.glob("pip-*.dist-info/METADATA"):
        with suppress(OSError):
            if match := re.search(rb"(?m)^Requires-Python: *>= *(\d+)\.(\d+)", path.read_bytes()):
                return int(match[1]), int(match[2])
    return ()


def version_from_files(python: Path) -> tuple[int, ...]:
    """Return a version such as (3, 8) without running the Python; () if its files do not say."""
    try:
        return _major_and_minor(_recorded_version(environment_of(python)))
    except NoEnvironment:
        return _major_and_minor(python.resolve().name)


def _version_by_running(python: Path) -> tuple[int, ...]:
    """Run a Python, and return its version such as (3, 8); () if that fails."""
    command = [str(python), "-Ec", "import sys; print(sys.version)"]
    with suppress(OSError, subprocess.SubprocessError):
        result = subprocess.run(command, capture_output=True, timeout=60, check=False)
        return _major_and_minor(os.fsdecode(result.stdout))
    return ()


def _major_and_minor(text: str) -> tuple[int, ...]:
    match = re.match(r"(?:python|pypy)?(\d)\.(\d+)", text)
    return (int(match[1]), int(match[2])) if match else ()


def _require_python_3(python: Path, version: tuple[int, ...]) -> None:
    if version[:1] == (2,):
        raise NoEnvironment(
            f"{python} is Python 2, for which dpip cannot run pip",
            hint=f"run `dpip run -- {python} -m pip …` instead",
        )


def _no_usable_pip(python: Path, version: tuple[int, ...]) -> PipMissing:
    """Return the error for a Python that is too old for dpip's pip, and lacks a usable own pip."""
    too_old = "that of dpip does not support Python {}.{}".format(*version)
    if has_pip(python):
        return PipMissing(
            f"the environment's pip has no command `lock`, and {too_old}",
            hint="upgrade its pip to 25.1 or later, or use `dpip resolve`",
        )
    return PipMissing(
        f"the environment has no pip, and {too_old}",
        hint=f"run `{python} -m ensurepip`, or use `dpip run -- uv pip install`",
    )


def target_python(
    environ: Mapping[str, str], *, for_pip: bool = False, starts_shims: bool = True
) -> Path | None:
    """Return the Python of the target environment, in the order at the top of this module.

    `for_pip` says that one of pip's commands is to run. Only then does any `pip` on PATH count;
    otherwise it must be in a virtual environment. The reason is that finding the Python of another
    `pip` may mean starting a *shim*: a script of pyenv or asdf that chooses the real program. A
    file in the current folder can make a shim run any program. If `starts_shims` is false, the shim
    itself is returned.

    Returns None if only dpip's tool environment is left. Raises NoEnvironment for a broken one.
    """
    conda_prefix = environ.get("CONDA_PREFIX")
    # conda activates its base environment in every shell, so the user has not chosen that one.
    is_base = environ.get("CONDA_DEFAULT_ENV") == "base"
    if active := _python_in(environ.get("VIRTUAL_ENV")):
        return active
    if not is_base and (active := _python_in(conda_prefix)):
        return active
    if is_ours(Path(".venv")) and (local := _local_python(for_pip=for_pip)):
        return local
    if program := _first_on_path(environ):
        if for_pip:
            return _python_of(program, environ, starts_shims=starts_shims)
        if (environment_of(program) / "pyvenv.cfg").is_file():
            return _python_in(str(environment_of(program)))
    own_python = None if is_tool_environment(Path(sys.prefix)) else Path(sys.executable)
    return _python_in(conda_prefix) or own_python


def _local_python(*, for_pip: bool) -> Path | None:
    """Return the Python of `./.venv`, if it has one. Raises NoEnvironment."""
    folder = venv_in("")
    if not Path(".venv").is_file():
        return _python_in(folder)
    # `.venv` is a file, and `folder` is the path in it.
    is_environment = any(os.access(Path(folder, mark), os.F_OK) for mark in _ENVIRONMENT_MARKERS)
    if is_environment and (python := _python_in(folder)):
        return python
    # The path is no environment. pip must fail here, and not install into some other Python.
    if for_pip:
        raise NoEnvironment(
            "the file .venv does not hold the path of an environment",
            hint="correct or delete that file, or activate an environment",
        )
    return None


def _python_in(folder: str | None) -> Path | None:
    """Return the Python of an environment, if it has one. Raises NoEnvironment."""
    if not folder:
        return None
    python = environment_program(folder).absolute()
    if python.is_symlink() and not python.is_file():
        raise NoEnvironment(f"the Python of the environment {folder} no longer exists")
    return python if python.is_file() else None


def _first_on_path(environ: Mapping[str, str]) -> Path | None:
    """Return the first pip on PATH, or the Python of an earlier environment that has no pip."""
    # A relative entry would let the current folder choose.
    for folder in filter(os.path.isabs, users_path(environ.get("PATH", "")).split(os.pathsep)):
        names = ["pip", "pip3"]
        # If the folder belongs to an environment, accept its Python when pip is missing. Treat a
        # prefix with dpip's staging folder the same way: dpip is replacing pip there, or was killed
        # while doing so, and pip's scripts may be gone.
        marks = (*_ENVIRONMENT_MARKERS, STAGING_FOLDER)
        if any(os.access(Path(folder).parent / mark, os.F_OK) for mark in marks):
            names += ["python", "python3"]
        for name in names:
            if program := find_program(name, folder):
                return Path(program)
    return None


def _python_of(program: Path, environ: Mapping[str, str], *, starts_shims: bool) -> Path:
    """Return the Python that a result of `_first_on_path` runs. Raises NoEnvironment."""
    if program.stem.startswith("python"):
        return program
    with suppress(OSError, subprocess.SubprocessError):
        with program.open("rb") as file:
            script = file.read(2**18)
        if shebang := _INTERPRETER.search(script):
            quoted, unquoted = shebang.groups()
            python = Path(os.fsdecode(quoted or unquoted))
            if python.is_file():
                return python
        elif shim := _python_launcher_for(program, script, environ):
            if not starts_shims:
                return Path(shim)
            # Only the shim knows which Python it starts, so that Python is asked for its path.
            code = "import os, sys; os.write(1, os.fsencode(sys.executable))"
            output = subprocess.check_output([shim, "-Ic", code], env=environ, timeout=60)
            _, _, last_line = output.rpartition(b"\n")
            python = Path(os.fsdecode(last_line))
            if python.is_file():
                return python
    raise NoEnvironment(f"cannot find the Python of {program}, which is the first pip on PATH")


def _python_launcher_for(pip: Path, script: bytes, environ: Mapping[str, str]) -> str | None:
    """Return the program that starts the Python of a `pip` script which has no path to one."""
    if env_shebang := re.match(rb"#! ?\S*/env ((?:python|pypy)[\w.]*)", script):
        return find_program(env_shebang[1].decode(), absolute_search_path(environ))
    # A shim for pip, as pyenv makes them, has a shim for the same Python beside it. A `python`
    # elsewhere on PATH may be any other Python.
    folders = [pip.parent, pip.resolve().parent]
    if os.name == "nt":
        # On Windows, conda has its Python in the folder above the scripts.
        folders.append(environment_of(pip))
    for folder in folders:
        for name in ("python3", "python"):
            if program := find_program(name, str(folder)):
                return program
    return None


def target_version(environ: Mapping[str, str]) -> str | None:
    """Return the version of `target_python`, or None for dpip's own. Raises NoEnvironment."""
    python = target_python(environ)
    if python is None or python.samefile(sys.executable):
        return None
    if not is_chosen(python, environ):
        return _recorded_version(environment_of(python))
    # pyvenv.cfg may be outdated or lack the patch version, and conda does not write one.
    code = "import sys; print('%d.%d.%d' % sys.version_info[:3])"
    try:
        return subprocess.check_output([python, "-ISc", code], text=True, timeout=60).strip()
    except (OSError, subprocess.SubprocessError):
        hint = "create the environment again, or use --python-version"
        raise NoEnvironment(f"cannot run {python}", hint=hint) from None


def local_version(folder: Path, name: str = VENV) -> str:
    """Return the version of Python in a folder's `.venv`, by its files alone; "" without one."""
    with suppress(NoEnvironment, OSError):
        if is_ours(folder / name):
            return _recorded_version(Path(venv_in(folder, name)))
    return ""


def python_of_first_pip(environ: Mapping[str, str]) -> Path | None:
    """Return the Python that pip's commands work on without an environment. No program runs."""
    with suppress(NoEnvironment):
        if program := _first_on_path(environ):
            return _python_of(program, environ, starts_shims=False)
    return None


def is_free_threaded(python: Path) -> bool:
    """Return whether an environment's Python is free-threaded, judging by its files alone."""
    folder = environment_of(python)
    return any(folder.glob("lib/python3.*t")) or any(python.parent.glob("python3.*t.exe"))


def is_chosen(python: Path, environ: Mapping[str, str]) -> bool:
    """Return whether the user has chosen a Python, rather than dpip having found `./.venv`."""
    folders = (environ.get("VIRTUAL_ENV"), environ.get("CONDA_PREFIX"))
    active = [environment_program(folder).absolute() for folder in folders if folder]
    is_local = python == environment_program(venv_in("")).absolute()
    if not is_local or python in active:
        return True
    # `./.venv` also counts as chosen if dpip runs in it, or if it is on PATH. But that proves
    # nothing if `.venv` is a file, because a file can name any environment: also dpip's own, or one
    # that is further back on PATH.
    if Path(".venv").is_file():
        return False
    if python == Path(sys.executable):
        return True
    return str(python.parent) in environ.get("PATH", "").split(os.pathsep)


def _recorded_version(folder: Path) -> str:
    """Return the version of Python that an environment's files name. Raises NoEnvironment."""
    text = "\n".join(path.name for path in folder.glob("conda-meta/python-*.json"))
    with suppress(OSError):
        if (config := folder / "pyvenv.cfg").is_file():
            with config.open(encoding="utf-8", errors="replace") as file:
                text = file.read(2**16)
    if match := re.search(_VERSION, text):
        return match[1]
    hint = "activate it, or use --python-version"
    raise NoEnvironment(f"{folder} does not say which version of Python it has", hint=hint)


def is_tool_environment(prefix: Path) -> bool:
    """Return whether pipx, `uv tool` or uvx has made this environment."""
    receipts = (prefix / "pipx_metadata.json", prefix / "uv-receipt.toml")
    in_uv_cache = prefix.resolve().parent.name.startswith(("archive-v", "builds-v"))
    return in_uv_cache or any(path.exists() for path in receipts)


def users_path(path: str) -> str:
    """Return PATH without dpip's tool environment: uvx puts its `python` and `pip` first."""
    if not is_tool_environment(Path(sys.prefix)):
        return path
    own_folder = Path(sys.executable).parent.resolve()
    return os.pathsep.join(
        folder for folder in path.split(os.pathsep) if Path(folder).resolve() != own_folder
    )


def is_ours(path: Path) -> bool:
    """Return whether a path exists, and belongs to this user or to the owner of its folder.

    In a shared folder such as /tmp, another user could have planted it otherwise.
    """
    if not path.exists():
        return False
    return path.lstat().st_uid in {user_id(), path.parent.stat().st_uid}
