"""Build the container image and run it: `make test-image`, as root.

It needs no engine and no image registry: mmdebstrap makes the base, buildah does the rest.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest
from tests import programs
from tests.simple.fixture_index import FixtureIndex, wheel

from dpip.base.http.pip_config import pip_indexes

pytestmark = [pytest.mark.outside, pytest.mark.timeout(1800)]

CERTIFICATES = "/etc/ssl/certs/ca-certificates.crt"


def run(*command: str | Path) -> str:
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout.strip()


def base_archive() -> Path:
    archive = programs.directory() / "debian-python.tar"
    if not archive.exists():
        archive.parent.mkdir(parents=True, exist_ok=True)
        partial = archive.with_suffix(".partial.tar")
        options = ["--variant=essential", "--include=python3-venv,ca-certificates"]
        run(programs.require("mmdebstrap"), *options, "bookworm", partial)
        partial.rename(archive)
    return archive


def test_the_image_serves_packages(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("BUILDAH_ISOLATION", "chroot")
    monkeypatch.setenv("BUILDAH_FORMAT", "docker")
    storage = [f"--root={tmp_path}/images", f"--runroot={tmp_path}/run", "--storage-driver=vfs"]
    buildah = [str(programs.require("buildah")), *storage]
    base = run(*buildah, "from", "scratch")
    run(*buildah, "add", base, base_archive(), "/")
    # The build reaches the index as this machine does.
    run(*buildah, "copy", base, os.environ.get("PIP_CERT", CERTIFICATES), CERTIFICATES)
    run(*buildah, "commit", "--rm", base, "localhost/base")
    upstream = pip_indexes("http://127.0.0.1:0").index_url
    arguments = ["--build-arg=BASE=localhost/base", f"--build-arg=PIP_INDEX_URL={upstream}"]
    run(*buildah, "build", *arguments, "--tag=localhost/dpip", programs.ROOT)

    config = json.loads(run(*buildah, "inspect", "--type=image", "localhost/dpip"))["Docker"][
        "config"
    ]
    inside = [*buildah, "run", "--cap-drop=all", run(*buildah, "from", "localhost/dpip"), "--"]
    assert run(*inside, "id", "-u") == "10001"
    health_check = config["Healthcheck"]["Test"][1:]
    with FixtureIndex() as index:
        index.add("six", wheel("six", "1.0"))
        settings = ["DPIP_HOST=127.0.0.1", "DPIP_PORT=0", f"DPIP_INDEX_URL={index.url}"]
        command = [*inside, "env", *settings, *config["Entrypoint"], *config["Cmd"]]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as node:
            try:
                assert node.stdout is not None
                url = node.stdout.readline().split()[1]
                health_check = [*inside, "env", f"DPIP_PORT={url.split(':')[-1]}", *health_check]
                run(*health_check)
                run(
                    sys.executable,
                    "-m",
                    "pip",
                    "download",
                    "-i",
                    f"{url}/simple/",
                    "-d",
                    tmp_path,
                    "six",
                )
            finally:
                run(*inside, "dpip", "node", "stop")
    assert node.returncode == 0
    assert (tmp_path / "six-1.0-py3-none-any.whl").exists()
    assert subprocess.run(health_check, check=False).returncode != 0
