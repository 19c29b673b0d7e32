"""Build the container image, and run it alone and with Compose: `make test-image`, as root."""

from __future__ import annotations

import json
import re
import shlex
import shutil
import subprocess
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from ruamel.yaml import YAML
from tests.lib import programs
from tests.lib.fixture_index import FixtureIndex
from tests.lib.waiting import until
from tests.lib.wheels import wheel
from tests.release.containers import HOST, Engine, Images, run, running_engine

pytestmark = [pytest.mark.outside, pytest.mark.timeout(1800)]

TEAM = programs.ROOT / "deploy" / "team"
PYTHON = shlex.quote(sys.executable)
LAMP, ACME = wheel("lamp", "1.0"), wheel("acme", "1.0")


@pytest.fixture(scope="module")
def images(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Images]:
    """All images. Compose finds its own by their names, because it has no network to build them."""
    images = Images(tmp_path_factory.mktemp("oci"))
    services = YAML(typ="safe").load(TEAM / "compose.yaml")["services"]
    images.add_debian("localhost/base", "python", "python3-venv,ca-certificates")
    images.add_dpip("localhost/dpip", "docker.io/library/test-dpip")
    of_team = ("docker.io/library/test-dpip-1", "docker.io/library/test-dpip-2")
    images.add_dpip(*of_team, extras=services["dpip-1"]["build"]["args"]["EXTRAS"])
    images.add_stand_ins(services["nginx"]["image"], services["postgres"]["image"])
    yield images
    run(*images.buildah, "rm", "--all")


@pytest.fixture
def buildah(images: Images) -> list[str]:
    return images.buildah


@pytest.fixture
def engine(images: Images, tmp_path: Path) -> Iterator[Engine]:
    """An engine with an index that has lamp."""
    project = tmp_path / "index" / "simple" / "lamp"
    project.mkdir(parents=True)
    (project / LAMP.filename).write_bytes(LAMP.content)
    link = f'<a href="{LAMP.filename}#sha256={LAMP.sha256}">{LAMP.filename}</a>'
    (project / "index.html").write_text(link)
    with running_engine(images, tmp_path) as running:
        running.shell(f"{PYTHON} -m http.server --directory index 8000 > index.log 2>&1 &")
        running.environ["DPIP_INDEX_URL"] = f"http://{HOST}:8000/simple/"
        yield running


def lines_of(guide: str, containing: str) -> str:
    """Return the one block of commands in a guide that has some text."""
    text = (programs.ROOT / "docs" / "manual" / guide).read_text("utf-8")
    [block] = [each for each in re.findall(r"(?s)```sh\n(.*?)```", text) if containing in each]
    return str(block)


def install(engine: Engine, server: str, names: str) -> None:
    """Install with pip, which must get an answer to each request at its first attempt."""
    options = f"--isolated --no-cache-dir --retries=0 --trusted-host={HOST} --target=site --upgrade"
    engine.shell(f"{PYTHON} -m pip install {options} --index-url={server}/simple/ {names}")


def test_the_dockerfile_of_the_guide_keeps_its_cache(buildah: list[str], tmp_path: Path) -> None:
    guide = (programs.ROOT / "docs/manual/installing.md").read_text("utf-8")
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


def test_compose_runs_a_node(engine: Engine) -> None:
    shutil.copy(programs.ROOT / "compose.yaml", engine.folder)
    engine.shell(lines_of("containers.md", "docker compose up"))
    engine.shell("docker compose exec dpip dpip block desk --why 'steals keys'")
    install(engine, f"http://{HOST}:4747", "lamp")
    until(lambda: "steals keys" in engine.shell("docker compose logs 2>&1"))

    shutil.rmtree(engine.folder / "index" / "simple")
    engine.shell("docker compose up --detach --force-recreate --wait")
    install(engine, f"http://{HOST}:4747", "lamp")
    assert "steals keys" in engine.shell("docker compose exec dpip dpip rules")


def start_team(engine: Engine) -> str:
    """Follow the guide, and upload acme; return the URL of the team with a token."""
    shutil.copytree(TEAM, engine.folder, dirs_exist_ok=True)
    (engine.folder / ".env").write_text(
        f"POSTGRES_PASSWORD=secret\nDPIP_PUBLIC_URL=http://{HOST}:8080\n"
        f"DPIP_ARCHIVE_URL=s3://packages/dpip?endpoint=http://{HOST}:9000\n"
        "AWS_ACCESS_KEY_ID=minioadmin\nAWS_SECRET_ACCESS_KEY=minioadmin\n"
    )
    minio = shlex.quote(str(programs.require("minio")))
    engine.shell(f"mkdir -p s3/packages; MINIO_CI_CD=1 {minio} server s3 > s3.log 2>&1 &")
    until(lambda: "API: " in engine.shell("cat s3.log || true"))
    assert f"{HOST}:8080" in engine.shell(lines_of("several-servers.md", "docker compose run"))
    token = engine.shell("docker compose exec dpip-2 dpip private token add ci --project=acme")
    url = f"http://__token__:{token}@{HOST}:8080"
    (engine.folder / ACME.filename).write_bytes(ACME.content)
    engine.shell(f"curl --fail-with-body --form content=@{ACME.filename} {url}/legacy/")
    return url


def test_compose_runs_a_team_whose_servers_are_replaced(engine: Engine) -> None:
    url, is_done = start_team(engine), threading.Event()

    def keep_installing() -> None:
        while not is_done.is_set():
            install(engine, url, "acme lamp")

    with ThreadPoolExecutor() as threads:
        installs = threads.submit(keep_installing)
        try:
            for server in ("dpip-1", "dpip-2"):
                engine.shell(f"docker compose stop {server}; docker compose start {server}")
                engine.shell(f"docker compose exec {server} dpip status")
                engine.shell("sleep 5")  # As in the guide: nginx may still try the old address.
            engine.shell(lines_of("several-servers.md", "--force-recreate"))
        finally:
            is_done.set()
        installs.result()
    install(engine, url, "acme lamp")

    # This one cannot take itself off the list of servers.
    engine.shell("docker compose kill dpip-2")
    install(engine, url, "acme lamp")
    engine.shell("docker compose up --detach --no-deps --force-recreate --wait dpip-2")
    said = engine.shell("docker compose exec dpip-1 dpip block desk --why 'steals keys' 2>&1")
    assert "missed" not in said
    team = json.loads(engine.shell("docker compose exec dpip-1 dpip team --json"))
    assert [server["name"] for server in team["servers"]] == ["dpip-1:4747", "dpip-2:4747"]
