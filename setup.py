"""The optional C extension, and the folder for builds. All else is in pyproject.toml.

Without a compiler the package installs all the same and runs the Python twin,
`dpip/ipfs/rolling.py`. DPIP_PURE_PYTHON=1 leaves the extension out: a wheel for any platform.
"""

import os
from tempfile import TemporaryDirectory

from setuptools import Extension, setup

ROLLING = Extension(
    "dpip.ipfs._rolling", ["src/dpip/ipfs/_rolling.c"], optional=True, py_limited_api=True
)

# setuptools never empties build/, so a wheel would also get the modules of earlier commits.
with TemporaryDirectory() as scratch:
    setup(
        ext_modules=[] if os.environ.get("DPIP_PURE_PYTHON") else [ROLLING],
        options={"build": {"build_base": scratch}, "bdist_wheel": {"py_limited_api": "cp311"}},
    )
