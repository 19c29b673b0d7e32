"""The names for a machine: a word such as "linux", a target triple, or a platform tag. Pure.

pip's `--platform` takes any tag, and only compares it with those of wheels. Here a name has to mean
a machine that exists: for any other, the solver would pass over all wheels in silence.
"""

from __future__ import annotations

import re

from dpip.base.errors import UsageError

ALIASES = {
    "linux": "x86_64-unknown-linux-gnu",
    "macos": "aarch64-apple-darwin",
    "windows": "x86_64-pc-windows-msvc",
}
GLIBC = "manylinux_2_28"
MUSL = "musllinux_1_2"
MACOS = "macosx_13_0"
"""The versions of systems that a triple stands for."""
LEGACY_TAGS = {17: "manylinux2014", 12: "manylinux2010", 5: "manylinux1"}
"""The tags from before PEP 600, by the minor version of glibc."""
_LINUX = (
    "x86_64", "i686", "aarch64", "armv5tel", "armv6l", "armv7l", "armv8l", "ppc", "ppc64",
    "ppc64le", "s390x", "riscv64", "loongarch64",
)  # fmt: skip
"""The architectures that manylinux or uv knows, as tags and `platform_machine` spell them."""
_IN_TRIPLES = {
    "arm": "armv6l", "armv5te": "armv5tel", "armv6": "armv6l", "armv7": "armv7l", "x86": "i686",
    "powerpc": "ppc", "powerpc64": "ppc64", "powerpc64le": "ppc64le", "riscv64gc": "riscv64",
    "x86_64_v2": "x86_64", "x86_64_v3": "x86_64", "x86_64_v4": "x86_64",
}  # fmt: skip
"""Other spellings of these, in the triples of uv and of the Pythons that it installs."""
_MACOS = ("arm64", "x86_64")
_WINDOWS = {"x86_64": "win_amd64", "i686": "win32", "aarch64": "win_arm64"}
_MISTAKES = {
    "arm64": "aarch64", "amd64": "x86_64", "x64": "x86_64", "i386": "i686", "armhf": "armv7l",
    "armv7": "armv7l",
}  # fmt: skip
"""What Docker, Debian and others call an architecture. These only improve the suggestions."""


class UnknownPlatform(UsageError):
    """The platform is unknown."""

    slug = "unknown-platform"
    default_hint = "use linux, macos, windows, a triple such as aarch64-unknown-linux-gnu, or a tag"


def tag_of_machine(name: str) -> str:
    """Return the best platform tag of a machine. Raises UnknownPlatform, with the nearest names.

    `name` is one of `ALIASES`, a target triple, or a platform tag. "linux_aarch64" means the same
    as "aarch64-unknown-linux-gnu", which also installs the wheels with that very tag.
    """
    if tag := _tag_of(name):
        return tag
    hint = UnknownPlatform.default_hint
    if nearest := _nearest_names(name):
        hint = f"did you mean {' or '.join(nearest)}?"
    raise UnknownPlatform(f"unknown platform {name!r}", hint=hint)


def normal_tag(tag: str) -> str:
    """Return a platform tag with underscores only, and for manylinux in the form of PEP 600."""
    tag = re.sub(r"[-.]", "_", tag)
    for minor, legacy in LEGACY_TAGS.items():
        tag = re.sub(rf"^{legacy}_", f"manylinux_2_{minor}_", tag)
    return tag


def oldest_glibc(machine: str) -> int:
    """Return the minor version of the oldest glibc for which manylinux has wheels.

    `machine` is an architecture, such as "aarch64".
    """
    return 5 if machine in {"x86_64", "i686"} else 17


def _tag_of(name: str) -> str:
    """As `tag_of_machine`, but returns "" for an unknown name."""
    tag = normal_tag(_tag_of_triple(ALIASES.get(name, name)) or name)
    if tag.startswith("linux_"):
        tag = f"{GLIBC}_{tag.removeprefix('linux_')}"
    return tag if _exists(tag) else ""


def _tag_of_triple(triple: str) -> str:
    written, _, system = triple.partition("-")
    machine = _IN_TRIPLES.get(written, written)
    if re.fullmatch(r"manylinux(?:_2_\d+|2014|2010)", system):
        return f"{system}_{machine}"
    # On ARM, the wheels of Linux need hardware floating point, which "eabihf" stands for.
    if re.fullmatch(r"(?:unknown-)?linux-gnu(?:eabihf)?|unknown-linux", system):
        return f"{GLIBC}_{machine}"
    if re.fullmatch(r"(?:unknown-)?linux-musl(?:eabihf)?", system):
        return f"{MUSL}_{machine}"
    if system == "apple-darwin":
        return f"{MACOS}_{'arm64' if machine == 'aarch64' else machine}"
    if system == "pc-windows-msvc":
        return _WINDOWS.get(machine, "")
    return ""


def _exists(tag: str) -> bool:
    """Return whether some machine has this tag as its best one."""
    match = re.fullmatch(r"(manylinux|musllinux|macosx)_(\d{1,2})_(\d{1,2})_(\w+)", tag)
    if match is None:
        return tag in _WINDOWS.values()
    system, major, minor, machine = match[1], int(match[2]), int(match[3]), match[4]
    if system == "macosx":
        return machine in _MACOS and major >= (11 if machine == "arm64" else 10)
    if system == "musllinux":
        return machine in _LINUX and major == 1
    return machine in _LINUX and major == 2 and minor >= oldest_glibc(machine)


def _nearest_names(name: str) -> list[str]:
    """Return up to three valid names that resemble an invalid one, the nearest first."""
    from difflib import get_close_matches  # noqa: PLC0415 - rarely needed

    wanted = name.lower()
    architecture = _MISTAKES.get(wanted, wanted)
    if architecture in _LINUX:
        # It says nothing about the system, so suggest each one that runs on such a processor.
        systems = ("unknown-linux-gnu", "apple-darwin", "pc-windows-msvc")
        return list(filter(_tag_of, (f"{architecture}-{system}" for system in systems)))
    if "linux" in wanted:
        wanted = re.sub(r"[a-z0-9]+", lambda word: _MISTAKES.get(word[0], word[0]), wanted)
    forms = ["{}-unknown-linux-gnu", "{}-unknown-linux-musl", "linux_{}", GLIBC + "_{}"]
    forms += ["{}-apple-darwin", "{}-pc-windows-msvc", MACOS + "_{}"]
    # The version that the user has asked for, with each architecture.
    if versioned := re.match(r"[a-z]+[\d_]*\d_", wanted):
        forms.append(versioned[0] + "{}")
    names = {form.format(machine) for form in forms for machine in (*_LINUX, *_MACOS)}
    valid = [*ALIASES, *_WINDOWS.values(), *filter(_tag_of, names)]
    return [wanted] if _tag_of(wanted) else get_close_matches(wanted, valid, n=3)
