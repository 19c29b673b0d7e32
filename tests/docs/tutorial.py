"""Follow a tutorial word by word, on machines that have nothing but dpip, uv and Python.

Every `sh` block is run unchanged, and must print what a `text` block after it shows, where "…"
stands for anything. A first line such as `# On the server` chooses the machine: a shell with an
empty home directory. Only the first machine of a page, and laptops, are configured with an index.
A second line can say that a machine "is switched off". In commands, `k51…` is the latest name.

All this runs in namespaces of its own. So the port, host name and paths of the page are real, the
node sees its clients as other machines, and no process is left behind.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

from tests import programs
from tests.simple.fixture_index import FixtureIndex, wheel
from tests.simple.public_index import PublicIndex

TUTORIALS = programs.ROOT / "docs" / "tutorials"
STEP = re.compile(r"```sh\n(.*?)```(?:\s*```text\n(.*?)```)?", re.DOTALL)
UNSHARE = ["unshare", "--map-root-user", "--net", "--pid", "--mount-proc", "--kill-child"]
NETWORK = """
ip link set lo up
ip address add 10.0.0.1/32 dev lo
mount -t tmpfs none /media
mkdir /media/usb
printf '127.0.0.1 localhost\\n10.0.0.1 packages.example alice.example bob.example\\n' > /media/hosts
mount --bind /media/hosts /etc/hosts
mount -t tmpfs none /run  # hides this machine's service manager
"$@"
exit  # not exec: process 1 has to collect nodes that have stopped
"""
DONE = "-- the step has ended --\n"


def follow(page: Path, folder: Path, dpip: Path, uv: Path) -> subprocess.CompletedProcess[str]:
    """Follow a page with these programs; the output is a transcript."""
    programs.require("unshare")
    if subprocess.run([*UNSHARE, "true"], capture_output=True, check=False).returncode:
        programs.absent("namespaces", "unshare is not permitted")
    (folder / "bin").mkdir()
    for name, path in {"dpip": dpip, "uv": uv, "python3": Path(sys.executable)}.items():
        (folder / "bin" / name).symlink_to(path.resolve())
    inside = [sys.executable, "-m", "tests.docs.tutorial", str(page), str(folder)]
    return subprocess.run(
        [*UNSHARE, "bash", "-ec", NETWORK, "bash", *inside],
        env={"PATH": f"{os.defpath}:/usr/sbin:/sbin"}, cwd=programs.ROOT,
        stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False,
    )  # fmt: skip


class Machine:
    def __init__(self, home: Path, index: str | None, variables: dict[str, str]) -> None:
        (home / ".config" / "pip").mkdir(parents=True)
        if index:
            (home / ".config" / "pip" / "pip.conf").write_text(f"[global]\nindex-url = {index}\n")
        environ = {
            **(variables if index else {}),
            "HOME": str(home),
            "PATH": f"{home.parent / 'bin'}:{os.defpath}",
            "PIP_NO_CACHE_DIR": "1",
            "PIP_DISABLE_PIP_VERSION_CHECK": "1",
        }
        self._shell = subprocess.Popen(
            ["bash", "-euo", "pipefail"], cwd=home, env=environ, text=True,
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
        )  # fmt: skip

    def run(self, commands: str) -> str:
        assert self._shell.stdout is not None
        print(f"{{\n{commands}}} < /dev/null\necho {DONE}", file=self._shell.stdin, flush=True)
        output = ""
        for line in self._shell.stdout:
            if line.endswith(DONE):
                return output
            output += line
        sys.exit(f"{output}this step failed:\n{commands}")


def main(page: Path, folder: Path) -> None:
    machines: dict[str, Machine] = {}
    printed = "k51…"
    with FixtureIndex() as index, PublicIndex(projects=index.projects, folder=folder) as public:
        # uv does not read pip's configuration, so it asks the public index.
        variables = {name: public.variables[name] for name in ("HTTPS_PROXY", "SSL_CERT_FILE")}
        index.add("flask", wheel("flask", "3.0", requires=["click"]))
        index.add("click", wheel("click", "8.0"))
        index.add("rich", wheel("rich", "14.0"))
        for commands, shown in STEP.findall(page.read_text("utf-8")):
            name = commands.splitlines()[0] if commands.startswith("# On ") else ""
            if name not in machines:
                is_laptop = "laptop" in name
                home = folder / f"machine-{len(machines)}"
                machines[name] = Machine(
                    home, index.url if is_laptop or not machines else None, variables
                )
                if name.endswith("in a virtual environment"):
                    machines[name].run("python3 -m venv --without-pip .venv\n")
            for off in re.findall("# (.*) is switched off", commands):
                (machine,) = (one for title, one in machines.items() if off in title)
                machine.run("dpip node stop\n")
            output = machines[name].run(commands.replace("k51…", printed))
            printed = [printed, *re.findall(r"k51\w+", output)][-1]
            print(commands, output, sep="", flush=True)
            pattern = ".*".join(re.escape(part.strip()) for part in shown.split("…"))
            if not re.search(pattern, output, re.DOTALL):
                sys.exit(f"the page shows another output:\n{shown}")


if __name__ == "__main__":
    main(*map(Path, sys.argv[1:]))
