"""Every command asks the indexes that a project's own tool asks, and takes the same version."""

import re

import pytest
from tests.combinations.states import STATES, World
from tests.lib.network import COMPANY, PUBLIC, STORE
from tests.lib.network_index import Index
from tests.lib.wheels import Wheel

pytestmark = [pytest.mark.process, pytest.mark.timeout(900)]

A, B = (f"url = 'https://{host}/simple/'" for host in (COMPANY, STORE))
VERSIONS = {COMPANY: "1.0", STORE: "2.0", PUBLIC: "9.0"}
LOCK = {"poetry": "poetry lock", "pdm": "pdm lock", "uv": "uv lock"}


def sources(tool, *rows, more=""):
    key = "index" if tool == "uv" else "source"
    return f"[tool.{tool}]\n{key} = [{', '.join(f'{{{row}}}' for row in rows)}]\n{more}"


SUPPLEMENTAL = sources("poetry", f"name = 'b', {B}, priority = 'supplemental'", f"name = 'a', {A}")
PDM_A = f"name = 'pypi', {A}"
# The tool, the specifier, its table in pyproject.toml, pdm.toml, and the version that it takes.
PROJECTS = {
    "poetry primary": (
        "poetry",
        "",
        sources("poetry", f"name = 'a', {A}", f"name = 'b', {B}"),
        "",
        "2.0",
    ),
    "poetry supplemental": ("poetry", "", SUPPLEMENTAL, "", "1.0"),
    "poetry supplemental needed": ("poetry", ">1", SUPPLEMENTAL, "", "2.0"),
    "pdm": ("pdm", "", sources("pdm", PDM_A, f"name = 'b', {B}"), "", "2.0"),
    "pdm excluded": (
        "pdm",
        "",
        sources("pdm", PDM_A, f"name = 'b', {B}, exclude_packages = ['l*']"),
        "",
        "1.0",
    ),
    "pdm.toml": ("pdm", "", "", f"[pypi]\n{A}", "1.0"),
    "pdm.toml named": (
        "pdm",
        "",
        sources("pdm", "name = 'b', include_packages = ['l*']"),
        f"[pypi.b]\n{B}",
        "2.0",
    ),
    "uv": ("uv", "", sources("uv", A, B), "", "1.0"),
}


@pytest.mark.full_except("fresh-pdm.toml")
@pytest.mark.parametrize("case", PROJECTS)
@pytest.mark.parametrize("state", ["fresh", "setup", "member"])
def test_all_commands_ask_the_indexes_of_the_tool(tmp_path, state, case):
    tool, specifier, table, of_pdm, version = PROJECTS[case]
    commands = [
        f"dpip run -- {LOCK[tool]}",
        "dpip resolve pyproject.toml",
        "dpip prefetch --json",
        "dpip snapshot create --json --include-private -o ../app.car",
    ]
    with World(tmp_path) as world:
        # A package for each command, so that no cache hides a request.
        names = [f"lamp{letter}" for letter in "abcdef"]
        wheels = {x: [Wheel(name, VERSIONS[x], x) for name in names] for x in VERSIONS}
        world.pypi.wheels += wheels.pop(PUBLIC)
        world.network.hosts |= {host: Index(each) for host, each in wheels.items()}

        def asked(name):
            seen = [each for each, _ in world.network.requests if f"/{name}/" in each.path]
            return {host for host in VERSIONS if any(host in each.origin for each in seen)}

        def write(machine):
            name = names.pop()
            head = "[project]\nname = 'room'\nversion = '1'\nrequires-python = '>=3.11'\n"
            machine.write(
                {"pyproject.toml": f"{head}dependencies = ['{name}{specifier}']\n{table}"}
            )
            machine.write({"pdm.toml": of_pdm} if of_pdm else {})
            return name

        def outcome(machine, command):
            name = write(machine)
            output = machine.run(f"{command}; cat *.lock || true; rm -f *.lock")
            return asked(name), set(re.findall(rf"{name}(?:-|==)(\d\.0)", output))

        expected = outcome(world.connected("author"), LOCK[tool])
        assert expected[1] == {version}
        user = STATES[state](world)
        assert {x: outcome(user, x) for x in commands} == dict.fromkeys(commands, expected)
        # A mirror has one index, so it must not ask that one in their place.
        name = write(user)
        refusal = user.run("dpip mirror init --allow desk -r pyproject.toml", fails=True)
        assert "--ignore-indexes" in refusal
        assert not asked(name)
