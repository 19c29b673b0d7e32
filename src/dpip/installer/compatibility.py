"""Chooses the entry of a packed executable's lock that fits this interpreter and machine.

An entry names a range of Python versions, the values of the marker variables that decided its
dependencies (PEP 508), and wheels, whose tags must be supported (PEP 425, 600, 656).
"""

from __future__ import annotations

import os
import platform
import re
import sys
import sysconfig
from pathlib import Path
from typing import Any, NamedTuple

_LEGACY_GLIBC = {"manylinux1": (2, 5), "manylinux2010": (2, 12), "manylinux2014": (2, 17)}
_MACHINES_OF = {"universal2": ("arm64", "x86_64"), "intel": ("x86_64",), "universal": ("x86_64",)}
_32_BIT = {"x86_64": "i686", "aarch64": "armv7l", "armv8l": "armv7l"}


class PlatformTag(NamedTuple):
    """What a platform tag asks for, or what a machine offers."""

    system: str
    """manylinux, musllinux, linux, macosx, or the whole tag for other systems."""
    version: tuple[int, ...] = ()
    """Of the C library, or of macOS."""
    machine: str = ""
    """The architecture, such as "x86_64"; empty if `system` is the whole tag."""

    @classmethod
    def parse(cls, tag: str) -> PlatformTag:
        """Split one tag such as manylinux_2_17_x86_64, not a set that is joined by dots."""
        match = re.fullmatch(r"(manylinux|musllinux|macosx)_(\d+)_(\d+)_(.+)", tag)
        if match:
            return cls(match[1], (int(match[2]), int(match[3])), match[4])
        system, _, machine = tag.partition("_")
        if system in _LEGACY_GLIBC:
            return cls("manylinux", _LEGACY_GLIBC[system], machine)
        return cls(system, (), machine) if system == "linux" else cls(tag)

    def supports(self, needed: PlatformTag) -> bool:
        """Return whether a machine with this tag runs wheels with the tag `needed`."""
        if needed.system == "any":
            return True
        is_linux = needed.system == "linux" and self.system.endswith("linux")
        return (
            (is_linux or needed.system == self.system)
            and needed.version <= self.version
            and self.machine in _MACHINES_OF.get(needed.machine, (needed.machine,))
        )

    def __str__(self) -> str:
        version = ".".join(map(str, self.version))
        return {
            "manylinux": f"Linux {self.machine} (glibc {version})",
            "musllinux": f"Linux {self.machine} (musl)",
            "linux": f"Linux {self.machine}",
            "macosx": f"macOS {version} {self.machine}",
            "win32": "Windows x86",
        }.get(self.system, self.system.replace("win_", "Windows "))


class Interpreter(NamedTuple):
    """A Python on a machine."""

    version: tuple[int, ...]
    abi: str
    """Such as cp313, cp313t without the GIL, or pypy311_pp73."""
    platform: PlatformTag
    variables: dict[str, str]

    def supports(self, tag: str) -> bool:
        """Return whether it can use a wheel. Python versions are left to the lock's ranges."""
        pythons, abis, platforms = (part.split(".") for part in tag.split("-"))
        stable_abi = "abi3t" if self.abi.endswith("t") else "abi3"  # PEP 803
        is_abi3 = stable_abi in abis and self.abi.startswith("cp")
        is_pure = "none" in abis and any(each[:2] in {"py", self._short_name} for each in pythons)
        return (is_pure or is_abi3 or self.abi in abis) and any(
            self.platform.supports(PlatformTag.parse(each)) for each in platforms
        )

    @property
    def _short_name(self) -> str:
        return "pp" if self.abi.startswith("pypy") else self.abi[:2]

    def __str__(self) -> str:
        return f"Python {'.'.join(map(str, self.version))} ({self.abi}) on {self.platform}"


def choose(lock: dict[str, Any], interpreter: Interpreter) -> dict[str, Any] | None:
    """Return the first entry of a lock's `environments` that fits, or None."""
    for entry in lock["environments"]:
        chosen: dict[str, Any] = entry
        if (
            tuple(entry["first_python"]) <= interpreter.version < tuple(entry["python_below"])
            and entry["variables"].items() <= interpreter.variables.items()
            and all(map(interpreter.supports, entry["tags"]))
        ):
            return chosen
    return None


def this_interpreter() -> Interpreter:
    """Describe the running Python."""
    if sys.implementation.name == "cpython":
        threads = "t" if sysconfig.get_config_var("Py_GIL_DISABLED") else ""
        abi = f"cp{sys.version_info[0]}{sys.version_info[1]}{threads}"
    else:
        abi = "_".join(str(sysconfig.get_config_var("SOABI")).split("-")[:2])
    variables = {
        "implementation_name": sys.implementation.name,
        "os_name": os.name,
        "platform_machine": platform.machine(),
        "platform_python_implementation": platform.python_implementation(),
        "platform_release": platform.release(),
        "platform_system": platform.system(),
        "platform_version": platform.version(),
        "sys_platform": sys.platform,
    }
    return Interpreter(
        version=tuple(sys.version_info[:3]), abi=abi, platform=_this_platform(), variables=variables
    )


def _this_platform() -> PlatformTag:
    system, machine = platform.system(), platform.machine()
    if system == "Darwin":
        version = _numbers(platform.mac_ver()[0])
        # To programs that were built before macOS 11, all later versions are 10.16.
        return PlatformTag("macosx", (99, 0) if version == (10, 16) else version, machine)
    if system != "Linux":
        return PlatformTag(re.sub(r"[-. ]", "_", sysconfig.get_platform()))
    if sys.maxsize < 2**32:
        machine = _32_BIT.get(machine, machine)
    try:
        library = ""
        if sys.platform != "win32":
            library = os.confstr("CS_GNU_LIBC_VERSION") or ""
        return PlatformTag("manylinux", _numbers(library), machine)
    except (OSError, ValueError):
        # musl tells its version only to a child process; it is 1.2 since 2020.
        is_musl = any(Path("/lib").glob("ld-musl-*"))
        return PlatformTag("musllinux" if is_musl else "linux", (1, 2), machine)


def _numbers(text: str) -> tuple[int, ...]:
    major, minor, *_ = (*map(int, re.findall(r"\d+", text)), 0, 0)
    return major, minor
