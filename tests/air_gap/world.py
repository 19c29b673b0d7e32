"""Both sides of an air gap, with real tools.

The internet is behind a proxy on loopback. A connected machine has the variables for that proxy. A
closed one has not, and the namespace in which tests run has no other network.
"""

from __future__ import annotations

import contextlib
import gzip
import io
import os
import platform
import re
import shlex
import shutil
import subprocess
import tarfile
import tempfile
import venv
from collections.abc import Iterator
from functools import cache, cached_property
from pathlib import Path

from tests.air_gap.forge import Forge
from tests.air_gap.pytorch import PyTorchIndex
from tests.lib import programs
from tests.lib.machine import Machine
from tests.lib.network import (
    COMPANY,
    FORGE,
    PUBLIC,
    PUBLIC_FILES,
    TORCH,
    TORCH_FILES,
    Certificates,
    Network,
)
from tests.lib.network_index import Gate, Index, public_index
from tests.lib.ports import free_port
from tests.lib.warm_start import DPIP
from tests.lib.wheels import Sdist, Wheel
from tests.parity.tools import program_of


def sources_of(wheel: Wheel) -> dict[str, str]:
    """Return the files of a project that builds a wheel, and needs `saw` from PyPI for that."""
    sources = wheel.sources
    project = f"[project]\nname = '{wheel.name}'\nversion = '{wheel.version}'\n"
    project += f"dependencies = {wheel.requires}\n"
    return {
        "pyproject.toml": sources["pyproject.toml"].replace("[]", "['saw']") + project,
        "backend.py": "import saw" + sources["backend.py"],
    }


class SourceArchive(Sdist):
    """A source archive with a build requirement."""

    @cached_property
    def content(self) -> bytes:
        files = sources_of(Wheel(self.name, self.version, self.maker))
        buffer = io.BytesIO()
        with tarfile.open(fileobj=buffer, mode="w") as archive:
            for path, text in {**files, "PKG-INFO": self.metadata.decode()}.items():
                entry = tarfile.TarInfo(f"{self.name}-{self.version}/{path}")
                entry.size = len(text.encode())
                archive.addfile(entry, io.BytesIO(text.encode()))
        return gzip.compress(buffer.getvalue(), mtime=0)


DESK = Wheel("desk", "1.0", "PyPI")
RUGS = [
    Wheel(
        "rug", "1.0", f"glibc 2.{minor}", tag=f"py3-none-manylinux_2_{minor}_{platform.machine()}"
    )
    for minor in (17, 28, 31)
]
LAMP = Wheel("lamp", "1.0+cpu", "PyTorch")
"""It requires `bulb`, of which its index has an old copy."""
SAFE = Wheel("safe", "1.0", "the company")
VASE = Wheel("vase", "1.0+cpu", "a nightly build")
ON_PYPI = [
    DESK,
    *RUGS,
    *(Wheel("bulb", version, "PyPI") for version in ("1.0", "2.0")),
    Wheel("lamp", "1.0", "PyPI"),
    Wheel("saw", "1.0", "PyPI"),
    SourceArchive("chair", "1.0", "a build"),
]
_CONFSTR = """
#include <stdio.h>
#include <unistd.h>
size_t confstr(int name, char *buffer, size_t size) {
    return name == _CS_GNU_LIBC_VERSION ? snprintf(buffer, size, ANSWER) + 1 : 0;
}
"""
PASSWORD = "open-sesame"
STOOL_URL = f"https://{FORGE}/joiner/stool.git"


def _add_stool(forge: Forge) -> str:
    return forge.commit("joiner/stool", sources_of(Wheel("stool", "1.0", "a repository")), "v1.0")


@cache
def stool_commit() -> str:
    """Return the commit at STOOL_URL, which is the same in every world."""
    with tempfile.TemporaryDirectory() as folder:
        return _add_stool(Forge(Path(folder)))


class AirGapMachine(Machine):
    """A machine on one side of the gap. Its project has an empty virtual environment."""

    def files(self) -> dict[str, str]:
        """Return the files of the project that would be committed."""
        paths = (path for path in self.project.iterdir() if not path.name.startswith("."))
        return {path.name: path.read_text() for path in paths if path.is_file()}

    def installed(self) -> set[str]:
        """Return a line such as "desk 1.0 by PyPI" for each package. No two files have the same."""
        modules = self.project.glob(".venv/lib/*/site-packages/[a-z]*.py")
        return {path.read_text().strip("# \n") for path in modules}

    def pretend_glibc(self, version: str) -> None:
        """Make the C library report another version, which is how all tools learn of it."""
        # Patching `os.confstr` would not reach pdm, which asks a Python that runs with `-EsS`.
        (self.home / "glibc.c").write_text(_CONFSTR.replace("ANSWER", f'"glibc {version}"'))
        self.run("cc -shared -fPIC -o ~/glibc.so ~/glibc.c")
        self.environ["LD_PRELOAD"] = str(self.home / "glibc.so")

    @contextlib.contextmanager
    def disconnected(self) -> Iterator[None]:
        """Take the network away from a connected machine and its node, and empty uv's cache."""
        self.run("dpip node stop; rm -rf ~/.cache/uv")
        proxy = self.environ.pop("HTTPS_PROXY")
        settings = (self.home / ".gitconfig").read_text()
        (self.home / ".gitconfig").write_text("")
        try:
            yield
        finally:
            self.run("dpip node stop")
            self.environ["HTTPS_PROXY"] = proxy
            (self.home / ".gitconfig").write_text(settings)

    def start_afresh(self) -> None:
        """Empty the virtual environment, and the caches of the tools."""
        self.run("rm -rf ~/.cache/{pip,uv,pypoetry,pdm}")
        venv.create(self.project / ".venv", clear=True, symlinks=True)


class AirGap(contextlib.ExitStack):
    """The internet, and any number of machines. Their nodes are stopped at the end."""

    def __init__(self, folder: Path) -> None:
        super().__init__()
        self.folder = folder
        # First, because a missing program skips the test, and nobody would stop the servers.
        self._programs = folder / "bin"
        self._programs.mkdir()
        (self._programs / "dpip").write_text(f'#!/bin/sh\nexec {shlex.join(DPIP)} "$@"\n')
        (self._programs / "dpip").chmod(0o755)
        for tool in ("uv", "poetry", "pdm", "pipenv"):
            (self._programs / tool).symlink_to(program_of(tool))
        (self._programs / "uvx").symlink_to(program_of("uv").with_name("uvx"))
        self.use_pip("pip")
        self.network = self.enter_context(Network(Certificates(folder)).running())
        self.pypi = public_index()
        self.pypi.wheels = list(ON_PYPI)
        self.pytorch = PyTorchIndex([LAMP, VASE, Wheel("bulb", "1.0", "PyPI")])
        self.forge = Forge(folder / "forge")
        _add_stool(self.forge)
        self.network.hosts |= {
            FORGE: self.forge,
            **dict.fromkeys((PUBLIC, PUBLIC_FILES), self.pypi),
            **dict.fromkeys((TORCH, TORCH_FILES), self.pytorch),
            COMPANY: Gate(Index([SAFE]), credentials=f"me:{PASSWORD}"),
        }

    def use_pip(self, peer: str) -> None:
        """Make `pip` on all machines the current one, "pip", or "old-pip"."""
        pip = self._programs / "pip"
        pip.write_text(f'#!/bin/sh\nexec {program_of(peer)} -m pip --python .venv "$@"\n')
        pip.chmod(0o755)

    def closed(self, name: str) -> AirGapMachine:
        """Add a machine without a network."""
        home = self.folder / name
        environment = home / "project/.venv"
        venv.create(environment, symlinks=True)
        (home / ".bashrc").touch()
        environ = {
            "HOME": str(home),
            "BASH_ENV": str(home / ".bashrc"),
            "SHELL": "/bin/bash",
            "PATH": f"{environment}/bin:{self._programs}:{os.defpath}",
            "VIRTUAL_ENV": str(environment),
            # The settings of the machine that runs the tests must not count.
            "XDG_CONFIG_DIRS": str(home / "etc"),
            "PIP_DISABLE_PIP_VERSION_CHECK": "1",
            "PIP_RETRIES": "1",
            "UV_HTTP_RETRIES": "0",
            "PDM_CHECK_UPDATE": "0",
            "POETRY_KEYRING_ENABLED": "false",
        }
        machine = AirGapMachine(home, home / "project", environ)
        self.callback(machine.run, "dpip node stop || true")
        return machine

    def without_dpip(self, name: str, *, has_oldest_pip: bool = False) -> AirGapMachine:
        """Add a closed machine that has only Python 3.9 and its pip, in an active environment."""
        home = self.folder / name
        environment = home / "project/.venv"
        python = programs.require("python-3.9", "python-3.9/bin/python")
        options = ["--without-pip"] if has_oldest_pip else []
        subprocess.run([python, "-m", "venv", *options, environment], check=True)
        if has_oldest_pip:
            peer = programs.require("oldest-pip", "oldest-pip/lib/python3.9/site-packages")
            shutil.copytree(peer, environment / "lib/python3.9/site-packages", dirs_exist_ok=True)
        environ = {
            "HOME": str(home),
            "PATH": f"{environment}/bin:{os.defpath}",
            "VIRTUAL_ENV": str(environment),
            "PIP_CONFIG_FILE": os.devnull,
        }
        return AirGapMachine(home, home / "project", environ)

    def connected(self, name: str) -> AirGapMachine:
        """Add a machine with the internet, and with the password for the company's index."""
        machine = self.closed(name)
        bundles = ("SSL_CERT_FILE", "REQUESTS_CA_BUNDLE", "PIP_CERT", "GIT_SSL_CAINFO")
        machine.environ |= dict.fromkeys(bundles, str(self.network.certificates.bundle))
        machine.environ["HTTPS_PROXY"] = f"http://{self.network.address}"
        # poetry's own git client reads neither that variable nor those for certificates.
        bundle = self.network.certificates.bundle
        settings = f"proxy = http://{self.network.address}\nsslCAInfo = {bundle}"
        (machine.home / ".gitconfig").write_text(f"[http]\n{settings}\n")
        netrc = machine.home / ".netrc"
        netrc.write_text(f"machine {COMPANY} login me password {PASSWORD}\n")
        netrc.chmod(0o600)
        return machine

    def closed_server(self) -> tuple[AirGapMachine, str]:
        """Add a machine that is set up to serve the closed network; return it with its URL."""
        server = self.closed("server")
        port = free_port()
        server.run(f"""
            dpip config set port {port}
            dpip config set host 0.0.0.0
            dpip config set public_hosts pypi,{TORCH}/whl/cpu={TORCH_FILES}/whl
        """)
        return server, f"http://127.0.0.1:{port}"

    def member(self, name: str, server: AirGapMachine, url: str) -> AirGapMachine:
        """Add a closed machine that has joined the team of a running server."""
        member = self.closed(name)
        [invitation] = re.findall(r"http://\S+@\S+", server.run(f"dpip invite {name} --url {url}"))
        member.run(f"dpip config set port {free_port()}; dpip join {invitation}")
        return member

    def image(self, server: AirGapMachine, url: str) -> AirGapMachine:
        """Add a closed machine that uses a server as the guide's Dockerfile does, without dpip."""
        image = self.closed("image")
        token = server.run("dpip private token add builds --read-only 2>/dev/null").strip()
        image.environ |= dict.fromkeys(("PIP_INDEX_URL", "PDM_PYPI_URL"), f"{url}/simple/")
        fetch = "python -c 'import sys, urllib.request as r; r.urlretrieve(*sys.argv[1:])'"
        image.run(f"""
            echo "machine 127.0.0.1 login __token__ password {token}" > ~/.netrc
            mkdir -p ~/etc/uv
            {fetch} {url}/uv.toml ~/etc/uv/uv.toml
            {fetch} {url}/uv.sh ~/.bashrc
        """)
        return image


def follow_advice(output: str, connected: AirGapMachine, closed: AirGapMachine) -> None:
    """Make the snapshot that a failed command has advised, and use it on the closed machine."""
    commands = "run (?:`(dpip prefetch .*)` and then )?`(dpip snapshot create .*) FILE`"
    [(first, create)] = re.findall(f"not available offline: .*{commands}", output)
    connected.run(f"{first}\n{create} ../../advised.car")
    closed.run("dpip snapshot use ../../advised.car")
