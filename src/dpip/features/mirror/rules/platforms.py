"""What an entry of a mirror's `platforms` means. Pure.

A tag or a triple names a machine, as it does for `dpip prefetch`, and takes every wheel that
installs there. Without a version, as in `linux_x86_64`, it is a machine of any version.
"""

from __future__ import annotations

import re
from fnmatch import fnmatchcase
from functools import lru_cache
from typing import TYPE_CHECKING

from dpip.installer.compatibility import PlatformTag
from dpip.resolver.markers.machine_names import tag_of_machine

if TYPE_CHECKING:
    from collections.abc import Sequence

PLATFORM_FAMILIES = {"linux": "*linux*", "macos": "macosx*", "windows": "win*"}
"""Names that stand for all the platform tags of a system."""
_PATTERN = re.compile(r".*[*?\[].*")
_TAG_OF_NO_KNOWN_MACHINE = re.compile(
    r"any|macosx_\d+_\d+_(universal2?|intel)|(?!.*linux|macos|win)[a-z]+_\d+_\w+"
)
"""Such as those of iOS and Pyodide. Each takes only the wheels with that very tag."""
_NAMED_VERSION = re.compile(r"(linux|macosx)[-_]?\d")
_NEWEST_VERSION = (99,)


def machine_of(name: str) -> PlatformTag | None:
    """Return the machine that an entry names; None for a system or a pattern.

    Raises UnknownPlatform for a word that is none of these.
    """
    is_pattern = _PATTERN.fullmatch(name) or _TAG_OF_NO_KNOWN_MACHINE.fullmatch(name)
    if is_pattern or name in PLATFORM_FAMILIES:
        return None
    machine = PlatformTag.parse(tag_of_machine(name))
    return machine if _NAMED_VERSION.search(name) else machine._replace(version=_NEWEST_VERSION)


def with_usual_machines(names: Sequence[str]) -> list[str]:
    """Return some entries, and for each system among them the machine that it usually means."""
    return [*names, *(tag_of_machine(name) for name in names if name in PLATFORM_FAMILIES)]


@lru_cache(maxsize=4096)
def takes_platform_tag(name: str, tag: str) -> bool:
    """Return whether an entry takes the wheels with a platform tag."""
    if (machine := machine_of(name)) is not None:
        return machine.supports(PlatformTag.parse(tag))
    return fnmatchcase(tag, PLATFORM_FAMILIES.get(name, name))
