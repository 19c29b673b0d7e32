"""The names of projects and of their files. `split_filename` is dpip's one parser of file names.

Commands import this module when they start, and a page has thousands of names. So it works on
strings and does not import `packaging`; `filenames.py` turns the versions into objects.
"""

from __future__ import annotations

import re
from functools import lru_cache
from itertools import islice, product
from typing import NamedTuple

from dpip.base.archive_suffixes import ANY_INSTALLER_PATTERN, SDIST_SUFFIXES

NAME_PATTERN = r"[A-Za-z0-9](?:[A-Za-z0-9._-]*[A-Za-z0-9])?"
"""A regular expression for the valid name of a project or an extra (PEP 508)."""
_SEPARATORS = re.compile(r"[-_.]+")
# The next two are seldom needed, so they are compiled at their first use.
_VERSION = (
    r"(?i)v?(\d+!)?\d+(\.\d+)*"
    r"([-_.]?(a|b|c|rc|alpha|beta|pre|preview)[-_.]?\d*)?"
    r"(-\d+|[-_.]?(post|rev|r)[-_.]?\d*)?"
    r"([-_.]?dev[-_.]?\d*)?"
    r"(\+[a-z0-9]+([-_.][a-z0-9]+)*)?"
)
"""All spellings of a version (PEP 440)."""
_TWO_NUMBERS = r"\d+-\d+"
_LONGEST_FILENAME = 255


class FileName(NamedTuple):
    """What the name of a wheel or a source archive says."""

    project: str
    """Normalized (PEP 503)."""
    version: str
    """As it is written, so it may be invalid. Empty if the name has none."""


class WheelName(NamedTuple):
    """The parts of a wheel's file name (PEP 427), with compressed tags split at the dots."""

    name: str
    """That of the project, normalized (PEP 503)."""
    version: str
    """As it is written, so it may be invalid."""
    build: str
    """The build tag, which begins with a digit; empty for most wheels."""
    pythons: tuple[str, ...]
    """Such as `("py2", "py3")`."""
    abis: tuple[str, ...]
    """Such as `("abi3",)`."""
    platforms: tuple[str, ...]
    """Such as `("manylinux_2_17_x86_64", "manylinux2014_x86_64")`."""

    def tags(self) -> list[tuple[str, str, str]]:
        """Return each combination of Python, ABI and platform, such as `("py3", "none", "any")`."""
        return list(product(self.pythons, self.abis, self.platforms))


def normalize(name: str) -> str:
    """Return the normalized form of a project name (PEP 503), without validating it."""
    return _SEPARATORS.sub("-", name).lower()


def split_filename(filename: str, project: str = "") -> FileName | None:
    """Return the project and the version in the name of a wheel or sdist; None for other files.

    In the name of an old source archive, both may contain hyphens: `a-1-2.tar.gz` is release 2 of
    `a-1`, or release 1-2 of `a`. pip always knows which project it is looking for, so pass that if
    you know it too. The result has another project if the name does not begin with this one.

    `project` must be normalized. With it, the formats that only other installers take are read too,
    such as eggs.
    """
    if filename.endswith(".whl"):
        if parts := _wheel_parts(filename):
            return FileName(_normalize_cached(parts[0]), parts[1])
        # Even an invalid name must not carry a private project to a public index.
        return FileName(normalize(filename.partition("-")[0]), "")

    stem = _without_suffix(filename, of_any_installer=bool(project))
    if "-" not in stem:
        return None
    if project and (hyphen := _hyphen_after(project, stem)):
        return FileName(project, stem[hyphen + 1 :])
    hyphen = _hyphen_before_version(stem)
    version = stem[hyphen + 1 :]
    if not version.removeprefix("v")[:1].isdigit():
        version = ""  # As in lamp-main.zip.
    return FileName(normalize(stem[:hyphen]), version)


def project_from_filename(filename: str) -> str | None:
    """Return the project that `split_filename` finds, or None."""
    parts = split_filename(filename)
    return parts.project if parts else None


def version_in(filename: str, project: str = "") -> str:
    """Return the version that `split_filename` finds, or an empty string."""
    parts = split_filename(filename, project)
    return parts.version if parts else ""


def possible_projects(filename: str) -> list[str]:
    """Return all projects under which a file may be listed, the most likely one first.

    For `lamp-1.0-1.tar.gz`, these are `lamp` and `lamp-1-0`.
    """
    likely = project_from_filename(filename)
    if likely is None:
        return []
    projects = [likely]
    stem = _without_suffix(filename[:_LONGEST_FILENAME])
    projects += (normalize(stem[:hyphen]) for hyphen in _hyphens_before_valid_versions(stem))
    return list(dict.fromkeys(projects))


def wheel_name(filename: str) -> WheelName | None:
    """Parse a wheel's file name and normalize the project name. Returns None if it is invalid."""
    parts = _wheel_parts(filename)
    if not parts:
        return None
    build = parts[2] if len(parts) == 6 else ""
    pythons, abis, platforms = _tag_set(parts[-3]), _tag_set(parts[-2]), _tag_set(parts[-1])
    return WheelName(_normalize_cached(parts[0]), parts[1], build, pythons, abis, platforms)


def _wheel_parts(filename: str) -> list[str]:
    """Return name, version, perhaps a build tag, and three tags; nothing for an invalid name."""
    parts = filename[:-4].split("-")
    if not filename.endswith(".whl") or len(parts) not in {5, 6}:
        return []
    if len(parts) == 6 and not parts[2][:1].isdigit():
        return []
    if "_" in parts[1]:
        # A hyphen separates the parts of the name, so old wheels have "1.0_1" for version "1.0-1".
        public, plus, local = parts[1].partition("+")
        parts[1] = public.replace("_", "-") + plus + local
    return parts


_normalize_cached = lru_cache(maxsize=256)(normalize)
"""All wheels on a page have the same name."""


@lru_cache(maxsize=4096)
def _tag_set(text: str) -> tuple[str, ...]:
    return tuple(text.split("."))


def _without_suffix(filename: str, *, of_any_installer: bool = False) -> str:
    """Return the name of a source archive without its suffix; an empty string for other files."""
    for suffix in SDIST_SUFFIXES:
        if filename.endswith(suffix):
            return filename.removesuffix(suffix)
    if of_any_installer and len(filename) <= _LONGEST_FILENAME:
        match = re.fullmatch(rf"(.+?){ANY_INSTALLER_PATTERN}", filename)
        return match[1] if match else ""
    return ""


def _hyphen_after(project: str, stem: str) -> int:
    """Return the position of the hyphen after a project's name; 0 if `stem` begins otherwise."""
    # The name may be spelled with any separators, as in "zope.interface" and "zope_interface".
    separator = next(islice(_SEPARATORS.finditer(stem), project.count("-"), None), None)
    if separator is None:
        return 0
    end = separator.start()
    if stem[end] == "-" and normalize(stem[:end]) == project:
        return end
    return 0


def _hyphen_before_version(stem: str) -> int:
    """Return the position of the hyphen at which the version most likely begins."""
    last = stem.rindex("-")
    if stem.index("-") == last:
        return last
    for hyphen in _hyphens_before_valid_versions(stem):
        # In `iso-639-2`, the project is more likely `iso-639` than `iso`.
        if not re.fullmatch(_TWO_NUMBERS, stem[hyphen + 1 :]):
            return hyphen
    return last


def _hyphens_before_valid_versions(stem: str) -> list[int]:
    version = re.compile(_VERSION)
    hyphens = (match.start() for match in re.finditer("-", stem))
    return [hyphen for hyphen in hyphens if version.fullmatch(stem, hyphen + 1)]
