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


@pytest.fixture(scope="module")
def buildah(tmp_path_factory: pytest.TempPathFactory) -> list[str]:
    """The command for a storage that has the images localhost/base and localhost/dpip."""
    tmp_path = tmp_path_factory.mktemp("buildah")
    # Cache mounts are kept in TMPDIR.
    variables = ["BUILDAH_ISOLATION=chroot", "BUILDAH_FORMAT=docker", f"TMPDIR={tmp_path}"]
    storage = [f"--root={tmp_path}/images", f"--runroot={tmp_path}/run", "--storage-driver=vfs"]
    buildah = ["env", *variables, str(programs.require("buildah")), *storage]
    base = run(*buildah, "from", "scratch")
    run(*buildah, "add", base, base_archive(), "/")
    # The build reaches the index as this machine does.
    run(*buildah, "copy", base, os.environ.get("PIP_CERT", CERTIFICATES), CERTIFICATES)
    run(*buildah, "commit", "--rm", base, "localhost/base")
    upstream = pip_indexes("http://127.0.0.1:0").index_url
    arguments = ["--build-arg=BASE=localhost/base", f"--build-arg=PIP_INDEX_URL={upstream}"]
    run(*buildah, "build", *arguments, "--tag=localhost/dpip", programs.ROOT)
    return buildah


def test_the_dockerfile_of_the_guide_keeps_its_cache(buildah: list[str], tmp_path: Path) -> None:
    guide = (programs.ROOT / "docs/how-to/install.md").read_text("utf-8")
    (tmp_path / "Dockerfile").write_text(guide.partition("```dockerfile\n")[2].partition("```")[0])
    (tmp_path / "requirements.txt").write_text("six")
    with FixtureIndex() as index:
        index.add("six", wheel("six", "1.0"))
        arguments = ["--build-arg=BASE=localhost/base", f"--build-arg=PIP_INDEX_URL={index.url}"]
        for _ in range(2):
            run(*buildah, "build", "--layers=false", *arguments, "--tag=localhost/app", tmp_path)
        assert sum(request.path.endswith(".whl") for request in index.requests) == 1
    root = Path(run(*buildah, "mount", run(*buildah, "from", "localhost/app")))
    [installer] = root.glob("opt/venv/lib/*/site-packages/six-1.0.dist-info/INSTALLER")
    assert installer.read_text() == "dpip\n"
    assert not [*root.rglob("six-*.whl"), *root.glob("opt/dpip/*")]


def test_the_image_serves_packages(buildah: list[str], tmp_path: Path) -> None:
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
