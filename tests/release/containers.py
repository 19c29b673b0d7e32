"""Images without a registry, and Docker's Compose without Docker's engine. Both need root.

mmdebstrap makes the base images, buildah builds on them, and podman runs them. podman has its own
network, mounts and processes, so nothing reaches a real index, and nothing outlives a test.
"""

from __future__ import annotations

import contextlib
import os
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from tests.lib import programs
from tests.lib.waiting import until

from dpip.base.pip.indexes import pip_indexes

CERTIFICATES = "/etc/ssl/certs/ca-certificates.crt"
HOST = "192.0.2.1"
"""The address at which containers reach the machine, and at which it reaches their ports."""

_POSTGRES = """\
FROM localhost/servers
RUN install -d -m 700 -o postgres -g postgres /var/lib/postgresql/data
ENV PGDATA=/var/lib/postgresql/data PATH=/usr/lib/postgresql/15/bin:/usr/bin:/bin
USER postgres
STOPSIGNAL SIGINT
CMD if [ ! -e $PGDATA/PG_VERSION ]; then \
      echo "$POSTGRES_PASSWORD" > /tmp/password \
      && initdb --no-sync --encoding=UTF8 --username="$POSTGRES_USER" --pwfile=/tmp/password \
      && echo "CREATE DATABASE $POSTGRES_USER" | postgres --single postgres \
      && echo "host all all all scram-sha-256" >> $PGDATA/pg_hba.conf; \
    fi && exec postgres -h '*' -k /tmp
"""
_ENGINE_SETTINGS = """\
[containers]
cgroups = "disabled"
default_ulimits = []
http_proxy = false
log_driver = "k8s-file"
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
runtime = "crun"
[network]
network_backend = "netavark"
network_config_dir = "/run/networks"
"""
_ENGINE = f"""\
ip link set lo up
ip address add {HOST}/32 dev lo
mount -t tmpfs tmpfs /run
mount -t tmpfs tmpfs /dev/shm
# crun refuses a mixture of both versions of cgroups, even if it is to use none.
mount -t tmpfs tmpfs /sys/fs/cgroup
mount -t cgroup2 -o ro cgroup2 /sys/fs/cgroup
podman system service --time=0 "$DOCKER_HOST" &
while sleep 2; do
  # Unless it is set, a bridge's MAC address changes as containers come and go, and the others
  # lose their gateway for many seconds. Debian 12's podman does not set it.
  ip -brief link show type bridge | while read -r bridge _ address _; do
    ip link set "$bridge" address "$address" || true
  done
  # podman leaves health checks to systemd.
  podman ps --quiet --filter=health=starting --filter=health=unhealthy |
    xargs --no-run-if-empty --max-args=1 podman healthcheck run >/dev/null 2>&1 || true
done
"""


def run(*command: str | Path) -> str:
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout.strip()


class Images:
    """The images in a folder. `buildah` is the command for them."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.settings = folder / "storage.conf"
        self.settings.write_text(
            f'[storage]\ndriver = "overlay"\ngraphroot = "{folder}/images"\n'
            f'runroot = "{folder}/run"\n[storage.options.overlay]\nskip_mount_home = "true"\n'
        )
        # Cache mounts are kept in TMPDIR.
        self.buildah = [
            *("env", "BUILDAH_ISOLATION=chroot", "BUILDAH_FORMAT=docker", f"TMPDIR={folder}"),
            *(f"CONTAINERS_STORAGE_CONF={self.settings}", str(programs.require("buildah"))),
        ]

    def add_debian(self, tag: str, name: str, packages: str) -> None:
        """Add an image with some of Debian's packages. Its files are kept under a `name`."""
        archive = programs.directory() / f"debian-{name}.tar"
        if not archive.exists():
            archive.parent.mkdir(parents=True, exist_ok=True)
            partial = archive.with_suffix(".partial.tar")
            options = ["--variant=essential", f"--include={packages}"]
            run(programs.require("mmdebstrap"), *options, "bookworm", partial)
            partial.rename(archive)
        base = run(*self.buildah, "from", "scratch")
        run(*self.buildah, "add", base, archive, "/")
        # A build reaches the index as this machine does.
        run(*self.buildah, "copy", base, os.environ.get("PIP_CERT", CERTIFICATES), CERTIFICATES)
        run(*self.buildah, "commit", "--rm", base, tag)

    def add_dpip(self, *tags: str, extras: str = "") -> None:
        """Build the Containerfile on localhost/base."""
        upstream = pip_indexes("http://127.0.0.1:0").index_url
        arguments = ("BASE=localhost/base", f"PIP_INDEX_URL={upstream}", f"EXTRAS={extras}")
        options = [f"--build-arg={each}" for each in arguments] + [f"--tag={tag}" for tag in tags]
        run(*self.buildah, "build", *options, programs.ROOT)

    def add_stand_ins(self, nginx: str, postgres: str) -> None:
        """Add Debian's nginx and PostgreSQL under the names of the official images."""
        self.add_debian("localhost/servers", "servers", "nginx-light,postgresql")
        run(*self.buildah, "tag", "localhost/servers", f"docker.io/library/{nginx}")
        context = self.folder / "postgres"
        context.mkdir()
        (context / "Containerfile").write_text(_POSTGRES)
        run(*self.buildah, "build", f"--tag=docker.io/library/{postgres}", context)


@dataclass
class Engine:
    """A machine that runs containers. `pid` is a process whose children are on it."""

    pid: int
    folder: Path
    environ: dict[str, str]

    def shell(self, script: str) -> str:
        """Run a script in the folder, where `docker compose` works; return its standard output."""
        spaces = f"/proc/{self.pid}/ns"
        enter = [f"--net={spaces}/net", f"--mount={spaces}/mnt", f"--pid={spaces}/pid_for_children"]
        prelude = 'cd "$0"; docker() { shift; "$COMPOSE" "$@"; }'
        done = subprocess.run(
            ["nsenter", *enter, "sh", "-ec", f"{prelude}\n{script}", self.folder],
            env=self.environ,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}"
        return done.stdout.strip()


@contextlib.contextmanager
def running_engine(images: Images, folder: Path) -> Iterator[Engine]:
    """Run podman's service for the Compose project "test" in a folder."""
    programs.require("podman")
    (folder / "containers.conf").write_text(_ENGINE_SETTINGS)
    socket = folder / "socket"
    environ = {
        "PATH": os.environ["PATH"],
        "HOME": str(folder),
        "CONTAINERS_CONF": str(folder / "containers.conf"),
        "CONTAINERS_STORAGE_CONF": str(images.settings),
        "DOCKER_HOST": f"unix://{socket}",
        "COMPOSE": str(programs.require("docker-compose")),
        "COMPOSE_PROJECT_NAME": "test",
    }
    apart = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child"]
    with subprocess.Popen([*apart, "catatonit", "--", "sh", "-ec", _ENGINE], env=environ) as init:
        try:
            until(lambda: socket.exists() or init.poll() is not None)
            engine = Engine(init.pid, folder, environ)
            try:
                yield engine
            finally:
                engine.shell("docker compose logs > compose.log 2>&1 || true")
                engine.shell("podman rm --all --force --time=0; podman volume rm --all")
        finally:
            init.kill()
