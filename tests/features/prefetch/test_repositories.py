"""Git dependencies in prefetches, snapshots and commands, with the real git."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import zipfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from tests.air_gap.forge import Forge
from tests.air_gap.world import ON_PYPI, sources_of
from tests.features.snapshots.exporting import export
from tests.lib.fixture_index import FixtureIndex
from tests.lib.network import COMPANY, FORGE, LOOPBACK, Certificates, Network
from tests.lib.network_index import Gate, Index
from tests.lib.nodes import dpip, node
from tests.lib.wheels import Archive, Wheel, wheel

from dpip.base.git.program import RepositoryUnusable, git
from dpip.base.git.sources import GitSource, filename_for
from dpip.client.command.command_files import ToolCommand
from dpip.client.git.archives import add_archive, create_repository, make_archive
from dpip.client.git.named import git_sources
from dpip.client.git.redirects import configuration

LAMP = "maker/lamp"
URL = f"https://{FORGE}/{LAMP}.git"


@dataclass
class Site:
    """A forge with `lamp`, which requires `bulb` and is built with `saw`."""

    network: Network
    forge: Forge
    commit: str
    node_url: str = ""

    def require(self, *lines: str) -> None:
        Path("requirements.txt").write_text("\n".join(lines))

    def snapshot(self, *options: str) -> Any:
        done = dpip("snapshot", "create", "--json", "-o", "../a.car", *options)
        assert done.returncode == 0, done.stderr
        return json.loads(done.stdout)

    def archive(self, folder: Path, max_bytes: int = 2**30) -> Path:
        folder.mkdir()
        make_archive(
            GitSource(URL, self.commit), folder / "a.zip", may_be_public=True, max_bytes=max_bytes
        )
        return folder / "a.zip"


@pytest.fixture
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Site]:
    forge = Forge(tmp_path / "forge")
    forge.commit(LAMP, sources_of(Wheel("lamp", "1.0", "git")), tag="v1.0")
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")
    with Network(Certificates(tmp_path)).running() as network:
        network.hosts |= {FORGE: forge, COMPANY: forge, LOOPBACK: Index(list(ON_PYPI))}
        monkeypatch.setenv("HOME", str(tmp_path))
        monkeypatch.setenv("DPIP_HOME", str(tmp_path / "home"))
        monkeypatch.setenv("GIT_SSL_CAINFO", str(network.certificates.bundle))
        (tmp_path / ".gitconfig").write_text(f"[http]\nproxy = http://{network.address}\n")
        site = Site(network, forge, forge.commit(LAMP, {"README": "pinned"}))
        site.require(f"lamp @ git+{URL}@{site.commit}")
        with node(tmp_path / "home", "--index-url", f"http://{network.address}/simple/") as running:
            site.node_url = running.url
            yield site


def names(snapshot: Any) -> set[str]:
    return {re.sub("(_[0-9a-f]{32})?(_ref|_indirect)?-.*", "", name) for name in snapshot["files"]}


@pytest.mark.process
def test_a_commit_crosses_with_its_build_its_dependencies_and_its_tags(
    site: Site, tmp_path: Path
) -> None:
    text = "[project]\nname = 'room'\nversion = '1'\n"
    text += f"optional-dependencies.lit = ['lamp @ git+{URL}@{site.commit}']\n"
    text += "[build-system]\nrequires = ['desk']\nbuild-backend = 'desk'\n"
    room = site.forge.commit("maker/room", {"lib/pyproject.toml": text})
    site.require(f"room[lit] @ git+https://{FORGE}/maker/room@{room}#subdirectory=lib")
    assert names(site.snapshot()) == {"git_room", "desk", "git_lamp", "saw", "bulb"}
    shown = dpip("snapshot", "show", "../a.car").stderr
    assert "a client without dpip cannot get them: lamp, room" in shown
    assert "warning" not in shown

    site.network.is_down = True
    closed = str(tmp_path / "closed")
    script = f"git clone -q {URL} a && git -C a describe {site.commit} && git config my.own && ls a"
    own = {"GIT_CONFIG_COUNT": "1", "GIT_CONFIG_KEY_0": "my.own", "GIT_CONFIG_VALUE_0": "kept"}
    with node(Path(closed)):
        assert dpip("snapshot", "use", "../a.car", DPIP_HOME=closed).returncode == 0
        done = dpip("run", "--", "sh", "-c", script, DPIP_HOME=closed, **own)
    # The default branch has no files.
    assert done.stdout == f"v1.0-1-g{site.commit[:7]}\nkept\n", done.stderr


@pytest.mark.full
def test_a_stored_commit_replaces_only_an_absent_host_and_can_be_blocked(site: Site) -> None:
    def branches() -> str:
        done = dpip("run", "--", "git", "ls-remote", URL)
        return done.stdout + done.stderr

    site.network.is_down = True
    assert f"{URL} cannot be reached, and its commit {site.commit} is not stored" in branches()
    assert f"{site.commit} is not stored" in dpip("prefetch", "--check").stdout
    site.network.is_down = False
    dpip("prefetch")
    assert "missing" not in dpip("prefetch", "--check").stdout
    assert "refs/heads/main" in branches()
    site.network.is_down = True
    assert f"refs/heads/dpip-{site.commit}" in branches()
    assert dpip("block", GitSource(URL, site.commit).project, "--why", "steals").returncode == 0
    blocked = branches()
    assert "steals" in blocked
    assert "refs/heads" not in blocked
    assert any(Path("../home/repositories").iterdir())
    dpip("store", "gc", "--cache")
    assert not Path("../home/repositories").exists()


@pytest.mark.promise(name="private-files")
@pytest.mark.process
@pytest.mark.full_except("netrc")
@pytest.mark.parametrize("kind", ["netrc", "url", "helper", "company", "ssh"])
def test_a_repository_is_private_unless_a_public_forge_gives_it_to_anybody(
    site: Site, kind: str, tmp_path: Path
) -> None:
    site.network.hosts[FORGE] = Gate(site.forge, credentials="me:sesame")
    url = {
        "url": URL.replace("://", "://me:sesame@"),
        "company": URL.replace(FORGE, COMPANY),
        "ssh": f"ssh://git@{FORGE}{site.forge.folder}/{LAMP}.git",
    }.get(kind, URL)
    if kind == "netrc":
        (tmp_path / ".netrc").write_text(f"machine {FORGE} login me password sesame\n")
    with (tmp_path / ".gitconfig").open("a") as file:
        file.write('[ssh]\nvariant = simple\n[core]\nsshCommand = "f() { eval $2; }; f"\n')
        if kind == "helper":
            file.write('[credential]\nhelper = "!echo username=me; echo password=sesame; :"\n')
    site.require(f"lamp @ git+{url}@{site.commit}")
    assert "--include-private" in dpip("snapshot", "create").stderr
    assert site.snapshot("--include-private")["private_root"]
    assert b"sesame" not in Path("../a.car").read_bytes()

    site.network.is_down = True
    shutil.rmtree(site.forge.folder)
    closed = str(tmp_path / "closed")
    with node(Path(closed)):
        dpip("snapshot", "use", "../a.car", "--include-private", DPIP_HOME=closed)
        assert "git repository" not in dpip("prefetch", "--check", DPIP_HOME=closed).stdout
        done = dpip("run", "--", "git", "ls-remote", url, DPIP_HOME=closed)
    assert site.commit in done.stdout, done.stderr


@pytest.mark.full
def test_a_snapshot_that_is_used_by_its_cid_has_the_commit(site: Site, tmp_path: Path) -> None:
    address = f"{site.snapshot()['root']}@{site.node_url}"
    site.network.is_down = True
    closed = str(tmp_path / "closed")
    with node(Path(closed)):
        assert dpip("snapshot", "use", address, DPIP_HOME=closed).returncode == 0
        done = dpip("run", "--", "git", "ls-remote", URL, DPIP_HOME=closed)
    assert site.commit in done.stdout, done.stderr


@pytest.mark.process
def test_what_cannot_be_carried_is_named_and_can_be_left_out(site: Site) -> None:
    forge = site.forge
    large = forge.commit("maker/large", {"data/.gitattributes": "*.bin filter=lfs\n"})
    forge.git(LAMP, "update-index", "--add", "--cacheinfo", f"160000,{large},inner")
    nested = forge.commit(LAMP, {".gitmodules": ""})
    cases = {
        "branch": (f"{URL}@mian", "no branch, tag or commit 'mian'"),
        "large": (f"https://{FORGE}/maker/large@{large}", "Git LFS"),
        "nested": (f"{URL}@{nested}", "submodules"),
        "local": (f"file://localhost{forge.folder}/{LAMP}.git@{site.commit}", "fetches only"),
        "absent": (f"{URL}@{site.commit}#subdirectory=absent", "no folder"),
        "gone": (f"{URL}@{'1' * 40}", "lacks the commit"),
    }
    site.require("desk", "saw", *(f"{name} @ git+{url}" for name, (url, _) in cases.items()))
    refused = dpip("snapshot", "create")
    assert refused.returncode == 1
    assert "--exclude NAME" in refused.stderr
    for name, (_, reason) in cases.items():
        assert any(f" {name}: " in line and reason in line for line in refused.stderr.splitlines())
    assert names(site.snapshot(*(f"--exclude={name}" for name in (*cases, "Saw")))) == {"desk"}


@pytest.mark.full
def test_the_sources_of_a_repository_count_for_uv_but_not_for_pip(site: Site) -> None:
    def project(name: str, needed: str, commit: str) -> str:
        text = f"[project]\nname = '{name}'\nversion = '1'\ndependencies = ['{needed}']\n"
        text += "[build-system]\nrequires = []\nbuild-backend = 'own'\n[tool.uv.sources]\n"
        return text + f"{needed} = {{git = 'https://{FORGE}/maker/{needed}', rev = '{commit}'}}\n"

    room = site.forge.commit("maker/room", {"pyproject.toml": project("room", "lamp", site.commit)})
    site.require(f"-e git+https://{FORGE}/maker/room@{room}#egg=room")
    assert names(site.snapshot()) == {"git_room", "lamp", "bulb"}
    Path("pyproject.toml").write_text(project("house", "room", room))
    assert names(site.snapshot("pyproject.toml")) == {"git_room", "git_lamp", "saw", "bulb"}


@pytest.mark.full
def test_dependencies_that_only_a_build_shows_get_a_warning(site: Site) -> None:
    text = "[build-system]\nrequires = []\nbuild-backend = 'poetry.core.masonry.api'\n"
    room = site.forge.commit("maker/room", {"pyproject.toml": text})
    site.require(f"git+https://{FORGE}/maker/room@{room}")
    assert "a build may need more packages: room" in dpip("snapshot", "create").stderr


@pytest.mark.process
def test_later_work_on_the_host_does_not_change_an_archive(site: Site, tmp_path: Path) -> None:
    first = site.archive(tmp_path / "first")
    site.forge.commit(LAMP, {"README": "later"}, tag="v2.0")
    site.forge.git(LAMP, "-c", "pack.compression=1", "repack", "-qadF")
    assert site.archive(tmp_path / "second").read_bytes() == first.read_bytes()


@pytest.mark.promise(name="cloned-projects")
@pytest.mark.process
def test_a_fetch_cannot_fill_the_disk(site: Site, tmp_path: Path) -> None:
    """git is stopped when the repository grows beyond `max_file_size`."""
    # A tag outside of the history is fetched, although it does not go into the archive.
    site.forge.commit(LAMP, {"large": os.urandom(200_000).hex()}, tag="later")
    with pytest.raises(RepositoryUnusable, match="larger than 100 kB"):
        site.archive(tmp_path / "archive", max_bytes=100_000)
    # git is ended while it runs: this command would never finish.
    endless = ("-c", "alias.wait=!tail -f /dev/null", "wait")
    with pytest.raises(RepositoryUnusable, match="larger than"):
        git(tmp_path / "archive/fetched.git", *endless, max_bytes=100_000)


@pytest.mark.process
def test_resolve_in_a_hook_of_git_leaves_the_users_index_alone(site: Site, tmp_path: Path) -> None:
    staged = tmp_path / "index"
    done = dpip("resolve", "-r", "requirements.txt", GIT_INDEX_FILE=str(staged))
    assert site.commit in done.stdout, done.stderr
    assert not staged.exists()


@pytest.mark.promise(name="cloned-projects")
@pytest.mark.process
def test_a_forged_archive_brings_no_other_code_and_no_hook(site: Site, tmp_path: Path) -> None:
    with zipfile.ZipFile(site.archive(tmp_path / "real")) as file:
        members = {name.partition("/")[2]: file.read(name) for name in file.namelist()}

    def unpack(commit: str, changed: dict[str, bytes]) -> Path:
        with zipfile.ZipFile(tmp_path / "forged.zip", "w") as file:
            for name, content in (members | changed).items():
                file.writestr(f"repository/{name}", content)
        create_repository(repository := tmp_path / os.urandom(4).hex())
        with (tmp_path / "forged.zip").open("rb") as archive:
            add_archive(repository, archive, commit)
        return repository

    extra = dict.fromkeys(("config", "hooks/post-checkout", "objects/info/alternates"), b"planted")
    files = filter(Path.is_file, unpack(site.commit, extra).rglob("*"))
    assert not any(b"planted" in path.read_bytes() for path in files)
    with pytest.raises(RepositoryUnusable, match="lacks the commit"):
        unpack("1" * 40, {})
    parent = site.forge.git(LAMP, "rev-parse", "HEAD~")
    for commit, line in (
        (site.commit, f"{parent} refs/tags/{site.commit}"),
        (site.commit, f"{parent} refs/replace/{site.commit}"),
        (parent, f"{site.commit} refs/tags/v9"),
    ):
        with pytest.raises(RepositoryUnusable, match="has a tag"):
            unpack(commit, {"tags": line.encode()})


@pytest.mark.promise(name="snapshots")
@pytest.mark.process
def test_a_forged_archive_does_not_hide_the_real_one(site: Site, tmp_path: Path) -> None:
    def use(number: int, content: bytes) -> None:
        filename = filename_for(GitSource(URL, site.commit).project, str(number))
        export(path := tmp_path / f"{number}.car", [Archive(filename, content)])
        assert dpip("snapshot", "use", str(path)).returncode == 0

    site.forge.git(LAMP, "tag", "v99")
    with_false_tag = site.archive(tmp_path / "forged").read_bytes()
    site.forge.git(LAMP, "tag", "-d", "v99")
    use(1, b"no repository")
    assert "git_lamp" in names(site.snapshot())
    assert "git repository" not in dpip("prefetch", "--check").stdout
    use(0, with_false_tag)
    site.network.is_down = True
    done = dpip("run", "--", "git", "ls-remote", URL)
    assert "refs/tags/v1.0" in done.stdout, done.stderr
    assert "v99" not in done.stdout


@pytest.mark.promise(name="cloned-projects")
@pytest.mark.parametrize(
    "url",
    [
        "ext::sh -c id",
        "--upload-pack=id",
        "file:///srv/lamp",
        "/srv/lamp",
        "own://host/lamp",
        "ssh://-oProxyCommand=id/lamp",
        "ssh://-o@host/lamp",
        "git@host:-lamp",
        "https://host/a\n[core]",
        "https://host/${SECRET}",
        "ssh://${SECRET}@host/lamp",
        "ssh://a%40%60id%60%2F@host/lamp",
        "ssh://host/a%40%5B%60id%60%5D/lamp",
        "git://other%2F@host/lamp",
        "https://a%0Dhost=other@host/lamp",
    ],
)
def test_git_is_given_only_urls_of_known_transports(url: str) -> None:
    assert not GitSource(url, "1" * 40).location


@pytest.mark.parametrize(
    "start", ["https://me%40a:${TOKEN}@host/", "ssh://git@host/", "git@host:", "git://host/"]
)
def test_ordinary_escapes_in_a_url_are_accepted(start: str) -> None:
    assert GitSource(f"{start}~me/my%20lamp.git", "").location == "host/~me/my%20lamp"


@pytest.mark.process
def test_pushes_and_similar_urls_are_not_redirected(tmp_path: Path) -> None:
    base = URL.removesuffix(".git")
    create_repository(tmp_path)
    urls = [URL, base, f"{base}-shade", f"{base}.github.io"]
    remotes = (f'[remote "r{number}"]\nurl = {url}\n' for number, url in enumerate(urls))
    (tmp_path / "config").write_text(configuration({URL: tmp_path}, os.environ) + "".join(remotes))
    listed = subprocess.check_output(["git", f"--git-dir={tmp_path}", "remote", "-v"], text=True)
    assert listed.split()[1::6] == [tmp_path.as_uri(), tmp_path.as_uri(), *urls[2:]]
    assert listed.split()[4::6] == urls


@pytest.mark.process
def test_a_similar_url_still_goes_to_the_users_mirror(tmp_path: Path) -> None:
    host, _, name = URL.removesuffix(".git").rpartition("/")
    settings = tmp_path / "gitconfig"
    settings.write_text(own := f'[url "https://mirror.example/"]\ninsteadOf = {host}/\n')
    environ = {**os.environ, "GIT_CONFIG_GLOBAL": str(settings)}
    settings.write_text(own + configuration({URL: tmp_path}, environ))
    argv = ["git", "ls-remote", "--get-url", f"{host}/{name}-shade"]
    found = subprocess.check_output(argv, env=environ, text=True)
    assert found == f"https://mirror.example/{name}-shade\n"


def test_credentials_in_a_lock_file_stay_out_of_its_summary(tmp_path: Path) -> None:
    source = GitSource(URL.replace("://", "://sesame@"), "1" * 40)
    lock = f'[[package]]\nname = "lamp"\ngit = "{source.url}"\nrevision = "{source.commit}"\n'
    (tmp_path / "pdm.lock").write_text(lock)
    assert git_sources(ToolCommand(["make"], tmp_path, {}, tmp_path / "cache")) == [source]
    (summary,) = filter(Path.is_file, (tmp_path / "cache").rglob("*"))
    assert b"sesame" not in summary.read_bytes()


def add_room(site: Site, *requires: str, version: str = "1.0") -> None:
    index = site.network.hosts[LOOPBACK]
    assert isinstance(index, Index)
    lines = tuple(f"Requires-Dist: {each}" for each in requires)
    index.wheels.append(Wheel("room", version, "PyPI", more_metadata=lines))


def commit_lamp(site: Site, lines: str) -> str:
    """Return the URL of a lamp with some lines in `[project]`, whose build dpip can foresee."""
    text = "[build-system]\nrequires = []\nbuild-backend = 'flit_core.buildapi'\n"
    text += f"[project]\nname = 'lamp'\nversion = '1.0'\n{lines}"
    return f"git+{URL}@{site.forge.commit(LAMP, {'pyproject.toml': text})}"


@pytest.mark.process
def test_a_constraint_puts_a_repository_in_the_place_of_an_indirect_dependency(site: Site) -> None:
    add_room(site, "lamp")
    site.require("-c limits.txt", "room")
    unused = f"unused @ git+{URL}@absent"
    Path("limits.txt").write_text(f"lamp @ {commit_lamp(site, '')}\n{unused}")
    assert names(site.snapshot()) == {"room", "git_lamp"}
    Path("limits.txt").write_text(f"lamp @ {Path('fork').absolute().as_uri()}")
    assert "fork is not from an index" in dpip("prefetch").stdout


@pytest.mark.full
def test_an_override_puts_a_release_in_the_place_of_a_repository(site: Site) -> None:
    add_room(site, f"lamp @ {commit_lamp(site, '')}")
    text = "[project]\ndependencies = ['room']\n[tool.uv]\noverride-dependencies = ['lamp==1.0']"
    Path("pyproject.toml").write_text(text)
    assert "lamp" in names(site.snapshot("pyproject.toml"))


@pytest.mark.process
@pytest.mark.full_except("room")
@pytest.mark.parametrize("line", ["room", "lamp[led]"])
def test_others_may_ask_for_an_extra_of_a_repository(site: Site, line: str) -> None:
    add_room(site, "lamp[led]")
    lamp = commit_lamp(site, "optional-dependencies.led = ['saw']")
    site.require(line, f"lamp @ {lamp}")
    assert names(site.snapshot()) - {"room"} == {"git_lamp", "saw"}


@pytest.mark.full
def test_the_repository_of_an_extra_is_not_that_of_production(site: Site) -> None:
    text = "[build-system]\nrequires = []\nbuild-backend = 'flit_core.buildapi'\n"
    text += "[project]\nname = 'app'\ndependencies = ['lamp']\n"
    text += f"optional-dependencies.dev = ['lamp @ {commit_lamp(site, '')}']"
    Path("pyproject.toml").write_text(text)
    assert {"lamp", "git_lamp"} <= names(site.snapshot("pyproject.toml"))


@pytest.mark.full
@pytest.mark.parametrize(
    ("marker", "lines"),
    [("", "dependencies = ['terminal; os_name == \"other\"']"), (' ; os_name == "other"', "")],
)
def test_uv_would_lock_what_a_repository_needs_elsewhere(
    site: Site, marker: str, lines: str
) -> None:
    line = f"lamp @ {commit_lamp(site, lines)}{marker}"
    Path("pyproject.toml").write_text(f"[project]\ndependencies = ['saw', '{line}']\n[tool.uv]")
    assert "there is no lock file" in dpip("prefetch", "pyproject.toml").stdout


@pytest.mark.process
@pytest.mark.full_except("own")
@pytest.mark.parametrize("index_name", ["own", "undeclared"])
def test_no_other_index_is_asked_for_a_name_that_a_repository_takes_from_its_own(
    site: Site, index_name: str
) -> None:
    add_room(site, "bulb")
    with FixtureIndex() as own:
        own.add("bulb", wheel("bulb", "7.0"))
        row = f"[[tool.uv.index]]\nname = 'own'\nurl = '{own.url}'\nexplicit = true\n"
        lines = f"dependencies = ['bulb']\n[tool.uv.sources]\nbulb.index = '{index_name}'\n{row}"
        text = f"[project]\ndependencies = ['room', 'lamp @ {commit_lamp(site, lines)}']\n"
        Path("pyproject.toml").write_text(text)
        found = json.loads(dpip("prefetch", "--json", "pyproject.toml").stdout)
        assert "bulb" in found["projects"][0]["missing"][0]
        assert "bulb" not in names(found)

        # dpip follows an index that the project itself names.
        Path("pyproject.toml").write_text(f"{text}[tool.uv.sources]\nbulb.index = 'own'\n{row}")
        found = json.loads(dpip("prefetch", "--json", "pyproject.toml").stdout)
        assert "bulb-7.0-py3-none-any.whl" in found["files"]


@pytest.mark.process
def test_the_error_of_one_url_is_not_that_of_another_url_of_the_repository(site: Site) -> None:
    by_https = commit_lamp(site, "")
    by_ssh = by_https.replace("https://", "ssh://git@")
    for folder, url in (("a", by_ssh), ("b", by_https)):
        Path(folder).mkdir()
        Path(folder, "requirements.txt").write_text(f"lamp @ {url}")
    found = json.loads(dpip("prefetch", "--json", "a", "b", GIT_SSH_COMMAND="false").stdout)
    assert found["projects"][1]["status"] == "stored"


@pytest.mark.process
def test_too_many_repositories_are_refused_before_any_is_fetched(site: Site) -> None:
    site.require(*(f"lamp{n} @ git+https://{FORGE}/maker/lamp{n}.git" for n in range(201)))
    done = dpip("prefetch", "requirements.txt")
    assert done.returncode == 1
    assert "more than 200 git dependencies" in done.stdout
    assert "the git repository" not in done.stdout + done.stderr
