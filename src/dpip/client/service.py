"""The node as a service of the user, started at login: systemd on Linux, launchd on macOS.

For root, it is a service of the system, started with the machine. It runs as the owner of the
home. Under systemd the node is sandboxed: it writes to its home only, and gains no privileges.
"""

from __future__ import annotations

import contextlib
import os
import plistlib
import re
import subprocess
import sys
from hashlib import sha256
from pathlib import Path
from typing import TYPE_CHECKING

from dpip import output
from dpip.client.control import stop
from dpip.errors import DpipError, NotRunning
from dpip.home import prepare
from dpip.ipc.process import read_record
from dpip.settings import default_home

if TYPE_CHECKING:
    from collections.abc import Mapping

_KEPT = re.compile(r"(?i).*_proxy|SSL_CERT_(FILE|DIR)|REQUESTS_CA_BUNDLE|PIP_(\w*CERT|PROXY)")
"""Variables that the node needs to reach its index; a service does not see those of a shell."""
_UNIT = """\
[Unit]
Description=dpip node, a Python package index
After=network.target

[Service]
ExecStart={command}
{environment}Restart=on-failure
RestartSec=30
{sandbox}
[Install]
WantedBy={target}
"""
_SANDBOX = """\
NoNewPrivileges=yes
ProtectSystem=strict
ProtectHome=read-only
LockPersonality=yes
RestrictAddressFamilies=AF_UNIX AF_INET AF_INET6 AF_NETLINK
RestrictNamespaces=yes
RestrictRealtime=yes
RestrictSUIDSGID=yes
SystemCallArchitectures=native
SystemCallFilter=@system-service
SystemCallErrorNumber=EPERM
UMask=0077
"""
_SYSTEM_SANDBOX = """\
CapabilityBoundingSet=CAP_NET_BIND_SERVICE CAP_DAC_READ_SEARCH
PrivateDevices=yes
ProtectClock=yes
ProtectControlGroups=yes
ProtectHostname=yes
ProtectKernelLogs=yes
ProtectKernelModules=yes
ProtectKernelTunables=yes
ProtectProc=invisible
"""
"""A user's service manager may not drop capabilities, and would fail to start the node with these.

Root keeps the right to read, because dpip may be installed in a user's private directory.
"""


class NoServiceManager(DpipError):
    """This system cannot start the node by itself."""

    slug = "no-service-manager"
    exit_code = 8
    default_hint = "run `dpip node start` after each start of this machine"


def install(home: Path, environ: Mapping[str, str]) -> Path:
    """Install, enable and start the service of a home; returns its file.

    A running node is restarted as the service. Raises NoServiceManager and OutputNotWritable.
    """
    if sys.platform != "darwin":
        _run(*_systemctl(), "show-environment")
    path = _file(home)
    command = [sys.executable, "-P", "-m", "dpip", "node", "run", "--home", str(home.absolute())]
    kept = {name: value for name, value in sorted(environ.items()) if _KEPT.fullmatch(name)}
    # The sandbox would not let the node create it.
    if not home.is_dir():
        prepare(home)
    text = describe(path, command, kept, home.resolve())
    if path.is_file() and path.read_text("utf-8") == text and read_record(home):
        return path
    with contextlib.suppress(NotRunning):
        stop(home)
    path.parent.mkdir(parents=True, exist_ok=True)
    # Proxies may have passwords.
    output.write(path, text.encode(), private=True)
    if path.suffix == ".plist":
        _run("launchctl", "load", "-w", str(path))
    else:
        _run(*_systemctl(), "daemon-reload")
        _run(*_systemctl(), "enable", "--now", path.name)
    return path


def uninstall(home: Path) -> Path | None:
    """Stop and remove the service of a home; returns its former file, if there was one."""
    path = _file(home)
    if not path.is_file():
        return None
    if path.suffix == ".plist":
        _run("launchctl", "unload", "-w", str(path))
    else:
        _run(*_systemctl(), "disable", "--now", path.name)
    path.unlink()
    return path


def describe(path: Path, command: list[str], environ: Mapping[str, str], home: Path) -> str:
    """Return the text of a service's file."""
    if path.suffix == ".plist":
        return plistlib.dumps(
            {
                "Label": path.stem,
                "ProgramArguments": command,
                "EnvironmentVariables": dict(environ),
                "RunAtLoad": True,
                "KeepAlive": {"SuccessfulExit": False},
            }
        ).decode()
    lines = (f"Environment={_quoted(f'{name}={value}')}\n" for name, value in environ.items())
    return _UNIT.format(
        command=" ".join(_quoted(word).replace("$", "$$") for word in command),
        environment="".join(lines),
        sandbox=_sandbox(home, Path(command[0])),
        target="multi-user.target" if _is_root() else "default.target",
    )


def _sandbox(home: Path, python: Path) -> str:
    lines = f"{_SANDBOX}ReadWritePaths={_quoted(str(home))}\n"
    # A private /tmp would hide what is in the real one.
    in_tmp = any(
        path.is_relative_to(tmp) for path in (home, python) for tmp in ("/tmp", "/var/tmp")
    )
    lines += "ReadWritePaths=/tmp\n" if in_tmp else "PrivateTmp=yes\n"
    return f"{lines}{_SYSTEM_SANDBOX}User={home.stat().st_uid}\n" if _is_root() else lines


def _quoted(word: str) -> str:
    r"""Quote a word for systemd, where `%`, `\` and `"` have a meaning."""
    escaped = word.replace("\\", "\\\\").replace('"', '\\"').replace("%", "%%")
    return f'"{escaped}"'


def _file(home: Path) -> Path:
    digest = sha256(os.fsencode(home.resolve())).hexdigest()[:8]
    name = "dpip" if home.resolve() == default_home().resolve() else f"dpip-{digest}"
    if sys.platform == "darwin":
        return Path.home() / "Library" / "LaunchAgents" / f"{name}.plist"
    if _is_root():
        return Path("/etc/systemd/system") / f"{name}.service"
    config = os.environ.get("XDG_CONFIG_HOME") or Path.home() / ".config"
    return Path(config, "systemd", "user", f"{name}.service")


def _systemctl() -> list[str]:
    return ["systemctl"] if _is_root() else ["systemctl", "--user"]


def _is_root() -> bool:
    return hasattr(os, "geteuid") and os.geteuid() == 0


def _run(*command: str) -> None:
    try:
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise NoServiceManager(f"cannot run {command[0]}: {error}") from None
    if done.returncode:
        text = " ".join(done.stderr.split())[-300:]
        raise NoServiceManager(f"`{' '.join(command)}` failed: {text}")
