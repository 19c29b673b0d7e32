"""Each publishing tool makes the first release of a reserved name, and can repeat it."""

from __future__ import annotations

import base64
import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.lib import programs
from tests.lib.fixture_index import FixtureIndex
from tests.lib.machine import Machine
from tests.lib.nodes import LocalNode, dpip, node
from tests.lib.uploading import token, upload
from tests.lib.wheels import Archive, wheel

pytestmark = pytest.mark.process
PROJECT = """
[project]
name = "acme-tool"
version = "{version}"

[[tool.uv.index]]
name = "team"
url = "{url}/private/"
publish-url = "{url}/legacy/"
"""
COMMANDS = {
    "uv": "publish --index team --token TOKEN",
    "twine": "upload -u __token__ -p TOKEN --repository-url UPLOAD dist/*",
    "poetry": "publish --repository team -u __token__ -p TOKEN",
    "pdm": "publish --no-build --repository UPLOAD -u __token__ -P TOKEN",
    "hatch": "publish --no-prompt --repo UPLOAD -u __token__ -a TOKEN",
}


@pytest.fixture
def server(tmp_path: Path, index: FixtureIndex) -> Iterator[LocalNode]:
    index.add("acme-tool", wheel("acme_tool", "99"))
    home = tmp_path / "server"
    assert dpip("rules", "route", "set", "acme-*", "private", DPIP_HOME=str(home)).returncode == 0
    with node(home, "--index-url", index.url, DPIP_PRIVATE_READERS="192.0.2.1/32") as running:
        yield running


def basic(secret: str) -> str:
    return "Basic " + base64.b64encode(f"__token__:{secret}".encode()).decode()


def as_uv(subcommand: str) -> str:
    return "uv/0.14.0 " + json.dumps({"subcommand": [subcommand]}, separators=(",", ":"))


@pytest.mark.full_except("uv")
@pytest.mark.parametrize("tool", COMMANDS)
def test_a_first_release_and_a_repeated_one(
    machine: Machine, server: LocalNode, index: FixtureIndex, tool: str
) -> None:
    secret = token(server, "--project", "acme-*")
    machine.environ |= {
        "UV_INDEX_TEAM_USERNAME": "__token__",
        "UV_INDEX_TEAM_PASSWORD": secret,
        "POETRY_REPOSITORIES_TEAM_URL": f"{server.url}/legacy/",
        "PYTHON_KEYRING_BACKEND": "keyring.backends.null.Keyring",
        "PDM_CHECK_UPDATE": "false",
    }
    arguments = COMMANDS[tool].replace("TOKEN", secret).replace("UPLOAD", f"{server.url}/legacy/")
    (machine.project / "dist").mkdir()
    for version in ("1.0", "1.0", "1.1"):
        release = wheel("acme_tool", version)
        machine.write({"pyproject.toml": PROJECT.format(version=version, url=server.url)})
        built = machine.project / "dist" / release.filename
        built.write_bytes(release.content)
        machine.run(f"{programs.require(tool)} {arguments}")
        built.unlink()
        path = f"/files/{release.sha256}/{release.filename}"
        assert server.ask(path, authorization=basic(secret)).body == release.content
    assert not index.count("/simple/acme-tool/")


def test_the_user_agent_of_uv_publish_only_chooses_between_refusals(server: LocalNode) -> None:
    def status(subcommand: str, **headers: str) -> int:
        headers["user-agent"] = as_uv(subcommand)
        return server.ask("/private/acme-tool/", **headers).status

    secret = token(server, "--project", "acme-*")
    assert status("publish", authorization=basic(secret)) == 404
    assert status("lock", authorization=basic(secret)) == 409
    assert status("publish") == 401
    assert upload(server, secret, wheel("acme_tool", "1.0"))[0] == 200
    assert status("publish") == 401


def with_script(version: str, group: str, script: str) -> Archive:
    text = f"[{group}]\n{script} = acme_tool:main\n[other]\na:b = acme_tool\n"
    return wheel(
        "acme_tool",
        version,
        files={f"acme_tool-{version}.dist-info/entry_points.txt": text.encode()},
    )


def test_a_script_that_uv_would_not_install_is_refused(server: LocalNode) -> None:
    secret = token(server, "--project", "acme-*")
    for group, script in (("console_scripts", "acme:migrate"), ("gui_scripts", "acme+")):
        status, text = upload(server, secret, with_script("1.0", group, script))
        assert (status, script in text) == (400, True)
    assert upload(server, secret, with_script("1.0", "console_scripts", "Acme_2.x-y"))[0] == 200
