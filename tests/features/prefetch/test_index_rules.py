"""With several indexes, `prefetch` follows the project's tool, and `resolve` its strategy."""

from __future__ import annotations

import hashlib
import json
from pathlib import Path

import pytest
from tests.features.pack.packing import tagged
from tests.features.prefetch.prefetching import PYTHON, prefetch, was_downloaded
from tests.features.prefetch.several_indexes import (
    Indexes,
)
from tests.lib.fixture_index import FixtureIndex, IndexHandler
from tests.lib.nodes import dpip
from tests.lib.wheels import wheel

from dpip.client.node.changes import change
from dpip.features.private.changes import add_upload

pytestmark = pytest.mark.process


def project(requirement: str, settings: str) -> dict[str, str]:
    head = f"[project]\nname = 'room'\nversion = '1'\ndependencies = ['{requirement}']\n"
    return {"pyproject.toml": head + settings}


def uv(requirement: str, strategy: str = "first-index") -> dict[str, str]:
    indexes = "index = [{url = 'EXTRA'}, {url = 'MAIN', default = true}]"
    return project(requirement, f"[tool.uv]\nindex-strategy = '{strategy}'\n{indexes}")


def poetry(requirement: str, extra: str, main: str) -> dict[str, str]:
    first = f"{{name = 'a', url = 'EXTRA', priority = '{extra}'}}"
    second = f"{{name = 'b', url = 'MAIN', priority = '{main}'}}"
    return project(requirement, f"[tool.poetry]\nsource = [{first}, {second}]")


def pdm(requirement: str, settings: str = "", extra: str = "", main: str = "") -> dict[str, str]:
    sources = f"{{name = 'a', url = 'EXTRA'{extra}}}, {{name = 'pypi', url = 'MAIN'{main}}}"
    return project(requirement, f"[tool.pdm]\nsource = [{sources}]\n{settings}")


def pdm_lock(version: str) -> dict[str, str]:
    file = wheel("desk", version)
    entry = (
        f"{{file = '{file.filename}', hash = 'sha256:{hashlib.sha256(file.content).hexdigest()}'}}"
    )
    return {"pdm.lock": f"[[package]]\nname = 'desk'\nversion = '{version}'\nfiles = [{entry}]"}


PIP = {"requirements.txt": "-i MAIN\n--extra-index-url EXTRA\ndesk"}
IN_ORDER = "resolution.respect-source-order = true"
PIPENV = {
    "Pipfile": "source = [{url = 'EXTRA'}, {url = 'MAIN'}]\n"
    "pipenv.install_search_all_sources = true",
    "Pipfile.lock": json.dumps(
        {"_meta": {"sources": [{"url": "EXTRA"}]}, "default": {"desk": {"version": "==2.0"}}}
    ),
}
CASES = {
    "pip": (PIP, "2.0"),
    "uv pip": (PIP | {"uv.toml": "pip.index-strategy = 'first-index'"}, "1.0"),
    "uv": (uv("desk"), "1.0"),
    "uv best": (uv("desk", "unsafe-best-match"), "2.0"),
    "uv first match": (uv("lamp", "unsafe-first-match"), "2.0"),
    "poetry primary": (poetry("desk", "primary", "primary"), "2.0"),
    "poetry extra is supplemental": (poetry("desk", "supplemental", "primary"), "2.0"),
    "poetry supplemental unused": (poetry("desk", "primary", "supplemental"), "1.0"),
    "poetry supplemental needed": (poetry("lamp", "primary", "supplemental"), "2.0"),
    "pdm": (pdm("desk"), "2.0"),
    "pdm in order": (pdm("desk", IN_ORDER), "1.0"),
    "pdm excluded": (pdm("desk", main=", exclude_packages = ['d*']"), "1.0"),
    "pdm lock": (pdm("desk") | pdm_lock("2.0"), "2.0"),
    "pdm lock in order": (pdm("desk", IN_ORDER) | pdm_lock("2.0"), "2.0"),
    "pdm lock included": (
        pdm("desk", extra=", include_packages = ['d*']") | pdm_lock("1.0"),
        "1.0",
    ),
    "pipenv": (PIPENV, "2.0"),
}


@pytest.mark.full_except("pip", "pdm lock", "poetry supplemental needed")
@pytest.mark.parametrize("case", CASES)
def test_prefetch_takes_what_the_tool_would_install(indexes: Indexes, case: str) -> None:
    files, version = CASES[case]
    indexes.write(files)
    fetched = prefetch(indexes.home, "--python", PYTHON)["files"]
    assert [name for name in fetched if "desk" in name] == [wheel("desk", version).filename]
    # An index that the tool would not ask does not learn the name.
    assert bool(indexes.main.count("/simple/desk")) == (version == "2.0")


def test_the_variable_of_uv_overrides_its_setting(indexes: Indexes) -> None:
    indexes.write(uv("desk==2.0"))
    [reason] = prefetch(indexes.home, "--python", PYTHON, code=1)["projects"][0]["missing"]
    assert f"{indexes.extra.url} is the first index that has desk" in reason
    assert "UV_INDEX_STRATEGY=unsafe-best-match" in reason
    prefetch(indexes.home, "--python", PYTHON, UV_INDEX_STRATEGY="unsafe-best-match")


def test_pip_takes_the_last_of_equal_files(indexes: Indexes) -> None:
    with FixtureIndex() as last:
        last.add("lamp", file := wheel("lamp", "1.0", size=10))
        options = f"-i MAIN\n--extra-index-url EXTRA\n--extra-index-url {last.url}"
        indexes.write({"requirements.txt": f"{options}\nlamp==1.0"})
        prefetch(indexes.home, "--python", PYTHON)
        assert was_downloaded(last, file.filename)


@pytest.mark.parametrize("status", [401, 403])
def test_pip_passes_over_a_bucket_but_not_over_missing_credentials(
    indexes: Indexes, status: int
) -> None:
    class Refusal(IndexHandler):
        def do_GET(self) -> None:  # noqa: N802 - the name is http.server's
            self.send_error(status)

    class Bucket(FixtureIndex):
        def handler(self) -> type[IndexHandler]:
            return Refusal

    with Bucket() as bucket:
        indexes.write({"requirements.txt": f"-i MAIN\n--extra-index-url {bucket.url}\ndesk"})
        argv = ("snapshot", "create", "--python", PYTHON)
        # A bucket shows no list of projects, so only the user knows that it needs no login.
        assert dpip(*argv).returncode != 0
        done = dpip(*argv, DPIP_INDEXES_WITHOUT_LOGIN=bucket.url)
    assert (done.returncode == 0) == (status == 403), done.stderr


def test_resolve_names_the_hiding_index_and_obeys_a_strategy(indexes: Indexes) -> None:
    options = ("-i", indexes.main.url, "--extra-index-url", indexes.extra.url)
    for command in (["resolve"], ["pack", "-o", "a.pyz", "-m", "desk"]):
        error = dpip(*command, "desk==2.0", *options).stderr
        assert f"{indexes.extra.url} is the first index that has desk" in error
        assert "--index-strategy unsafe-best-match" in error
    assert not indexes.main.count("/simple/desk")
    # The first index has this version too, but not for this machine.
    indexes.extra.add("desk", tagged(wheel("desk", "2.0"), "cp27-none-win32"))
    indexes.extra.add("desk", wheel("desk", "1.2b1"))
    indexes.main.add("desk", wheel("desk", "1.5"))
    for strategy, wanted, version in (
        ("unsafe-best-match", "desk", "2.0"),
        ("unsafe-first-match", "desk", "1.0"),
        ("unsafe-first-match", "desk>1", "1.2b1"),
        ("unsafe-first-match", "desk>1.3", "1.5"),
    ):
        done = dpip("resolve", wanted, *options, "--index-strategy", strategy, "--generate-hashes")
        assert f"desk=={version}" in done.stdout
        # Only indexes that are trusted equally add their files for other machines.
        assert done.stdout.count("--hash") == (2 if strategy == "unsafe-best-match" else 1)


@pytest.mark.promise(name="private-names")
def test_a_private_name_has_one_source_under_every_strategy(indexes: Indexes) -> None:
    own = wheel("desk", "0.1")
    Path(own.filename).write_bytes(own.content)
    digest = hashlib.sha256(own.content).hexdigest()
    path = str(Path(own.filename).absolute())
    change(
        indexes.home, add_upload, path=path, project="desk", filename=own.filename, sha256=digest
    )
    indexes.main.requests.clear()
    indexes.write(PIP)
    for strategy in ("unsafe-first-match", "unsafe-best-match"):
        done = dpip("resolve", "-r", "requirements.txt", "--index-strategy", strategy)
        assert "desk==0.1" in done.stdout, done.stderr
    done = dpip("snapshot", "create", "--json", "-o", "a.car", "--include-private")
    assert json.loads(done.stdout)["files"] == [own.filename]
    assert indexes.main.count("/simple/desk") == indexes.extra.count("/simple/desk") == 0


@pytest.mark.parametrize("command", ["prefetch", "prefetch --check", "snapshot create"])
def test_upstream_stands_in_for_no_index_that_is_not_kept(indexes: Indexes, command: str) -> None:
    indexes.write({"requirements.txt": "--index-url EXTRA\ndesk"})
    if "--check" in command:
        prefetch(indexes.home)
        # Tools reach no index directly if the node is offline.
        prefetch(indexes.home, "--check", DPIP_CACHE_EXTRA_INDEXES="off", DPIP_OFFLINE="on")
    done = dpip(*command.split(), DPIP_CACHE_EXTRA_INDEXES="off")
    assert "dpip config unset cache_extra_indexes" in done.stderr
    lines = [f"--extra-index-url {indexes.extra.origin}/{number}/" for number in range(33)]
    indexes.write({"requirements.txt": "\n".join([*lines, "desk"])})
    assert "more than 32 extra indexes" in dpip(*command.split()).stderr
    assert indexes.main.count("/simple/desk") == 0


def test_a_failed_download_is_named_although_an_older_release_is_stored(indexes: Indexes) -> None:
    indexes.write({"requirements.txt": "desk==1.0"})
    prefetch(indexes.home)
    indexes.write({"requirements.txt": "desk"})
    indexes.main.switches.wrong_bytes = True
    assert "desk-2.0" in prefetch(indexes.home, code=1)["projects"][0]["missing"][0]
