"""The pages about KOI nodes: their programs run, and print what the pages say they print."""

from __future__ import annotations

import importlib
import importlib.util
import re
import subprocess
import sys
from typing import TYPE_CHECKING, Any

import pytest
from tests.interop.child import free_port
from tests.interop.peers import ROOT

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = pytest.mark.process

PAGES = ROOT / "docs"
BLOCK = re.compile(r"```(\w+)\n(.*?)```", re.DOTALL)
PORT = re.compile(r"(?<=[:=])(80\d\d)\b")


FILES = re.compile(r'```python title="([\w.]+)"\n(.*?)```', re.DOTALL)
PROGRAMS = [
    "how-to-network-behind-one-node.md",
    "how-to-own-routes.md",
    "how-to-own-store.md",
    "how-to-sensor-node.md",
    "how-to-test.md",
    "moving-from-koi-net.md",
]


def on_free_ports(text: str) -> str:
    """Return the text with each port that it names replaced by a free one."""
    ports = {port: str(free_port()) for port in sorted(set(PORT.findall(text)))}
    return PORT.sub(lambda found: ports[found[0]], text)


@pytest.mark.parametrize("page", PROGRAMS)
def test_the_programs_of_a_page_run(page: str, tmp_path: Path) -> None:
    blocks = BLOCK.findall((PAGES / page).read_text("utf-8"))
    program = on_free_ports("\n".join(code for kind, code in blocks if kind == "python"))
    expected = "".join(text for kind, text in blocks if kind == "text")
    (tmp_path / "program.py").write_text(program, "utf-8")
    done = subprocess.run(
        [sys.executable, "program.py"],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    assert done.stdout == expected


def test_the_three_nodes_of_the_tutorial_work_as_written(tmp_path: Path) -> None:
    """On free ports, each in a process of its own; the file is written once they run."""
    text = on_free_ports((PAGES / "tutorial.md").read_text("utf-8"))
    programs = dict(FILES.findall(text))
    assert list(programs) == ["coordinator.py", "sensor.py", "processor.py"]
    port = re.findall(r"127.0.0.1:(\d+)/koi-net", programs["sensor.py"])[0]
    (tmp_path / "coordinator").mkdir()  # 8080 is the default; a file says otherwise
    (tmp_path / "coordinator/config.yaml").write_text(f"server: {{port: {port}}}\n", "utf-8")
    nodes = []
    try:
        for name, program in programs.items():
            (tmp_path / name).write_text(program, "utf-8")
            nodes.append(_started(name, tmp_path))
        written, expected = re.findall(r'echo "(.*)" > (?:.*?)```text\n(.*?)\n', text, re.DOTALL)[0]
        (tmp_path / "texts").mkdir()
        (tmp_path / "texts/hello.txt").write_text(f"{written}\n", "utf-8")
        log = nodes[-1].stderr
        assert log is not None
        assert any(line.endswith(f"koinode.processor: {expected}\n") for line in log)
    finally:
        for node in reversed(nodes):
            node.terminate()
            node.communicate(timeout=20)
    assert [node.returncode for node in nodes] == [0, 0, 0]


def _started(name: str, directory: Path) -> subprocess.Popen[str]:
    """Start a program; return once its node listens."""
    command = [sys.executable, name]
    node = subprocess.Popen(command, cwd=directory, stderr=subprocess.PIPE, text=True)
    assert node.stderr is not None
    for line in node.stderr:
        if "listening at" in line:
            return node
    raise AssertionError(f"{name} did not start")


def generator() -> Any:
    spec = importlib.util.spec_from_file_location("koi_reference", PAGES / "generate.py")
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def test_the_reference_holds_every_public_name() -> None:
    page = (PAGES / "reference.md").read_text("utf-8")
    made = generator()
    missing = [
        f"{module}.{name}"
        for module in made.MODULES
        for name, _ in made.entries(importlib.import_module(module))
        if f"### `{name}" not in page.partition(f"## `{module}`")[2]
    ]
    assert not missing, f"run `make docs`: {missing}"
    assert not [name for name in importlib.import_module("koinode").__all__ if name not in page]


def test_reference_is_up_to_date() -> None:
    page = (PAGES / "reference.md").read_text("utf-8")
    assert page == generator().page(), "run `make docs`"
