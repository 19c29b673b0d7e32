"""What tox and the like fetch crosses the gap: `dpip prefetch -- COMMAND`, with real tools."""

from __future__ import annotations

import json
import re

import pytest
from tests.air_gap import pytorch
from tests.air_gap.world import STOOL_URL, VASE, AirGap, AirGapMachine, sources_of, stool_commit
from tests.lib import programs
from tests.lib.network import COMPANY, FORGE, PUBLIC_FILES, Request, Response
from tests.lib.timeouts import expiring
from tests.lib.wheels import Wheel
from tests.parity.tools import program_of

pytestmark = [pytest.mark.process, pytest.mark.timeout(600)]


def with_tox(machine: AirGapMachine, *deps: str) -> AirGapMachine:
    """Give a machine tox and pre-commit, and a project whose tests print what is installed."""
    machine.environ["PATH"] += f":{programs.require('tox').parent}"
    show = "sh -c 'cat {env_site_packages_dir}/[a-z]*.py'"
    settings = f"skip_install = true\nallowlist_externals = sh\ncommands = {show}\n"
    lines = "".join(f"  {each}\n" for each in deps)
    machine.write({"requirements.txt": "desk", "tox.ini": f"[testenv]\n{settings}deps =\n{lines}"})
    return machine


def advised(output: str) -> str:
    """Return the commands of dpip in the first line that advises some."""
    line = next(each for each in output.splitlines() if re.search("run `dpip (pre|snap)", each))
    return "\n".join(re.findall("`(dpip [^`]*)`", line)).replace("FILE", "../../a.car")


@pytest.mark.full
def test_tox_runs_after_the_advice_about_its_file_and_one_snapshot(world: AirGap) -> None:
    connected = with_tox(world.connected("connected"), "lamp")
    said = connected.run("dpip prefetch -v")
    assert "note: the packages for tox.ini are not included" in said
    assert "1 project: 1 stored" in said
    assert "Added 2 packages" in connected.run(advised(said))
    made = connected.run("dpip snapshot create -o ../../a.car")
    assert "additions from `dpip prefetch -- COMMAND`: bulb, lamp" in made
    assert "tox.ini" not in made

    closed = with_tox(world.closed("closed"), "lamp")
    said = closed.run("dpip snapshot use ../../a.car; dpip run -- tox")
    assert "lamp 1.0 by PyPI" in said
    assert "bulb 2.0 by PyPI" in said


@pytest.mark.full
def test_the_advice_after_a_failed_run_brings_every_kind_of_requirement(world: AirGap) -> None:
    # Like PyPI, it then offers no metadata file for a source archive.
    world.pypi.metadata = "no"
    deps = [f"--extra-index-url {pytorch.INDEX}", "lamp==1.0+cpu", "chair", "rug"]
    deps += [f"git+{STOOL_URL}@main", f"vase @ {pytorch.url_of(VASE)}"]
    connected = with_tox(world.connected("connected"), "lamp")
    closed = with_tox(world.closed("closed"), "lamp")
    assert "tox.ini" in connected.run("dpip snapshot create -o ../../first.car")
    said = closed.run("dpip snapshot use ../../first.car; dpip run -- tox", fails=True)

    for machine in (connected, closed):
        with_tox(machine, *deps)
    connected.run(advised(said))
    said = closed.run("dpip snapshot use ../../a.car; dpip run -- tox -r")
    expected = ["PyTorch", "a build", "a repository", "a nightly build", stool_commit()]
    assert [each for each in expected if each not in said] == []
    # The closed machine may have an older C library than the one that ran the command.
    assert connected.run("dpip snapshot show ../../a.car").count("rug-1.0") == 3
    assert "additions: stored" in connected.run("dpip prefetch --check")

    # The same files serve the connected machine on a train.
    world.network.is_down = True
    said = connected.run("rm -rf ~/.cache/pip; dpip run -- tox -r")
    assert [each for each in expected if each not in said] == []


@pytest.mark.full
def test_the_hooks_of_pre_commit_run_after_the_advice(world: AirGap) -> None:
    hook = "- {id: look, name: look, language: python, entry: python -c 'import lint; import bulb'}"
    files = {**sources_of(Wheel("lint", "1.0", "git")), ".pre-commit-hooks.yaml": hook}
    world.forge.commit("maker/lint", files, tag="v1.0")
    hooks = "[{id: look, additional_dependencies: [bulb]}]"
    config = f"repos: [{{repo: 'https://{FORGE}/maker/lint', rev: v1.0, hooks: {hooks}}}]"
    connected, closed = with_tox(world.connected("connected")), with_tox(world.closed("closed"))
    for machine in (connected, closed):
        machine.write({".pre-commit-config.yaml": config})
        machine.run("rm tox.ini; git init -q; git add requirements.txt")
    # The hooks are installed already, as on any developer's machine.
    connected.run("pre-commit install-hooks")
    connected.run(advised(connected.run("dpip snapshot create")))
    assert "pre-commit" not in connected.run("dpip snapshot create -o ../../a.car")
    assert "Passed" in closed.run("dpip snapshot use ../../a.car; dpip run -- pre-commit run -a")


@pytest.mark.full
def test_additions_obey_the_rules_and_can_be_dropped(world: AirGap) -> None:
    machine = world.connected("connected")
    machine.write({"requirements.txt": "desk"})
    install = f"uv pip install lamp safe --index https://{COMPANY}/simple"

    def snapshot(options: str) -> set[str]:
        said = machine.run(f"dpip snapshot create -o ../a.car --json {options} 2> /dev/null")
        return {name.partition("-")[0] for name in json.loads(said)["files"]}

    # The user's own cache of uv does not hide anything.
    machine.run(f"{install} --target ../elsewhere")
    said = machine.run(f"dpip prefetch --json -- {install} 2> /dev/null")
    assert len(json.loads(said)["files"]) == 3
    assert "has fetched no package" in machine.run(f"dpip prefetch -- {install}")
    said = machine.run("dpip prefetch -- sh -c 'uv pip install saw; exit 7' || echo ends with $?")
    assert "ends with 7" in said

    assert "--include-private" in machine.run("dpip snapshot create -o ../a.car", fails=True)
    assert snapshot("--include-private") == {"desk", "lamp", "bulb", "safe", "saw"}
    machine.run("dpip block bulb --why steals")
    assert "steals" in machine.run("dpip snapshot create --exclude safe", fails=True)
    assert "steals" in machine.run("dpip prefetch --check", fails=True)
    assert snapshot("--exclude safe --exclude bulb") == {"desk", "lamp", "saw"}
    machine.run("mkdir ../other; echo desk > ../other/requirements.txt")
    assert snapshot("../other") == {"desk"}
    # From another folder, the hint has to name the project.
    exclude = "--exclude safe --exclude bulb"
    said = machine.run(f"cd ../other; dpip snapshot create $OLDPWD {exclude} -o ../b.car")
    forget = re.findall("`(dpip prefetch --forget.*?)`", said)[0]
    assert "bulb, lamp, safe, saw" in machine.run(f"cd ../other; {forget}")
    assert snapshot("") == {"desk"}


@pytest.mark.full
def test_additions_and_the_pip_section_of_conda_reach_a_wheelhouse(world: AirGap) -> None:
    connected = with_tox(world.connected("connected"), "lamp", "chair")
    connected.write({"environment.yml": "dependencies:\n- pip\n- pip:\n  - rug\n"})
    connected.run("dpip prefetch -- tox")
    said = connected.run("dpip snapshot create --format wheelhouse -o ../../house")
    assert "rug==1.0" in (world.folder / "house/requirements-environment.yml.txt").read_text()

    closed = with_tox(world.closed("closed"), "lamp", "chair")
    variables = "\n".join(re.findall("(?m)^# (export .*)", said))
    assert "chair 1.0 by a build" in closed.run(f"{variables}\ntox")
    closed.run(f"{variables}\nuv pip install lamp")


def with_a_newer_lamp(world: AirGap) -> AirGapMachine:
    """Return a laptop whose node has lamp 1.0, while PyPI has 2.0 and lets tools cache it."""

    def cacheable(request: Request) -> Response:
        response = world.pypi(request)
        response.headers["Cache-Control"] = "max-age=365000000, immutable, public"
        return response

    world.network.hosts[PUBLIC_FILES] = cacheable
    world.pypi.wheels.append(Wheel("lamp", "2.0", "PyPI"))
    laptop = world.connected("laptop")
    # An outage may follow the last one within the seconds for which the node reuses its answer.
    laptop.environ |= expiring(available_files=0)
    laptop.run("dpip install lamp==1.0")
    return laptop


@pytest.mark.full_except("pip")
@pytest.mark.parametrize("tool", ["pip", "old-pip", "tox"])
def test_what_pip_has_taken_from_its_cache_installs_offline(world: AirGap, tool: str) -> None:
    laptop = with_a_newer_lamp(world)
    if tool == "tox":
        with_tox(laptop, "lamp>=2")
        install = "tox -r"
    else:
        install = f"{program_of(tool)} -m pip install --upgrade --target ../site 'lamp>=2'"
    laptop.run(install)
    world.network.requests.clear()
    laptop.run(f"dpip run -- {install}")
    assert not any(request.path.endswith(".whl") for request, _ in world.network.requests)
    world.network.is_down = True
    laptop.run(f"rm -r ~/.cache/pip; dpip run -- {install}")


def test_offline_a_warning_names_the_releases_that_the_index_has_newer(world: AirGap) -> None:
    laptop = with_a_newer_lamp(world)
    project = "[project]\nname = 'room'\nversion = '1'\nrequires-python = '>=3.11'\n"
    laptop.write({"pyproject.toml": f"{project}dependencies = ['lamp==1.0']\n"})
    laptop.run("dpip run -- uv lock; dpip prefetch; rm uv.lock")
    world.network.is_down = True
    warning = "only stored releases were offered, and the newest were lamp 1.0 (the index has 2.0)"
    assert warning in laptop.run("dpip run -- uv lock --refresh")
    assert warning not in laptop.run("dpip run -- uv sync --refresh --locked")


@pytest.mark.full
def test_what_uv_has_taken_from_its_cache_gets_a_warning_and_true_advice(world: AirGap) -> None:
    laptop = with_a_newer_lamp(world)
    laptop.write({"install.sh": "uv pip install --reinstall 'lamp>=2'"})
    laptop.run("sh install.sh; dpip run -- sh install.sh")
    world.network.is_down = True
    warning = "only stored releases were offered, and the newest were lamp 1.0 (the index has 2.0)"
    assert warning in laptop.run("dpip run -- uv pip install --reinstall lamp")
    assert warning in laptop.run("dpip install --force-reinstall 'lamp==1.*'")
    said = laptop.run("dpip run -- sh install.sh", fails=True)
    assert warning in said

    world.network.is_down = False
    laptop.run(advised(said))
    world.network.is_down = True
    assert warning not in laptop.run("dpip run -- sh install.sh")
    assert "lamp 2.0 by PyPI" in laptop.installed()


@pytest.mark.full
def test_the_advice_for_a_project_without_a_lock_file_says_to_lock_it(world: AirGap) -> None:
    requires = """['desk', 'saw; sys_platform == "win32"']"""
    files = {"pyproject.toml": f"[project]\nname = 'p'\nversion = '1'\ndependencies = {requires}"}
    (connected := world.connected("connected")).write(files)
    assert "there is no lock file" in connected.run("dpip snapshot create -o ../../a.car")
    (closed := world.closed("closed")).write(files)
    said = closed.run("dpip snapshot use ../../a.car; dpip run -- uv sync", fails=True)
    assert "after `uv lock`" in said
    connected.run(f"uv lock; {advised(said)}")
    closed.write(connected.files())
    closed.run("dpip snapshot use ../../a.car; dpip run -- uv sync")


@pytest.mark.full
def test_the_advice_for_a_script_is_not_about_the_project_around_it(world: AirGap) -> None:
    files = {
        "pyproject.toml": "[project]\nname = 'p'\nversion = '1'\ndependencies = ['desk']",
        "script.py": "# /// script\n# dependencies = ['saw']\n# ///\nimport saw",
    }
    (connected := world.connected("connected")).write(files)
    connected.run("dpip snapshot create -o ../../a.car")
    (closed := world.closed("closed")).write(files)
    command = "dpip snapshot use ../../a.car; dpip run -- uv run script.py"
    said = closed.run(command, fails=True)
    assert "uv lock" not in said
    connected.run(advised(said))
    closed.run(command)
