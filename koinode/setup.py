"""Builds in a new folder each time. All else is in pyproject.toml."""

from tempfile import TemporaryDirectory

from setuptools import setup

# setuptools never empties build/, so a wheel would also get the modules of earlier commits.
with TemporaryDirectory() as scratch:
    setup(options={"build": {"build_base": scratch}})
