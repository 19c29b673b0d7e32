"""People sign in, stay signed in, and lose their access."""

from __future__ import annotations

import http.client
import json
import os
import shutil
import time
from contextlib import closing
from pathlib import Path
from unittest.mock import patch

import pytest
from tests.features.identity.company import ALICE, HOST, LAMP, TOOL, Company, may_read, post
from tests.features.identity.issuer import Fields
from tests.lib.stand_ins import raising, returning
from tests.lib.timeouts import expiring
from tests.lib.uploading import upload
from tests.servers.teams import download, get, versions

from dpip.base.errors import PortTaken
from dpip.base.http.invitation import Invitation
from dpip.base.system.files import is_private
from dpip.features.published.remotes import TeamGatewayHttp
from dpip.features.team.client import TeamClient
from dpip.home import Home
from dpip.ipc import certificates
from dpip.ipfs.errors import Unavailable
from dpip.ipfs.remote import HttpRequest
from dpip.settings import Settings

pytestmark = pytest.mark.process
EAGER = expiring(renewal=0, renewal_retry=0, renewal_after_refusal=0)
RENEWAL = "renewal of access"
UNVERIFIED = {
    "PIP_TRUSTED_HOST": HOST,
    **dict.fromkeys(("PIP_CERT", "SSL_CERT_FILE", "REQUESTS_CA_BUNDLE"), ""),
}


@pytest.fixture(autouse=True)
def with_rule_and_package(company: Company) -> None:
    company.trust_people()
    company.publish()


@pytest.mark.parametrize(
    ("options", "prompt"), [([], "code_challenge="), (["--no-browser"], "the code ABCD-EFGH")]
)
def test_a_person_joins_with_a_url(company: Company, options: list[str], prompt: str) -> None:
    done = company.attempt("laptop", "join", company.url, "--no-setup", *options)
    assert done.stderr.startswith(f"{company.url} asks you to sign in at {company.issuer.url}\n")
    assert prompt in done.stderr
    assert ALICE in done.stdout
    assert versions(company.start("laptop", CI="true"), "acme-tool") == ["1.0"]
    signed_in = json.loads(company.run("laptop", "status", "--json"))["team"]["signed_in"]
    assert signed_in["expires"] == pytest.approx(time.time() + 24 * 3600, abs=600)
    [member] = json.loads(company.run("server", "team", "--json"))["members"]
    assert (member["invitation"], member["is_invited"]) == (ALICE, True)
    assert member["machine"] != "CI jobs"


def test_a_clock_that_is_behind_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    # A certificate is valid from a day before it was made, so this one only from tomorrow.
    monkeypatch.setattr(certificates, "DAY", -certificates.DAY)
    with Company(tmp_path / "ahead") as company:
        refusal = company.refusal("laptop", "join", company.run("server", "invite"))
    assert "not yet valid" in refusal
    assert "hint: this machine's clock is probably behind" in refusal


@pytest.mark.promise(name="sign-in")
def test_signing_in_needs_verified_https(company: Company) -> None:
    assert "https" in company.refusal("laptop", "join", company.server.url)
    refusal = company.refusal("laptop", "join", company.url, **UNVERIFIED)
    assert "cannot be trusted" in refusal
    assert company.issuer.requests == []
    company.issuer.metadata["token_endpoint"] = "http://login.example/token"
    assert "without HTTPS" in company.refusal("laptop", "join", company.url)


def test_a_url_without_the_path_of_a_reverse_proxy_is_corrected(company: Company) -> None:
    company.server.stop()
    company.start("server", DPIP_PUBLIC_URL=f"{company.url}/python")
    assert f"run `dpip join {company.url}/python`" in company.refusal("laptop", "join", company.url)


def test_the_device_flow_slows_down_when_it_is_told_to_or_fails(company: Company) -> None:
    company.issuer.device_errors = ["slow_down", "authorization_pending", "temporarily_unavailable"]
    pauses: list[float] = []

    class Time:
        monotonic, sleep = time.monotonic, pauses.append

    with patch("dpip.features.identity.client.flows.time", Time):
        company.join("laptop", "--no-browser")
    assert pauses == [0.1, 5.1, 5.1, 10.1]


def test_without_a_refresh_token_access_lasts_one_day(company: Company) -> None:
    company.issuer.sends_refresh_tokens = False
    done = company.attempt("laptop", "join", company.url, "--no-setup")
    assert "sign in each day" in done.stderr
    assert f"{ALICE}, for 24 hours" in done.stdout
    laptop = company.start("laptop", **EAGER)
    laptop.run_tasks(RENEWAL)
    assert "status: ok" in company.run("laptop", "status")
    company.let_tokens_expire()
    assert "sign in again" in company.run("laptop", "status")


def test_offline_no_command_asks_the_server(company: Company) -> None:
    secret = company.join()
    yank = f"private yank acme-tool==1.0 --url {company.url} --token {secret}"
    for command in ("join", "team token", yank):
        assert "dpip is offline" in company.refusal("laptop", *command.split(), DPIP_OFFLINE="1")
    assert "expires within a day" in company.attempt("laptop", "leave", DPIP_OFFLINE="1").stderr
    assert may_read(company.server, secret)


@pytest.mark.promise(name="sign-in")
def test_the_answer_to_another_sign_in_is_refused(company: Company) -> None:
    company.issuer.callback_fields = {"iss": "forged"}
    assert "another issuer" in company.refusal("laptop", "join", company.url)
    assert "/acme/token" not in company.issuer.requests
    company.issuer.callback_fields, company.issuer.person["nonce"] = {}, "replayed"
    assert "its nonce is wrong" in company.refusal("laptop", "join", company.url)


def test_a_weekend_needs_no_new_sign_in(company: Company) -> None:
    secret = company.join()
    company.let_tokens_expire()
    company.server.run_tasks("short-lived tokens")
    assert not may_read(company.server, secret)
    laptop = company.start("laptop")
    assert versions(laptop, "acme-tool") == ["1.0"]
    assert may_read(company.server, secret), "the settings of uv and poetry stay valid"
    laptop.run_tasks(RENEWAL)
    assert len(company.issuer.refresh_tokens) == 2, "the next one is due in an hour"


@pytest.mark.parametrize(("minutes", "renewals"), [(30, 0), (61, 1), (-600, 1)])
def test_a_renewal_is_due_by_the_wall_clock(company: Company, minutes: int, renewals: int) -> None:
    company.join()
    laptop, path = company.start("laptop"), company.folder / "laptop/sign-in/person.json"
    earlier = {"renewed_at": time.time() - 60 * minutes, "expires": 0}
    path.write_text(json.dumps(json.loads(path.read_text()) | earlier))
    laptop.run_tasks(RENEWAL)
    assert (json.loads(path.read_text())["expires"] > time.time()) == bool(renewals)


def test_a_long_outage_of_the_provider_is_a_known_problem(company: Company) -> None:
    company.join()
    path = company.folder / "laptop/sign-in/person.json"
    path.write_text(json.dumps(json.loads(path.read_text()) | {"renewed_at": 1}))
    company.issuer.is_down = True
    laptop = company.start("laptop")
    assert versions(laptop, "acme-tool")
    laptop.run_tasks(RENEWAL)
    assert "cannot be renewed" in company.run("laptop", "status")


def test_signing_in_again_needs_no_url_and_ends_the_earlier_token(company: Company) -> None:
    earlier = company.join()
    over_ssh = {"BROWSER": "", "DISPLAY": ":0", "SSH_CONNECTION": "192.0.2.1 1 192.0.2.2 22"}
    assert "enter the code" in company.attempt("laptop", "join", "--no-setup", **over_ssh).stderr
    assert not may_read(company.server, earlier)
    assert may_read(company.server, company.run("laptop", "team", "token"))


def test_the_earlier_sign_in_stays_if_the_node_does_not_restart(company: Company) -> None:
    company.join()
    laptop = company.start("laptop")
    with patch("dpip.client.node.on_demand.stop_for_restart", returning(raising(PortTaken("")))):
        assert "team is unchanged" in company.refusal("laptop", "join", "--no-setup")
    company.let_tokens_expire()
    assert versions(laptop, "acme-tool") == ["1.0"]


def test_a_person_chooses_among_several_providers(company: Company) -> None:
    company.trust("guests", "--client-id=guests", "--claim=groups=guests")
    assert "--provider" in company.refusal("laptop", "join", company.url)
    company.join("laptop", "--provider=dpip")


def test_a_chosen_user_name_removes_nobody_else(company: Company) -> None:
    secrets = []
    for subject in "12":
        company.issuer.person = {
            "sub": subject,
            "preferred_username": "bob",
            "groups": "developers",
        }
        secrets.append(company.join(f"laptop-{subject}"))
    company.run("server", "invite", "bob")
    assert "can still sign in" in company.attempt("server", "team", "remove", "bob").stderr
    assert "did you mean bob#" in company.refusal("server", "team", "remove", "bob")
    company.run("server", "team", "remove", "2")
    assert [may_read(company.server, secret) for secret in secrets] == [True, False]


def test_an_outage_of_the_provider_only_delays_the_renewal(company: Company) -> None:
    company.join()
    laptop = company.start("laptop", **EAGER)
    company.issuer.is_down = True
    laptop.run_tasks(RENEWAL)
    assert "status: ok" in company.run("laptop", "status")
    assert not Home(laptop.home).renewal_refused_mark.exists()
    company.let_tokens_expire()
    assert "dpip tries again by itself" in company.run("laptop", "status")
    assert download(laptop, LAMP)[0] == 200
    company.issuer.is_down = False
    laptop.run_tasks(RENEWAL)
    assert "its rules are current" in company.run("laptop", "status")


@pytest.mark.parametrize("why", ["is not active", "the claim groups is sales"])
def test_whoever_has_left_is_not_renewed_and_installs_nothing(company: Company, why: str) -> None:
    company.run("server", "block", "lamp", "--why", "steals keys")
    secret = company.join()
    laptop = company.start("laptop", **EAGER)
    assert versions(laptop, "acme-tool")
    assert download(laptop, TOOL)[0] == 200
    if why == "is not active":
        company.issuer.is_person_disabled = True
    else:
        company.issuer.person["groups"] = ["sales"]
    laptop.run_tasks(RENEWAL)
    assert why in company.run("laptop", "status")
    company.let_tokens_expire()
    status = company.run("laptop", "status")
    assert "access to the team has ended" in status
    assert f"`dpip join {company.url}`" in status
    assert not may_read(company.server, secret)
    assert get(laptop, "/simple/acme-tool/")[0] == 424
    assert download(laptop, TOOL)[0] == download(laptop, LAMP)[0] == 424


def test_new_shells_ask_for_a_sign_in_only_while_it_is_needed(company: Company) -> None:
    company.join()
    laptop = company.start("laptop", **EAGER)
    mark = Home(laptop.home).renewal_refused_mark
    for groups, is_refused in (["sales"], True), (["developers"], False), (["sales"], True):
        company.issuer.person["groups"] = groups
        laptop.run_tasks(RENEWAL)
        assert mark.exists() == is_refused
    laptop.stop()
    company.issuer.person["groups"] = ["developers"]
    company.join()
    assert not mark.exists()


def test_other_users_of_a_laptop_do_not_learn_who_was_removed(company: Company) -> None:
    company.join()
    company.run("server", "team", "remove", ALICE)
    laptop = company.start("laptop", **EAGER)
    get(laptop, "/simple/lamp/")
    status, body = get(laptop, "/simple/acme-tool/")
    assert (status, b"sign in again" in body, b"alice" in body) == (424, True, False)


@pytest.mark.promise(name="sign-in")
def test_a_refresh_token_is_in_no_backup_and_no_log(company: Company) -> None:
    secret = company.join()
    laptop = company.start("laptop", DPIP_LOG_LEVEL="debug", **EAGER)
    company.issuer.is_person_disabled = True
    laptop.run_tasks(RENEWAL)
    company.run("laptop", "node", "backup", str(company.folder / "laptop.tar"))
    laptop.stop()
    assert "**** is not active" in (laptop.home / "node.log").read_text()
    [token] = company.issuer.refresh_tokens
    files = (path for path in company.folder.rglob("*") if path.is_file())
    [path] = [path for path in files if token.encode() in path.read_bytes()]
    assert is_private(path)
    company.run("laptop", "leave")
    assert not path.exists()
    assert not may_read(company.server, secret)


def test_a_removed_person_stays_out_until_that_is_lifted(company: Company) -> None:
    secrets = [company.join(), company.run("laptop", "team", "token")]
    assert f"did you mean {ALICE}?" in company.refusal("server", "team", "remove", "alice")
    company.run("server", "team", "remove", ALICE)
    assert not any(may_read(company.server, secret) for secret in secrets)
    assert f"removed: {ALICE}" in company.run("server", "team")
    company.issuer.person["email"] = "new-name@acme.example"
    assert "was removed" in company.refusal("other", "join", company.url)
    company.run("server", "team", "remove", "--undo", ALICE)
    get(company.start("laptop"), "/simple/lamp/")  # Its node tries to renew the old token.
    assert "sign in again" in company.run("laptop", "status")
    assert not any(may_read(company.server, secret) for secret in secrets)
    assert may_read(company.server, company.join("other"))


@pytest.mark.promise(name="removals")
@pytest.mark.parametrize(
    ("before", "after"),
    [
        ({}, {"email": None}),
        ({}, {"email": "new-name@acme.example"}),
        ({"email": None, "preferred_username": "bob"}, {"preferred_username": "carol"}),
    ],
)
def test_a_new_name_hides_nobody_from_a_removal(
    company: Company, before: Fields, after: Fields
) -> None:
    company.issuer.person |= before
    joined = company.run("laptop", "join", company.url, "--no-setup", "--json")
    name_in_records = json.loads(joined)["signed_in_as"]
    company.issuer.person |= after
    secret = company.run("laptop", "team", "token")
    assert "warning" not in company.attempt("server", "team", "remove", name_in_records).stderr
    assert not may_read(company.server, secret)


def test_an_address_that_has_passed_to_somebody_else_removes_only_them(company: Company) -> None:
    first = company.join()
    company.issuer.person["email"] = "smith@acme.example"
    company.run("laptop", "team", "token")
    company.issuer.person |= {"sub": "u-2", "email": ALICE}
    second = company.join("other")
    said = company.attempt("server", "team", "remove", ALICE).stderr
    assert "smith@acme.example can still sign in" in said
    assert [may_read(company.server, secret) for secret in (first, second)] == [True, False]
    company.run("server", "team", "remove", "smith@acme.example")
    company.run("server", "team", "remove", "--undo", ALICE)
    assert "nobody" in company.refusal("server", "team", "remove", "--undo", ALICE)


def test_no_earlier_address_is_forgotten(company: Company) -> None:
    with patch("dpip.features.identity.server.trust._MAX_ADDRESSES", 1):
        secret = company.join()
        company.issuer.person["email"] = "second@acme.example"
        company.run("laptop", "team", "token")
        company.issuer.person["email"] = "third@acme.example"
        assert "too often" in company.refusal("laptop", "team", "token")
    company.run("server", "team", "remove", ALICE)
    assert not may_read(company.server, secret)


def test_a_removal_warns_of_other_clients(company: Company) -> None:
    company.join()
    company.trust("guests", "--client-id=guests", "--claim=groups=guests")
    assert "another of your providers" in company.attempt("server", "team", "remove", ALICE).stderr


def test_a_person_can_be_removed_before_the_first_sign_in(company: Company) -> None:
    company.run("server", "team", "remove", "u-1", "--issuer", company.issuer.url)
    assert "was removed" in company.refusal("laptop", "join", company.url)


@pytest.mark.promise(name="restores")
def test_members_return_removed_rules_and_people_after_a_restore(company: Company) -> None:
    company.trust_jobs()
    secrets = [company.join(), company.mint(environment=None)]
    invitation, backup = company.run("server", "invite", "bob"), str(company.folder / "server.tar")
    company.run("server", "node", "backup", backup)
    company.run("server", "team", "remove", ALICE)
    company.run("server", "private", "trust", "remove", "ci")
    company.run("bob", "join", invitation, "--no-setup")
    company.server.stop()
    shutil.rmtree(company.server.home)
    assert "ci, release, staff" in company.run("server", "node", "restore", backup)
    server = company.start("server")
    get(company.start("bob"), "/simple/lamp/")
    assert not any(may_read(server, secret) for secret in secrets)
    recovered = company.run("server", "team", "resume")
    assert "recovered: the revocation of the trust rule ci" in recovered
    assert f"recovered: the revocation of the access of {ALICE}" in recovered
    assert "was removed" in company.refusal("laptop", "team", "token")


@pytest.mark.promise(name="removals")
def test_team_open_starts_a_session_that_ends_with_the_access(company: Company) -> None:
    def visit(path: str, cookie: str = "") -> tuple[int, str, bytes]:
        address = company.server.url.removeprefix("http://")
        with closing(http.client.HTTPConnection(address)) as connection:
            connection.request("GET", path, headers={"Cookie": cookie})
            answer = connection.getresponse()
            return answer.status, answer.getheader("set-cookie", "").split(";")[0], answer.read()

    secret = company.join()
    path = company.run("laptop", "team", "open", "--print").removeprefix(company.url)
    assert secret not in path
    _, cookie, _ = visit(path)
    assert visit(path)[0] == 403, "a link works once"
    assert visit("/project/acme-tool/")[0] == visit("/project/absent/")[0] == 403
    assert visit("/project/acme-tool/", cookie)[0] == 200
    assert company.index.url.encode() not in visit("/network", cookie)[2], "only for the owner"
    expiry, nonce, _, signature = cookie.split(".")
    assert visit("/members", f"{expiry}.{nonce}.{signature}")[0] == 403
    company.run("server", "team", "remove", ALICE)
    assert visit("/project/acme-tool/", cookie)[0] == 403


@pytest.mark.promise(name="uploads")
def test_an_uploader_yanks_but_cannot_undo_a_yank_of_the_server(company: Company) -> None:
    reader = company.join()
    yank, unyank = (
        ("private", "yank", "acme-tool==1.0"),
        ("private", "yank", "--undo", "acme-tool==1.0"),
    )

    def is_yanked() -> bool:
        return b"data-yanked" in get(company.server, "/simple/acme-tool/", reader)[1]

    company.run("laptop", *yank, "--reason", "broken")
    assert is_yanked()
    assert f"yank  {TOOL.filename}  by {ALICE}: broken" in company.run("server", "private", "log")
    company.run("laptop", *unyank)
    assert not is_yanked()
    company.run("laptop", *yank)
    company.run("server", *yank)
    company.run("laptop", *yank, "--reason", "now it is mine")
    assert "was yanked on the server" in company.refusal("laptop", *unyank)
    company.run("server", "private", "delete", TOOL.filename)
    assert upload(company.server, company.run("laptop", "team", "token"), TOOL)[0] == 200
    assert is_yanked()


@pytest.mark.promise(name="uploads")
def test_a_yank_needs_a_token_for_its_project(company: Company) -> None:
    yank, add_token = ("private", "yank", "acme-tool==1.0"), ("private", "token", "add", "bob")
    company.run("bob", "join", company.run("server", "invite", "bob"), "--no-setup")
    assert "--token" in company.refusal("bob", *yank)
    for secret in (company.join(), company.run("server", *add_token, "--project=acme-other")):
        assert "may not upload acme-tool" in company.refusal("bob", *yank, "--token", secret)
    assert post(company.server, "/yank", {"subject": "acme-tool==1.0"})[0] == 401
    secret = company.run("server", *add_token, "--project=acme-tool")
    company.run("no-member", *yank, "--url", company.url, DPIP_UPLOAD_TOKEN=secret)
    assert "yanked" in company.run("server", "private", "list")


def test_a_token_from_a_sign_in_is_sent_only_over_verified_https(company: Company) -> None:
    company.join()
    token = company.run("laptop", "team", "token")
    for command in (
        f"private yank acme-tool==1.0 --url {company.url} --token {token}",
        "team open",
    ):
        assert "cannot be trusted" in company.refusal("laptop", *command.split(), **UNVERIFIED)
    over_http = f"private yank acme-tool==1.0 --url {company.server.url} --token {token}"
    assert "https" in company.refusal("laptop", *over_http.split())


def test_blocks_are_fetched_from_the_team_only_over_verified_https(company: Company) -> None:
    team = TeamClient(Invitation(company.url, "0" * 64, company.join()), Settings(home=Path()))
    with (
        patch.object(TeamClient, "is_connected", True),
        patch.dict(os.environ, UNVERIFIED),
        closing(TeamGatewayHttp(team)) as gateway,
        pytest.raises(Unavailable, match="CERTIFICATE_VERIFY_FAILED"),
        gateway.open(HttpRequest("GET", "/healthz")),
    ):
        pass


def test_other_administration_points_to_the_server(company: Company) -> None:
    company.join()
    company.start("laptop")
    commands = (
        "private trust list",
        "private token add ci",
        "private log",
        "private delete acme-tool",
        "rules who-has lamp",
        "rules route set x-* private",
        "team remove bob",
        "invite bob",
    )
    for command in commands:
        said = company.attempt("laptop", *command.split()).stderr
        assert f"on its server, {company.url}" in said, command


def test_records_name_who_has_called_sudo(company: Company) -> None:
    company.run("server", "private", "token", "add", "deploy", SUDO_USER="carol")
    company.run("server", "block", "lamp", "--why", "steals keys", SUDO_USER="carol")
    assert "by carol: deploy" in company.run("server", "private", "log")
    assert "by carol" in company.run("server", "rules")


@pytest.mark.parametrize("subject", ["lamp==1.0", "acme-tool", LAMP.sha256], ids=range(3))
def test_a_laptop_says_that_it_has_a_blocked_release(company: Company, subject: str) -> None:
    company.join()
    laptop = company.start("laptop")
    for name, archive in {"lamp": LAMP, "acme-tool": TOOL}.items():
        assert versions(laptop, name)
        assert download(laptop, archive)[0] == 200
    company.run("server", "block", "lamp==2.0", "--why", "was never downloaded")
    assert "alarms" not in company.run("laptop", "status")
    company.run("server", "block", subject, "--why", "steals keys")
    assert "steals keys; but it was already downloaded" in company.run("laptop", "status")
    found = company.run("server", "rules", "who-has", subject)
    assert f"passed on to the node of {ALICE} at" in found
    assert "only seen as a download at 1" in found
    assert "alarms" not in company.run("server", "status")
    company.run("server", "block", "--undo", subject)
    assert "alarms" not in company.run("laptop", "status")


def test_an_alarm_ends_if_its_block_was_lifted_while_no_node_ran(company: Company) -> None:
    laptop = company.start("laptop")
    assert versions(laptop, "lamp")
    assert download(laptop, LAMP)[0] == 200
    company.run("laptop", "block", "lamp", "--why", "steals keys")
    assert "already downloaded" in company.run("laptop", "status")
    laptop.stop()
    company.run("laptop", "block", "--undo", "lamp")
    company.start("laptop")
    assert "alarms" not in company.run("laptop", "status")


def test_who_has_refuses_the_id_of_an_advisory(company: Company) -> None:
    for advisory in ("CVE-2024-22195", "GHSA-h5c8-rqwp-cp95", "pysec-2024-1", "MAL-2025-7"):
        assert "ID of an advisory" in company.refusal("server", "rules", "who-has", advisory)
