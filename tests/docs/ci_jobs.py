"""Read a CI job from a workflow or a guide, and run it as a hosted runner would.

Each job gets a new home, data directory and checkout, at the same paths as the job before it. Only
the paths that it caches are carried over. Each step is a new shell that reads no startup file.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from ruamel.yaml import YAML
from tests.lib.machine import Machine
from tests.lib.nodes import Done
from tests.lib.programs import INSTALLED_DPIP, require

Step = Mapping[str, Any]
"""A step as GitHub has it. The jobs of GitLab and of the guides are translated into such steps."""
CHECKOUT, PYTHON, UV = "actions/checkout", "actions/setup-python", "astral-sh/setup-uv"
CACHE = "actions/cache"
DPIP = "an image with dpip"


@dataclass(frozen=True)
class Job:
    """`system` is "github" or "gitlab"."""

    system: str
    steps: Sequence[Step]
    variables: Mapping[str, str] = field(default_factory=dict)
    saves_after_failure: bool = False

    @property
    def has_cache(self) -> bool:
        return any(_action(step) == CACHE for step in self.steps)


def _action(step: Step) -> str:
    return str(step.get("uses", "")).partition("@")[0]


def from_workflow(text: str, name: str) -> Job:
    """Return a job of a file for GitHub Actions or GitLab CI."""
    workflow = YAML(typ="safe").load(text)
    if "jobs" in workflow:
        job = workflow["jobs"][name]
        return Job("github", job["steps"], workflow.get("env", {}) | job.get("env", {}))
    job = workflow.get("default", {}) | workflow[name]
    steps: list[Step] = [
        {"uses": UV if "astral-sh/uv" in job["image"] else DPIP},
        *({"uses": CACHE, "with": {"path": x}} for x in job.get("cache", {}).get("paths", ())),
        # These two share a shell.
        {"run": "\n".join(job["before_script"] + job["script"])},
        {"run": "\n".join(job.get("after_script", ()))},
    ]
    return Job("gitlab", steps, workflow.get("variables", {}) | job.get("variables", {}))


def from_commands(*commands: str) -> Job:
    """Return a job with one step for each text, on a runner that has what they use."""
    text = "".join(commands)
    steps: list[Step] = [{"uses": UV}]
    if "dpip " in text:
        steps.append({"uses": DPIP})
    if "~/dpip-cache.tar" in text:
        steps.append({"uses": CACHE, "with": {"path": "~/dpip-cache.tar"}})
    steps += ({"run": each} for each in commands)
    return Job("github", steps, saves_after_failure="trap " in text)


@dataclass
class Runner:
    """Runs jobs on copies of `repository`. `settings` are what GitHub calls `vars`."""

    folder: Path
    repository: Path
    settings: Mapping[str, str]

    def run(self, job: Job, variables: Mapping[str, str], *, fails: bool = False) -> str:
        """Run a job, and return its output. It has to pass, or with `fails`, to fail."""
        machine = self._new_machine()
        machine.environ |= {**variables, **job.variables}
        try:
            output, has_passed = self._run_steps(job, machine)
        finally:
            machine.stop_node()
        assert has_passed != fails, output
        return output

    def _new_machine(self) -> Machine:
        if (scratch := self.folder / "job").exists():
            shutil.rmtree(scratch)
        machine = Machine.create(scratch / "home")
        shutil.copytree(self.repository, machine.project, dirs_exist_ok=True)
        for name in ("bin", "temp"):
            (scratch / name).mkdir()
        for name in ("GITHUB_ENV", "GITHUB_PATH"):
            (scratch / name).touch()
            machine.environ[name] = str(scratch / name)
        (scratch / "bin" / "python3").symlink_to(Path(sys.executable).resolve())
        machine.environ["PATH"] = f"{scratch / 'bin'}:{os.defpath}"
        machine.environ["RUNNER_TEMP"] = str(scratch / "temp")
        # It would hide the file that `dpip join` writes.
        del machine.environ["PIP_CONFIG_FILE"]
        return machine

    def _run_steps(self, job: Job, machine: Machine) -> tuple[str, bool]:
        output, to_save, has_passed = "", {}, True
        context = {f"vars.{name}": value for name, value in self.settings.items()}
        for step in job.steps:
            if "if" in step:
                name, unwanted = step["if"].split(" != ")
                if repr(context[name]) == unwanted:
                    continue
            if "run" in step:
                done = _run_step(step, machine, context)
                output += done.stdout
                if done.returncode:
                    has_passed = False
                    break
            elif (action := _action(step)) == CACHE:
                # Keys are not compared: the jobs of a test have the same files.
                path = machine.project / step["with"]["path"].replace("~", str(machine.home))
                saved = to_save[path] = self.folder / "cache" / path.name
                context[f"steps.{step.get('id')}.outputs.cache-hit"] = str(saved.exists()).lower()
                if saved.exists():
                    subprocess.run(["cp", "-a", saved, path], check=True)
            elif action not in {CHECKOUT, PYTHON}:
                program = {UV: require("uv"), DPIP: INSTALLED_DPIP}[action]
                (self.folder / "job" / "bin" / program.name).symlink_to(program)
        if has_passed or job.saves_after_failure:
            for path, saved in to_save.items():
                saved.parent.mkdir(exist_ok=True)
                if saved.is_dir():
                    shutil.rmtree(saved)
                path.replace(saved)
        return output, has_passed


def _run_step(step: Step, machine: Machine, context: Mapping[str, str]) -> Done:
    """Run a step with its own variables, and those that earlier steps have exported."""
    environ = machine.environ
    exported, folders = (
        Path(environ[name]).read_text().splitlines() for name in ("GITHUB_ENV", "GITHUB_PATH")
    )
    variables = dict(line.split("=", 1) for line in exported)
    variables["PATH"] = ":".join([*reversed(folders), environ["PATH"]])
    for name, text in step.get("env", {}).items():
        variables[name] = re.sub(r"\$\{\{ (\S+) \}\}", lambda found: context[found[1]], text)
    return replace(machine, environ=environ | variables).attempt(f"set -o pipefail\n{step['run']}")
