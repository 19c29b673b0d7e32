"""A wheelhouse installs on a machine without dpip, by the very lines that `create` prints."""

from __future__ import annotations

import io
import json
import re
import stat
import zipfile

import pytest
from tests.air_gap import pytorch
from tests.air_gap.projects import LOCK, SOURCES, Dependency, project
from tests.air_gap.world import DESK, VASE, AirGap, AirGapMachine, SourceArchive, sources_of
from tests.lib.network import FORGE, Response
from tests.lib.wheels import Wheel
from tests.parity.tools import program_of

pytestmark = [pytest.mark.process, pytest.mark.timeout(600)]
CREATE = "dpip snapshot create --format wheelhouse -o ../../house --python 3.9"
EVERYTHING = [each for source, each in SOURCES.items() if source != "git"] + [Dependency("rug")]
INSTALLED = {
    *("desk 1.0 by PyPI", "lamp 1.0+cpu by PyTorch", "bulb 2.0 by PyPI", "chair 1.0 by a build"),
    *("safe 1.0 by the company", "vase 1.0+cpu by a nightly build", "rug 1.0 by glibc 2.31"),
}


def pip_lines(output: str) -> list[str]:
    return re.findall(r"(?m)^python3? -m pip install .*", output)


def with_uv(world: AirGap, name: str) -> AirGapMachine:
    machine = world.without_dpip(name, has_oldest_pip=True)
    (machine.project / ".venv/bin/uv").symlink_to(program_of("uv"))
    return machine


@pytest.mark.full_except("uv")
@pytest.mark.parametrize("tool", LOCK)
def test_it_installs_with_nothing_but_python_3_9(world: AirGap, tool: str) -> None:
    connected = world.connected("connected")
    connected.write(project(tool, *EVERYTHING, python="3.9"))
    connected.run(LOCK[tool])
    assert "add --include-private" in connected.run(CREATE, fails=True)
    assert not (world.folder / "house").exists()
    [line] = pip_lines(connected.run(f"{CREATE} --include-private"))
    assert "--no-deps" in line
    secret = world.folder / "house/safe-1.0-py3-none-any.whl"
    assert stat.S_IMODE(secret.stat().st_mode) == 0o600

    oldest = world.without_dpip("oldest", has_oldest_pip=True)
    assert "pip 21.2" in oldest.run("python3 -m pip --version")
    oldest.run(line)
    assert oldest.installed() == INSTALLED

    other = with_uv(world, "other")
    other.pretend_glibc("2.27")
    other.run("cd ../../house; sha256sum --check --quiet dpip-wheelhouse.sha256")
    other.run("cd ../../house; eval $(grep -o 'uv pip install.*' requirements.txt)")
    assert other.installed() ^ INSTALLED == {"rug 1.0 by glibc 2.17", "rug 1.0 by glibc 2.31"}


@pytest.mark.full
@pytest.mark.parametrize(
    "lock",
    [
        "printf '[packages]\\nlamp = \"*\"' > Pipfile; pipenv lock",
        "echo lamp | uv pip compile - --python-version 3.9 -o pylock.toml",
    ],
    ids=["Pipfile.lock", "pylock.toml"],
)
def test_it_has_the_versions_of_other_lock_files(world: AirGap, lock: str) -> None:
    connected = world.connected("connected")
    connected.run(lock)
    world.pypi.wheels.append(Wheel("bulb", "3.0", "PyPI"))
    [line] = pip_lines(connected.run(CREATE))
    closed = world.without_dpip("closed", has_oldest_pip=True)
    closed.run(line)
    assert closed.installed() == {"lamp 1.0 by PyPI", "bulb 2.0 by PyPI"}


@pytest.mark.full
def test_no_seed_package_undoes_a_build_constraint(world: AirGap) -> None:
    world.pypi.wheels += (
        Wheel(name, x, "PyPI") for name in ("pip", "setuptools", "wheel") for x in ("98", "99")
    )
    text = project("uv", SOURCES["PyPI"], python="3.9")["pyproject.toml"]
    text += "[build-system]\nrequires = ['setuptools']\nbuild-backend = 'setuptools.build_meta'\n"
    text += "[tool.uv]\nbuild-constraint-dependencies = ['setuptools<99']\n"
    connected = world.connected("connected")
    connected.write({"pyproject.toml": text})
    connected.run(f"uv lock; {CREATE}")
    wheels = {path.name.partition("-py")[0] for path in world.folder.glob("house/*.whl")}
    assert wheels == {"desk-1.0", "pip-99", "setuptools-98", "wheel-99"}


@pytest.mark.full
def test_each_project_and_target_has_a_file(world: AirGap) -> None:
    for_windows = Wheel("desk", "1.0", "Windows", tag="py3-none-win_amd64")
    world.pypi.wheels.append(for_windows)
    connected = world.connected("connected")
    connected.run("mkdir cpu plain")
    connected.write(
        {
            "cpu/requirements.txt": f"--extra-index-url {pytorch.INDEX}\nlamp==1.0+cpu",
            "plain/requirements.txt": "lamp==1.0\ndesk\nsaw; os_name == 'nt'",
        }
    )
    options = "--platform linux --platform windows --with 'bulb<2' --json 2>/dev/null"
    files = {x["file"]: x for x in json.loads(connected.run(f"{CREATE} {options}"))["requirements"]}
    assert list(files) == [
        f"requirements-{name}-{platform}.txt"
        for name in ("cpu", "plain", "with-bulb-2")
        for platform in ("linux-x86_64-glibc", "windows-amd64")
    ]
    closed = with_uv(world, "closed")
    closed.run(files["requirements-plain-linux-x86_64-glibc.txt"]["uv_command"])
    assert closed.installed() == {"lamp 1.0 by PyPI", "bulb 2.0 by PyPI", "desk 1.0 by PyPI"}
    closed.run(files["requirements-with-bulb-2-linux-x86_64-glibc.txt"]["pip_command"])
    assert "bulb 1.0 by PyPI" in closed.installed()
    line = files["requirements-plain-windows-amd64.txt"]["pip_command"]
    closed.run(f"{line} --platform win_amd64 --target windows")
    assert closed.run("cat windows/{desk,saw}.py") == "# desk 1.0 by Windows\n# saw 1.0 by PyPI\n"


@pytest.mark.full
@pytest.mark.parametrize("tool", ["pip", "uv"])
def test_an_archive_without_a_name_gets_one(world: AirGap, tool: str) -> None:
    bench = SourceArchive("bench", "1.0", "a release")
    world.network.hosts[FORGE] = lambda _request: Response(200, bench.content)
    connected = world.connected("connected")
    url = f"https://{FORGE}/joiner/bench/releases/download/v1/main.tar.gz"
    connected.write(project(tool, Dependency("bench", f" @ {url}"), python="3.9"))
    [line] = pip_lines(connected.run(f"{LOCK[tool]}; {CREATE}"))
    closed = world.without_dpip("closed")
    closed.run(line)
    assert closed.installed() == {"bench 1.0 by a release"}
    assert "steals" in connected.run(f"dpip block bench --why steals; {CREATE}", fails=True)


@pytest.mark.full
@pytest.mark.parametrize(
    "wanted", ["--no-binary chair\nchair", f"chair @ https://{FORGE}/a.tar.gz"]
)
def test_a_source_archive_is_not_hidden_by_the_wheel_of_another_file(
    world: AirGap, wanted: str
) -> None:
    fork = SourceArchive("chair", "1.0", "a build")
    world.network.hosts[FORGE] = lambda _request: Response(200, fork.content)
    world.pypi.wheels.append(Wheel("chair", "1.0", "PyPI"))
    connected = world.connected("connected")
    connected.write({"requirements.txt": wanted})
    line, _ = pip_lines(connected.run(f"{CREATE} --include-private --with chair"))
    by_pip, by_uv = world.without_dpip("pip"), with_uv(world, "uv")
    by_pip.run(line)
    by_uv.run("cd ../../house; eval $(grep -o 'uv pip install.*' requirements.txt)")
    assert by_pip.installed() == by_uv.installed() == {"chair 1.0 by a build"}


@pytest.mark.full
@pytest.mark.parametrize("lock", ["uv lock", "true"])
def test_extras_that_exclude_each_other_have_a_file_each(world: AirGap, lock: str) -> None:
    connected = world.connected("connected")
    text = project("uv", SOURCES["PyPI"], Dependency("lamp"), python="3.9")["pyproject.toml"]
    text += "[project.optional-dependencies]\nold = ['bulb==1.0', 'saw']\n"
    text += "[dependency-groups]\nnew = ['bulb==2.0']\n"
    text += "[tool.uv]\nconflicts = [[{extra = 'old'}, {group = 'new'}]]\n"
    connected.write({"pyproject.toml": text})
    old, new, production = pip_lines(connected.run(f"{lock}; {CREATE}"))
    assert old.endswith("requirements-old.txt")
    closed, both = world.without_dpip("closed"), {"desk 1.0 by PyPI", "lamp 1.0 by PyPI"}
    closed.run(production)
    # Either release of bulb will do, since it has neither the extra nor the group.
    assert closed.installed() - both in ({"bulb 1.0 by PyPI"}, {"bulb 2.0 by PyPI"})
    assert closed.installed() > both
    closed.run(new)
    assert closed.installed() == {*both, "bulb 2.0 by PyPI"}
    closed.run(old)
    assert closed.installed() == {*both, "bulb 1.0 by PyPI", "saw 1.0 by PyPI"}


@pytest.mark.full
def test_so_have_those_of_poetry(world: AirGap) -> None:
    connected = world.connected("connected")
    text = project("poetry", python="3.9")["pyproject.toml"] + "[project.optional-dependencies]\n"
    text += """old = ['bulb==1.0; extra != "new"']\nnew = ['bulb==2.0; extra != "old"']\n"""
    connected.write({"pyproject.toml": text})
    connected.run(f"poetry lock; {CREATE}")
    pins = connected.run("cd ../../house; grep -o 'bulb==...' requirements*").split()
    assert pins == ["requirements-new.txt:bulb==2.0", "requirements-old.txt:bulb==1.0"]


@pytest.mark.full
def test_what_it_cannot_hold_is_named(world: AirGap) -> None:
    connected = world.connected("connected")
    connected.write(project("pip", SOURCES["git"], SOURCES["PyPI"]))
    assert "cannot hold git dependencies: stool" in connected.run(CREATE, fails=True)
    connected.run(f"{CREATE} --exclude stool")

    world.pytorch.wheels.append(namesake := Wheel("desk", "1.0", "PyTorch"))
    clash = f"{CREATE} --exclude stool --with 'desk @ {pytorch.url_of(namesake)}'"
    assert f"have the same name: {DESK.filename}" in connected.run(clash, fails=True)

    (connected.project / VASE.filename).write_bytes(VASE.content)
    assert f"included: `./{VASE.filename}`." in connected.run(
        f"{CREATE} --exclude stool --with ./*.whl"
    )


@pytest.mark.full
@pytest.mark.parametrize("source", ["PyPI", "URL"])
def test_a_stored_file_that_is_blocked_stays_out(world: AirGap, source: str) -> None:
    connected, name = world.connected("connected"), SOURCES[source].name
    connected.write(project("uv", SOURCES[source], python="3.9"))
    connected.run(f"uv lock; dpip prefetch --python 3.9 || true; dpip block {name} --why steals")
    for create in (CREATE, "dpip snapshot create -o ../../house"):
        assert "steals" in connected.run(create, fails=True)
        assert not (world.folder / "house").exists()


@pytest.mark.full
@pytest.mark.parametrize("tool", ["pip", "uv"])
def test_a_subdirectory_is_not_taken_for_the_whole_archive(world: AirGap, tool: str) -> None:
    files = sources_of(Wheel("bench", "1.0", "the top folder"))
    files |= {f"lib/{x}": text for x, text in sources_of(Wheel("bench", "1.0", "lib")).items()}
    with zipfile.ZipFile(content := io.BytesIO(), "w") as archive:
        for path, text in files.items():
            archive.writestr(f"bench-main/{path}", text)
    world.network.hosts[FORGE] = lambda _request: Response(200, content.getvalue())
    connected = world.connected("connected")
    url = f"https://{FORGE}/joiner/bench/releases/download/v1/main.zip#subdirectory=lib"
    connected.write(project(tool, Dependency("bench", f" @ {url}"), python="3.9"))
    assert "in a subdirectory" in connected.run(f"{LOCK[tool]}; {CREATE}", fails=True)


@pytest.mark.full
def test_an_added_archive_without_a_name_is_known_by_its_package(world: AirGap) -> None:
    bench = SourceArchive("bench", "1.0+cpu", "a release")
    world.network.hosts[FORGE] = lambda _request: Response(200, bench.content)
    connected = world.connected("connected")
    connected.write(project("pip", SOURCES["PyPI"]))
    url = f"https://{FORGE}/joiner/bench/releases/download/v1/main.tar.gz"
    connected.run(f"dpip prefetch -- uv pip install --target ../site 'bench @ {url}'; {CREATE}")
    assert (world.folder / "house" / "bench-1.0+cpu.tar.gz").exists()
    assert "steals" in connected.run(f"dpip block bench --why steals; {CREATE}", fails=True)
    connected.run(f"{CREATE} --exclude bench")


@pytest.mark.full
def test_the_second_run_replaces_the_first(world: AirGap) -> None:
    connected = world.connected("connected")
    create = "dpip snapshot create --format wheelhouse -o house"
    connected.run(f"echo desk > requirements.txt; {create}; echo saw > requirements.txt; {create}")
    assert connected.run("ls -A house").split() == [
        *("dpip-wheelhouse.sha256", "requirements.txt", "saw-1.0-py3-none-any.whl")
    ]


@pytest.mark.full
def test_a_car_file_for_an_old_python_points_to_it(world: AirGap) -> None:
    connected = world.connected("connected")
    create = "echo desk > requirements.txt; dpip snapshot create -o ../a.car --python"
    assert "--format wheelhouse" in connected.run(f"{create} 3.10")
    assert "--format wheelhouse" not in connected.run(f"{create} 3.11")
