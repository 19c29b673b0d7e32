"""What `dpip resolve` writes installs on another machine, and contains no secret."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tomllib
import venv
from pathlib import Path

import pytest
from tests.cli.projects import Checkout, commit, git, project
from tests.features.resolve.local_project import FILES, tarball
from tests.lib import programs
from tests.lib.wheels import Archive, wheel

from dpip.base.secrets.url_secrets import without_password

FORMATS = ("requirements", "pylock", "json")
STOOL = wheel("stool", "1.0")


@pytest.mark.parametrize(
    ("line", "written", "path"),
    [
        ("-e .", "-e .", ".."),
        ("-e file:.", "-e file:.", ".."),
        ("--edit=.[x]", "-e .", ".."),
        ("-e a b", "-e file:a%20b", "../a b"),
        ('-e "./a b"', "-e file:./a%20b", "../a b"),
        ("file:./a%20b", "file:./a%20b", "../a b"),
        ("./a b;os_name!='x'", "./a b", "../a b"),
        ("app @ lib", "./lib", "../lib"),
        ("-e app @ file:///${PROJECT_ROOT}/lib", "-e file:///${PROJECT_ROOT}/lib", "../lib"),
        (f"wheels/{STOOL.filename}", f"wheels/{STOOL.filename}", f"../wheels/{STOOL.filename}"),
        ("-f wheels\nstool", "--find-links wheels\n\nstool==1.0", f"../wheels/{STOOL.filename}"),
        (
            "-e . --config-settings editable_mode=compat",
            "-e . \\\n    --config-settings editable_mode=compat",
            "..",
        ),
    ],
)
def test_paths_stay_relative(checkout: Checkout, line: str, written: str, path: str) -> None:
    checkout.write({f"{each}/pyproject.toml": project("app") for each in (".", "a b", "lib")})
    checkout.write({"in.txt": line, "wheels/README": "", "locks/README": ""})
    Path("wheels", STOOL.filename).write_bytes(STOOL.content)
    assert checkout.run("resolve -r in.txt --no-annotate") == f"{written}\n"
    assert str(checkout.folder) not in checkout.run("resolve -r in.txt --format json")
    checkout.run("resolve -r in.txt -o locks/pylock.toml")
    [package] = tomllib.loads(Path("locks/pylock.toml").read_text())["packages"]
    place = package.get("directory") or package.get("archive") or package["wheels"][0]
    assert place["path"] == path


@pytest.mark.parametrize("form", FORMATS)
def test_variables_stay_and_passwords_go(
    checkout: Checkout, monkeypatch: pytest.MonkeyPatch, form: str
) -> None:
    monkeypatch.setenv("TOKEN", "s3cret")
    monkeypatch.setenv("FOLDER", "packages")
    checkout.own.switches.credentials = ("me", "s3cret")
    [file] = checkout.own.projects["inhouse"]
    rest = f"{checkout.own.origin.removeprefix('http://')}/${{FOLDER}}/{file.filename}"
    for credentials, kept in (("me:${TOKEN}", "me:${TOKEN}"), ("me:s3cret", "me")):
        checkout.write({"in.txt": f"inhouse @ http://{credentials}@{rest}#sha256={file.sha256}"})
        printed = checkout.run(f"resolve -r in.txt --format {form} --no-cache")
        assert f"http://{kept}@{rest}" in printed
        assert "s3cret" not in printed


@pytest.mark.parametrize("form", FORMATS)
def test_the_variable_in_an_index_stays(
    checkout: Checkout, monkeypatch: pytest.MonkeyPatch, form: str
) -> None:
    monkeypatch.setenv("TOKEN", "simple")
    checkout.write({"in.txt": f"--extra-index {checkout.own.origin}/${{TOKEN}}/\ninhouse"})
    printed = checkout.run(f"resolve -r in.txt --format {form}")
    assert f"{checkout.own.origin}/${{TOKEN}}/" in printed
    assert "simple" not in printed


def test_a_short_variable_stays_out_of_the_urls_of_other_hosts(
    checkout: Checkout, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("FLAVOUR", "house")
    unused = checkout.own.origin.replace("127.0.0.1", "localhost")
    lines = [f"-i {unused}/${{FLAVOUR}}/", f"--extra-index-url {checkout.own.url}", "inhouse"]
    checkout.write({"in.txt": "\n".join(lines)})
    assert "FLAVOUR" not in checkout.run("resolve -r in.txt --format pylock")


def test_an_error_does_not_show_a_variable(
    checkout: Checkout, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TOKEN", "s3cret")
    checkout.write({"in.txt": f"{checkout.own.origin}/${{TOKEN}}/{STOOL.filename}"})
    assert "s3cret" not in checkout.error("-r in.txt", 1)


@pytest.mark.parametrize(
    ("written", "kept"),
    [
        ("git+ssh://git@host/a@v1", "git+ssh://git@host/a@v1"),
        ("https://me:p@ss@host/a@b", "https://me@host/a@b"),
        ("https://me@a.example:pass@host/a", "https://me@a.example@host/a"),
        (f"https://{'t' * 40}@host/a", "https://host/a"),
        (f"https://{'t' * 40}:x-oauth-basic@host/a", "https://host/a"),
        ("https://${TOKEN}@host/a", "https://${TOKEN}@host/a"),
        ("https://host:8080/a@b", "https://host:8080/a@b"),
    ],
)
def test_only_literal_secrets_are_removed(written: str, kept: str) -> None:
    assert without_password(written) == kept


TAGGED = """
import os, subprocess
def prepare_metadata_for_build_wheel(directory, *_):
    tag = subprocess.check_output(["git", "describe", "--tags"], text=True)
    os.mkdir(f"{directory}/stool.dist-info")
    with open(f"{directory}/stool.dist-info/METADATA", "w") as file:
        file.write(f"Metadata-Version: 2.1\\nName: stool\\nVersion: {tag[1:4]}\\n")
    return "stool.dist-info"
"""


@pytest.mark.process
def test_a_repository_keeps_its_user_and_has_its_tags(
    checkout: Checkout, monkeypatch: pytest.MonkeyPatch
) -> None:
    system = FILES["pyproject.toml"].partition("[project]")[0]
    checkout.write({"stool/pyproject.toml": system, "stool/backend.py": TAGGED})
    folder = checkout.folder / "stool"
    commit(folder)
    git(folder, "tag", "v3.0")
    last = commit(folder)
    git(folder, "branch", "work")
    for name, value in {
        "GIT_CONFIG_COUNT": "1",
        "GIT_CONFIG_KEY_0": f"url.{checkout.folder.as_uri()}/.insteadOf",
        "GIT_CONFIG_VALUE_0": "ssh://git@git.invalid/",
    }.items():
        monkeypatch.setenv(name, value)
    url = "git+ssh://git@git.invalid/stool"
    checkout.write({"in.txt": f"stool @ {url}@work\nstool>=3", "e.txt": f"-e {url}#egg=stool"})
    assert checkout.pins("-r in.txt") == [f"stool @ {url}@{last}"]
    assert checkout.pins("-r e.txt") == [f"-e {url}@{last}#egg=stool"]
    monkeypatch.setenv("BOTH", "stool@work")
    checkout.write({"v.txt": "git+ssh://git@git.invalid/${BOTH}"})
    assert checkout.pins("-r v.txt") == ["stool @ git+ssh://git@git.invalid/${BOTH}"]
    assert "not pinned to a commit" in checkout.stderr
    [package] = tomllib.loads(checkout.run("resolve -r in.txt --format pylock"))["packages"]
    assert (package["vcs"]["url"], package["vcs"]["commit-id"]) == (url[4:], last)


def test_an_archive_without_an_extension(checkout: Checkout) -> None:
    checkout.own.add("any", Archive("main", tarball()))
    checkout.public.add("lib", wheel("lib", "1.0"))
    url = f"{checkout.own.origin}/packages/main"
    assert checkout.pins(url) == ["lib==1.0", f"local @ {url}"]


def test_pins_in_a_utf16_output_file_are_kept(checkout: Checkout) -> None:
    Path("out.txt").write_text("lamp==1.0\n", "utf-16")
    checkout.run("resolve lamp -o out.txt")
    assert Path("out.txt").read_text() == "lamp==1.0\n"


@pytest.mark.parametrize(
    ("name", "content"),
    [("out.txt", b"lamp==1.0 # \xff"), ("pylock.toml", b"<<<<<<< HEAD"), ("out.json", b"{}")],
)
def test_an_output_file_that_cannot_be_read_is_an_error(
    checkout: Checkout, name: str, content: bytes
) -> None:
    Path(name).write_bytes(content)
    assert f"cannot read the versions in {name}" in checkout.error(f"lamp -o {name}")
    assert Path(name).read_bytes() == content
    checkout.run(f"resolve lamp -o {name} --upgrade")


@pytest.mark.full_except("pip-out.txt", "uv-locks/pylock.toml")
@pytest.mark.process
@pytest.mark.process
@pytest.mark.parametrize(
    ("installer", "output"), [("pip", "out.txt"), ("uv", "out.txt"), ("uv", "locks/pylock.toml")]
)
def test_the_output_installs_from_a_checkout_at_another_path(
    checkout: Checkout, installer: str, output: str
) -> None:
    tables = '[tool.uv]\nfind-links = ["wheels"]\nsources.local = {path = "a b", editable = true}'
    checkout.write({"pyproject.toml": project("app", "local", "stool", more=tables)})
    checkout.write({f"a b/{name}": text for name, text in FILES.items()})
    checkout.write({"wheels/README": "", "locks/README": ""})
    Path("wheels", STOOL.filename).write_bytes(STOOL.content)
    checkout.public.add("lib", wheel("lib", "1.0"))
    checkout.run(f"resolve -r pyproject.toml -o {output}")
    moved = checkout.folder.rename(checkout.folder.with_name("moved"))
    venv.create(moved / "venv")
    python = str(moved / "venv" / "bin" / "python")
    command = [sys.executable, "-m", "pip", "--python", python, "install", "-r"]
    if installer == "uv":
        uv = str(programs.require("uv"))
        command = [uv, "pip", "sync", "--python", python, "--no-config", "--no-cache"]
    environ = {
        **os.environ,
        "PIP_INDEX_URL": checkout.public.url,
        "UV_DEFAULT_INDEX": checkout.public.url,
    }
    subprocess.run([*command, output], cwd=moved, env=environ, check=True)
    code = "import json, lib, local, stool; print(json.dumps(local.__file__))"
    assert json.loads(subprocess.check_output([python, "-c", code])) == str(moved / "a b/local.py")


def test_a_variable_with_more_than_a_url(
    checkout: Checkout, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("OPTION", f"--extra-index-url {checkout.own.url}")
    checkout.write({"in.txt": "${OPTION}\ninhouse"})
    output = checkout.run("resolve -r in.txt")
    assert output.startswith("${OPTION}\n")
    assert checkout.own.url not in output
    assert "put only the URL" in checkout.error("in.txt --format pylock")
    monkeypatch.setenv("NAME", "inhouse")
    monkeypatch.setenv("TOKEN", "packages")
    [file] = checkout.own.projects["inhouse"]
    checkout.write({"in.txt": f"${{NAME}} @ {checkout.own.origin}/${{TOKEN}}/{file.filename}"})
    assert "/${TOKEN}/" in checkout.run("resolve -r in.txt")


def test_a_relative_url_keeps_its_subdirectory(checkout: Checkout) -> None:
    wanted = "lib @ {root:uri}/all#subdirectory=lib"
    checkout.write(
        {"pyproject.toml": project("app", wanted), "all/lib/pyproject.toml": project("lib")}
    )
    assert checkout.pins("pyproject.toml") == ["file:./all#subdirectory=lib"]
