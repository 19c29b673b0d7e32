"""First start of a packed executable: downloads and installs the wheels in its lock.

Like `launcher.py`, this file is copied into each archive and must run on Python 3.9 with only the
standard library.

The wheels are installed into a directory that is named after the lock's hash and the Python
version. It is renamed when it is complete, so that killed or concurrent starts leave no partial
installation. A wheel comes from the archive, dpip's cache, a node on this machine, or the URL in
the lock, in this order. Its hash is always verified. A wheel that the node has blocked is not
installed, wherever it is.
"""

from __future__ import annotations

import hashlib
import http.client
import json
import os
import shutil
import sys
import tempfile
import threading
import time
import urllib.error
import urllib.request
import zipfile
from pathlib import Path
from typing import Any, NamedTuple

from . import wheel_install

MAX_TRANSFERS = 8
ATTEMPTS = 3
TIMEOUT = 60
DAY = 86400.0
NODE = "http://127.0.0.1:4747"
LOCK = "lock.json"
WHEELS = "wheels/"


class InstallPaths(NamedTuple):
    """Values that `launcher.py` has already computed."""

    tree: str
    """The directory to install into."""
    cache: str
    """dpip's cached files, by hash."""
    machine: str
    """The same as `platform.machine()`."""
    start_file: str
    """The name of the file in the tree that names the program to run."""


class CannotStart(Exception):
    """The program cannot start. The message is for the user."""


def prepare(archive: str, paths: InstallPaths) -> int:
    """Install the archive's wheels. Returns 0, or an exit code after printing an error."""
    try:
        with zipfile.ZipFile(archive) as packed:
            lock = json.loads(packed.read(LOCK))
        _install(archive, lock, _files(lock, paths), paths)
    except CannotStart as error:
        sys.stderr.write(f"error: {error}\n")
        return 1
    return 0


def _files(lock: dict[str, Any], paths: InstallPaths) -> list[tuple[str, dict[str, Any]]]:
    """Return hash and lock entry of every wheel for this Python version."""
    python = f"{sys.version_info[0]}.{sys.version_info[1]}"
    files = lock["pythons"].get(python)
    if files is None:
        known = ", ".join(lock["pythons"])
        raise CannotStart(f"this archive supports Python {known}; this is Python {python}")
    if any(lock["files"][digest]["native"] for digest in files):
        _check_platform(lock, paths)
    return [(digest, lock["files"][digest]) for digest in files]


def _check_platform(lock: dict[str, Any], paths: InstallPaths) -> None:
    platform = [sys.platform, paths.machine]
    if lock["platform"] != platform:
        expected, found = " ".join(lock["platform"]), " ".join(platform)
        raise CannotStart(f"this archive contains wheels for {expected}; this machine is {found}")


def _install(
    archive: str, lock: dict[str, Any], files: list[tuple[str, dict[str, Any]]], paths: InstallPaths
) -> None:
    destination = Path(paths.tree)
    try:
        destination.parent.mkdir(parents=True, exist_ok=True)
        temporary = Path(tempfile.mkdtemp(prefix=destination.name, dir=str(destination.parent)))
    except OSError as error:
        raise CannotStart(f"cannot write {destination.parent}: {error.strerror}") from None
    try:
        wheels = _fetch_all(archive, files, temporary, Path(paths.cache))
        tree = temporary / "tree"
        (tree / wheel_install.SITE).mkdir(parents=True)
        for wheel in wheels:
            wheel_install.install(str(wheel), str(tree))
        (tree / paths.start_file).write_text(_program(lock, tree), "utf-8")
        try:
            tree.rename(destination)
        except OSError:
            if not destination.is_dir():  # else another process was faster
                raise
    except (OSError, wheel_install.BadWheel) as error:
        raise CannotStart(f"cannot install: {error}") from None
    finally:
        shutil.rmtree(str(temporary), ignore_errors=True)
        _remove_abandoned(destination)


def _program(lock: dict[str, Any], tree: Path) -> str:
    if not lock["script"]:
        return f"{lock['module']}:{lock['function']}"
    found = wheel_install.entry_point(str(tree / wheel_install.SITE), lock["script"])
    if found is None:
        raise CannotStart(f"no console script {lock['script']!r} in this archive")
    return found


def _remove_abandoned(destination: Path) -> None:
    """Remove temporary directories of killed processes, which are older than a day."""
    for left in destination.parent.glob(destination.name + "?*"):
        try:
            if left.stat().st_mtime < time.time() - DAY:
                shutil.rmtree(str(left), ignore_errors=True)
        except OSError:
            continue  # another process was faster


def _fetch_all(
    archive: str, files: list[tuple[str, dict[str, Any]]], temporary: Path, cache: Path
) -> list[Path]:
    """Download wheels in parallel. Raises the error of the first one that failed, in lock order."""
    targets = [temporary / digest / entry["filename"] for digest, entry in files]
    errors: dict[int, str] = {}
    waiting = list(enumerate(files))
    lock = threading.Lock()

    def work() -> None:
        while True:
            with lock:
                if not waiting:
                    return
                number, (digest, entry) = waiting.pop(0)
            try:
                targets[number].parent.mkdir(parents=True)
                _fetch(archive, digest, entry, targets[number], cache)
            except (CannotStart, OSError) as error:
                errors[number] = str(error)

    threads = [threading.Thread(target=work) for _ in range(min(MAX_TRANSFERS, len(files)))]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    if errors:
        raise CannotStart(errors[min(errors)])
    return targets


def _fetch(archive: str, digest: str, entry: dict[str, Any], target: Path, cache: Path) -> None:
    filename = entry["filename"]
    node = os.environ.get("DPIP_NODE") or NODE
    _check_not_blocked(f"{node}/files/{digest}/{filename}")
    if entry.get("included"):
        with zipfile.ZipFile(archive) as packed, packed.open(WHEELS + filename) as source:
            _save(source, target, digest)
        return
    cached = cache / digest / filename
    if cached.is_file():
        with cached.open("rb") as source:
            if _save(source, target, digest):
                return
    message = ""
    for url, attempts in ((f"{node}/files/{digest}/{filename}", 1), (entry["url"], ATTEMPTS)):
        for attempt in range(attempts):
            if attempt:
                time.sleep(0.5 * 2**attempt)
            try:
                with urllib.request.urlopen(url, timeout=TIMEOUT) as source:
                    if _save(source, target, digest):
                        return
                message = f"{filename}: the bytes at {url} do not match the hash in the lock"
                break
            except (OSError, ValueError) as error:
                message = f"cannot fetch {filename} from {url}: {error}"
                if isinstance(error, urllib.error.HTTPError) and error.code < 500:
                    break
    raise CannotStart(message)


def _check_not_blocked(url: str) -> None:
    """Raise CannotStart if a node is running and has blocked a wheel."""
    headers = {"Cache-Control": "only-if-cached"}
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        try:
            opener.open(
                urllib.request.Request(url + ".metadata", None, headers), timeout=20
            ).close()
        except urllib.error.HTTPError as error:
            with error:
                answer = json.loads(error.read(2**16))
            if answer["error"] == "blocked":
                raise CannotStart(answer["message"]) from None
    except (OSError, ValueError, LookupError, TypeError, http.client.HTTPException):
        return  # no node, or another program on its port


def _save(source: Any, target: Path, digest: str) -> bool:
    """Copy a file and return whether its hash is right."""
    found = hashlib.sha256()
    with target.open("wb") as out:
        while True:
            chunk = source.read(1 << 20)
            if not chunk:
                break
            found.update(chunk)
            out.write(chunk)
    return found.hexdigest() == digest
