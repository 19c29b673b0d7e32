"""Files for systems that tests cannot run: they match their schemas, and they match dpip."""

from __future__ import annotations

import re
import subprocess
import urllib.request
from pathlib import Path

import pytest
from ruamel.yaml import YAML
from tests.contract.interface import OPENER
from tests.lib.nodes import node
from tests.lib.programs import ROOT, require

from dpip import settings

KUBERNETES = ROOT / "deploy" / "kubernetes.yaml"
SCHEMAS = {
    "compose.yaml": "compose-spec",
    "deploy/team/compose.yaml": "compose-spec",
    "deploy/ci/github.yml": "github-workflows",
    "deploy/ci/github-uv.yml": "github-workflows",
    "deploy/ci/github-team.yml": "github-workflows",
    "deploy/ci/gitlab-team.yml": "gitlab-ci",
    "deploy/ci/gitlab.yml": "gitlab-ci",
    "deploy/ci/gitlab-uv.yml": "gitlab-ci",
    ".github/workflows/release.yml": "github-workflows",
}


@pytest.mark.full
@pytest.mark.parametrize("name", SCHEMAS)
def test_schema(name: str) -> None:
    check = require("schemas", "schemas/bin/check-jsonschema")
    subprocess.run([check, f"--builtin-schema=vendor.{SCHEMAS[name]}", ROOT / name], check=True)


@pytest.mark.full
def test_actionlint_accepts_the_workflows() -> None:
    workflows = sorted((ROOT / ".github" / "workflows").iterdir())
    subprocess.run([require("actionlint"), *workflows], cwd=ROOT, check=True)


@pytest.mark.full
def test_kubernetes_schemas(tmp_path: Path) -> None:
    check = require("schemas", "schemas/bin/kubernetes-validate")
    subprocess.run(
        [check, "--strict", KUBERNETES, ROOT / "deploy/team/kubernetes.yaml"], check=True
    )
    misspelt = tmp_path / "misspelt.yaml"
    misspelt.write_text(KUBERNETES.read_text().replace("livenessProbe", "lifenessProbe"))
    assert subprocess.run([check, "--strict", misspelt], check=False).returncode != 0


def test_each_linux_machine_of_a_cluster_gets_a_node_whatever_its_taints() -> None:
    _, service, _, daemons = YAML(typ="safe").load_all(KUBERNETES.read_text())
    assert service["spec"]["internalTrafficPolicy"] == "Local"
    pod = daemons["spec"]["template"]["spec"]
    assert pod["tolerations"] == [{"operator": "Exists"}]
    assert pod["nodeSelector"] == {"kubernetes.io/os": "linux"}


@pytest.mark.process
def test_a_node_answers_with_the_settings_for_kubernetes(tmp_path: Path) -> None:
    *_, daemons = YAML(typ="safe").load_all(KUBERNETES.read_text())
    (container,) = daemons["spec"]["template"]["spec"]["containers"]
    environ = {each["name"]: each["value"] for each in container["env"]}
    # Tests look up no other name.
    environ |= {"DPIP_CLUSTER": "http://127.0.0.1:9", "DPIP_PEER_PORT": "0"}
    with node(tmp_path / "home", "--offline", **environ) as running:
        for probe in ("livenessProbe", "readinessProbe"):
            url = running.url + container[probe]["httpGet"]["path"]
            request = urllib.request.Request(url, headers={"Host": "packages.dpip:4747"})
            with OPENER.open(request, timeout=60) as response:
                assert response.status == 200


@pytest.mark.parametrize(
    "name",
    [
        "Containerfile",
        "compose.yaml",
        "deploy/kubernetes.yaml",
        "deploy/team/compose.yaml",
        "deploy/team/kubernetes.yaml",
    ],
)
def test_variables_are_settings(name: str) -> None:
    named = {word.lower() for word in re.findall(r"DPIP_(\w+)", (ROOT / name).read_text())}
    assert named
    assert named <= set(settings.names())


@pytest.mark.parametrize("tool", ["", "-uv"])
def test_jobs_install_as_the_tested_tutorial_does(tool: str) -> None:
    github, gitlab = (
        YAML(typ="safe").load(ROOT / "deploy" / "ci" / f"{name}{tool}.yml")
        for name in ("github", "gitlab")
    )
    # GitLab's image has no uv.
    commands = re.sub(r"dpip install --target ~/uv .*\n", "", gitlab["test"]["before_script"][-1])
    steps = github["jobs"]["test"]["steps"]
    assert commands in [step.get("run") for step in steps]
    assert f"```sh\n{commands}```" in (ROOT / "docs/manual/ci.md").read_text("utf-8")
    [build] = [step for step in steps if "git clone" in step.get("run", "")]
    assert build["if"] == "steps.tool.outputs.cache-hit != 'true'"


@pytest.mark.promise(name="credentials")
@pytest.mark.parametrize(
    "name", [*(name for name in SCHEMAS if "/ci/" in name), "docs/manual/ci.md"]
)
def test_jobs_keep_keys_out_of_the_checkout_and_the_cache(name: str) -> None:
    text = (ROOT / name).read_text("utf-8")
    assert not re.search(r"DPIP_HOME.*(PWD|workspace|PROJECT_DIR)", text)
    # With a team server, a job has no cache.
    backups = set() if "-team" in name else {"--packages-only"}
    assert set(re.findall(r"dpip node backup (\S+)", text)) == backups
    cached = set(re.findall(r"paths?: (.*)", text))
    assert cached <= {"~/dpip-cache.tar", "[dpip-cache.tar]", "~/dpip-tool"}


def test_publishing_needs_no_stored_secret() -> None:
    text = (ROOT / ".github" / "workflows" / "release.yml").read_text()
    jobs = YAML(typ="safe").load(text)["jobs"]
    assert "secrets." not in text
    assert [name for name, job in jobs.items() if "id-token" in job["permissions"]] == ["publish"]
