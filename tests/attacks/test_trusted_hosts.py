"""pip's `trusted-host` names PyPI, and an impostor answers there. uv would notice that."""

from __future__ import annotations

import json
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from tests.cli.commands.new_user import in_new_shell, index, pip, user
from tests.lib.nodes import dpip
from tests.lib.public_index import PublicIndex
from tests.lib.wheels import wheel

__all__ = ["index", "user"]  # fixtures
pytestmark = [pytest.mark.process, pytest.mark.promise(name="verified-files")]
INSTALL = ("uv", "pip", "install", "--target", "there", "demo")


@pytest.fixture
def pip_conf(user: Path, index: PublicIndex, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The user's pip.conf. No tool knows the certificate of the index."""
    for name in ("SSL_CERT_FILE", "REQUESTS_CA_BUNDLE"):
        monkeypatch.delenv(name)
    (path := user / ".config/pip/pip.conf").parent.mkdir(parents=True)
    path.write_text(f"[global]\ntrusted-host = {' '.join(index.hosts)}\n")
    return path


def refusal_of_uv() -> str:
    done = in_new_shell(*INSTALL)
    assert done.returncode != 0
    assert not Path("there/demo").exists()
    return " ".join(done.stderr.split())


def test_uv_gets_nothing_that_came_unverified(pip_conf: Path, index: PublicIndex) -> None:
    assert "warning: pip's trusted-host" in dpip("doctor").stdout
    assert "warning: pip's trusted-host" in dpip("setup", "--dry-run").stderr
    assert dpip("setup").returncode == 0
    assert pip("download", "demo").returncode == 0
    assert "remove that host from trusted-host" in refusal_of_uv()
    node = urlsplit(json.loads(dpip("status", "--json").stdout)["url"])
    with closing(HTTPConnection(node.netloc)) as as_poetry:
        as_poetry.request("GET", "/dpip/simple/demo/", headers={"User-Agent": "poetry/2.1.0"})
        assert b"which poetry would check" in as_poetry.getresponse().read()
    doctor = dpip("doctor")
    assert (doctor.returncode, "problem: pip's trusted-host" in doctor.stdout) == (1, True)

    # The impostor's page is stored now, and is still fresh.
    pip_conf.write_text(pip_conf.read_text().replace(" ".join(index.hosts), ""))
    assert dpip("node", "restart").returncode == 0
    assert "came while pip's trusted-host" in refusal_of_uv()


@pytest.mark.full
def test_a_verified_page_replaces_the_impostors(
    pip_conf: Path, index: PublicIndex, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert dpip("setup").returncode == 0
    assert pip("download", "demo").returncode == 0
    index.projects["demo"] = [wheel("demo", "1.0", files={"demo/honest.py": b""})]
    pip_conf.write_text(pip_conf.read_text().replace(" ".join(index.hosts), ""))
    monkeypatch.setenv("SSL_CERT_FILE", index.variables["SSL_CERT_FILE"])
    assert dpip("node", "restart").returncode == 0
    done = in_new_shell(*INSTALL)
    assert Path("there/demo/honest.py").exists(), done.stderr


@pytest.mark.full
def test_a_uv_that_would_not_verify_either_is_served(pip_conf: Path, index: PublicIndex) -> None:
    (settings := pip_conf.parents[1] / "uv/uv.toml").parent.mkdir()
    settings.write_text(f"allow-insecure-host = {list(index.hosts)}\n")
    assert "trusted-host" not in dpip("setup").stderr
    done = in_new_shell(*INSTALL)
    assert done.returncode == 0, done.stderr


@pytest.mark.full
@pytest.mark.usefixtures("pip_conf")
def test_the_rules_of_a_mirror_do_not_make_uv_take_unverified_pages() -> None:
    """With them, the node's own index answers in the place of PyPI under `dpip run` too."""
    assert dpip("mirror", "init", "--allow", "demo").returncode == 0
    done = dpip("run", "--", *INSTALL)
    assert done.returncode != 0
    assert "trusted-host" in done.stderr
