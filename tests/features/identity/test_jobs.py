"""CI jobs without a stored secret, with the real uv and twine."""

from __future__ import annotations

import json
import re
import shlex

import pytest
from tests.features.identity.company import HOST, LAMP, TOOL, Company, for_company, post
from tests.lib.ports import free_port
from tests.lib.programs import ROOT, require
from tests.lib.uploading import upload
from tests.lib.wheels import wheel
from tests.servers.teams import download, get, versions

from dpip.features.team.membership import MAX_AGE

pytestmark = pytest.mark.process
SYSTEMS = pytest.mark.parametrize("system", ["github", "gitlab"])
PIPELINE = "release (repo:acme/tool:environment:release) at commit 3f9c1a2b7d3f"


@SYSTEMS
def test_plain_uv_publish(company: Company, system: str) -> None:
    company.trust_jobs()
    done = company.shell(f"uv publish --publish-url {company.url}/legacy/", **company.on_ci(system))
    assert done.returncode == 0, done.stderr
    assert f"upload  {TOOL.filename}  by {PIPELINE}" in company.run("server", "private", "log")
    assert PIPELINE.encode() in get(company.server, "/project/acme-tool/", company.mint())[1]


def test_uv_shows_why_it_is_refused(company: Company) -> None:
    company.trust("release", "--claim=repository=acme/other", "--project=acme-tool")
    command = f"uv publish --trusted-publishing always --publish-url {company.url}/legacy/"
    done = company.shell(command, **company.on_ci("github"))
    assert done.returncode != 0
    assert "the claim repository is acme/tool" in done.stderr


def test_the_lines_of_the_guide_for_twine(company: Company) -> None:
    require("curl")
    company.trust_jobs()
    guide = (ROOT / "docs/reference/trust-rules.md").read_text("utf-8")
    [script] = [each for each in re.findall(r"(?s)```sh\n(.*?)```", guide) if "twine" in each]
    done = company.shell(for_company(script, company), **company.on_ci("github"))
    assert done.returncode == 0, done.stdout + done.stderr
    assert PIPELINE in company.run("server", "private", "list")


@SYSTEMS
def test_a_job_joins_with_its_identity(company: Company, system: str) -> None:
    company.trust_jobs()
    variables = company.on_ci(system)
    assert upload(company.server, company.join("job", **variables), TOOL)[0] == 403
    assert upload(company.server, company.run("job", "team", "token", **variables), TOOL)[0] == 200
    assert versions(company.start("job", port=0, **variables), "acme-tool") == ["1.0"]


@pytest.mark.promise(name="sign-in")
def test_a_job_sends_no_token_for_another_audience(company: Company) -> None:
    company.trust_jobs()
    for audience in ("pypi", [HOST, "pypi"]):
        token = company.job_token(aud=audience)
        assert "not sent" in company.refusal("job", "join", company.url, LOCALHOST_ID_TOKEN=token)
    assert "id-token: write" in company.refusal("job", "join", company.url, CI="true", BROWSER="")
    assert company.issuer.requests == []


def test_finished_jobs_take_one_line_and_are_not_missed(company: Company) -> None:
    company.trust_jobs()
    invitation = company.run("server", "invite", "nightly")
    for number in range(2):
        company.issuer.job["sub"] = f"repo:acme/tool:ref:refs/heads/{number}"
        company.join(f"job-{number}", **company.on_ci("github"))
        invited = company.start(f"invited-{number}", CI="true", DPIP_TEAM=invitation)
        for job in (company.start(f"job-{number}"), invited):
            assert versions(job, "lamp")
            assert download(job, LAMP)[0] == 200
            job.stop()
    company.run("server", "block", "lamp", "--why", "steals keys")
    members = json.loads(company.run("server", "team", "--json"))["members"]
    listed = [(each["invitation"], each["machine"], each["is_invited"]) for each in members]
    assert listed == [("nightly", "CI jobs", True), ("release", "CI jobs", True)]
    assert "members: only CI jobs" in company.run("server", "status")
    found = company.run("server", "rules", "who-has", "lamp")
    assert found.count("downloaded by CI jobs of release (repo:acme/tool)\n") == 1
    assert "downloaded by nightly at 127.0.0.1" in found
    assert "No answer" not in found


@pytest.mark.promise(name="trust-rules")
def test_the_rules_of_the_guide_for_github(company: Company) -> None:
    """A job of `pull_request_target` gets no token unless its rule names that event."""
    guide = (ROOT / "docs/manual/signing-in.md").read_text("utf-8").replace("\\\n", "")
    for line in re.findall(r"(?m)^dpip (private trust add .*repository.*)", guide):
        company.run("server", *shlex.split(line.replace("$issuer", company.issuer.url)))
    company.issuer.job |= {"repository_owner_id": "1234", "ref": "refs/tags/v1.0"}
    for of_stranger in ({"repository_owner_id": "666"}, {"event_name": "pull_request_target"}):
        request = {"token": company.job_token(**of_stranger)}
        assert post(company.server, "/_/oidc/join", request)[0] == 403
    assert upload(company.server, company.mint(ref="refs/heads/main"), TOOL)[0] == 403
    assert upload(company.server, company.mint(repository="Acme/Tool"), TOOL)[0] == 200


def test_the_rules_of_the_guide_for_gitlab(company: Company) -> None:
    guide = (ROOT / "docs/manual/signing-in.md").read_text("utf-8").replace("\\\n", "")
    for line in re.findall(r"(?m)^dpip (private trust add .*project_path.*)", guide):
        company.run("server", *shlex.split(line.replace("$issuer", company.issuer.url)))
    company.issuer.job = {
        "sub": "project_path:acme/tool:ref_type:tag:ref:v1",
        "project_path": "acme/tool",
        "environment": "release",
        "ref_type": "tag",
    }
    assert upload(company.server, company.mint(ref_protected="false"), TOOL)[0] == 403
    of_branch = company.mint(ref_protected="true", ref_type="branch")
    assert upload(company.server, of_branch, TOOL)[0] == 403
    assert upload(company.server, company.mint(ref_protected="true"), TOOL)[0] == 200


@pytest.mark.full
def test_plain_uv_follows_the_rules_in_the_later_steps_of_a_job(company: Company) -> None:
    company.trust_jobs()
    company.run("server", "block", "lamp", "--why", "steals keys")
    company.index.add("acme-tool", wheel("acme-tool", "99.0"))
    variables = company.on_ci("github")
    variables |= {"DPIP_INDEX_URL": "", "PIP_CONFIG_FILE": "", "XDG_CONFIG_HOME": ""}
    company.callback(company.shell, "dpip node stop")
    done = company.shell(
        f"""
        dpip config set port {free_port()}
        dpip config set index_url {company.index.url}
        dpip join {company.url} --no-service
        uv publish --publish-url {company.url}/legacy/
        sleep {MAX_AGE}  # No route reserves the name, so the member has yet to learn of it.
        uv pip install --target site acme-tool
        ! uv pip install --target site lamp
        """,
        **variables,
    )
    assert done.returncode == 0, done.stderr
    assert "+ acme-tool==1.0" in done.stderr


@pytest.mark.full
def test_a_job_whose_hour_has_passed_is_told_so(company: Company) -> None:
    company.trust_jobs()
    company.publish()
    variables = company.on_ci("github") | {"DPIP_PORT": "0"}
    company.join("job", **variables)
    company.callback(company.shell, "dpip node stop")
    install = f"dpip run -- uv pip install -n --target site --index {company.url}/simple/ acme-tool"
    assert (done := company.shell(install, **variables)).returncode == 0, done.stderr
    company.let_tokens_expire()
    done = company.shell(f"{install} --reinstall", **variables)
    assert done.returncode == 6
    assert "your access to the team has ended" in done.stderr


@pytest.mark.full
def test_an_invited_job_is_warned_of_plain_uv(company: Company) -> None:
    variables = {"CI": "true", "DPIP_INDEX_URL": "", "PIP_CONFIG_FILE": "", "XDG_CONFIG_HOME": ""}
    invitation = company.run("server", "invite", "ci")
    company.run("server", "block", "lamp", "--why", "steals keys")
    company.callback(company.shell, "dpip node stop")
    done = company.shell(
        f"""
        dpip config set port {free_port()}
        dpip config set index_url {company.index.url}
        dpip join {invitation} --no-service
        dpip join {invitation} --no-service --uv file
        ! uv pip install --target site lamp
        """,
        **variables,
    )
    assert done.returncode == 0, done.stderr
    assert done.stdout.count("plain uv bypasses") == 1
    assert "steals keys" in done.stderr
