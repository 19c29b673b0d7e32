"""Reads a wheel's metadata, and checks that dpip can install the wheel exactly as pip would.

pip tolerates many broken wheels, in ways that have changed between its versions. dpip does not
imitate that. `read_wheel` tells three sorts of wheels apart:

- An *ordinary* wheel follows the specification. `installer/wheel_install.py` writes the same files
  for it as pip.
- An *unusual* wheel, such as one without a RECORD, raises FallbackToPip: pip then runs the command.
- A *hostile* wheel would write outside the environment or replace its Python. It raises
  UnsafeWheel, which ends the command, because older pips would install it.
"""

from __future__ import annotations

import csv
import os
import re
import zipfile
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from dpip.base.errors import DpipError
from dpip.features.install.choosing.distributions import PackageMetadata
from dpip.features.install.pip_command.options import FallbackToPip
from dpip.installer import wheel_install
from dpip.installer.hostile_wheels import refuse_hostile
from dpip.resolver.installing import CoreMetadata
from dpip.resolver.search.facts import Dependencies
from dpip.simple.names import normalize

if TYPE_CHECKING:
    from dpip.store.archives.prepared_wheel import PreparedWheel

_WHEEL_VERSION = re.compile(r"(?:[\w-]+:.*\n)*?Wheel-Version: 1\.0\r?(?:\n|$)")
"""Matches a WHEEL file that has `Wheel-Version: 1.0`, possibly after other headers."""
_DATA = re.compile(r"[^/]+\.data/(purelib|platlib|scripts|headers|data)/.+")
"""An ordinary name of a file in a wheel's `.data` folder."""
_SCRIPT_NAME = re.compile(r"(?!easy_install$)\w[\w.+-]*", re.ASCII)
"""An ordinary name of a script. `easy_install` is not: pip adds the version of Python to it."""


class UnsafeWheel(DpipError):
    """A wheel would write outside the environment, or replace its Python. Nothing is installed."""

    slug = "unsafe-wheel"
    side = "theirs"
    default_hint = "do not install it; choose another version, and report this one to its index"


def read_wheel(path: Path, *, to_install: bool) -> PackageMetadata:
    """Return the metadata of an ordinary wheel.

    `to_install` is false for a download. The wheel's files and scripts may then be unusual.
    Raises UnsafeWheel, FallbackToPip, BadWheel, BadMetadata and OSError.
    """
    with wheel_install.opened(str(path)) as files:
        # A download is checked too, because plain pip may install the file later.
        _refuse_hostile(files, path.name)
        package, problem = _read_metadata(files, path)
        if to_install and not problem:
            problem = _problem_with_files(files, files.names)
    if problem:
        raise FallbackToPip(f"{path.name} is unusual: {problem}")
    return package


def _refuse_hostile(files: wheel_install.ZippedWheel, filename: str) -> None:
    try:
        refuse_hostile(files, windows=os.name == "nt")
    except wheel_install.HostileWheel as error:
        raise UnsafeWheel(f"{filename} is not safe to install: {error}") from None


def encode_metadata(package: PackageMetadata) -> bytes:
    """Serialize a wheel's metadata for its entry in the cache of unpacked wheels (`reuse.py`)."""
    fields = package.raw, package.parsed, package.has_headers, package.is_purelib
    return msgspec.msgpack.encode(fields)


def read_prepared(prepared: PreparedWheel) -> PackageMetadata | None:
    """Return the metadata that `encode_metadata` has cached; None if it has another format."""
    try:
        raw, parsed, has_headers, is_purelib = msgspec.msgpack.decode(
            prepared.manifest.metadata, type=tuple[CoreMetadata, Dependencies, bool, bool]
        )
    except msgspec.DecodeError:
        return None
    path = Path(prepared.folder, prepared.summary.filename)
    return PackageMetadata(raw, parsed, path, has_headers, is_purelib)


def _read_metadata(files: wheel_install.ZippedWheel, path: Path) -> tuple[PackageMetadata, str]:
    """Return the metadata of a wheel, and what is unusual about it, or an empty string."""
    info = wheel_install.metadata_directory(files.sizes)
    metadata_text = wheel_install.read_text(files, f"{info}/METADATA")
    wheel_text = wheel_install.read_text(files, f"{info}/WHEEL")
    package = PackageMetadata.parse(metadata_text.encode(), path)._replace(
        has_headers=any(".data/headers/" in name for name in files.sizes),
        is_purelib=bool(re.search(r"(?im)^Root-Is-Purelib:[ \t]*true\r?$", wheel_text)),
        unpacked_size=sum(files.sizes.values()),
    )
    if not normalize(info).startswith(package.parsed.name):
        return package, f"its metadata is in {info}"
    if not _WHEEL_VERSION.match(wheel_text):
        return package, "its format is not 1.0"
    return package, ""


def _problem_with_files(files: wheel_install.ZippedWheel, names: list[str]) -> str:
    """Return what is unusual about the files of a wheel, or an empty string."""
    windows = os.name == "nt"
    info = wheel_install.metadata_directory(names)
    if files.compressions - {zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED}:
        return "it has a compression that not every Python can read"
    destinations = wheel_install.destinations(names, wheel_install.FLAT, windows=windows)
    file_count = sum(not name.endswith("/") for name in names)
    if len(set(destinations.values())) != file_count:
        return "two files have the same place"
    for name, destination in destinations.items():
        if name.partition("/")[0].endswith(".data"):
            is_ordinary = bool(_DATA.fullmatch(name))
        else:
            # The two differ if the name had to be normalized, as "a/./b.py" has.
            is_ordinary = destination == f"{wheel_install.SITE}/{name}"
        if not is_ordinary:
            return f"it has a file {name!r}"
    if f"{info}/RECORD" not in names:
        return "it has no RECORD"
    rows = list(csv.reader(wheel_install.read_text(files, f"{info}/RECORD").splitlines()))
    # A valid row has a path, a hash and a size.
    recorded = {row[0] for row in rows if len(row) == 3}
    if len(recorded) != len(rows) or not recorded <= set(names):
        return "its RECORD lists a file twice, or one that it does not have"
    return _problem_with_scripts(files, info, windows=windows)


def _problem_with_scripts(files: wheel_install.ZippedWheel, info: str, *, windows: bool) -> str:
    """Return what is unusual about the scripts that `entry_points.txt` asks for, or "".

    `info` is the name of the wheel's .dist-info folder.
    """
    text = wheel_install.read_text(files, f"{info}/entry_points.txt")
    scripts = wheel_install.entry_points(text, windows=windows)
    for name in scripts:
        # On Windows, pip drops a suffix such as `.py` from the name.
        if not _SCRIPT_NAME.fullmatch(name) or (windows and ".py" in name):
            return f"it has a script {name!r}"
    # The parser used above could disagree with pip's. pip takes the last of two scripts with one
    # name, and gives [DEFAULT] no meaning. So each line must have produced exactly one script.
    sections = re.findall(r"(?ms)^\s*\[(?:console|gui)_scripts\](.*?)(?=^\s*\[|\Z)", text)
    lines = [line for section in sections for line in section.splitlines() if line.strip()]
    is_plain = len(lines) == len(scripts) and "[DEFAULT]" not in text
    return "" if is_plain else "its entry points are not one on each line"
