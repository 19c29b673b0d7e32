"""Each CI recipe works for two jobs in a row, and the second has only the cache of the first."""

from __future__ import annotations

import re
import shlex
import shutil
import sys
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest
from tests.docs.ci_jobs import Job, Runner, from_commands, from_workflow
from tests.features.identity.company import Company, for_company
from tests.lib.machine import Machine
from tests.lib.programs import INSTALLED_DPIP, ROOT, require
from tests.lib.public_index import PublicIndex
from tests.lib.wheels import Archive, Member, wheel, wheel_bytes

pytestmark = [pytest.mark.process, pytest.mark.timeout(600)]

OR_PIP = re.compile(r"(?m)^.*# or: (.*)")
VENV = "python3 -m venv .venv\n"
TEST = """\
import unittest, {modules}

class Test(unittest.TestCase):
    def test_versions(self):
        self.assertEqual({{each.__version__ for each in [{modules}]}}, {{"1.0"}})
"""
POETRY_PROJECT = """\
[tool.poetry]
package-mode = false
dependencies = {{ python = ">=3.11", lamp = "*", acme-tool = {{ version = "*", source = "team" }} }}
source = [{{ name = "team", url = "{url}/private/", priority = "explicit" }}]
"""
BACKEND = """\
import shutil

def build_wheel(folder, *_, **__):
    shutil.copy("{filename}", folder)
    return "{filename}"
"""


def text_of(page: str) -> str:
    return (ROOT / "docs" / page).read_text("utf-8")


def block(page: str, section: str, number: int = 0) -> str:
    """Return the commands of a block in a section of a page."""
    text = re.split(rf"\n###? {section}\n", text_of(page))[1]
    return str(re.findall(r"(?s)```sh\n(.*?)```", text.partition("\n## ")[0])[number])


def with_pip(commands: str) -> str:
    """Return commands with the alternative that their comment gives."""
    assert OR_PIP.search(commands)
    return VENV + OR_PIP.sub(r"\1", commands)


def workflows(*, for_team: bool) -> dict[str, str]:
    paths = sorted((ROOT / "deploy" / "ci").iterdir())
    return {x.name: x.read_text("utf-8") for x in paths if ("-team" in x.name) == for_team}


CI = "manual/ci.md"
INVITED, INVITED_WITH_CACHE = (block(CI, "Join the team in each job", number) for number in (0, 1))
SIGNED_IN = block("manual/signing-in.md", "Install in a job")
WITHOUT_DPIP, WITH_POETRY = (block(CI, "A job without dpip", number) for number in (0, 1))
# Its comment allows an image that has the plugin. The real one would have to come from PyPI.
WITH_POETRY = re.sub(r"poetry self add .*# or build it into your image\n", "", WITH_POETRY)
NEXT_STEP = "# next step\n"
[WITHOUT_CACHE] = re.findall(
    r"`(dpip install --no-cache-dir.*?)`", (ROOT / "docs" / CI).read_text()
)
ALONE = workflows(for_team=False) | {
    "ci.md": block(CI, "The first job", 2),
    "ci.md-uv": block(CI, "With uv", 1),
    "ci.md-no-cache": VENV + WITHOUT_CACHE,
}
IN_TEAM = workflows(for_team=True) | {
    "team.md": with_pip(INVITED),
    "team.md-uv": INVITED,
    "team.md-cache": with_pip(INVITED_WITH_CACHE),
    "team.md-cache-uv": INVITED_WITH_CACHE,
    "trusted-publishing.md": with_pip(SIGNED_IN),
    "trusted-publishing.md-uv": SIGNED_IN,
    "without-dpip": f"{VENV}{WITHOUT_DPIP}{NEXT_STEP}.venv/bin/pip install -r requirements.txt",
    "without-dpip-uv": f"{WITHOUT_DPIP}{NEXT_STEP}uv sync --locked",
}


def launcher_of(program: Path) -> Archive:
    """Return a wheel whose script starts an installed program, to spare building that."""
    name = program.name
    script = Member(
        f"{name}-1.0.data/scripts/{name}", f'#!/bin/sh\nexec {program} "$@"\n'.encode(), 0o755
    )
    made = wheel(name, "1.0")
    return replace(
        made, content=wheel_bytes(f"{name}-1.0", made.metadata or b"", {}, more=[script])
    )


def repository_of_dpip(machine: Machine) -> dict[str, str]:
    """Make a git repository from which pip installs dpip; return the variables that name it."""
    built = launcher_of(INSTALLED_DPIP)
    system = '[build-system]\nrequires = []\nbuild-backend = "backend"\nbackend-path = ["."]\n'
    machine.write({"pyproject.toml": system, "backend.py": BACKEND.format(filename=built.filename)})
    (machine.project / built.filename).write_bytes(built.content)
    machine.run("git init; git add .; git -c user.name=a -c user.email=a@example commit -m first")
    commit = machine.run("git rev-parse HEAD").strip()
    return {"TOOL_REPOSITORY": str(machine.project), "TOOL_COMMIT": commit}


@dataclass
class Project:
    """A project in a CI system. It needs `lamp`, and in a team also the private `acme-tool`."""

    runner: Runner
    index: PublicIndex
    company: Company | None
    recipe: str
    variables: dict[str, str]

    def job(self, name: str = "test") -> Job:
        text = (ALONE | IN_TEAM)[self.recipe]
        if self.company:
            text = for_company(text, self.company)
        if self.recipe.endswith(".yml"):
            return from_workflow(text, name)
        return from_commands(*text.split(NEXT_STEP), ".venv/bin/python -m unittest")

    def run(self, job: Job, *, fails: bool = False) -> str:
        of_system = self.company.on_ci(job.system) if self.company else {"CI": "true"}
        return self.runner.run(job, self.variables | of_system, fails=fails)

    def stop_all_servers(self) -> None:
        self.index.stop()
        shutil.rmtree(self.runner.settings["TOOL_REPOSITORY"])
        if self.company:
            self.company.server.stop()


@pytest.fixture
def public(tmp_path: Path) -> Iterator[PublicIndex]:
    with PublicIndex(folder=tmp_path) as index:
        index.add("lamp", wheel("lamp", "1.0"))
        index.add("uv", launcher_of(require("uv")))
        yield index


@pytest.fixture
def company(tmp_path: Path, public: PublicIndex, recipe: str) -> Iterator[Company | None]:
    if recipe not in IN_TEAM:
        yield None
        return
    require("curl")
    of_server = public.variables | {"DPIP_INDEX_URL": "", "NO_PROXY": "localhost,127.0.0.1"}
    with Company(tmp_path / "company", **of_server) as made:
        made.trust_jobs()
        made.publish()
        public.add("acme-tool", wheel("acme-tool", "99.0"))  # a stranger takes the name
        yield made


@pytest.fixture
def project(tmp_path: Path, public: PublicIndex, company: Company | None, recipe: str) -> Project:
    variables = public.variables | {"NO_PROXY": "localhost,127.0.0.1"}
    names, uv = ["lamp"], require("uv")
    # The project would require the machine's default Python, which may be newer than the job's.
    commands = f"""
        export UV_PYTHON={shlex.quote(sys.executable)}
        {uv} init --lib --name acme-app --vcs none --no-pin-python; {uv} add --frozen lamp"""
    if company:
        with Path(variables["SSL_CERT_FILE"]).open("ab") as bundle:
            bundle.write(company.authority.read_bytes())
        variables["CURL_CA_BUNDLE"] = variables["SSL_CERT_FILE"]
        if recipe.startswith("team.md"):
            variables["DPIP_TEAM"] = company.run("server", "invite", "ci")
        if recipe.startswith("without-dpip"):
            add_token = ("private", "token", "add", "ci", "--read-only")
            variables["NODE_TOKEN"] = company.run("server", *add_token)
        names.append("acme-tool")
        commands += f"""
            export UV_INDEX_TEAM_USERNAME=__token__ UV_INDEX_TEAM_PASSWORD={company.mint()}
            {uv} add --frozen --index team={company.url}/private/ acme-tool"""
    developer = Machine.create(tmp_path / "developer", **variables)
    test = TEST.format(modules=", ".join(names).replace("-", "_"))
    developer.write({"requirements.txt": "\n".join(names), "test_it.py": test})
    developer.run(f"{commands}\n{uv} lock")
    settings = repository_of_dpip(Machine.create(tmp_path / "tool"))
    runner = Runner(tmp_path / "runner", developer.project, settings)
    return Project(runner, public, company, recipe, variables)


@pytest.mark.full
@pytest.mark.parametrize("recipe", ALONE | IN_TEAM)
def test_two_jobs_in_a_row(project: Project) -> None:
    job = project.job()
    assert "Ran 1 test" in project.run(job)
    assert "Ran 1 test" in project.run(job)
    if job.has_cache:
        project.stop_all_servers()
        assert "Ran 1 test" in project.run(job)


@pytest.mark.full
@pytest.mark.parametrize("recipe", IN_TEAM)
def test_a_block_stops_the_next_job(project: Project, company: Company) -> None:
    job = project.job()
    if job.has_cache:
        project.run(job)
    company.run("server", "block", "lamp==1.0", "--why", "steals keys")
    said = project.run(job, fails=True)
    assert "steals keys" in said
    if project.recipe == "without-dpip-uv":
        assert "steals keys; see `dpip outdated`" in said
    if job.has_cache:
        company.server.stop()
        assert "steals keys" in project.run(job, fails=True)


@pytest.mark.full
@pytest.mark.parametrize("recipe", ["without-dpip"])
def test_a_block_holds_for_poetry(project: Project, company: Company, tmp_path: Path) -> None:
    plain, with_plugin = require("poetry"), require("poetry-mirror", "poetry-mirror/bin/poetry")
    login = {"POETRY_HTTP_BASIC_TEAM_USERNAME": "__token__"}
    login["POETRY_HTTP_BASIC_TEAM_PASSWORD"] = project.variables["NODE_TOKEN"]
    developer = Machine.create(tmp_path / "poet", **project.variables, **login)
    developer.write({"pyproject.toml": POETRY_PROJECT.format(url=company.url)})
    developer.run(f"{plain} lock")
    shutil.copytree(developer.project, project.runner.repository, dirs_exist_ok=True)

    def job(poetry: Path) -> Job:
        steps = for_company(WITHOUT_DPIP, company), WITH_POETRY, "poetry run python -m unittest"
        return from_commands(f"echo {poetry.parent} >> $GITHUB_PATH", *steps)

    assert "Ran 1 test" in project.run(job(with_plugin))
    company.run("server", "block", "lamp==1.0", "--why", "steals keys")
    said = project.run(job(with_plugin), fails=True)
    assert "Unable to find installation candidates for lamp" in said
    assert "Installing" not in project.run(job(plain), fails=True)


@pytest.mark.full
@pytest.mark.parametrize("recipe", ["team.md-cache"])
def test_the_cache_has_the_last_rules(project: Project, company: Company) -> None:
    project.index.add("desk", wheel("desk", "1.0"))
    company.run("server", "block", "desk", "--why", "steals keys")
    project.run(job := project.job())
    company.server.stop()
    job = replace(job, steps=[*job.steps, {"run": "dpip install desk"}])
    assert "steals keys" in project.run(job, fails=True)


@pytest.mark.full
@pytest.mark.parametrize("recipe", workflows(for_team=True))
def test_a_workflow_publishes(project: Project, company: Company) -> None:
    company.trust("app", "--claim=repository=acme/tool", "--project=acme-app")
    project.run(project.job("publish"))
    assert "acme_app-0.1.0.tar.gz" in company.run("server", "private", "list")
