"""The web page says only what is so, offers only what works, and has no dead end."""

import html
import re
import shlex
from dataclasses import replace

import pytest
from tests.features.private.old_index import import_archives
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node
from tests.lib.programs import ROOT
from tests.lib.uploading import token, upload
from tests.lib.waiting import until
from tests.lib.wheels import wheel, wheel_bytes
from tests.node.seeded import download

from dpip.simple.names import project_from_filename

pytestmark = pytest.mark.process
BROWSER = "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8"
LAMP = wheel("lamp", "1.0")
FOR_WINDOWS = replace(wheel("lamp", "1.0", size=9), filename="lamp-1.0-py3-none-win_amd64.whl")


def page(running, path, **headers):
    """Return the HTML of a page's content, once the node has stored what it has got."""
    running.wait_until_idle()
    return running.ask(path, Accept=BROWSER, **headers).body.decode().partition("<main")[2]


def command(running, *argv):
    done = dpip(*argv, DPIP_HOME=str(running.home))
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


def test_a_release_that_cannot_be_had_has_no_install_command(index, tmp_path):
    index.add("lamp", wheel("lamp", "0.9"), LAMP)
    with node(tmp_path, "--index-url", index.url) as running:
        download(running, index, "lamp")
    with node(tmp_path, "--offline") as running:
        assert "pip install" in page(running, "/project/lamp/1.0/")
        assert "pip install" not in page(running, "/project/lamp/0.9/")
    with node(tmp_path, "--index-url", index.url, DPIP_COOLDOWN="5200 weeks") as running:
        young = page(running, "/project/lamp/1.0/")
        assert (">cooldown<" in young, "pip install" in young) == (True, False)


def test_the_block_of_one_file_is_not_that_of_its_release(running_node, index):
    index.add("lamp", FOR_WINDOWS, LAMP)
    download(running_node, index, "lamp")
    command(running_node, "block", FOR_WINDOWS.sha256, "--why", "steals")
    shown = page(running_node, "/project/lamp/")
    assert f"{FOR_WINDOWS.filename} is blocked by" in shown
    assert "lamp==1.0 is blocked" not in shown
    assert "pip install" in shown
    tagged = re.findall(r"<summary>(\S+\.whl) [^\n]*>blocked<", shown)
    assert tagged == [FOR_WINDOWS.filename]
    assert ">blocked<" not in page(running_node, "/search")


def test_a_project_in_quarantine_offers_no_other_files(running_node, index):
    index.add("lamp")
    index.status["lamp"] = "quarantined", "malware"
    running_node.ask("/simple/lamp/")
    shown = page(running_node, "/project/lamp/")
    assert "lamp is blocked by" in shown
    assert "other files" not in shown


def test_another_wheel_of_the_release_is_no_copy_of_a_blocked_file(machine, index):
    index.add("lamp", FOR_WINDOWS, LAMP)
    machine.dpip("install", "lamp")
    for archive, is_installed in ((FOR_WINDOWS, False), (LAMP, True)):
        copies = machine.dpip("rules", "who-has", archive.sha256, code=None).stdout
        assert (".venv" in copies) == is_installed


@pytest.mark.parametrize("subject", ["lamp", "lamp==1.0"])
def test_every_list_has_the_tag_of_a_block(running_node, index, subject):
    index.add("lamp", wheel("lamp", "1.0", requires=["bulb"]))
    index.add("bulb", wheel("bulb", "1.0"))
    for name in index.projects:
        download(running_node, index, name)
    command(running_node, "block", subject, "--why", "steals")
    lists = {
        "/search?q=lam": "Packages",
        "/": "Recently stored",
        "/project/bulb/": "Required by",
        "/project/lamp/": "Versions",
    }
    for path, heading in lists.items():
        assert page(running_node, path).partition(heading)[2].count(">blocked<") == 1, path
    assert "pip install" not in page(running_node, "/project/lamp/")


def test_a_member_is_told_where_files_come_from(team):
    server, alice = team.nodes["server"], team.nodes["alice"]
    import_archives(server.home, tool := wheel("acme-tool", "1.0"))
    team.index.add("lamp", LAMP)
    with FixtureIndex() as company:
        company.add("desk", desk := wheel("desk", "1.0"))
        team.run("alice", "rules", "route", "set", "desk", company.url)
        origins = {tool: "the team server", LAMP: "the team server", desk: "the index of its route"}
        for archive, origin in origins.items():
            name = project_from_filename(archive.filename)
            until(lambda name=name: alice.ask(f"/simple/{name}/").status == 200)
            assert alice.ask(f"/files/{archive.sha256}/{archive.filename}").status == 200
            shown = page(alice, f"/project/{name}/")
            assert f"From {origin}" in shown
            assert (">dpip install" in shown, "TOKEN" in shown) == (True, False)
    assert "from upstream" not in page(alice, "/").partition("Recently stored")[2]
    assert server.url in page(alice, "/network").partition("Team server")[2]


def test_a_revoked_member_sees_the_problem_once(team):
    team.run("server", "private", "token", "remove", "alice")
    shown = until(lambda: (x := page(team.nodes["alice"], "/")).count("refuses this machine") and x)
    assert shown.count('<div class="notice"') == 1


def test_a_closed_server_asks_a_visitor_to_sign_in(running_node, index):
    index.add("lamp", LAMP)
    download(running_node, index, "lamp")
    stored, unknown = (page(running_node, f"/project/{x}/", Via="proxy") for x in ("lamp", "desk"))
    assert "<h1>Sign in" in stored
    assert stored == unknown


def test_the_mirror_page_gives_the_reason_why_it_is_incomplete(index, tmp_path):
    index.add("lamp", wheel("lamp", "1.0", requires=["bulb>5"]))
    index.add("bulb", wheel("bulb", "1.0"))
    variables = {"DPIP_HOME": str(tmp_path), "DPIP_INDEX_URL": index.url}
    dpip("mirror", "init", "--allow", "lamp", "--with-dependencies", **variables).check_returncode()
    dpip("mirror", "sync", **variables)
    with node(tmp_path, "--index-url", index.url) as running:
        unsolved = page(running, "/mirror")
    with node(tmp_path, "--index-url", index.url) as running:
        (tmp_path / "mirror.toml").write_text("[mirror]\nlatest = 0\n")
        unreadable = page(running, "/mirror")
    for shown, reason in ((unsolved, "no solution for lamp"), (unreadable, "at least 1")):
        assert (reason in shown, "mirror sync" in shown) == (True, False)


def test_a_later_page_does_not_count_for_the_whole_node(running_node, index):
    for name in ("desk", "lamp"):
        index.add(name, wheel(name, "1.0"))
        download(running_node, index, name)
    assert "2 projects on this node" in page(running_node, "/search")
    assert "1 project on this page" in page(running_node, "/search?from=lamp")


def test_required_by_says_which_releases_it_has_read(running_node, index):
    index.add("bulb", wheel("bulb", "1.0"))
    for archive in (wheel("lamp", "1.0", requires=["bulb"]), wheel("lamp", "2.0")):
        index.add("lamp", archive)
        running_node.ask("/simple/lamp/", cache_control="no-cache")
    download(running_node, index, "bulb")
    assert "as far as its newest stored release says" in page(running_node, "/project/bulb/")


def test_an_upload_beside_upstreams_files_is_among_the_versions(running_node, index):
    index.add("lamp", LAMP)
    download(running_node, index, "lamp")
    command(running_node, "private", "extend", "lamp")
    import_archives(running_node.home, wheel("lamp", "1.0+acme1"))
    for path in ("/project/lamp/", "/project/lamp/1.0%2Bacme1/"):
        versions = page(running_node, path).partition("<h2>Versions")[2]
        assert re.findall(r'href="/project/lamp/([^/]+)/"', versions) == ["1.0%2Bacme1", "1.0"]


def test_an_error_is_a_page_for_a_person_and_json_for_a_tool(running_node, index):
    index.add("lamp", LAMP)
    assert running_node.ask("/simple/lamp/").status == 200
    index.switches.status = 503
    wrong = {"Via": "proxy", "Authorization": "Basic X190b2tlbl9fOndyb25n"}
    for path, headers in (
        ("/sign-in", wrong),
        (f"/files/{LAMP.sha256}/{LAMP.filename}", {}),
        ("/%3Cscript%3E", {}),
    ):
        of_tool = running_node.ask(path, Accept="text/html", **headers)
        shown = running_node.ask(path, Accept=BROWSER, **headers)
        assert of_tool.json()["error"] == shown.headers["dpip-error"]
        assert (shown.status, shown.headers["content-type"][:9]) == (of_tool.status, "text/html")
        assert (b'<a href="/">' in shown.body, b"<script" in shown.body) == (True, False)
    # So that the browser asks again.
    assert (
        "Basic" in running_node.ask("/sign-in", Accept=BROWSER, **wrong).headers["www-authenticate"]
    )


def test_a_project_without_a_release_is_in_no_list(running_node, index):
    assert upload(running_node, token(running_node), wheel("acme-tool", "1.0"))[0] == 200
    assert "acme-tool" in page(running_node, "/search")
    command(running_node, "private", "delete", "acme-tool==1.0")
    index.add("acme-empty")
    assert running_node.ask("/simple/acme-empty/").status == 200
    for path in ("/", "/search", "/search?q=acme-", "/search?q=tool", "/search?private=1"):
        assert "/project/acme" not in page(running_node, path), path
    for name in ("acme-tool", "acme-empty"):
        assert running_node.ask(f"/project/{name}/").status == 404


def test_a_member_gets_commands_that_need_no_setup(team):
    import_archives(team.nodes["server"].home, wheel("acme-tool", "1.0"))
    alice = team.nodes["alice"]
    until(lambda: alice.ask("/simple/acme-tool/").status == 200)
    shown = page(alice, "/project/acme-tool/") + page(alice, "/")
    installs = [text for text in re.findall(r"<pre>(.*)</pre>", shown) if " install " in text]
    installs += re.findall(r"<pre>(.*uv add.*)</pre>", shown)
    assert [text.split()[0] for text in installs if "RUN" not in text] == ["dpip"] * 3


def test_a_private_download_is_not_counted_as_upstreams(team):
    server, alice = team.nodes["server"], team.nodes["alice"]
    import_archives(server.home, tool := wheel("acme-tool", "1.0", size=50_000))
    until(lambda: alice.ask("/simple/acme-tool/").status == 200)
    assert alice.ask(f"/files/{tool.sha256}/{tool.filename}").status == 200
    assert "Upstream sent 0 " in page(alice, "/")
    team.run("alice", "team")
    savings = team.json("server", "team")["savings"]
    assert (savings["upstream_bytes"], savings["saved_bytes"]) == (0, len(tool.content))


def test_a_member_is_listed_before_its_node_starts(team):
    invitation = team.run("server", "invite", "bob", "--url", team.nodes["server"].url)
    team.run("bob", "join", invitation, "--no-setup")
    members = team.json("server", "team")["members"]
    assert [one["has_current_rules"] for one in members if one["invitation"] == "bob"] == [True]


def test_a_release_whose_only_file_is_blocked_has_the_tag(running_node, index):
    index.add("lamp", LAMP)
    download(running_node, index, "lamp")
    command(running_node, "block", LAMP.sha256, "--why", "steals")
    for path in ("/search", "/"):
        assert page(running_node, path).count(">blocked<") == 1, path


def test_a_blocked_project_that_was_never_fetched_is_called_blocked(running_node):
    command(running_node, "block", "worm", "--why", "bites")
    shown = page(running_node, "/project/worm/")
    assert ("<h1>Blocked</h1>" in shown, "bites" in shown) == (True, True)
    assert "<h1>Not found</h1>" in page(running_node, "/project/lamp/")


def test_a_refused_login_is_not_called_silence(running_node, index):
    index.switches.status = 401
    running_node.ask("/simple/lamp/")
    until(lambda: "The upstream index refuses this node." in page(running_node, "/"))


def test_the_recipe_for_a_mirror_works_with_the_nodes_index(running_node, index, tmp_path):
    index.add("jupyterlab", wheel("jupyterlab", "1.0"))
    recipe = re.findall(r"dpip [^<\n]*--home ~/mirror[^<\n]*", of_owner(running_node, "/mirror"))
    for line in recipe:
        typed = line.replace("~/mirror", str(tmp_path / "mirror"))
        done = dpip(*typed.split()[1:])
        assert done.returncode == 0, done.stderr
    assert index.count("/packages/") > 0


def test_a_long_readme_ends_with_a_word_and_a_note(running_node, index):
    metadata = b"Metadata-Version: 2.1\nName: lamp\nVersion: 1.0\n"
    metadata += b"Description-Content-Type: text/plain\n\n" + b"lampshade " * 30_000
    content = wheel_bytes("lamp-1.0", metadata, {})
    index.add("lamp", replace(LAMP, content=content, metadata=metadata))
    download(running_node, index, "lamp")
    shown = page(running_node, "/project/lamp/")
    assert re.search(r" lampshade\s*</pre>", shown)
    assert "shows only its beginning" in shown


def of_owner(running, path):
    owner = f"Bearer {running.node.core.owner.token()}"
    return html.unescape(page(running, path, Authorization=owner))


def test_a_member_does_not_call_saved_what_came_from_its_server(team):
    server, alice = team.nodes["server"], team.nodes["alice"]
    team.index.add("lamp", wheel("lamp", "1.0", size=10**6))
    download(alice, team.index, "lamp")
    overview = page(alice, "/")
    assert ">0 %<" in overview
    assert "0 B saved this month on this node; 1 MB came from the team server" in overview
    assert re.search(r"<td>0 B</td><td>0 B</td><td>1 MB</td><td>0 B</td>", overview)
    assert "0 B saved this month (0 %); 0 B came from upstream, and 1 MB from" in page(
        alice, "/members"
    )
    status = team.run("alice", "status")
    assert "0 B saved this month; 1 MB came from the team server" in status
    assert "from peers:" not in status
    metrics = alice.ask("/metrics").body.decode()
    assert 'dpip_served_bytes_total{source="peers"} 0.0' in metrics
    assert "dpip_savings_ratio 0.0" in metrics
    assert b"Saved by the whole team" in server.ask("/members").body
    assert "no peer had it" not in server.ask("/").body.decode() + team.run("server", "status")


def test_the_owners_commands_are_for_this_node(index, tmp_path):
    home = tmp_path / "Ann's <home> & more"
    with node(home, "--index-url", index.url) as running:
        [line] = re.findall(r"<pre>(.*private token add.*)</pre>", of_owner(running, "/"))
        variable, _, *argv = shlex.split(line)
        made = dpip(*argv, **dict([variable.split("=", 1)])).stdout.strip()
        assert upload(running, made, wheel("acme-tool", "1.0"))[0] == 200
        for path in ("/", "/project/acme-tool/", "/members", "/network", "/mirror"):
            shown = of_owner(running, path)
            assert re.findall(r"(?m)(?:<pre>|^)dpip (?!.* --home ).*", shown) == [], path
            assert "DPIP_HOME" not in page(running, path)
        owner = f"Bearer {running.node.core.owner.token()}"
        assert "<home>" not in page(running, "/", Authorization=owner)


def test_a_visitor_at_the_nodes_machine_is_told_to_ask_the_owner(running_node):
    shown = page(running_node, "/") + page(running_node, "/members")
    assert "Ask the owner of this node" in shown
    assert "dpip node open" in shown
    assert not re.search("<pre>dpip (private|invite)", shown)


def test_uv_projects_get_no_recipe_with_another_upstream_than_pypi(running_node):
    shown = page(running_node, "/")
    assert ("~/.config/uv/uv.toml" in shown, "docs/manual/tools.md" in shown) == (False, True)


def test_the_chapters_that_pages_name_exist():
    templates = (ROOT / "src/dpip/features/web/templates").glob("*.html")
    named = re.findall(
        r'manual\("(\S+)", "(.+?)"\)', "".join(t.read_text("utf-8") for t in templates)
    )
    assert named
    for chapter, title in named:
        assert f"# {title}\n" in (ROOT / f"docs/manual/{chapter}.md").read_text("utf-8")


def test_an_alarm_keeps_its_reason_and_says_what_to_do(running_node, index):
    index.add("lamp", LAMP)
    download(running_node, index, "lamp")
    reason = "runs `curl | sh` " + "and more " * 25
    command(running_node, "block", "lamp==1.0", "--why", reason.strip())
    running_node.run_tasks("guard: alarms")
    shown = of_owner(running_node, "/")
    for part in ("runs `curl | sh`", "but it was already", "Find all copies", "dpip outdated"):
        assert part in shown
    assert "dpip rules who-has lamp==1.0" in shown
    command(running_node, "block", "worm", "--why", "runs `rm`")
    assert "runs `rm`" in page(running_node, "/project/worm/")


def test_a_version_is_found_by_another_spelling(running_node, index):
    index.add("lamp", LAMP)
    download(running_node, index, "lamp")
    assert "lamp==1.0<" in page(running_node, "/project/lamp/1.0.0/")
    for other in ("1.0.1", "9" * 5000):
        assert running_node.ask(f"/project/lamp/{other}/").status == 404
