"""Repairs version specifiers that were published before tools checked them (PEP 440).

Thousands of releases have such a specifier, and no release can be changed. Where the meaning is
clear, it is read as intended: `>=5.1.*` as `>=5.1`, `>=7.2<8` as `>=7.2,<8`. uv 0.9 repairs the
same ones, but uv 0.14 does not; pip rejects them since version 24.1.
"""

from __future__ import annotations

import re

_CLAUSE = re.compile(r"(===|[~=!<>]=|[<>])([^<>=!~,]+)")
_NOISE = re.compile(r"[\s'\"()]+")
_NOT_ABOUT = re.compile(r"!=~([\d.]+)")
_AFTER_PRERELEASE = re.compile(r"((?:a|b|rc|post|dev)\d+)(?:\.0)+$")


def repair(written: str) -> str:
    """Return a specifier without common errors. It may still be invalid."""
    text = _NOT_ABOUT.sub(r"!=\1.*", _NOISE.sub("", written))
    if _CLAUSE.sub("", text).strip(","):
        return text
    return ",".join(_repair_clause(*clause) for clause in _CLAUSE.findall(text))


def _repair_clause(operator: str, version: str) -> str:
    if version.endswith("*"):
        # `!=3.0*` is a prefix without its dot. An order has no use for a prefix.
        version = version.rstrip(".*") + (".*" if operator in {"==", "!=", "~="} else "")
    elif version == "dev":
        version = "0.dev0"
    return operator + _AFTER_PRERELEASE.sub(r"\1", version)
