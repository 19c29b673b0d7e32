"""`dpip ipfs ls` and `cat` show the files inside wheels and sdists."""

from __future__ import annotations

import hashlib
import io
import tarfile
from collections.abc import Callable
from pathlib import Path

import pytest
from tests.lib.wheels import noise, tar_bytes, zip_bytes

from dpip import settings
from dpip.__main__ import main
from dpip.ipfs import CID
from dpip.ipfs.unixfs import Link
from dpip.ipfs.unixfs.directory import write_directory
from dpip.store.archives.content_store import opened

Run = Callable[..., bytes]
LARGE = noise(2_500_000)
MEMBERS = {"lamp/__init__.py": b"on = True\n", "lamp/data/large": LARGE, "README": b"hello"}
KINDS = {"lamp-1.0-py3-none-any.whl": zip_bytes, "lamp-1.0.tar.gz": tar_bytes}


@pytest.fixture
def run(capfdbinary: pytest.CaptureFixture[bytes]) -> Run:
    def run_argv(*argv: object, code: int = 0) -> bytes:
        assert main(["ipfs", *map(str, argv)]) == code
        out, error = capfdbinary.readouterr()
        return error if code else out

    return run_argv


def add(run: Run, path: Path, content: bytes, *options: str) -> str:
    path.write_bytes(content)
    return run("add", "-q", *options, path).decode().strip()


@pytest.mark.parametrize("name", KINDS)
def test_an_archive_is_a_tree(name: str, run: Run, tmp_path: Path) -> None:
    file = CID.parse(add(run, tmp_path / name, KINDS[name](MEMBERS), "--trickle"))
    with opened(settings.load().home) as archives:
        root = write_directory([Link(file, name)], lambda block: archives.store.put([block])).cid
    archive = f"/ipfs/{root}/{name}"
    assert run("ls", f"{archive}/") == b"- 5 README\n- 2500010 lamp/\n"
    assert run("ls", f"ipfs://{root}/{name}/") == run("ls", f"{root}/{name}/")
    assert run("ls", f"{archive}/lamp") == b"- 10 __init__.py\n- 2500000 data/\n"
    assert run("cat", f"{archive}/lamp/data/large") == LARGE
    assert b"is a directory" in run("cat", f"{archive}/lamp", code=1)
    for command in ("ls", "cat"):
        assert b"has no 'lam'" in run(command, f"{archive}/lam", code=1)
    # Without the slash it is a file, as for Kubo.
    assert run("cat", archive) == (tmp_path / name).read_bytes()
    assert run("ls", archive).startswith(b"bafk")


def test_a_stored_archive_is_found_by_its_name(run: Run) -> None:
    name, content = "lamp-1.0-py3-none-any.whl", zip_bytes({"lamp/\x1b[2J": b"hello"})
    assert b"is stored" in run("ls", name, code=1)
    with opened(settings.load().home) as archives:
        (part := archives.files.scratch / "part").write_bytes(content)
        archives.files.put(part, hashlib.sha256(content).hexdigest(), name)
    assert run("ls", name) == b"- 5 lamp/\n"
    assert run("cat", name) == content
    assert run("ls", f"{name}/lamp/") == b"- 5 ?[2J\n"


def twice() -> bytes:
    with tarfile.open(fileobj=(buffer := io.BytesIO()), mode="w") as archive:
        archive.addfile(tarfile.TarInfo("README"))
        archive.addfile(tarfile.TarInfo("./README"))
    return buffer.getvalue()


@pytest.mark.parametrize(
    "content",
    [
        b"no archive",
        zip_bytes({"README": b"hello"})[:-5],
        tar_bytes({"README": noise(5000)})[:3000],
        twice(),
    ],
    ids=["text", "truncated zip", "truncated tar", "two files with one name"],
)
def test_a_bad_archive_is_an_error(content: bytes, run: Run, tmp_path: Path) -> None:
    cid = add(run, tmp_path / "file", content)
    assert run("cat", f"{cid}/README", code=1).startswith(b"error: ")
