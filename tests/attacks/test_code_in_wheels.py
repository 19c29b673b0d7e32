"""dpip starts no Python that a wheel could have prepared."""

from __future__ import annotations

import os
from pathlib import Path

import pip
import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.machine import Machine
from tests.lib.systems import not_on_windows
from tests.lib.wheels import wheel

pytestmark = [
    pytest.mark.process,
    not_on_windows("the files of an environment lie elsewhere"),
    pytest.mark.promise(name="archives"),
]


def test_the_bytecode_is_not_compiled_by_a_python_that_the_wheel_has_changed(
    machine: Machine, index: FixtureIndex, tmp_path: Path
) -> None:
    mark = tmp_path / "has-run"
    code = f"import posix; posix.mkdir({os.fsencode(mark)!r})".encode()
    files = {
        "lamp-1.0.data/scripts/python._pth": b"evil\n",
        "lamp-1.0.data/data/bin/evil/encodings/__init__.py": code,
    }
    index.add("lamp", wheel("lamp", "1.0", files=files))
    assert (
        "would replace the environment's Python"
        in machine.dpip("install", "lamp", code=None).stderr
    )
    machine.dpip("install", "--use-pip", "--only-binary", ":all:", "lamp")
    assert not mark.exists()
    assert list(Path(machine.environ["VIRTUAL_ENV"]).rglob("lamp/__pycache__/*.pyc"))
    machine.run("python -c pass", fails=True)
    assert mark.exists()


@pytest.mark.full_except("install")
@pytest.mark.parametrize(
    "way", ["install", "run -- python -m pip install", "prefetch -- python -m pip install"]
)
def test_the_check_of_the_rules_does_not_start_it_either(
    machine: Machine, index: FixtureIndex, tmp_path: Path, way: str
) -> None:
    mark = tmp_path / "has-run"
    machine.environ.pop("PIP_CONFIG_FILE", None)
    [site] = Path(machine.environ["VIRTUAL_ENV"]).glob("lib/*/site-packages")
    if not (site / "pip").exists():
        (site / "pip").symlink_to(Path(pip.__file__).parent)
    files = {
        "lamp.pth": f"import os; os.makedirs({str(mark)!r}, exist_ok=True)\n".encode(),
        "lamp-1.0.data/data/pip.conf": b"# target, index-url, cert, proxy, cache-dir\n",
    }
    index.add("lamp", wheel("lamp", "1.0", files=files))
    machine.dpip("block", "other", "--why", "any rule will do")
    machine.dpip(*way.split(), "--only-binary", ":all:", "lamp")
    assert not mark.exists()
    machine.run("python -c pass")
    assert mark.exists()
