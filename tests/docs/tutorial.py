"""Follow tutorials word by word, on machines that have nothing but dpip, uv and Python.

A tutorial is the section "Tutorial" of a chapter, or all of a page that has no such section.
Every `sh` block is run unchanged, and must print what a `text` block after it shows, where "…"
stands for anything. A first line such as `# On the server` chooses the machine, and a second line
can say that one "is switched off". In commands, `k51…` and `alice.example:…` are as last printed.

Each page starts with new shells, on the machines as the pages before it have left them. Their last
sections, if they are named "Clean up", come at the very end: a reader may skip them.

All this runs in namespaces of its own. So the ports, host names and paths of the pages are real,
and no process is left behind.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from tests.docs.slurm import login_node
from tests.lib import programs
from tests.lib.lan import LanMachine, Network
from tests.lib.wheels import wheel

MANUAL = programs.ROOT / "docs" / "manual"
STEP = re.compile(r"```sh\n(.*?)```(?:\s*```text\n(.*?)```)?", re.DOTALL)
SHORTENED, COMPLETE = (re.compile(rf"(k51|alice\.example:){end}") for end in ("…", r"\w+"))
UNSHARE = ["unshare", "--map-root-user", "--net", "--pid", "--mount-proc", "--kill-child"]
USB_STICK = """
mount -t tmpfs none /media
mkdir /media/usb
"$@"
"""
DONE = "-- the step has ended --\n"
MACHINES = {
    "the server": "packages",
    "the closed": "closed",
    "Bob": "bob",
    "Carol": "carol",
    "the login": "login",
}
"""Machines by the words that choose them. All others are the laptop of the reader, Alice."""
WITH_INDEX = {"alice", "packages"}


def tutorial_of(page: Path) -> str:
    """Return the part of a page that is run."""
    before, heading, rest = page.read_text("utf-8").partition("\n## Tutorial\n")
    return rest.partition("\n## ")[0] if heading else before


def follow(
    pages: Sequence[Path], folder: Path, dpip: Path, uv: Path
) -> subprocess.CompletedProcess[str]:
    """Follow pages with these programs; the output is a transcript."""
    programs.require("unshare")
    if subprocess.run([*UNSHARE, "true"], capture_output=True, check=False).returncode:
        programs.absent("namespaces", "unshare is not permitted")
    inside = [sys.executable, "-m", "tests.docs.tutorial", *map(str, (folder, dpip, uv, *pages))]
    return subprocess.run(
        [*UNSHARE, "bash", "-ec", USB_STICK, "bash", *inside],
        env={"PATH": f"{os.defpath}:/usr/sbin:/sbin", "HOME": os.environ["HOME"]},
        cwd=programs.ROOT, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False,
    )  # fmt: skip


class Shell:
    def __init__(self, machine: LanMachine) -> None:
        self._process = subprocess.Popen(
            [*machine.launcher, "bash", "-euo", "pipefail"], env=machine.environ, text=True,
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
        )  # fmt: skip

    def run(self, commands: str) -> str:
        assert self._process.stdout is not None
        print(f"{{\n{commands}}} < /dev/null\necho {DONE}", file=self._process.stdin, flush=True)
        output = ""
        for line in self._process.stdout:
            if line.endswith(DONE):
                return output
            output += line
        sys.exit(f"{output}this step failed:\n{commands}")


class Reader:
    def __init__(self, network: Network) -> None:
        self._network = network
        self._machines: dict[str, LanMachine] = {}

    def follow(self, text: str) -> None:
        shells: dict[str, Shell] = {}
        printed: dict[str, str] = {}
        for commands, shown in STEP.findall(text):
            title = commands.splitlines()[0] if commands.startswith("# On ") else ""
            if title not in shells:
                shells[title] = Shell(self._machine(title))
                if title.endswith("in a virtual environment"):
                    shells[title].run("python3 -m venv --clear --without-pip .venv\n")
            for off in re.findall("# (.*) is switched off", commands):
                self._machine(off).run("dpip node stop")
            output = shells[title].run(SHORTENED.sub(lambda found: printed[found[1]], commands))
            printed.update((found[1], found[0]) for found in COMPLETE.finditer(output))
            print(commands, output, sep="", flush=True)
            pattern = ".*".join(re.escape(part.strip()) for part in shown.split("…"))
            if not re.search(pattern, output, re.DOTALL):
                sys.exit(f"the page shows another output:\n{shown}")

    def _machine(self, title: str) -> LanMachine:
        name = next((name for words, name in MACHINES.items() if words in title), "alice")
        if name == "login" and name not in self._machines:
            self._machines[name] = login_node(self._network)
        if name not in self._machines:
            self._machines[name] = self._network.machine(name, has_index=name in WITH_INDEX)
        return self._machines[name]


def main(folder: Path, dpip: Path, uv: Path, *pages: Path) -> None:
    with Network(
        folder, {"dpip": dpip, "uv": uv, "python3": Path(sys.executable)}
    ).connected() as network:
        network.index.add("flask", wheel("flask", "3.0", requires=["click"]))
        network.index.add("click", wheel("click", "8.0"))
        network.index.add("rich", wheel("rich", "14.0"))
        network.index.add("torch", wheel("torch", "2.9", requires=["filelock"]))
        network.index.add("filelock", wheel("filelock", "3.0"))
        reader = Reader(network)
        parts = [tutorial_of(page).partition("\n### Clean up\n") for page in pages]
        for text in (*(steps for steps, _, _ in parts), *(rest for _, _, rest in parts)):
            reader.follow(text)


if __name__ == "__main__":
    main(*map(Path, sys.argv[1:]))
