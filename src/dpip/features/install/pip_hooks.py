"""Runs pip so that it hands over or reuses the wheels that it builds, and refuses hostile ones.

No command of pip hands over an editable wheel, and its cache keeps no wheel of a local folder. So
the user's Python runs this text, which wraps a few of pip's functions and then starts pip. The
arguments are five paths, followed by pip's own arguments:

1. The folder that has pip; empty if pip is in the environment.
2. The folder of kept builds. A project that has a wheel there is not built again.
3. The output folder, to which pip copies wheels instead of installing them. If this argument is
   empty, pip installs as usual: dpip has given up, and pip does the whole job.
4. dpip's own folder, for the code that finds hostile wheels.
5. The file in which to say why a wheel was refused. With an output folder it is not used,
   because dpip then checks the wheels itself.

These functions are no stable interface. If one is missing, this script fails before anything is
built. pip then does the whole job, but never without the check for hostile wheels.
"""

from __future__ import annotations

import contextlib
import hashlib
import importlib.machinery
import importlib.util
import os
import re
import runpy
import shutil
import sys
import types
import zipfile
from pathlib import Path
from typing import Any


def _module(name: str) -> Any:
    return importlib.import_module(f"pip._internal.{name}")


def _folder_for(requirement: Any, kept: Path) -> Path:
    """Return the folder for the wheel of one of pip's requirements."""
    link = requirement.link
    # A branch may move between two runs of pip.
    origin = requirement.download_info.to_json() if requirement.download_info else ""
    commit = re.findall(r'"commit_id": "(\w+)"', origin)
    key = (link.url_without_fragment, link.subdirectory_fragment, requirement.editable, commit)
    return kept / hashlib.sha256(ascii(key).encode()).hexdigest()[:32]


def reuse_builds(kept: Path, *, keeps_new: bool) -> None:
    """Make pip take wheels, and their metadata, from the folder `kept`."""
    builder = _module("wheel_builder")
    requirements = _module("req.req_install")
    build = builder._build_one_inside_env
    prepare_metadata = requirements.InstallRequirement.prepare_metadata
    names = ("generate_metadata", "generate_editable_metadata")
    generators = {name: getattr(requirements, name) for name in names}

    def build_once(requirement: Any, output_dir: str, *args: Any, **kwargs: Any) -> Any:
        folder = _folder_for(requirement, kept)
        if wheel := next(folder.glob("*.whl"), None):
            return shutil.copy(wheel, output_dir)
        built = build(requirement, output_dir, *args, **kwargs)
        if built and keeps_new:
            partial = folder.with_suffix(".partial")
            partial.mkdir()
            shutil.copy(built, partial)
            partial.rename(folder)
        return built

    def prepare_once(requirement: Any, *args: Any, **kwargs: Any) -> Any:
        # Some backends, such as that for Meson, build the whole wheel to get its metadata.
        if wheel := next(_folder_for(requirement, kept).glob("*.whl"), None):
            vars(requirements).update(dict.fromkeys(names, lambda **_: _extract_metadata(wheel)))
        try:
            return prepare_metadata(requirement, *args, **kwargs)
        finally:
            vars(requirements).update(generators)

    builder._build_one_inside_env = build_once
    requirements.InstallRequirement.prepare_metadata = prepare_once


def _extract_metadata(wheel: Path) -> str:
    """Extract the .dist-info folder beside a wheel, and return its path."""
    with zipfile.ZipFile(wheel) as archive:
        names = [name for name in archive.namelist() if re.match(r"[^/]+\.dist-info/", name)]
        archive.extractall(wheel.parent, names)
    return str(next(wheel.parent.glob("*.dist-info")))


def hand_over_wheels(output: Path) -> None:
    """Make pip copy each wheel to `output` and not install it, with its name and its origin."""
    requirements = _module("req.req_install")
    install = requirements.InstallRequirement.install

    def install_only_wheels(requirement: Any, *args: Any, **kwargs: Any) -> None:
        if not requirement.is_wheel:
            # An old pip would now run `setup.py install`, whose work could not be reused.
            sys.exit(1)
        install(requirement, *args, **kwargs)

    def copy(name: str, wheel: str, *, direct_url: Any, **_: Any) -> None:
        path = Path(shutil.copy(wheel, output))
        path.with_suffix(".json").write_text(direct_url.to_json(), "utf-8")
        path.with_suffix(".name").write_text(name, "utf-8")

    requirements.InstallRequirement.install = install_only_wheels
    # Older pips have imported it by now, and newer ones do so when they need it.
    requirements.install_wheel = _module("operations.install.wheel").install_wheel = copy


def refuse_hostile_wheels(dpip_folder: str, refusal: Path) -> None:
    """Make pip stop before it installs or saves a hostile wheel, and write why to `refusal`.

    A package can always make dpip leave the job to pip, even before dpip has seen its wheel.
    """
    # Only `dpip.installer` is imported, which needs nothing but the standard library.
    sys.modules["dpip"] = types.ModuleType("dpip")
    sys.modules["dpip"].__path__ = [dpip_folder]
    # This may be another Python than dpip's, and should leave nothing in dpip's folder.
    before, sys.dont_write_bytecode = sys.dont_write_bytecode, True
    wheel_install = importlib.import_module("dpip.installer.wheel_install")
    hostile_wheels = importlib.import_module("dpip.installer.hostile_wheels")
    sys.dont_write_bytecode = before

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

    command = _module("commands.install")
    preparer = _module("operations.prepare").RequirementPreparer
    install_all, save = command.install_given_reqs, preparer.save_linked_requirement

    def check_and_install_all(requirements: Any, *args: Any, **kwargs: Any) -> Any:
        for requirement in requirements:
            check(requirement)
        return install_all(requirements, *args, **kwargs)

    def check_and_save(self: Any, requirement: Any) -> Any:
        check(requirement)
        return save(self, requirement)

    command.install_given_reqs = check_and_install_all
    preparer.save_linked_requirement = check_and_save


def main() -> None:
    """Run pip."""
    pip_folder, kept, output, dpip_folder, refusal = sys.argv[1:6]
    del sys.argv[1:6]
    if pip_folder:
        # Only pip is taken from there, and not the packages beside it.
        spec = importlib.machinery.PathFinder.find_spec("pip", [pip_folder])
        assert spec is not None
        assert spec.loader is not None
        sys.modules["pip"] = importlib.util.module_from_spec(spec)
        spec.loader.exec_module(sys.modules["pip"])
    if output:
        # In another order, pip's modules import each other in a circle.
        _module("commands.install")
        reuse_builds(Path(kept), keeps_new=True)
        hand_over_wheels(Path(output))
    else:
        try:
            refuse_hostile_wheels(dpip_folder, Path(refusal))
        except (ImportError, AttributeError) as error:
            sys.exit(
                f"error: dpip cannot check the wheels that this pip would install: {error}\n"
                "hint: add --use-pip to rely on pip's own checks"
            )
        # Without this, pip only has to build again.
        with contextlib.suppress(ImportError, AttributeError):
            reuse_builds(Path(kept), keeps_new=False)
    runpy.run_module("pip", run_name="__main__", alter_sys=True)
