"""Marks for the tests that need what Windows lacks, each with its reason."""

from __future__ import annotations

import sys

import pytest


def not_on_windows(reason: str) -> pytest.MarkDecorator:
    return pytest.mark.skipif(sys.platform == "win32", reason=reason)


needs_symlinks = not_on_windows("symbolic links need a privilege on Windows, and Wine has none")
needs_special_files = not_on_windows("Windows has no pipes, sockets or devices in folders")
needs_limits = not_on_windows("Windows has no limits of resources to set")
