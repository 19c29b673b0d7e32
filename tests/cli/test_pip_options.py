"""Options of `pip download`, which `dpip resolve` spells in the same way."""

from __future__ import annotations

import re
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.public_index import PublicIndex
from tests.lib.wheels import Archive, sdist, wheel

from dpip.__main__ import main
from dpip.cli import arguments
from dpip.features.resolve import commands as resolve

pytestmark = pytest.mark.process

WITHOUT_EFFECT = {
    "output of pip": "--no-color --log --debug --no-input --exists-action "
    "--disable-pip-version-check --no-clean --src",
    "no more than a check": "--check-build-dependencies --require-virtualenv --no-require-hashes",
    "features of pip": "--use-feature --use-deprecated --isolated",
    "taken from pip's configuration and its variables, such as PIP_CLIENT_CERT": "--client-cert "
    "--no-proxy-env --keyring-provider --timeout --retries --resume-retries",
    "--python-version and the active environment say it": "--python",
}
"""Options that `dpip resolve` does not have, by reason."""


def test_no_option_that_matters_is_missing() -> None:
    argv = [sys.executable, "-m", "pip", "download", "--help"]
    text = subprocess.run(argv, capture_output=True, text=True, check=True).stdout
    of_pip = set(re.findall(r"^  (?:-\w, )?(--[\w-]+)", text, re.MULTILINE))
    assert len(of_pip) > 40
    parser = arguments.Parser()
    resolve.add_arguments(parser)
    ours = {name for action in parser._actions for name in action.option_strings}
    assert of_pip - ours <= set(" ".join(WITHOUT_EFFECT.values()).split())


@pytest.fixture
def index(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FixtureIndex:
    monkeypatch.setenv("DPIP_CACHE_DIR", str(tmp_path / "cache"))
    monkeypatch.chdir(tmp_path)
    return FixtureIndex()


def tagged(name: str, version: str, tag: str) -> Archive:
    built = wheel(name, version, files={"tag.txt": tag.encode()})
    return replace(built, filename=f"{name}-{version}-{tag}.whl")


@pytest.mark.full
def test_wheels_are_chosen_as_by_pip(
    index: FixtureIndex, capsys: pytest.CaptureFixture[str]
) -> None:
    """The command line is that of pex and pants."""
    tags = ["cp39-cp39-manylinux2014_x86_64", "cp312-cp312-manylinux2014_x86_64"]
    tags += ["pp39-pypy39_pp73-manylinux2014_x86_64", "py3-none-any"]
    index.add("fast", *(tagged("fast", "1.0", tag) for tag in tags))
    target = ["--platform", "manylinux2014_x86_64", "--python-version", "39"]
    cases = [["cp", "cp39"], ["cp", "cp312"], ["pp", "pypy39_pp73"], ["py", "none"]]
    with index:
        for number, (implementation, abi) in enumerate(cases):
            argv = [*target, "--implementation", implementation, "--abi", abi, "--no-deps"]
            argv += ["--only-binary", ":all:", "--index-url", index.url, "fast"]
            names = []
            for command in (["-m", "pip", "-q", "download"], ["-m", "dpip", "resolve", "-q"]):
                into = Path(f"{command[1]}-{number}")
                subprocess.run([sys.executable, *command, "-d", into, *argv], check=True)
                names.append([path.name for path in into.iterdir()])
            assert names[0] == names[1]
    assert names[0] == ["fast-1.0-py3-none-any.whl"]


def test_preferences_and_dependencies(
    index: FixtureIndex, capsys: pytest.CaptureFixture[str]
) -> None:
    index.add("app", wheel("app", "1.0", requires=["lib"]), sdist("app", "2.0", requires=["lib"]))
    index.add("lib", wheel("lib", "1.0"))

    def run(*argv: str) -> str:
        assert main(["resolve", *argv, "--no-annotate", "--index-url", index.url]) == 0
        return capsys.readouterr().out

    with index:
        assert run("app") == "app==2.0\nlib==1.0\n"
        assert run("app", "--prefer-binary") == "app==1.0\nlib==1.0\n"
        Path("in.txt").write_text("--prefer-binary\napp\n")
        assert run("-r", "in.txt") == "--prefer-binary\n\napp==1.0\nlib==1.0\n"
        assert run("app", "--no-deps") == "app==2.0\n"
        assert run("app", "--only-deps") == "lib==1.0\n"
        Path("in.txt").write_text(f"lib --hash=sha256:{index.projects['lib'][0].sha256}\n")
        assert run("-r", "in.txt", "--require-hashes") == "lib==1.0\n"
        assert main(["resolve", "lib", "--require-hashes", "--index-url", index.url]) == 1


BACKEND = """
import os, tool
def get_requires_for_build_wheel(config_settings=None):
    return []
def prepare_metadata_for_build_wheel(directory, config_settings=None):
    os.mkdir(os.path.join(directory, "mine-1.dist-info"))
    with open(os.path.join(directory, "mine-1.dist-info", "METADATA"), "w") as file:
        wanted = (config_settings or {}).get("lib", tool.__version__)
        file.write("Metadata-Version: 2.1\\nName: mine\\nVersion: 1\\n")
        file.write(f"Requires-Dist: lib=={wanted}\\n")
    return "mine-1.dist-info"
"""


def test_builds_follow_the_options(
    index: FixtureIndex, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The project depends on the version of `lib` that its build finds as that of `tool`."""
    Path("mine").mkdir()
    Path("mine/backend.py").write_text(BACKEND)
    Path("mine/pyproject.toml").write_text(
        '[build-system]\nrequires = ["tool"]\nbuild-backend = "backend"\nbackend-path = ["."]\n'
        '[project]\nname = "mine"\ndynamic = ["version", "dependencies"]\n'
    )
    Path("limits.txt").write_text("tool<2\n")
    for name in ("tool", "lib"):
        index.add(name, *(wheel(name, version) for version in ("1.0", "2.0", "3.0")))

    def run(*argv: str) -> str:
        argv = ("-r", "mine/pyproject.toml", "--no-annotate", *argv)
        assert main(["resolve", *argv, "--index-url", index.url]) == 0
        return capsys.readouterr().out

    with index:
        assert run() == "lib==3.0\n"
        assert run("--build-constraint", "limits.txt") == "lib==1.0\n"
        assert run("-C", "lib=2.0") == "lib==2.0\n"
        assert run() == "lib==3.0\n"
        requests = index.count("/simple/tool")
        command = ["resolve", "-r", "mine/pyproject.toml", "--no-build-isolation"]
        assert main([*command, "--index-url", index.url]) == 1
        assert "No module named 'tool'" in capsys.readouterr().err
        assert index.count("/simple/tool") == requests


def test_proxy_and_certificate(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("PIP_CERT", raising=False)
    argv = ["resolve", "--no-cache", "demo"]
    with PublicIndex(folder=tmp_path) as public:
        public.add("demo", wheel("demo", "1.0"))
        argv += ["--proxy", public.origin]
        assert main(argv) != 0
        assert main([*argv, "--cert", str(tmp_path / "missing.pem")]) == 2
        assert main([*argv, "--cert", str(tmp_path / "trusted.pem")]) == 0


def test_progress_and_details(index: FixtureIndex, capsys: pytest.CaptureFixture[str]) -> None:
    index.add("demo", wheel("demo", "1.0"))

    def errors(*argv: str) -> str:
        assert main(["resolve", "-i", index.url, "--emit-index-url", "demo", *argv]) == 0
        printed = capsys.readouterr()
        assert "demo==1.0" in printed.out
        return printed.err

    with index:
        assert errors() == ""
        details = f"index: {index.url}\ndemo: {index.origin}/packages/demo-1.0-py3-none-any.whl\n"
        assert errors("-v") == errors("-v") == details
        assert errors("--no-cache", "-d", "off", "--progress-bar", "off") == ""
        assert "Downloading" in errors("--no-cache", "-d", "on", "--progress-bar", "on")
        raw = errors("--no-cache", "-d", "raw", "--progress-bar", "raw")
        assert re.fullmatch(r"(Progress \d+ of \d+\n)+", raw)
