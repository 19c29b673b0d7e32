"""`dpip outdated`: each kind of change, for each kind of lock, alone and in a team."""

import json
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest
from tests.features.peers.processes import stored_rids
from tests.features.private.old_index import import_archives
from tests.lib.clock import WallClock
from tests.lib.fixture_index import FixtureIndex, IndexHandler
from tests.lib.nodes import dpip, node, node_process
from tests.lib.scripted_index import Reply, ScriptedIndex
from tests.lib.uploading import token, upload
from tests.lib.wheels import wheel

from dpip.base.pip.indexes import public_index_url
from dpip.features.watch import commands
from dpip.home import Home
from dpip.ipc.process import read_record

pytestmark = pytest.mark.process
LOCKS = ["uv.lock", "poetry.lock", "requirements.txt"]
LAMP = wheel("lamp", "1.0")
UV_UPGRADE = "dpip run -- uv sync --upgrade-package"


def lock(folder: Path, name: str, *archives, index: str = "") -> str:
    """Write a project for Python 3.11 and later, and its lock file."""
    folder.mkdir(exist_ok=True)
    project = "[project]\nname = 'room'\nversion = '1'\nrequires-python = '>=3.11'\n"
    (folder / "pyproject.toml").write_text(project)
    text = {
        "uv.lock": "version = 1\nrequires-python = '>=3.11'\n",
        "poetry.lock": "[metadata]\nlock-version = '2.1'\n",
        "requirements.txt": f"--extra-index-url {index}\n" if index else "",
    }[name]
    for each in archives:
        package, version, *_ = each.filename.split("-")
        head, digest = f"[[package]]\nname = '{package}'\nversion = '{version}'\n", each.sha256
        if name == "uv.lock":
            text += f"{head}source = {{ registry = '{index or public_index_url()}' }}\n"
            url = f"https://a.example/{each.filename}"
            text += f"wheels = [{{ url = '{url}', hash = 'sha256:{digest}' }}]\n"
        elif name == "poetry.lock":
            text += f"{head}files = [{{ file = '{each.filename}', hash = 'sha256:{digest}' }}]\n"
            text += f"[package.source]\ntype = 'legacy'\nurl = '{index}'\n" if index else ""
        else:
            text += f"{package}=={version}\n"
    (folder / name).write_text(text)
    return str(folder / name)


def report(home: Path, file: str, **environ: str) -> tuple[int, list[tuple[str, str]]]:
    done = dpip("outdated", "-r", file, "--json", DPIP_HOME=str(home), **environ)
    assert done.returncode in {0, 1, 9}, done.stderr
    lines = map(json.loads, done.stdout.splitlines())
    return done.returncode, [(x["kind"], f"{x['name']} {x['version']}") for x in lines]


def follow(monkeypatch, home: Path, file: str, *steps):
    """Run `--follow`, which looks at the pages after each step, and ends after the last."""
    remaining = iter(steps)

    def pause():
        if (step := next(remaining, None)) is None:
            raise KeyboardInterrupt
        step()

    monkeypatch.setattr(commands, "_pause", pause)
    monkeypatch.setattr(commands, "INTERVAL", 0.0)
    return dpip("outdated", "-r", file, "--follow", DPIP_HOME=str(home))


@pytest.fixture
def company():
    """A project's own index, which the node does not know."""
    with FixtureIndex() as started:
        yield started


def with_each_change(index):
    """Fill an index, and return the locked files. Some are still to be blocked or deleted."""
    names = "blocked", "deleted", "gone", "never", "newer", "quarantined", "same", "yanked"
    locked = {each: wheel(each, "1.0") for each in names}
    for each in ("blocked", "deleted", "gone", "newer", "quarantined", "same"):
        index.add(each, locked[each])
    index.add("deleted", wheel("deleted", "0.9"))
    index.add("yanked", replace(locked["yanked"], yanked="broken"))
    index.add("newer", wheel("newer", "1.1"), wheel("newer", "2.0rc1"))
    index.add("newer", wheel("newer", "3.0", requires_python=">=3.12"))
    index.add("same", wheel("same", "2.0", yanked=""))
    index.status["quarantined"] = "quarantined", "malware"
    return locked.values()


def delete_after_a_look(index, home: Path, file: str) -> None:
    """Let a node see the releases of `with_each_change`, then delete one and a whole project."""
    report(home, file)
    del index.projects["deleted"][0], index.projects["gone"]


EACH_CHANGE = [
    ("blocked", "blocked 1.0"),
    ("deleted", "deleted 1.0"),
    ("deleted", "gone 1.0"),
    ("missing", "never 1.0"),
    ("quarantined", "quarantined 1.0"),
    ("yanked", "yanked 1.0"),
    ("released", "newer 1.1"),
]


@pytest.mark.parametrize("name", LOCKS)
def test_each_kind_of_change(index, tmp_path, name):
    file, home = lock(tmp_path / "room", name, *with_each_change(index)), tmp_path / "home"
    with node(home, "--index-url", index.url):
        dpip("block", "blocked==1.0", "--why", "steals", DPIP_HOME=str(home)).check_returncode()
        delete_after_a_look(index, home, file)
        assert report(home, file) == (1, EACH_CHANGE)
        text = dpip("outdated", "-r", file, DPIP_HOME=str(home)).stdout
    assert text.endswith(f"\n\nnewer 1.1 is released (locked: 1.0)\nChecked 8 packages in {file}\n")
    assert "yanked 1.0 is yanked: broken; " in text
    assert "quarantined 1.0 is in quarantine: malware; use another package\n" in text


@pytest.mark.parametrize("name", LOCKS)
def test_each_kind_of_change_in_a_team(team, tmp_path, name):
    file = lock(tmp_path / "room", name, *with_each_change(team.index))
    team.run("server", "block", "blocked==1.0", "--why", "steals")
    delete_after_a_look(team.index, team.nodes["alice"].home, file)
    # A member gets the server's pages, which stay fresh for `page_max_age`.
    report(team.nodes["server"].home, file)
    assert report(team.nodes["alice"].home, file) == (1, EACH_CHANGE)


@pytest.mark.parametrize("name", LOCKS)
def test_each_kind_of_change_of_a_private_package(team, tmp_path, name):
    names = "acme-blocked", "acme-deleted", "acme-newer", "acme-yanked"
    locked = [wheel(each, "1.0") for each in names]
    import_archives(team.nodes["server"].home, *locked, wheel("acme-newer", "1.1"))
    private = f"{team.nodes['server'].url}/private/"
    file = lock(tmp_path / "room", name, *locked, index=private)
    assert report(team.nodes["alice"].home, file)[0] == 0
    team.run("server", "block", "acme-blocked==1.0", "--why", "leaks")
    team.run("server", "private", "delete", "acme-deleted==1.0")
    team.run("server", "private", "yank", "acme-yanked==1.0")
    assert report(team.nodes["alice"].home, file) == (
        1,
        [
            ("blocked", "acme-blocked 1.0"),
            ("deleted", "acme-deleted 1.0"),
            ("yanked", "acme-yanked 1.0"),
            ("released", "acme-newer 1.1"),
        ],
    )
    assert not team.index.count("/simple/acme")


@pytest.mark.parametrize("name", LOCKS)
def test_a_patched_release_of_a_public_project_is_not_taken_for_deleted(team, tmp_path, name):
    server, patched = team.nodes["server"], wheel("lamp", "1.0+acme1")
    team.index.add("lamp", LAMP)
    team.run("server", "private", "extend", "lamp")
    assert upload(server, token(server), patched)[0] == 200
    file = lock(tmp_path / "room", name, patched, index=f"{server.url}/private/")
    assert report(team.nodes["alice"].home, file) == (0, [])


@pytest.mark.parametrize("name", LOCKS)
def test_each_kind_of_change_on_the_index_of_the_project(index, company, tmp_path, name):
    file = lock(tmp_path / "room", name, *with_each_change(company), index=company.url)
    Path(file).write_text(Path(file).read_text().replace("--extra-index-url", "--index-url"))
    index.add("same", wheel("same", "99.0"))
    with node(home := tmp_path / "home", "--index-url", index.url):
        dpip("block", "blocked==1.0", "--why", "steals", DPIP_HOME=str(home)).check_returncode()
        delete_after_a_look(company, home, file)
        assert report(home, file) == (1, EACH_CHANGE)
    assert not index.requests


@pytest.mark.parametrize("named_by", ["file", "pip", "uv"])
def test_upstream_hears_only_of_what_an_extra_index_lacks(index, company, tmp_path, named_by):
    company.add("lamp", LAMP, wheel("lamp", "1.1"))
    company.add("rug", wheel("rug", "1.0"))  # An index that shows nothing may have been closed.
    index.add("lamp", wheel("lamp", "99.0"))
    index.add("desk", desk := wheel("desk", "1.0"), wheel("desk", "2.0"))
    in_file = company.url if named_by == "file" else ""
    file = lock(tmp_path / "room", "requirements.txt", LAMP, desk, index=in_file)
    environ = {"PIP_EXTRA_INDEX_URL": company.url} if named_by == "pip" else {}
    if named_by == "uv":
        (tmp_path / "room" / "uv.toml").write_text(f"[[index]]\nurl = '{company.url}'\n")
    newer = "released", "desk 2.0"
    with node(home := tmp_path / "home", "--index-url", index.url, DPIP_PAGE_MAX_AGE="0"):
        assert report(home, file, **environ) == (0, [newer, ("released", "lamp 1.1")])
        del company.projects["lamp"]
        assert report(home, file, **environ) == (1, [("deleted", "lamp 1.0"), newer])
        company.switches.status = 503
        code, lines = report(home, file, **environ)
        assert (code, {kind for kind, _ in lines}) == (9, {"unchecked"})
    assert not index.count("/simple/lamp")


def test_an_index_gets_the_credentials_that_its_tool_would_send(index, company, tmp_path):
    company.add("lamp", LAMP, wheel("lamp", "2.0"))
    url, company.switches.credentials = company.url, ("ada", "s3cret-w0rd")
    file = lock(tmp_path / "room", "uv.lock", LAMP, index=url)
    with (tmp_path / "room" / "pyproject.toml").open("a") as project:
        project.write(f"[[tool.uv.index]]\nname = 'acme'\nurl = '{url}'\n")
    login = {"UV_INDEX_ACME_USERNAME": "ada", "UV_INDEX_ACME_PASSWORD": "s3cret-w0rd"}
    newer = 0, [("released", "lamp 2.0")]
    with node(home := tmp_path / "home", "--index-url", index.url, DPIP_PAGE_MAX_AGE="0"):
        refused = dpip("outdated", "-r", file, DPIP_HOME=str(home))
        assert (refused.returncode, "status 401; add credentials" in refused.stdout) == (9, True)
        assert report(home, file, **login) == newer
        with_variable = url.replace("://", "://ada:${ACME_TOKEN}@")
        file = lock(tmp_path / "hall", "requirements.txt", LAMP, index=with_variable)
        assert report(home, file, ACME_TOKEN="s3cret-w0rd") == newer
    assert not index.requests


def test_a_name_without_a_known_index_is_not_sent_upstream(index, company, tmp_path):
    (file := tmp_path / "pylock.toml").write_text(
        "lock-version = '1.0'\n[[packages]]\nname = 'lamp'\nversion = '1.0'\n"
        f"wheels = [{{ url = '{company.origin}/{LAMP.filename}',"
        f" hashes = {{ sha256 = '{LAMP.sha256}' }} }}]\n"
    )
    index.add("lamp", LAMP)
    with node(home := tmp_path / "home", "--index-url", index.url):
        assert report(home, str(file)) == (9, [("unchecked", "lamp 1.0")])
        assert index.requests + company.requests == []
        dpip("rules", "route", "set", "lamp", "upstream", DPIP_HOME=str(home)).check_returncode()
        assert report(home, str(file)) == (0, [])


def test_paths_and_urls_are_not_looked_up(running_node, index, company, tmp_path):
    (tmp_path / "wheels").mkdir()
    (tmp_path / "wheels" / LAMP.filename).write_bytes(LAMP.content)
    index.add("desk", wheel("desk", "1.0"), wheel("desk", "2.0"))
    (file := tmp_path / "requirements.txt").write_text(
        f"--find-links {tmp_path / 'wheels'}\nlamp==1.0\ndesk==1.0\n"
        f"rug @ {company.origin}/rug-1.0-py3-none-any.whl\n"
    )
    assert report(running_node.home, str(file)) == (0, [("released", "desk 2.0")])
    assert [seen.path for seen in index.requests + company.requests] == ["/simple/desk/"]


def test_the_block_of_one_file_names_that_file(running_node, index, tmp_path):
    index.add("lamp", LAMP)
    file = lock(tmp_path / "room", "uv.lock", LAMP)
    dpip("block", LAMP.sha256, "--why", "steals").check_returncode()
    assert f"blocked: its file {LAMP.filename}, by " in dpip("outdated", "-r", file).stdout


@pytest.mark.parametrize("is_upstream", [True, False], ids=["upstream", "own-index"])
def test_300_packages_cost_one_conditional_request_each_in_an_interval(
    index, company, tmp_path, monkeypatch, is_upstream
):
    source, home = index if is_upstream else company, tmp_path / "home"
    locked = [wheel(f"lamp{number}", "1.0") for number in range(300)]
    for number, archive in enumerate(locked):
        source.add(f"lamp{number}", archive)
    source.switches.max_age = 600  # as PyPI says, which is longer than `page_max_age`
    file = lock(tmp_path / "room", "uv.lock", *locked, index="" if is_upstream else company.url)
    counts, clock = [], WallClock(tmp_path / "clock")

    def wait(seconds):
        counts.append(len(source.requests))
        clock.advance(seconds / 3600)

    with node_process(home, "--index-url", index.url, PYTHONPATH=str(clock.folder)):
        done = follow(monkeypatch, home, file, *(partial(wait, x) for x in (400, 400, 0)))
        # A second watcher shares the pages.
        assert follow(monkeypatch, home, file).stdout == ""
    assert (done.stdout, counts, len(source.requests)) == ("", [300, 300, 600], 600)
    assert all("if-none-match" in seen.headers for seen in source.requests[300:])


def test_neither_an_outage_nor_the_filter_of_a_mirror_is_a_deletion(index, tmp_path):
    index.add("lamp", LAMP, wheel("lamp", "2.0"))
    file, home = lock(tmp_path / "room", "uv.lock", LAMP), tmp_path / "home"
    with node(home, "--index-url", "http://127.0.0.1:9/simple/"):
        assert report(home, file) == (9, [("unchecked", "lamp 1.0")])
    (home / "mirror.toml").write_text("[mirror]\nlatest = 1\n")
    with node(home, "--index-url", index.url):
        assert report(home, file) == (0, [("released", "lamp 2.0")])


@pytest.mark.parametrize("is_upstream", [True, False])
def test_a_release_in_its_cooldown_is_no_news(index, company, tmp_path, is_upstream):
    (index if is_upstream else company).add("lamp", LAMP, wheel("lamp", "2.0"))
    file = lock(tmp_path / "room", "uv.lock", LAMP, index="" if is_upstream else company.url)
    with node(tmp_path / "home", "--index-url", index.url, DPIP_COOLDOWN="5200 weeks"):
        assert report(tmp_path / "home", file) == (0, [])


def test_a_malware_feed_and_a_route_count_and_no_events_are_turned_on(index, company, tmp_path):
    index.add("lamp", LAMP)
    company.add("acme", acme := wheel("acme", "1.0"), wheel("acme", "2.0"))
    affected = {"package": {"ecosystem": "PyPI", "name": "lamp"}, "versions": ["1.0"]}
    (feed := tmp_path / "feed.json").write_text(json.dumps({"id": "MAL-1", "affected": [affected]}))
    file, home = lock(tmp_path / "room", "requirements.txt", LAMP, acme), tmp_path / "home"
    with node(home, "--index-url", index.url, DPIP_OSV_FEEDS=str(feed)) as running:
        dpip("rules", "route", "set", "acme", company.url, DPIP_HOME=str(home)).check_returncode()
        assert report(home, file) == (1, [("blocked", "lamp 1.0"), ("released", "acme 2.0")])
        running.wait_until_idle()
        assert not any("pypi.project" in rid for rid in stored_rids(home))
    assert not index.count("/simple/acme")


def test_an_index_may_redirect_to_another_for_what_it_lacks(running_node, index, tmp_path):
    class Redirecting(IndexHandler):
        def answer(self):
            self.send(303, "text/plain", b"", {"Location": index.origin + self.path})

    class Company(FixtureIndex):
        def handler(self):
            return Redirecting

    index.add("lamp", LAMP, wheel("lamp", "2.0"))
    with Company() as company:
        file = lock(tmp_path / "room", "poetry.lock", LAMP, index=company.url)
        assert report(running_node.home, file) == (0, [("released", "lamp 2.0")])


@pytest.mark.parametrize("name", LOCKS)
def test_a_member_hears_of_the_blocks_of_its_team(team, tmp_path, name):
    team.index.add("lamp", LAMP)
    file = lock(tmp_path / "room", name, LAMP)
    assert team.run("alice", "outdated", "-r", file) == f"Checked 1 package in {file}"
    team.run("server", "block", "lamp==1.0", "--why", "steals")
    done = team.attempt("alice", "outdated", "-r", file)
    assert done.returncode == 1
    assert done.stdout.partition(":")[0] == "lamp 1.0 is blocked by the team server"


def test_following_reports_each_change_once(index, tmp_path, monkeypatch):
    index.add("lamp", LAMP, wheel("lamp", "2.0"))
    index.add("desk", desk := wheel("desk", "1.0", yanked="wobbles"))
    file, home = lock(tmp_path / "room", "requirements.txt", LAMP), tmp_path / "home"
    with node(home, "--index-url", index.url):
        done = follow(
            monkeypatch,
            home,
            file,
            lambda: None,
            lambda: Path(file).write_text("<<<<<<< ours\n"),
            lambda: None,
            lambda: Path(file).write_text("lamp==1.0\ndesk==0"),  # half written
            lambda: lock(tmp_path / "room", "requirements.txt", LAMP, desk),
            lambda: None,
            lambda: dpip("block", "lamp==1.0", "--why", "steals", DPIP_HOME=str(home)),
            lambda: None,
        )
    assert [line.partition(":")[0] for line in done.stdout.splitlines()] == [
        "lamp 2.0 is released (locked",
        "desk 1.0 is yanked",
        "lamp 1.0 is blocked by the owner of this node",
    ]
    assert "its earlier contents are watched" in done.stderr


def test_following_reports_an_outage_once_and_then_what_came_meanwhile(
    index, company, tmp_path, monkeypatch
):
    company.add("lamp", LAMP, wheel("lamp", "2.0"))
    file, home = lock(tmp_path / "room", "uv.lock", LAMP, index=company.url), tmp_path / "home"

    def recover():
        company.switches.status = None
        company.projects["lamp"][0] = replace(LAMP, yanked="flickers")

    with node(home, "--index-url", index.url, DPIP_PAGE_MAX_AGE="0"):
        down = partial(setattr, company.switches, "status", 503)
        done = follow(monkeypatch, home, file, down, down, recover, recover)
    assert done.stdout.splitlines() == [
        "lamp 2.0 is released (locked: 1.0)",
        "lamp 1.0 could not be checked: its index does not answer",
        f"lamp 1.0 is yanked: flickers; in {Path(file).parent}, run `{UV_UPGRADE} lamp`",
    ]


def answering(pages: dict[str, tuple[int, bytes]]) -> FixtureIndex:
    """Return an index that has a fixed status and HTML for some projects."""

    class Handler(IndexHandler):
        def answer(self):
            if (page := pages.get(self.path.split("/")[2])) is None:
                return super().answer()
            return self.send(page[0], "text/html", page[1])

    class Index(FixtureIndex):
        def handler(self):
            return Handler

    return Index()


@pytest.mark.parametrize("is_upstream", [True, False])
def test_a_page_to_sign_in_is_no_deletion(index, tmp_path, is_upstream):
    sign_in = b"<title>Welcome</title><a href='/login?next=/simple/lamp/'>Sign in</a>"
    pages = {"lamp": (200, sign_in), "desk": (200, b"<h1>Links for Desk</h1>")}
    with answering(pages) as odd:
        url = "" if is_upstream else odd.url
        file = lock(tmp_path / "room", "uv.lock", LAMP, wheel("desk", "1.0"), index=url)
        with node(home := tmp_path / "home", "--index-url", (odd if is_upstream else index).url):
            assert report(home, file) == (1, [("missing", "desk 1.0"), ("unchecked", "lamp 1.0")])


def test_an_error_about_some_projects_hides_nothing_about_the_others(running_node, tmp_path):
    locked = [wheel(f"lamp{number}", "1.0", yanked="") for number in range(30)]
    with answering({f"lamp{number}": (500, b"") for number in range(0, 30, 2)}) as company:
        for number, archive in enumerate(locked):
            company.add(f"lamp{number}", archive)
        file = lock(tmp_path / "room", "uv.lock", *locked, index=company.url)
        text = dpip("outdated", "-r", file).stdout
    assert (text.count("is yanked"), text.count("responded with status 500")) == (15, 1)
    assert "and 5 more could not be checked" in text
    assert "Checked 15 of 30 packages" in text


def test_a_constraint_pins_what_is_required(running_node, index, tmp_path):
    index.add("lamp", LAMP, wheel("lamp", "2.0"))
    (tmp_path / "constraints.txt").write_text("Lamp==1.0\n")
    (file := tmp_path / "requirements.txt").write_text("-c constraints.txt\nlamp>=1\n")
    assert report(running_node.home, str(file)) == (0, [("released", "lamp 2.0")])


@pytest.mark.parametrize("name", [*LOCKS, "pdm.lock"])
def test_an_empty_file_is_no_good_news(tmp_path, name):
    (file := tmp_path / name).touch()
    done = dpip("outdated", "-r", str(file))
    assert (done.returncode, name in done.stderr) == (2, True)


def test_following_lets_others_stop_and_replace_the_node(index, tmp_path, monkeypatch):
    index.add("lamp", LAMP)
    file, home = lock(tmp_path / "room", "uv.lock", LAMP), tmp_path / "home"
    for name, value in {"HOME": str(home), "PORT": "0", "INDEX_URL": index.url}.items():
        monkeypatch.setenv(f"DPIP_{name}", value)
    users, nodes = [], []

    def stop():
        users.extend(Home(home).node_users.glob("*.pid"))
        dpip("node", "stop").check_returncode()

    def a_minute_later():
        nodes.append(read_record(home))
        dpip("block", "lamp==1.0", "--why", "steals").check_returncode()
        monkeypatch.setattr(commands, "GRACE", 0.0)

    try:
        done = follow(monkeypatch, home, file, stop, lambda: None, a_minute_later)
    finally:
        dpip("node", "stop")
    assert (users, nodes) == ([], [None])
    assert done.stderr.count("the node has stopped") == 1
    assert done.stdout.startswith("lamp 1.0 is blocked")


@pytest.mark.parametrize("is_upstream", [True, False], ids=["upstream", "own-index"])
def test_what_was_never_listed_is_not_called_deleted(
    running_node, index, company, tmp_path, is_upstream
):
    source = index if is_upstream else company
    source.add("lamp", LAMP, wheel("lamp", "2.0"))
    source.add("desk", wheel("desk", "1.0"))
    lines = [] if is_upstream else [f"-i {company.url}"]
    lines += ["lamp==1.5", "lmap==1.0", f"desk==1.0 --hash=sha256:{LAMP.sha256}"]
    (file := tmp_path / "requirements.txt").write_text("\n".join(lines))
    done = dpip("outdated", "-r", str(file))
    assert done.returncode == 1
    assert [line.partition(";")[0] for line in done.stdout.splitlines()[:-1]] == [
        "desk 1.0 is not on the index: its files of that version have other hashes",
        "lamp 1.5 is not on the index",
        "lmap 1.0 is not on the index: it shows no project of that name",
    ]


@pytest.mark.parametrize("place", ["extra", "extra-with-stranger", "only", "upstream"])
def test_the_404_to_an_expired_login_leaves_a_release_unchecked(index, tmp_path, place):
    if place == "extra-with-stranger":
        index.add("acme-tool", wheel("acme-tool", "9.0"))
    (netrc := tmp_path / "netrc").write_text("machine 127.0.0.1 login ann password old\n")
    with ScriptedIndex() as company:
        company.add("acme-tool", wheel("acme-tool", "1.0"))
        company.require("ann", "new", otherwise=Reply(404))
        option = {"only": f"-i {company.url}", "upstream": ""}
        line = option.get(place, f"--extra-index-url {company.url}")
        (file := tmp_path / "requirements.txt").write_text(f"{line}\nacme-tool==1.0\n")
        upstream = company.url_with("ann", "old") if place == "upstream" else index.url
        with node(home := tmp_path / "home", "--index-url", upstream):
            done = dpip("outdated", "-r", str(file), DPIP_HOME=str(home), NETRC=str(netrc))
    line, _ = done.stdout.splitlines()
    assert (done.returncode, "login" in line) == (9, True)
    assert line.startswith(f"acme-tool 1.0 could not be checked: {company.url} ")
