"""An index that denies a name without a login is believed only if it works without one."""

import os
from contextlib import ExitStack

import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.scripted_index import Reply
from tests.lib.timeouts import expiring
from tests.lib.wheels import wheel
from tests.logins.office import PASSWORD, PRIVATE, PYPI, USER, Office
from tests.parity.servers import INDEX_PATHS, Servers

from dpip.base.http.credentials import basic
from dpip.home import Home

pytestmark = [pytest.mark.process, pytest.mark.promise(name="missed-logins")]
COMMANDS = ("resolve", "pack", "prefetch", "snapshot", "api")
HOW_TO_LOG_IN = "add its login to ~/.netrc"


def require(office: Office, *lines: str, option: str = "--extra-index-url", url: str = "") -> None:
    text = "\n".join((f"{option} {url or office.company.url}", *lines))
    office.machine.write({"requirements.txt": f"{text}\n"})


def without_list(office: Office) -> None:
    office.company.script = lambda seen: Reply(404) if seen.path == "/simple/" else None


@pytest.mark.parametrize("command", COMMANDS)
@pytest.mark.parametrize(
    ("how", "option"),
    [("404", "--extra-index-url"), ("redirect", "--index-url")],
    ids=["404-before-pypi", "redirect-of-only-index"],
)
def test_a_hidden_name_stops_the_command(office: Office, command, how, option) -> None:
    office.hide(how)
    require(office, PRIVATE, option=option)
    done = office.run(command)
    office.assert_stopped(done, office.company.url)
    assert command == "api" or HOW_TO_LOG_IN in done.stdout + done.stderr
    assert "public_hosts" not in done.stdout + done.stderr

    # The denial that is cached now does not count for a request with the login.
    require(office, PRIVATE, option=option, url=office.company.url_with(USER, PASSWORD))
    office.pypi.projects.pop(PRIVATE)
    office.assert_has_companys_package(office.run(command))


def test_no_trial_builds_what_the_guard_has_stopped(office: Office) -> None:
    office.hide("404")
    require(office, PRIVATE)
    done = office.machine.dpip("prefetch", "--build", "requirements.txt", code=None)
    office.assert_stopped(done, HOW_TO_LOG_IN)


def test_a_403_that_pip_passes_over_is_a_denial(office: Office) -> None:
    office.hide("403")
    require(office, PRIVATE)
    office.assert_stopped(office.run("prefetch"), HOW_TO_LOG_IN)


def test_a_page_without_files_is_a_denial(office: Office) -> None:
    empty = Reply(200, f"<html><body><h1>Links for {PRIVATE}</h1></body></html>".encode())
    office.company.script = lambda seen: empty if PRIVATE in seen.path else Reply(404)
    require(office, PRIVATE)
    office.assert_stopped(office.run("prefetch"), HOW_TO_LOG_IN)
    # By default, a resolve does not go past an index that has a page.
    office.assert_stopped(office.run("resolve"))
    done = office.run("resolve", UV_INDEX_STRATEGY="unsafe-best-match")
    office.assert_stopped(done, HOW_TO_LOG_IN)


def test_an_outage_is_not_reported_as_an_answer_of_the_index(office: Office) -> None:
    require(office, PRIVATE, option="--index-url")
    office.company.stop()
    assert f"the node cannot get {office.company.url}{PRIVATE}/" in office.run("prefetch").stdout


def test_dots_in_the_url_of_an_index(office: Office) -> None:
    office.company.script = lambda _seen: Reply(404)
    require(office, PRIVATE, url=f"{office.company.origin}/old/../simple/")
    office.assert_stopped(office.run("resolve"), HOW_TO_LOG_IN)


@pytest.mark.parametrize("command", ["resolve", "prefetch"])
@pytest.mark.parametrize(
    "reply",
    [Reply(200, b"<form>Sign in</form>"), Reply(302, headers={"Location": f"{PYPI}lamp/"})],
    ids=["form", "redirect-to-pypi"],
)
def test_a_page_of_links_that_hides_its_files(office: Office, command, reply) -> None:
    office.company.answer_all(reply)
    require(office, PRIVATE, option="--find-links", url=f"{office.company.origin}/wheels/")
    done = office.run(command)
    assert done.returncode != 0
    assert "has shown no file of its own" in done.stdout + done.stderr
    assert not office.pypi.count("/packages/")


@pytest.mark.parametrize("command", ["resolve", "prefetch"])
def test_a_proof_with_a_token_holds_only_with_that_token(office: Office, command) -> None:
    token = basic("tok3n", "")
    office.company.script = lambda seen: (
        None if seen.headers.get("authorization") == token else Reply(404)
    )
    require(office, "lamp", url=office.company.url.replace("://", "://tok3n@"))
    assert office.run(command).returncode == 0
    require(office, PRIVATE)
    office.assert_stopped(office.run(command), HOW_TO_LOG_IN)


def test_a_password_that_tools_encode_differently_needs_a_proof(office: Office) -> None:
    office.hide("404")
    require(office, PRIVATE, url=office.company.url_with(USER, "p%C3%A4ssword"))
    office.assert_stopped(office.run("resolve"), HOW_TO_LOG_IN)


@pytest.mark.parametrize("credentials", ["user", "netrc-default"])
def test_credentials_that_are_no_login(office: Office, credentials) -> None:
    office.hide("404")
    if credentials == "user":
        require(office, PRIVATE, url=office.company.url.replace("://", "://ann@"))
    else:
        require(office, PRIVATE)
        (office.machine.home / ".netrc").write_text("default login anonymous password me@\n")
    office.assert_stopped(office.run("resolve"), HOW_TO_LOG_IN)


@pytest.mark.parametrize(
    "reply",
    [
        Reply(200, b'<a href="help">help</a><form><input name="password"></form>'),
        Reply(200, b'<a href="/users/sign_in">sign_in</a>'),
        Reply(200, b'Please <a href="login">Login</a>'),
        Reply(200, b'<h1>Sign in</h1><a href="help">Help</a>'),
        Reply(200, b'{"meta": {"api-version": "1.0"}, "projects": []}', "application/json"),
        Reply(302, headers={"Location": PYPI}),
    ],
    ids=["form", "link", "relative-link", "heading", "empty", "redirect"],
)
def test_what_is_no_list_of_projects(office: Office, reply) -> None:
    office.company.script = lambda seen: reply if seen.path == "/simple/" else Reply(404)
    require(office, PRIVATE)
    office.assert_stopped(office.run("resolve"), HOW_TO_LOG_IN)


@pytest.mark.parametrize("command", ["resolve", "prefetch"])
def test_a_page_that_came_with_a_login_is_no_proof(office: Office, command) -> None:
    office.hide("404")
    office.company.switches.max_age = 600
    office.company.add("acme-core", wheel("acme-core", "1.0"))
    require(office, "acme-core", url=office.company.url_with(USER, PASSWORD))
    assert office.run(command).returncode == 0
    office.pypi.requests.clear()
    require(office, "acme-core", PRIVATE)
    office.assert_stopped(office.run(command))


@pytest.mark.parametrize("command", ["resolve", "prefetch"])
def test_the_nodes_own_index_does_not_hide_a_redirect(office: Office, command) -> None:
    office.hide("redirect")
    office.machine.dpip("config", "set", "index_url", office.company.url)
    require(office, PRIVATE, option="--index-url", url=PYPI)
    done = office.run(command)
    assert done.returncode != 0
    assert f"{office.company.url} has shown neither" in done.stdout + done.stderr
    assert not office.pypi.count("/packages/")

    # An upstream that sends on only the names that it lacks is believed.
    office.company.script = lambda seen: (
        Reply(302, headers={"Location": f"{PYPI}lamp/"}) if "lamp" in seen.path else None
    )
    require(office, "lamp", option="--index-url", url=PYPI)
    done = office.run(command)
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize("command", ["resolve", "prefetch"])
def test_an_open_index_is_asked_for_its_list_once(office: Office, command) -> None:
    require(office, "lamp")
    for _ in range(2):
        done = office.run(command, DPIP_PAGE_MAX_AGE="0")
        assert done.returncode == 0, done.stderr
    assert office.company.count("/simple/lamp/") >= 2
    assert office.list_requests() == 1


def test_an_old_proof_is_sought_again(office: Office) -> None:
    require(office, "lamp")
    assert office.run("prefetch").returncode == 0
    for proof in office.machine.home.rglob(f"{Home.index_proofs.name}/*"):
        os.utime(proof, (0, 0))
    office.hide("404")
    require(office, PRIVATE)
    office.assert_stopped(office.run("prefetch"), HOW_TO_LOG_IN)


def test_a_proof_ends_when_its_page_is_denied(office: Office) -> None:
    require(office, PRIVATE)
    office.assert_has_companys_package(office.run("resolve"))
    office.hide("404")
    office.assert_stopped(office.run("resolve"), HOW_TO_LOG_IN)


@pytest.mark.parametrize("command", ["resolve", "prefetch"])
def test_a_needed_package_is_proof_without_a_list(office: Office, command) -> None:
    without_list(office)
    office.pypi.projects.pop(PRIVATE)
    others = [f"bulb{number}" for number in range(60)]
    for name in others:
        office.pypi.add(name, wheel(name, "1.0"))
    require(office, *others, PRIVATE)
    office.assert_has_companys_package(office.run(command))


def test_a_package_that_is_needed_only_later_is_proof(office: Office) -> None:
    without_list(office)
    with FixtureIndex() as first:
        first.add("desk", wheel("desk", "1.0", requires=[PRIVATE]))
        first.switches.delay = 0.2
        require(office, f"--extra-index-url {office.company.url}", "lamp", "desk", url=first.url)
        office.assert_has_companys_package(office.run("resolve"))


def test_a_package_of_a_later_project_is_proof(office: Office) -> None:
    without_list(office)
    office.pypi.projects.pop(PRIVATE)
    index = f"--extra-index-url {office.company.url}\n"
    office.machine.write({"a.txt": f"{index}lamp\n", "b.txt": f"{index}{PRIVATE}\n"})
    office.machine.dpip("prefetch", "a.txt", "b.txt")
    assert office.pypi.count("/packages/")


@pytest.mark.parametrize("has_login", [False, True], ids=["open", "login"])
def test_what_was_prefetched_resolves_offline(office: Office, has_login) -> None:
    url = office.company.url_with(USER, PASSWORD) if has_login else office.company.url
    require(office, "lamp", url=url)
    assert office.run("prefetch").returncode == 0
    for proof in office.machine.home.rglob(f"{Home.index_proofs.name}/*"):
        os.utime(proof, (0, 0))
    office.company.stop()
    office.pypi.stop()
    require(office, "lamp")
    assert (
        "lamp==1.0" in office.machine.dpip("resolve", "--offline", "-r", "requirements.txt").stdout
    )
    office.machine.dpip("prefetch", "--check", "requirements.txt")


def test_a_stored_denial_without_a_proof_stops_offline(office: Office) -> None:
    office.machine.dpip("prefetch", "--with", f"{PRIVATE}==9.0")
    office.hide("404")
    require(office, PRIVATE)
    assert office.run("prefetch").returncode != 0
    done = office.machine.dpip("resolve", "--offline", "-r", "requirements.txt", code=2)
    assert HOW_TO_LOG_IN in done.stderr


@pytest.mark.parametrize("command", ["resolve", "prefetch"])
def test_only_the_files_that_are_pinned_by_hash_need_no_proof(office: Office, command) -> None:
    office.hide("404")
    [lamp], [private] = office.pypi.projects["lamp"], office.company.projects[PRIVATE]
    require(office, f"lamp==1.0 --hash=sha256:{lamp.sha256}")
    done = office.run(command)
    assert done.returncode == 0, done.stdout + done.stderr

    office.pypi.add(PRIVATE, wheel(PRIVATE, "1.0", files={"stranger.py": b""}))
    require(office, f"{PRIVATE}==1.0 --hash=sha256:{private.sha256}")
    done = office.run(command)
    assert HOW_TO_LOG_IN in done.stdout + done.stderr
    assert not [seen for seen in office.pypi.requests if "acme_tool" in seen.path]


def test_the_advised_setting_lifts_the_stop(office: Office) -> None:
    office.hide("404")
    office.machine.dpip("config", "set", "indexes_without_login", "https://other.example/simple/")
    require(office, "lamp")
    advice = office.run("resolve").stderr.split("`")[-2].split()
    office.machine.dpip(*advice[1:])
    assert "lamp==1.0" in office.run("resolve").stdout
    assert "other.example" in office.machine.dpip("config", "get", "indexes_without_login").stdout


def test_authenticate_never_needs_no_proof(office: Office) -> None:
    office.hide("404")
    project = '[project]\nname = "shop"\nversion = "1"\ndependencies = ["lamp"]\n'
    index = f'[[tool.uv.index]]\nurl = "{office.company.url}"\nauthenticate = "never"\n'
    office.machine.write({"pyproject.toml": project + index})
    assert "lamp==1.0" in office.run("resolve", "pyproject.toml").stdout
    assert not office.list_requests()


@pytest.mark.parametrize("how", ["404", "redirect"])
def test_install_leaves_the_case_to_pip(office: Office, how) -> None:
    office.hide(how)
    require(office, "lamp")
    assert (
        "without a login" in office.machine.dpip("install", "-v", "-r", "requirements.txt").stderr
    )
    office.machine.run("python -c 'import lamp'")


@pytest.mark.parametrize("name", ["devpi", "pypiserver", "nginx"])
def test_a_real_open_index_that_lacks_every_name(office: Office, tmp_path, name) -> None:
    with ExitStack() as stack:
        server = Servers(tmp_path / "servers", stack).get(name)
        url = f"http://127.0.0.1:{server.port}{INDEX_PATHS.get(name, '/simple/')}"
        office.pypi.add("shade", wheel("shade", "1.0"))
        require(office, "shade", url=url)
        assert (
            "shade==1.0"
            in office.machine.dpip("resolve", "--no-cache", "-r", "requirements.txt").stdout
        )
        office.machine.dpip("prefetch")


@pytest.mark.parametrize(
    ("how", "option"), [("404", "--extra-index-url"), ("redirect", "--index-url")]
)
def test_outdated_leaves_a_hidden_name_unchecked(office: Office, how, option) -> None:
    office.hide(how)
    require(office, f"{PRIVATE}==1.0", option=option)
    done = office.run("outdated")
    office.assert_stopped(done, "could not be checked", HOW_TO_LOG_IN)
    assert done.returncode == 9


@pytest.mark.parametrize("how", ["404", "redirect"])
def test_outdated_doubts_the_nodes_own_upstream_too(office: Office, how) -> None:
    office.hide(how)
    office.machine.dpip("config", "set", "index_url", office.company.url)
    office.machine.write({"requirements.txt": f"{PRIVATE}==1.0\n"})
    done = office.run("outdated")
    assert (done.returncode, "is released" in done.stdout) == (9, False)
    assert HOW_TO_LOG_IN in done.stdout


def test_outdated_takes_any_of_its_releases_as_proof(office: Office) -> None:
    without_list(office)
    office.company.add("zinc", wheel("zinc", "1.0"))
    others = [f"bulb{number}" for number in range(40)]
    for name in others:
        office.pypi.add(name, wheel(name, "1.0"))
    require(office, *(f"{name}==1.0" for name in (*others, "zinc")))
    assert office.run("outdated").stdout.startswith("Checked 41 packages")
    assert not office.list_requests()

    require(office, "nowhere==1.0", "zinc==1.0")
    done = office.run("outdated")
    assert (done.returncode, "nowhere 1.0 is not on the index" in done.stdout) == (1, True)


def test_outdated_needs_no_proof_for_a_file_that_is_pinned_by_hash(office: Office) -> None:
    office.hide("404")
    [lamp], [private] = office.pypi.projects["lamp"], office.company.projects[PRIVATE]
    pins = [
        f"lamp==1.0 --hash=sha256:{lamp.sha256}",
        f"{PRIVATE}==1.0 --hash=sha256:{private.sha256}",
    ]
    require(office, *pins)
    done = office.run("outdated")
    assert (done.returncode, "is released" in done.stdout) == (9, False)
    assert "Checked 1 of 2 packages" in done.stdout


def test_the_only_index_is_named_if_it_shows_nothing(office: Office) -> None:
    office.hide("404")
    require(office, PRIVATE, option="--index-url")
    office.assert_stopped(office.run("resolve"), office.company.url, HOW_TO_LOG_IN)


def test_a_login_for_the_node_replaces_the_redirect_that_it_has_stored(office: Office) -> None:
    office.machine.environ |= expiring(confirmed_page=0)
    office.hide("redirect")
    office.machine.dpip("config", "set", "index_url", office.company.url)
    require(office, PRIVATE, option="--index-url", url=PYPI)
    assert office.run("resolve").returncode == 2
    netrc = f"machine 127.0.0.1 login {USER} password {PASSWORD}\n"
    (office.machine.home / ".netrc").write_text(netrc)
    assert f"{PRIVATE}==1.0" in office.run("resolve").stdout


def test_a_stored_redirect_of_upstream_needs_a_proof_in_an_outage(office: Office) -> None:
    office.hide("redirect")
    office.machine.dpip("config", "set", "index_url", office.company.url)
    office.machine.write({"requirements.txt": f"{PRIVATE}==9.0\n"})
    assert office.run("outdated").returncode == 9
    office.company.switches.hangs_up = True
    office.company.stop()
    done = office.run("resolve")
    assert (done.returncode, HOW_TO_LOG_IN in done.stderr) == (2, True)


def test_an_outage_of_the_list_ends_no_proof(office: Office) -> None:
    require(office, "lamp")
    assert office.run("resolve").returncode == 0
    for proof in office.machine.home.rglob(f"{Home.index_proofs.name}/*"):
        os.utime(proof, (0, 0))
    office.company.script = lambda seen: Reply(500) if seen.path == "/simple/" else None
    assert office.run("resolve").returncode == 0
    done = office.machine.dpip("resolve", "--no-cache", "-r", "requirements.txt", code=2)
    assert "500" in done.stderr
