"""`dpip peers events -r`: each kind of change, for each kind of lock, alone and in a team."""

import json
from dataclasses import replace
from pathlib import Path

import pytest
from tests.lib.nodes import dpip, node
from tests.lib.wheels import wheel

from dpip.base.pip.indexes import public_index_url
from dpip.features.watch import commands

pytestmark = pytest.mark.process
LOCKS = ["uv.lock", "poetry.lock", "requirements.txt"]
LAMP = wheel("lamp", "1.0")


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


def report(home: Path, file: str) -> tuple[int, list[tuple[str, str]]]:
    done = dpip("peers", "events", "-r", file, "--json", DPIP_HOME=str(home))
    assert done.returncode in {0, 1, 9}, done.stderr
    lines = map(json.loads, done.stdout.splitlines())
    return done.returncode, [(x["kind"], f"{x['name']} {x['version']}") for x in lines]


@pytest.mark.parametrize("name", LOCKS)
def test_each_kind_of_change(index, tmp_path, name):
    names = "blocked", "deleted", "gone", "newer", "quarantined", "same", "yanked"
    locked = {each: wheel(each, "1.0") for each in names}
    for each in ("blocked", "newer", "quarantined", "same"):
        index.add(each, locked[each])
    index.add("deleted", wheel("deleted", "0.9"))
    index.add("yanked", replace(locked["yanked"], yanked="broken"))
    index.add("newer", wheel("newer", "1.1"), wheel("newer", "2.0rc1"))
    index.add("newer", wheel("newer", "3.0", requires_python=">=3.12"))
    index.add("same", wheel("same", "2.0", yanked=""))
    index.status["quarantined"] = "quarantined", "malware"
    file, home = lock(tmp_path / "room", name, *locked.values()), tmp_path / "home"
    with node(home, "--index-url", index.url):
        dpip("block", "blocked==1.0", "--why", "steals", DPIP_HOME=str(home)).check_returncode()
        assert report(home, file) == (
            1,
            [
                ("blocked", "blocked 1.0"),
                ("deleted", "deleted 1.0"),
                ("deleted", "gone 1.0"),
                ("released", "newer 1.1"),
                ("quarantined", "quarantined 1.0"),
                ("yanked", "yanked 1.0"),
            ],
        )
        text = dpip("peers", "events", "-r", file, DPIP_HOME=str(home)).stdout
    assert "newer 1.1 is released (locked: 1.0)\n" in text
    assert "yanked 1.0 is yanked: broken\n" in text


@pytest.mark.parametrize("name", LOCKS)
def test_a_name_of_another_index_is_not_sent_upstream(index, tmp_path, name):
    file = lock(tmp_path / "room", name, LAMP, index="https://acme.example/simple/")
    with node(tmp_path / "home", "--index-url", index.url):
        assert report(tmp_path / "home", file) == (9, [("unchecked", "lamp 1.0")])
    assert not index.count("/simple/lamp")


@pytest.mark.parametrize(
    "files",
    [
        {
            "pylock.toml": "lock-version = '1.0'\n[[packages]]\nname = 'lamp'\nversion = '1.0'\n"
            f"wheels = [{{ url = 'https://acme.example/{LAMP.filename}',"
            f" hashes = {{ sha256 = '{LAMP.sha256}' }} }}]\n"
        },
        {
            "requirements.txt": "lamp==1.0,<2\n",
            "uv.toml": "[[index]]\nurl = 'https://acme.example/simple/'\n",
        },
    ],
    ids=["files", "settings"],
)
def test_nor_is_one_whose_index_the_lock_does_not_name(index, tmp_path, files):
    (tmp_path / "room").mkdir()
    for name, text in files.items():
        (tmp_path / "room" / name).write_text(text)
    index.add("lamp", LAMP)
    file, home = str(tmp_path / "room" / next(iter(files))), tmp_path / "home"
    with node(home, "--index-url", index.url):
        assert report(home, file) == (9, [("unchecked", "lamp 1.0")])
        assert not index.count("/simple/lamp")
        dpip("rules", "route", "set", "lamp", "upstream", DPIP_HOME=str(home)).check_returncode()
        assert report(home, file) == (0, [])


def test_neither_an_outage_nor_the_filter_of_a_mirror_is_a_deletion(index, tmp_path):
    index.add("lamp", LAMP, wheel("lamp", "2.0"))
    file, home = lock(tmp_path / "room", "uv.lock", LAMP), tmp_path / "home"
    with node(home, "--index-url", "http://127.0.0.1:9/simple/"):
        assert report(home, file) == (9, [("unchecked", "lamp 1.0")])
    (home / "mirror.toml").write_text("[mirror]\nlatest = 1\n")
    with node(home, "--index-url", index.url):
        assert report(home, file) == (0, [("released", "lamp 2.0")])


def test_a_release_in_its_cooldown_is_no_news(index, tmp_path):
    index.add("lamp", LAMP, wheel("lamp", "2.0"))
    file = lock(tmp_path / "room", "uv.lock", LAMP)
    with node(tmp_path / "home", "--index-url", index.url, DPIP_COOLDOWN="5200 weeks"):
        assert report(tmp_path / "home", file) == (0, [])


@pytest.mark.parametrize("name", LOCKS)
def test_a_member_hears_of_the_blocks_of_its_team(team, tmp_path, name):
    team.index.add("lamp", LAMP)
    file = lock(tmp_path / "room", name, LAMP)
    assert team.run("alice", "peers", "events", "-r", file) == ""
    team.run("server", "block", "lamp==1.0", "--why", "steals")
    done = team.attempt("alice", "peers", "events", "-r", file)
    assert (done.returncode, done.stdout.partition(":")[0]) == (1, "lamp 1.0 is blocked")


def test_following_reports_each_change_once(index, tmp_path, monkeypatch):
    index.add("lamp", LAMP, wheel("lamp", "2.0"))
    index.add("desk", desk := wheel("desk", "1.0", yanked="wobbles"))
    file, home = lock(tmp_path / "room", "requirements.txt", LAMP), tmp_path / "home"
    steps = iter(
        [
            lambda: None,
            lambda: Path(file).write_text("<<<<<<< ours\n"),
            lambda: lock(tmp_path / "room", "requirements.txt", LAMP, desk),
            lambda: dpip("block", "lamp==1.0", "--why", "steals", DPIP_HOME=str(home)),
            lambda: None,
        ]
    )

    def pause():
        if (step := next(steps, None)) is None:
            raise KeyboardInterrupt
        step()

    monkeypatch.setattr(commands, "_pause", pause)
    with node(home, "--index-url", index.url):
        done = dpip("peers", "events", "-r", file, "--follow", DPIP_HOME=str(home))
    assert [line.partition(":")[0] for line in done.stdout.splitlines()] == [
        "lamp 2.0 is released (locked",
        "desk 1.0 is yanked",
        "lamp 1.0 is blocked",
    ]
    assert "its earlier contents are watched" in done.stderr
