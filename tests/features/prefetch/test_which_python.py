"""One Python decides the result of `dpip prefetch`: the one that the project's tool would take."""

from __future__ import annotations

import json
import os
import shutil
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from packaging.tags import platform_tags
from tests.lib import interpreters, programs
from tests.lib.wheels import Archive, _metadata, tar_bytes, wheel, wheel_bytes

from dpip.features.prefetch.reading.python_candidates import Pythons
from dpip.features.prefetch.reading.pythons import minor_version
from dpip.home import Home
from dpip.tools import package_tool

if TYPE_CHECKING:
    from tests.lib.fixture_index import FixtureIndex
    from tests.lib.machine import Machine

pytestmark = [pytest.mark.process, pytest.mark.skipif(os.name == "nt", reason="it uses links")]

OLD, MIDDLE, NEW = "3.12", "3.13", "3.14"
SHOP = '[project]\nname = "shop"\nversion = "1"\nrequires-python = ">=3.12"\n'
PROJECT_FILES = {
    "poetry": {"pyproject.toml": f"{SHOP}[tool.poetry]\npackage-mode = false\n"},
    "pdm": {"pyproject.toml": f"{SHOP}[tool.pdm]\ndistribution = false\n"},
    "pipenv": {"Pipfile": "[packages]\n"},
    "uv": {"pyproject.toml": f"{SHOP}[tool.uv]\n"},
}
RAISE_BOUND = "sed -i.old 's/>=3.12/>=3.13/' pyproject.toml"
LINK_IN_PYENV = (
    f"folder=~/.pyenv/versions/{MIDDLE}/bin; mkdir -p $folder;"
    f" ln -s ~/bin/python{MIDDLE} $folder/python; ln -s python $folder/python3"
)
ACTIVATE = f"python{MIDDLE} -m venv --without-pip ../active"


@pytest.fixture(autouse=True)
def _pythons(machine: Machine, index: FixtureIndex) -> None:
    """Put three Pythons on PATH, and no environment. `python` and `python3` are the newest."""
    shutil.rmtree(machine.environ.pop("VIRTUAL_ENV"))
    folder = machine.home / "bin"
    folder.mkdir()
    names = {f"python{version}": version for version in (OLD, MIDDLE, NEW)}
    for name, version in (names | {"python": NEW, "python3": NEW}).items():
        (folder / name).symlink_to(interpreters.require(version))
    for name in ("bash", "sh", "sed", "rm", "ln", "mkdir"):
        (folder / name).symlink_to(str(shutil.which(name)))
    for name in [name for name in machine.environ if name.startswith(("XDG_", "PYENV_"))]:
        del machine.environ[name]
    machine.environ |= {"PATH": str(folder), "DPIP_INDEX_URL": index.url}
    machine.environ |= {"PDM_CHECK_UPDATE": "0", "UV_PYTHON_DOWNLOADS": "never"}


def install_tool(machine: Machine, tool: str) -> None:
    (machine.home / "bin" / tool).symlink_to(programs.require(tool))


def compiled(name: str, python: str) -> Archive:
    """Return a wheel that only one version of Python takes."""
    abi = f"cp{python.replace('.', '')}"
    metadata, tag = _metadata(name, "1.0", [], None), f"{abi}-{abi}-{platform_tag()}"
    content = wheel_bytes(f"{name}-1.0", metadata, {f"{name}.py": b""}, tag=tag)
    return Archive(f"{name}-1.0-{tag}.whl", content, metadata)


def platform_tag() -> str:
    return next(iter(platform_tags()))


def poetry_lock(*archives: Archive) -> str:
    rows = (f'{{file = "{file.filename}", hash = "sha256:{file.sha256}"}}' for file in archives)
    return f'[[package]]\nname = "lamp"\nversion = "1.0"\nfiles = [{", ".join(rows)}]\n'


def use_poetry(machine: Machine, index: FixtureIndex, *archives: Archive) -> None:
    index.add("lamp", *archives)
    machine.write(PROJECT_FILES["poetry"] | {"poetry.lock": poetry_lock(*archives)})


@pytest.mark.full
@pytest.mark.parametrize(
    ("tool", "commands", "variables"),
    [
        ("poetry", "", {}),
        ("poetry", f"rm ~/bin/python; {LINK_IN_PYENV}", {}),
        ("poetry", f"poetry env use {MIDDLE}; poetry env use {OLD}", {}),
        ("poetry", f"poetry env use {OLD}", {"POETRY_VIRTUALENVS_PATH": "~/elsewhere"}),
        ("poetry", f"poetry config --local cache-dir ~/own; poetry env use {OLD}", {}),
        ("poetry", f"poetry env use {OLD}", {"POETRY_VIRTUALENVS_IN_PROJECT": "true"}),
        ("poetry", f"poetry env use {OLD}; rm ~/.cache/pypoetry/virtualenvs/envs.toml", {}),
        ("poetry", f"poetry env use {OLD}; rm -r ~/.cache/pypoetry/virtualenvs/shop-*", {}),
        ("poetry", f"{ACTIVATE}; poetry env use {OLD}", {"VIRTUAL_ENV": "~/active"}),
        (
            "poetry",
            f"{ACTIVATE}; python{OLD} -m venv --without-pip .venv",
            {"VIRTUAL_ENV": "~/active"},
        ),
        (
            "poetry",
            f"python{OLD} -m venv --without-pip .venv",
            {"POETRY_VIRTUALENVS_IN_PROJECT": "false"},
        ),
        ("pdm", "", {}),
        ("pdm", f"echo {OLD} > .python-version", {}),
        ("pdm", f"pdm venv create --name own {OLD}", {}),
        (
            "pdm",
            f"pdm venv create {OLD}; pdm venv create --name own {MIDDLE}; pdm use --venv own",
            {},
        ),
        ("pdm", f"pdm venv create {OLD}; pdm use --venv in-project; {RAISE_BOUND}", {}),
        (
            "pdm",
            f"pdm venv create --name own {OLD}; pdm use --venv own; ln -sf gone $(<.pdm-python)",
            {},
        ),
        ("pdm", f"echo ~/bin/python{OLD} > .pdm-python", {}),
        ("pdm", f"python{OLD} -m venv --without-pip venv", {}),
        ("pipenv", "", {}),
        ("pipenv", f"pipenv --python ~/bin/python{OLD}", {}),
        ("pipenv", f"pipenv --python ~/bin/python{OLD}", {"WORKON_HOME": "~/elsewhere"}),
        ("uv", f"uv venv -p {OLD} ~/elsewhere", {"UV_PROJECT_ENVIRONMENT": "~/elsewhere"}),
        ("uv", f"uv venv -p {OLD}; ln -sf gone .venv/bin/python", {}),
        ("uv", f"uv venv -p {OLD}; rm -r .venv/bin", {}),
        ("uv", f"echo ' {OLD}' > .python-version", {}),
        ("uv", "rm ~/bin/python ~/bin/python3", {}),
    ],
)
def test_the_deciding_python_is_the_one_that_the_real_tool_takes(
    machine: Machine,
    monkeypatch: pytest.MonkeyPatch,
    tool: str,
    commands: str,
    variables: dict[str, str],
) -> None:
    install_tool(machine, tool)
    machine.write(PROJECT_FILES[tool])
    machine.environ |= {
        name: text.replace("~", str(machine.home)) for name, text in variables.items()
    }
    machine.run(commands)

    [path] = (machine.project / name for name in PROJECT_FILES[tool])
    with monkeypatch.context() as patch:
        patch.setattr(os, "environ", machine.environ)
        deciding, *_ = Pythons(machine.environ).candidates(path, package_tool([tool]))
    code = "import sys; print('%d.%d' % sys.version_info[:2])"
    taken = machine.call(tool, "run", "python", "-c", code).stdout.split()[-1]
    assert minor_version(deciding.version) == taken


def test_after_poetry_env_use_its_wheels_are_stored(machine: Machine, index: FixtureIndex) -> None:
    install_tool(machine, "poetry")
    old = compiled("lamp", OLD)
    use_poetry(machine, index, old, compiled("lamp", NEW))
    machine.dpip("prefetch")
    machine.run(f"poetry env use {OLD}")
    assert f"missing for Python {OLD}" in machine.dpip("prefetch", "--check", code=1).stdout
    assert machine.json("prefetch")["files"] == [old.filename]
    assert machine.json("snapshot", "create")["files"] == [old.filename]


def test_the_environment_of_a_project_in_a_folder_named_bin(
    machine: Machine, index: FixtureIndex
) -> None:
    index.add("lamp", wheel("lamp", "1.0"))
    (machine.project / "bin").mkdir()
    machine.write({"bin/requirements.txt": "lamp"})
    machine.run(f"python{OLD} -m venv --without-pip bin/.venv")
    assert f"stored for Python {OLD}" in machine.dpip("prefetch", "bin").stdout


def test_files_of_a_guess_that_cannot_be_stored_fail_no_prefetch(
    machine: Machine, index: FixtureIndex
) -> None:
    of_guess = compiled("lamp", MIDDLE)
    index.add("lamp", of_guess, compiled("lamp", NEW))
    machine.write({"requirements.txt": "lamp", ".python-version": MIDDLE})
    machine.dpip("node", "start")
    # A file in the place of its folder: permissions would not stop root.
    home = Home(Path(machine.json("status")["home"]))
    folder = home.whole_archives / of_guess.sha256[:2] / of_guess.sha256
    folder.parent.mkdir(parents=True, exist_ok=True)
    folder.touch()
    lines = machine.dpip("prefetch").stdout.splitlines()
    assert lines[0] == f"requirements.txt: stored for Python {NEW} (from PATH): 1 file"
    assert any(line.startswith(f"Not stored for Python {MIDDLE}") for line in lines)


def test_a_guess_fails_neither_a_prefetch_nor_a_snapshot(
    machine: Machine, index: FixtureIndex
) -> None:
    index.add("lamp", wheel("lamp", "6.0", requires_python=f">={MIDDLE}"))
    pip = machine.home / "bin/pip"
    pip.write_text(f"#!{machine.home}/bin/python{OLD}\n")
    pip.chmod(0o755)
    machine.write({"requirements.txt": "lamp", ".python-version": MIDDLE})
    for options in ([], ["--check"], ["--with", "lamp"]):
        lines = machine.dpip("prefetch", *options).stdout.splitlines()
        assert lines[0] == f"requirements.txt: stored for Python {NEW} (from PATH): 1 file"
        assert f"Also stored for Python {MIDDLE} (from .python-version)" in lines
        assert any(line.startswith(f"Not stored for Python {OLD} (from the") for line in lines)
    [project] = machine.json("prefetch")["projects"]
    assert (project["status"], project["pythons"], project["missing"]) == (
        "stored",
        [MIDDLE, NEW],
        [],
    )

    made = machine.dpip("snapshot", "create", "--json")
    assert [text.split()[1] for text in json.loads(made.stdout)["made_for"]] == [MIDDLE, NEW]
    assert f"Python {OLD} (from the first pip on PATH) is left out" in made.stderr

    # Neither a Python that the user names, nor that of an environment is a guess.
    for command in (["prefetch"], ["snapshot", "create"]):
        machine.dpip(*command, "--python", NEW, "--python", OLD, code=1)
    machine.run(f"python{OLD} -m venv --without-pip .venv")
    for command in (["prefetch"], ["snapshot", "create"]):
        machine.dpip(*command, code=1)


def test_a_project_that_names_no_tool_is_stored_for_pip(
    machine: Machine, index: FixtureIndex
) -> None:
    index.add("colors", wheel("colors", "1.0", requires=["terminal; sys_platform == 'other'"]))
    machine.write({"pyproject.toml": f'{SHOP}dependencies = ["colors"]\n', "limits.txt": ""})
    for options in ([], ["--check"]):
        assert machine.dpip("prefetch", *options).stdout.splitlines()[0] == (
            f"pyproject.toml: stored for pip with Python {NEW} (from PATH): 1 file; uv, poetry and"
            " pdm need a lock file first"
        )
    machine.run(ACTIVATE)
    said = machine.dpip("prefetch", VIRTUAL_ENV=str(machine.home / "active")).stdout
    assert f"stored for pip with Python {MIDDLE} (from the active environment)" in said

    # The files were chosen without pip's constraints, so they may not be pip's.
    assert "for pip" not in machine.dpip("prefetch", code=1, PIP_CONSTRAINT="limits.txt").stdout
    assert machine.json("snapshot", "create")["verdict"] == "unknown"
    machine.write({"uv.toml": ""})
    assert "there is no lock file" in machine.dpip("prefetch", code=1).stdout


@pytest.mark.parametrize("name", ["poetry.lock", "requirements.txt"])
@pytest.mark.parametrize("has_source", [True, False])
def test_another_python_is_the_first_advice_for_an_old_lock_file(
    machine: Machine, index: FixtureIndex, name: str, *, has_source: bool
) -> None:
    archives = [compiled("lamp", "3.11"), compiled("lamp", OLD)]
    if has_source:
        members = {
            "lamp-1.0/PKG-INFO": _metadata("lamp", "1.0", [], None),
            "lamp-1.0/pyproject.toml": b'[build-system]\nrequires = []\nbuild-backend = "odd"\n',
        }
        archives.append(Archive("lamp-1.0.tar.gz", tar_bytes(members)))
    if name == "poetry.lock":
        use_poetry(machine, index, *archives)
    else:
        index.add("lamp", *archives)
        machine.write({name: "lamp==1.0"})
    advice = f"some for {OLD}, which you have: use `--python {OLD}`"
    said = machine.dpip("prefetch", code=1).stdout
    assert advice in said.splitlines()[0]
    assert "--build" not in said.splitlines()[-1]
    made = machine.dpip("snapshot", "create", code=None).stderr
    assert advice in next(line for line in made.splitlines() if line.startswith("hint:"))
    assert "locked wheels" not in machine.dpip("prefetch", "--python", OLD).stdout


def test_tox_gets_a_few_words_and_its_command_needs_v(
    machine: Machine, index: FixtureIndex
) -> None:
    index.add("lamp", wheel("lamp", "1.0"))
    machine.write({"requirements.txt": "lamp", "tox.ini": "[tox]", "noxfile.py": "import nox"})
    done = machine.dpip("prefetch")
    assert "tox" not in done.stderr
    assert done.stdout.endswith(f"with Python {NEW}; not for nox, tox (see -v)\n")
    assert "run `dpip prefetch -- tox --recreate`" in machine.dpip("prefetch", "-v").stderr


@pytest.mark.parametrize("saved", ["bin/python3", "bin/a\0b", "\0/bin/python", "x" * 5000])
def test_the_python_that_a_project_of_pdm_names_never_runs(machine: Machine, saved: str) -> None:
    machine.write(PROJECT_FILES["pdm"] | {".pdm-python": saved})
    program = Path(machine.project, "bin/python3")
    program.parent.mkdir()
    program.write_text(f"#!/bin/sh\necho {OLD}.1 > {machine.project}/ran\n")
    program.chmod(0o755)
    [project] = json.loads(machine.dpip("prefetch", "--check", "--json", code=1).stdout)["projects"]
    assert project["python_from"] == {NEW: "PATH"}
    assert not (machine.project / "ran").exists()
