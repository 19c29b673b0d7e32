from __future__ import annotations

import dataclasses
import os
import subprocess
import sys
import venv
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from packaging.tags import sys_tags
from tests.node.nodes import AnyNode, dpip, node
from tests.simple.fixture_index import Archive, FixtureIndex, wheel, zip_bytes

from dpip.client.page_filter import WheelFilter
from dpip.simple.wheel_tags import WheelTags

PIP = (sys.executable, "-m", "pip")
OTHER = "other_platform"
SPY = """
import json, os, sys
def loads(text, real=json.loads, **more):
    found = real(text, **more)
    if "download" in sys.argv and isinstance(found, dict) and "files" in found:
        with open(os.environ["SEEN"], "a") as file:
            print(*(each["filename"] for each in found["files"]), file=file)
    return found
json.loads = loads
"""
"""Notes the files on the pages that pip reads."""
BACKEND = f"""
import subprocess, sys
def build_wheel(folder, *_):
    options = ["--platform={OTHER}", "--no-deps", "-d", folder]
    subprocess.run([sys.executable, "-m", "pip", "download", "lib==3.0", *options], check=True)
    subprocess.run([sys.executable, "-m", "pip", "download", "bundle==1.0", *options], check=True)
    return "bundle-1.0-py3-none-{OTHER}.whl"
"""


def tags_for(line: str, **environ: str) -> WheelTags | None:
    pages = WheelFilter([*PIP, *line.split()], {"PIP_CONFIG_FILE": os.devnull, **environ})
    return pages.tags_for("/simple/a/")


@pytest.mark.process
def test_the_tags_are_those_of_pip(tmp_path: Path) -> None:
    venv.create(tmp_path, symlinks=True)
    expected = WheelTags.of(map(str, sys_tags()))
    assert tags_for("install a --pre") == expected
    assert tags_for(f"--python {tmp_path}/bin/python install a") == expected


@pytest.mark.parametrize(
    "option",
    ["platform=any", "abi=none", "python-version=3", "implementation=py", "log=a", "verbose=2"],
)
def test_other_targets_and_logs_need_complete_pages(option: str, tmp_path: Path) -> None:
    name, value = option.split("=")
    (tmp_path / "pip.conf").write_text(f"[download]\n{option}")
    assert not tags_for("download a -vv" if name == "verbose" else f"download a --{option}")
    assert not tags_for(f"download a --{name[:-1]}={value}")
    assert not tags_for("download a", **{f"PIP_{name.upper().replace('-', '_')}": value})
    assert not tags_for("download a", PIP_CONFIG_FILE=str(tmp_path / "pip.conf"))


@pytest.mark.parametrize("given", ["./folder", "-e .", "https://host.example/a.zip", "-r missing"])
def test_pages_are_complete_if_a_build_may_come_first(given: str) -> None:
    assert not tags_for(f"install a {given}")


@pytest.mark.process
def test_only_the_first_connection_with_a_page_gets_tags() -> None:
    pages = WheelFilter([*PIP, "install", "a"], {"PIP_CONFIG_FILE": os.devnull})
    with ThreadPoolExecutor(1) as other:
        assert not other.submit(pages.tags_for, "/simple/pip/").result()
        assert pages.tags_for("/simple/a/")
        assert not other.submit(pages.tags_for, "/simple/a/").result()
        assert pages.tags_for("/simple/b/")


def for_other(archive: Archive) -> Archive:
    return dataclasses.replace(archive, filename=archive.filename.replace("any", OTHER))


@pytest.fixture
def running(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[AnyNode]:
    project = b'[build-system]\nrequires=[]\nbuild-backend="backend"\nbackend-path=["."]'
    source = {"bundle-1.0/pyproject.toml": project, "bundle-1.0/backend.py": BACKEND.encode()}
    with FixtureIndex() as index:
        index.add("app", wheel("app", "1.0", requires=["lib"]))
        index.add("app", wheel("app", "2.0", requires=["lib>=3"]))
        index.add("lib", wheel("lib", "1.0"), wheel("lib", "2.0", yanked="broken"))
        index.add("lib", wheel("lib", "2.5", requires_python=">=9"), for_other(wheel("lib", "3.0")))
        index.add("bundle", Archive("bundle-1.0.zip", zip_bytes(source)))
        index.add("bundle", for_other(wheel("bundle", "1.0")))
        (tmp_path / "sitecustomize.py").write_text(SPY)
        monkeypatch.delenv("PIP_FIND_LINKS", raising=False)
        with node(tmp_path / "node", "--index-url", index.url) as process:
            variables = {
                "DPIP_HOME": process.home,
                "PIP_CACHE_DIR": tmp_path / "cache",
                "PIP_CONFIG_FILE": os.devnull,
                "PIP_DEST": tmp_path / "to",
                "PIP_INDEX_URL": index.url,
                "PIP_PROGRESS_BAR": "off",
                # Otherwise pip caches nothing from http://.
                "PIP_TRUSTED_HOST": index.host,
                "PYTHONPATH": tmp_path,
                "SEEN": tmp_path / "seen",
                "VIRTUAL_ENV": sys.prefix,
            }
            for name, value in variables.items():
                monkeypatch.setenv(name, str(value))
            yield process


@pytest.mark.process
@pytest.mark.usefixtures("running")
@pytest.mark.parametrize(("wanted", "said"), [("app", "lib-1.0"), ("lib>=3", "versions: 1.0)")])
def test_pip_backtracks_and_fails_as_with_complete_pages(
    wanted: str, said: str, tmp_path: Path
) -> None:
    words = ("download", wanted, "--no-cache-dir")
    done = dpip(*words)
    seen = (tmp_path / "seen").read_text()
    assert "lib-2.5" in seen
    assert OTHER not in seen
    for path in tmp_path.glob("to/*"):
        path.unlink()
    plain = subprocess.run([*PIP, *words], capture_output=True, text=True, check=False)
    assert said in plain.stdout + plain.stderr
    assert (done.returncode, done.stdout, done.stderr) == (
        plain.returncode, plain.stdout, plain.stderr,
    )  # fmt: skip


@pytest.mark.process
@pytest.mark.usefixtures("running")
def test_the_cache_of_pip_never_keeps_a_filtered_page(tmp_path: Path) -> None:
    plain = [*PIP, "download", "lib==3.0", "--no-deps", f"--platform={OTHER}"]
    subprocess.run(plain, capture_output=True, check=True)
    assert dpip("download", "lib").returncode == 0
    stored = [path.read_bytes() for path in tmp_path.glob("cache/**/*") if path.is_file()]
    assert stored
    assert not [page for page in stored if b"lib-2.5" in page and OTHER.encode() not in page]
    subprocess.run(plain, capture_output=True, check=True)


@pytest.mark.process
@pytest.mark.usefixtures("running")
def test_a_build_backend_gets_complete_pages(tmp_path: Path) -> None:
    done = dpip("download", "bundle", "--no-build-isolation")
    assert done.returncode == 0, done.stderr
    assert (tmp_path / "seen").read_text().splitlines()[0] == "bundle-1.0.zip"
