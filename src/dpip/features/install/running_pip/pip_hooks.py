"""A script that runs pip with a few of its internal functions wrapped. `with_pip.py` starts it.

dpip runs pip like this in three cases:

- To build wheels that dpip then installs itself (`builds.py`). No command of pip outputs an
  editable wheel, so the hooks make `pip install` copy its wheels to a folder instead of installing.
- To run the whole command after dpip has begun it and given up. The hooks make pip reuse the wheels
  from the first case, as pip's cache keeps no wheel of a local folder. They also make it refuse
  *hostile* wheels, which would write outside the environment or replace its Python.
- To run any command of a user with rules. The hooks make it refuse a blocked archive on the disk.

The user's Python runs this text with `-c`, and `with_pip.py` appends the call of `main`. The
arguments are these six, followed by pip's own:

1. The folder that has pip; empty if pip is in the environment.
2. The folder of kept builds. A project that has a wheel there is not built again.
3. The output folder, to which pip copies wheels instead of installing them. If this argument is
   empty, pip installs as usual: dpip has given up, and pip does the whole job.
4. dpip's own folder, for the code that finds hostile wheels.
5. The file in which to say why a wheel was refused. With an output folder it is not used,
   because dpip then checks the wheels itself. If it is empty, hostile wheels are left to pip.
6. A command, in JSON, that judges local archives. It is empty without rules. If one is blocked, it
   creates the file that is its last argument.

pip's internal functions are no stable interface. If one is missing in the first case, this script
fails before anything is built, and dpip goes on to the second case. There, pip can do without the
reuse of wheels. But if the check for hostile wheels cannot be installed, the command fails.
"""

from __future__ import annotations

import contextlib
import hashlib
import importlib.machinery
import importlib.util
import json
import os
import re
import runpy
import shutil
import subprocess
import sys
import types
import zipfile
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit
from urllib.request import url2pathname


def _module(name: str) -> Any:
    return importlib.import_module(f"pip._internal.{name}")


def _folder_for(requirement: Any, kept: Path) -> Path:
    """Return the folder below `kept` for the wheel of one of pip's `InstallRequirement`s."""
    link = requirement.link
    # The commit is part of the key, because a branch may move between two runs of pip.
    origin = requirement.download_info.to_json() if requirement.download_info else ""
    commit = re.findall(r'"commit_id": "(\w+)"', origin)
    key = (link.url_without_fragment, link.subdirectory_fragment, requirement.editable, commit)
    return kept / hashlib.sha256(ascii(key).encode()).hexdigest()[:32]


def reuse_builds(kept: Path, *, keeps_new: bool) -> None:
    """Make pip take wheels, and their metadata, from the folder `kept` instead of building them.

    With `keeps_new`, the wheels that pip does build are added to that folder.
    """
    builder = _module("wheel_builder")
    req_install = _module("req.req_install")
    build = builder._build_one_inside_env
    prepare_metadata = req_install.InstallRequirement.prepare_metadata
    generator_names = ("generate_metadata", "generate_editable_metadata")
    original_generators = {name: getattr(req_install, name) for name in generator_names}

    def build_once(requirement: Any, output_dir: str, *args: Any, **kwargs: Any) -> Any:
        folder = _folder_for(requirement, kept)
        if wheel := next(folder.glob("*.whl"), None):
            return shutil.copy(wheel, output_dir)
        built = build(requirement, output_dir, *args, **kwargs)
        if built and keeps_new:
            # The folder gets its name only when the wheel is complete.
            partial = folder.with_suffix(".partial")
            partial.mkdir()
            shutil.copy(built, partial)
            partial.rename(folder)
        return built

    def prepare_once(requirement: Any, *args: Any, **kwargs: Any) -> Any:
        # Some backends, such as that for Meson, build the whole wheel to get its metadata.
        if wheel := next(_folder_for(requirement, kept).glob("*.whl"), None):
            # For this one call, pip's metadata generators read the kept wheel instead.
            for name in generator_names:
                setattr(req_install, name, lambda **_: _extract_metadata(wheel))
        try:
            return prepare_metadata(requirement, *args, **kwargs)
        finally:
            vars(req_install).update(original_generators)

    builder._build_one_inside_env = build_once
    req_install.InstallRequirement.prepare_metadata = prepare_once


def _extract_metadata(wheel: Path) -> str:
    """Extract the .dist-info folder beside a wheel, and return its path."""
    with zipfile.ZipFile(wheel) as archive:
        names = [name for name in archive.namelist() if re.match(r"[^/]+\.dist-info/", name)]
        archive.extractall(wheel.parent, names)
    return str(next(wheel.parent.glob("*.dist-info")))


def hand_over_wheels(output: Path) -> None:
    """Make pip copy each wheel to `output` instead of installing it.

    Beside `X.whl`, `X.json` gets the text of direct_url.json, and `X.name` the project's name.
    """
    req_install = _module("req.req_install")
    install = req_install.InstallRequirement.install

    def install_only_wheels(requirement: Any, *args: Any, **kwargs: Any) -> None:
        if not requirement.is_wheel:
            # An old pip would now run `setup.py install`, whose work could not be reused.
            sys.exit(1)
        install(requirement, *args, **kwargs)

    def copy(name: str, wheel: str, *, direct_url: Any, **_: Any) -> None:
        path = Path(shutil.copy(wheel, output))
        path.with_suffix(".json").write_text(direct_url.to_json(), "utf-8")
        path.with_suffix(".name").write_text(name, "utf-8")

    req_install.InstallRequirement.install = install_only_wheels
    # `install_wheel` is replaced in two places. Older pips have imported it into `req_install` by
    # now, and newer ones import it from its own module when they need it.
    req_install.install_wheel = _module("operations.install.wheel").install_wheel = copy


def refuse_hostile_wheels(dpip_folder: str, refusal: Path) -> None:
    """Make pip stop before it installs or saves a hostile wheel, and write why to `refusal`.

    Otherwise a package could get around dpip's check, by making dpip leave the job to pip.
    """
    # dpip need not be installed in this Python. An empty module stands in for its package, so that
    # only `dpip.installer` is imported, which needs nothing but the standard library.
    sys.modules["dpip"] = types.ModuleType("dpip")
    sys.modules["dpip"].__path__ = [dpip_folder]
    # This may be another Python than dpip's, and should leave nothing in dpip's folder.
    previous_setting, sys.dont_write_bytecode = sys.dont_write_bytecode, True
    wheel_install = importlib.import_module("dpip.installer.wheel_install")
    hostile_wheels = importlib.import_module("dpip.installer.hostile_wheels")
    sys.dont_write_bytecode = previous_setting

    def check(requirement: Any) -> None:
        if not (requirement.is_wheel and requirement.local_file_path):
            return
        try:
            with wheel_install.opened(requirement.local_file_path) as files:
                hostile_wheels.refuse_hostile(files, windows=os.name == "nt")
        except wheel_install.BadWheel as error:
            filename = Path(requirement.local_file_path).name
            refusal.write_text(f"{filename} is not safe to install: {error}", "utf-8", "replace")
            # For any other kind of error, pip would print a traceback.
            raise _module("exceptions").InstallationError(f"dpip refuses {filename}") from None

    def check_all(requirements: Any) -> None:
        for requirement in requirements:
            check(requirement)

    _before_placing(check_all)


def refuse_blocked_archives(judge: list[str]) -> None:
    """Make pip stop before it installs or saves a local archive that the command `judge` blocks."""

    def check_all(requirements: Any) -> None:
        # After a build, `link` is the built wheel. Old pips have nothing else.
        origins = (getattr(each, "download_info", None) or each.link for each in requirements)
        urls = [urlsplit(origin.url) for origin in origins if origin]
        if paths := [url2pathname(url.path) for url in urls if url.scheme == "file"]:
            # If the node does not answer, the check after the command warns of that.
            subprocess.run([*judge, *paths], check=False, stderr=subprocess.DEVNULL)
            if Path(judge[-1]).exists():
                raise _module("exceptions").InstallationError("dpip refuses a blocked file")

    _before_placing(check_all)


def _before_placing(check_all: Any) -> None:
    """Have a function called with pip's requirements before any is installed, or one is saved."""
    command = _module("commands.install")
    preparer = _module("operations.prepare").RequirementPreparer
    install_all, save = command.install_given_reqs, preparer.save_linked_requirement

    def check_and_install_all(requirements: Any, *args: Any, **kwargs: Any) -> Any:
        check_all(requirements)
        return install_all(requirements, *args, **kwargs)

    def check_and_save(self: Any, requirement: Any) -> Any:
        check_all([requirement])
        return save(self, requirement)

    command.install_given_reqs = check_and_install_all
    preparer.save_linked_requirement = check_and_save


def main() -> None:
    """Install the hooks, and run pip."""
    pip_folder, kept, output, dpip_folder, refusal, judge = sys.argv[1:7]
    del sys.argv[1:7]
    if pip_folder:
        # Only pip is taken from there, and not the packages beside it.
        spec = importlib.machinery.PathFinder.find_spec("pip", [pip_folder])
        assert spec is not None
        assert spec.loader is not None
        sys.modules["pip"] = importlib.util.module_from_spec(spec)
        spec.loader.exec_module(sys.modules["pip"])
    if output:
        # This module has to be imported first, or pip's modules run into a circular import.
        _module("commands.install")
        reuse_builds(Path(kept), keeps_new=True)
        hand_over_wheels(Path(output))
    elif refusal:
        try:
            refuse_hostile_wheels(dpip_folder, Path(refusal))
        except (ImportError, AttributeError) as error:
            sys.exit(
                f"error: dpip cannot check the wheels that this pip would install: {error}\n"
                "hint: add --use-pip to rely on pip's own checks"
            )
        # This hook is optional: without it, pip merely builds the wheels again.
        with contextlib.suppress(ImportError, AttributeError):
            reuse_builds(Path(kept), keeps_new=False)
    if not output and json.loads(judge):
        # Without this hook, the check after the command still reports a blocked package.
        with contextlib.suppress(ImportError, AttributeError):
            refuse_blocked_archives(json.loads(judge))
    if sys.path[0] == str(Path.cwd()):
        # This entry is from PYTHONPATH, but pip removes it, taking it for the one that -m adds.
        sys.path.insert(0, sys.path[0])
    runpy.run_module("pip", run_name="__main__", alter_sys=True)
