"""The optional C extension, and the folder for builds. All else is in pyproject.toml.

Without a compiler the package installs all the same and runs the Python twin,
`dpip/ipfs/rolling.py`. DPIP_PURE_PYTHON=1 leaves the extension out: a wheel for any platform.
"""

import os
import re
from tempfile import TemporaryDirectory

from setuptools import Extension, setup
from setuptools.command.build_ext import build_ext

ROLLING = Extension(
    "dpip.ipfs._rolling", ["src/dpip/ipfs/_rolling.c"], optional=True, py_limited_api=True
)


class BuildForEveryPython(build_ext):
    """Python 3.15 adds the platform to the file's name, where older Pythons do not find it."""

    def get_ext_filename(self, fullname: str) -> str:
        """Return the name that each Python of the wheel's tag looks for."""
        return re.sub(r"\.abi3-[\w-]+\.so$", ".abi3.so", super().get_ext_filename(fullname))


# setuptools never empties build/, so a wheel would also get the modules of earlier commits.
with TemporaryDirectory() as scratch:
    setup(
        cmdclass={"build_ext": BuildForEveryPython},
        ext_modules=[] if os.environ.get("DPIP_PURE_PYTHON") else [ROLLING],
        options={"build": {"build_base": scratch}, "bdist_wheel": {"py_limited_api": "cp311"}},
    )
