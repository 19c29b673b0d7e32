"""The parts of the build that depend on where it runs: an optional C extension, a dependency.

Without a compiler the package installs all the same and runs the Python twin,
`dpip/ipfs/rolling.py`. DPIP_PURE_PYTHON=1 leaves the extension out: a wheel for any platform.
"""

import os
from pathlib import Path

from setuptools import Extension, setup

DEPENDENCIES = [
    "aiohttp>=3.14",
    "cachetools>=7",
    "cryptography>=45",
    "dnspython>=2.7",
    "filelock>=3.20",
    "h11>=0.16",
    "ifaddr>=0.2",
    "jinja2>=3.1.6",
    "msgspec>=0.20",
    "packaging>=26.3",
    "pip>=22.3",  # run with --python for environments that have no pip
    "platformdirs>=4.3",
    "prometheus-client>=0.22",
    "pyfastcdc>=0.3.1",
    "python-multipart>=0.0.20",
    "starlette>=1.0",
    "tomlkit>=0.13",
    "truststore>=0.10",
    "uvloop>=0.22; sys_platform != 'win32'",
    "yarl>=1.17",
    "zlib-ng>=1.0",
    "zeroconf>=0.147",
    "zstandard>=0.25",
]


def koinode() -> str:
    """Return the requirement for the KOI-net library.

    In a clone it is the folder beside this file, never a name: an index could have a package of
    that name by anybody. A source archive of dpip does not hold the folder, so that what is built
    from one, as releases are, names the version that was released with it.
    """
    folder = Path(__file__).resolve().parent / "koinode"
    return f"koinode @ {folder.as_uri()}" if folder.is_dir() else "koinode==0.2.0"


ROLLING = Extension(
    "dpip.ipfs._rolling", ["src/dpip/ipfs/_rolling.c"], optional=True, py_limited_api=True
)

setup(
    install_requires=[*DEPENDENCIES, koinode()],
    ext_modules=[] if os.environ.get("DPIP_PURE_PYTHON") else [ROLLING],
    options={"bdist_wheel": {"py_limited_api": "cp311"}},
)
