"""Run CPython for Windows under Wine, with dpip from this clone: `scripts/wine.py -m pytest`.

`.ci/peers/windows` downloads what is needed, and calls this script with `--prepare`. No program of
Wine outlives a run. The workarounds here are for gaps of Wine 8, not of dpip. See also
docs/development/platforms.md.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import runpy
import shutil
import signal
import struct
import subprocess
import sys
import threading
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator

ROOT = Path(__file__).resolve().parent.parent
FOLDER = Path(os.environ.get("DPIP_PEERS") or ROOT / ".peers").resolve() / "windows"
VENV = FOLDER / "venv"
PACKAGES = VENV / "Lib" / "site-packages"


def on_windows(path: Path) -> str:
    """Return a path of this machine as programs under Wine spell it."""
    return "Z:" + str(path).replace("/", "\\")


ENVIRONMENT = {
    # Not this process's own variables: they name files by paths that mean nothing on Windows.
    "PATH": os.environ["PATH"],
    "HOME": str(FOLDER / "prefix"),
    "LC_ALL": "C.UTF-8",
    "DPIP_DISPOSABLE_ACCOUNT": "1",
    # Else tests would find the programs for Linux in `.peers`.
    "DPIP_PEERS": on_windows(FOLDER / "no-peers"),
    "WINEPREFIX": str(FOLDER / "prefix"),
    "WINEPATH": on_windows(VENV / "Scripts"),
    "WINEDEBUG": "-all",
    # Wine crashes in WMI (wbemprox), which Python asks for the name of the system. mountmgr makes
    # each `stat` three times as slow. The others would open windows, or download .NET.
    "WINEDLLOVERRIDES": "wbemprox,mountmgr.sys,mscoree,mshtml,winedbg.exe,winemenubuilder.exe=",
}


@contextlib.contextmanager
def wine_server() -> Iterator[None]:
    """Keep Wine's server running for one caller at a time, and end all its programs afterwards."""

    def server(option: str) -> None:
        subprocess.run(["wineserver", option], env=ENVIRONMENT, check=False)

    (FOLDER / "prefix").mkdir(exist_ok=True)
    with (FOLDER / "prefix.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        server("--persistent")
        try:
            yield
        finally:
            server("--kill")
            server("--wait")


def wine(*command: object) -> int:
    """Run a Windows program and return its exit code.

    Python cannot write to a file of Linux there, so the output passes through a pipe. Its end is
    not awaited: Wine's own services keep it open.
    """
    reader, writer = os.pipe()
    end = os.urandom(16).hex().encode() + b"\n"

    def copy() -> None:
        with open(reader, "rb") as output:  # noqa: PTH123 - a descriptor
            for line in output:
                sys.stdout.buffer.write(line.removesuffix(end).replace(b"\r\n", b"\n"))
                sys.stdout.buffer.flush()
                if line.endswith(end):
                    return

    copying = threading.Thread(target=copy, daemon=True)
    copying.start()
    done = subprocess.run(
        ["wine", *map(str, command)],
        env=ENVIRONMENT, stdin=subprocess.DEVNULL, stdout=writer, stderr=writer, check=False,
    )  # fmt: skip
    os.write(writer, end)
    os.close(writer)
    copying.join()
    return done.returncode


def prepare() -> int:
    """Create the Windows and the virtual environment; return the exit code."""
    # Wine's verifier of certificates accepts some bad chains, and now and then rejects a good
    # signature. So truststore, also the one in pip, leaves that to OpenSSL as it does on Linux.
    for path in PACKAGES.rglob("truststore/_windows.py"):
        path.write_bytes(path.with_name("_openssl.py").read_bytes())
    # Wine ends a program that calls this function. Without it, Python copies files itself.
    (FOLDER / "python/Lib/sitecustomize.py").write_text("import _winapi\ndel _winapi.CopyFile2\n")
    if code := wine("winecfg", "-v", "win10"):
        return code
    library = FOLDER / "prefix/drive_c/windows/system32/bcryptprimitives.dll"
    if not library.exists():
        library.write_bytes(
            forwarding_library(library.name, "ProcessPrng", "advapi32.SystemFunction036")
        )
    (VENV / "Scripts").mkdir()
    (PACKAGES / "bin/uv.exe").rename(VENV / "Scripts/uv.exe")
    return wine(FOLDER / "python/python.exe", "-m", "venv", "--without-pip", on_windows(VENV))


def forwarding_library(name: str, function: str, target: str) -> bytes:
    """Return a DLL for x64 that has no code, and forwards one function to another library.

    Everything that is written in Rust imports its random numbers from a DLL that Wine 8 lacks. The
    layout is that of Microsoft's "PE Format": headers, and one section with the table of exports.
    """
    page, block = 0x1000, 0x200  # the section's place in memory and in the file
    directory = struct.Struct("<12x7I")
    addresses, names, ordinals, strings = (page + directory.size + at for at in (0, 4, 8, 10))
    function_at = strings + len(name) + 1
    target_at = function_at + len(function) + 1
    exports = directory.pack(strings, 1, 1, 1, addresses, names, ordinals)
    exports += struct.pack("<IIH", target_at, function_at, 0)
    exports += f"{name}\0{function}\0{target}\0".encode()

    optional = bytearray(240)
    for offset, layout, *values in (
        (0, "H", 0x20B),  # 64 bits
        (24, "QII", 0x180000000, page, block),  # the preferred address, and the alignments
        (40, "H6xH", 6, 6),  # the oldest version of Windows
        (56, "II", 2 * page, block),  # the sizes of the image and of the headers
        (68, "HH", 3, 0x160),  # for consoles; can be loaded at any address
        (108, "III", 16, page, len(exports)),  # of 16 tables, only the exports exist
    ):
        struct.pack_into(f"<{layout}", optional, offset, *values)
    headers = b"MZ".ljust(60, b"\0") + struct.pack("<I", 64) + b"PE\0\0"
    headers += struct.pack("<HH12xHH", 0x8664, 1, len(optional), 0x2022) + optional
    headers += struct.pack("<8s4I12xI", b".edata", len(exports), page, block, block, 0x40000040)
    return headers.ljust(block, b"\0") + exports.ljust(block, b"\0")


def main(arguments: list[str]) -> int:
    """Run Python with these arguments, or prepare for that; return the exit code."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    # Programs under Wine cannot make a namespace, so the tests get theirs from here.
    runpy.run_path(str(ROOT / "koinode/tests/loopback_only.py"))["enter_namespace"]()
    with wine_server():
        if arguments == ["--prepare"]:
            return prepare()
        # Each run begins with a new account: a failed test may have left settings behind.
        for pattern in ("AppData/*/pip", "AppData/*/uv", "AppData/*/dpip", "Temp/*"):
            for path in (FOLDER / "prefix/drive_c/users").glob(f"*/{pattern}"):
                shutil.rmtree(path, ignore_errors=True)
        sources = (on_windows(ROOT / "src"), on_windows(ROOT / "koinode" / "src"))
        (PACKAGES / "dpip.pth").write_text("\n".join(sources), "utf-8")
        return wine(VENV / "Scripts" / "python.exe", *arguments)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
