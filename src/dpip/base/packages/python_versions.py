"""A version of Python as a user names it, in an option such as `--python-version` or a setting.

Commands import this module when they start, so it does not use `packaging`.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import NamedTuple

from dpip.base.errors import UsageError

_WITH_DOTS = r"(?a)(\d)\.(\d{1,2})(?:\.(\d{1,3}))?((?:a|b|rc)\d{1,3})?(\+)?"
_WITHOUT_DOTS = r"(?a)(\d)(\d{0,2})"


class NamedPython(NamedTuple):
    """Such as 3.12, 3.12.4, 3.14rc1 or 3.12+. `str` gives its usual spelling."""

    major: int
    minor: int
    patch: int | None = None
    """None if the user has left it open. A pre-release always has one."""
    prerelease: str = ""
    """Such as "rc1"."""
    and_later: bool = False
    """Whether it ends with "+"."""

    @staticmethod
    @lru_cache(maxsize=2048)
    def parse(text: str) -> NamedPython:
        """Read a version. As for pip, "312" means 3.12. Raises UsageError."""
        if match := re.fullmatch(_WITHOUT_DOTS, text):
            return NamedPython(int(match[1]), int(match[2] or 0))
        if match := re.fullmatch(_WITH_DOTS, text):
            major, minor, patch, prerelease, plus = match.groups(default="")
            number = int(patch or 0) if patch or prerelease else None
            return NamedPython(int(major), int(minor), number, prerelease, bool(plus))
        raise UsageError(f"not a Python version: {text!r}", hint="write it as 3.12 or 3.12.4")

    def require_single(self) -> NamedPython:
        """Return this version, for a command that takes no range. Raises UsageError for "3.12+"."""
        if self.and_later:
            single = self._replace(and_later=False)
            raise UsageError(f"{self} is not one version of Python", hint=f"write it as {single}")
        return self

    @property
    def short(self) -> str:
        """As in the marker `python_version`: "3.14" for 3.14.0rc1."""
        return f"{self.major}.{self.minor}"

    @property
    def release(self) -> str:
        """What pip and uv compare with a Requires-Python: "3.14.0" for 3.14 and for 3.14.0rc1."""
        return f"{self.short}.{self.patch or 0}"

    @property
    def full(self) -> str:
        """As in the marker `python_full_version`: "3.14.0" for 3.14, and "3.14.0rc1"."""
        return self.release + self.prerelease

    def __str__(self) -> str:
        version = self.short if self.patch is None else self.full
        return f"{version}+" if self.and_later else version
