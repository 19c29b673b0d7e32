"""Programs that start at login: by systemd on Linux, launchd on macOS, the registry on Windows.

A service is a file, which `describe` gives and the caller writes. None needs administrator's
rights. For root, it is a service of the system, started with the machine, and runs as the owner of
the home. Under systemd it is sandboxed: it writes only to its home and to the folders that it is
given, and gains no privileges.
"""

from __future__ import annotations

import ast
import contextlib
import os
import platform
import plistlib
import re
import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING

import platformdirs

from .processes import DETACHED
from .users import is_root

if sys.platform == "win32":
    import winreg

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

RUN_KEY = r"Software\Microsoft\Windows\CurrentVersion\Run"
"""The key in a user's registry with the commands that Windows runs at login."""
_MAX_RUN_COMMAND = 260
_FIRST_MACOS_THAT_ASKS = 15
_SCRIPT = """\
# Written by `dpip node service install`. Windows runs it at login.
import os, subprocess, time

COMMAND = {command!a}
VARIABLES = {environment!a}
# The first start inherits the variables of a shell, whose settings must not outlive it.
inherited = {{name: text for name, text in os.environ.items() if not name.startswith("DPIP_")}}
null = subprocess.DEVNULL
while os.path.exists(__file__) and subprocess.call(
    COMMAND, env=inherited | VARIABLES, stdin=null, stdout=null, stderr=null,
    cwd=os.path.abspath(os.sep), creationflags=subprocess.CREATE_NO_WINDOW,
):
    time.sleep(30)
"""
"""Does for Windows what the others do themselves: sets variables, and restarts after a failure."""
_UNIT = """\
[Unit]
Description=dpip node, a Python package index
After=network.target
ConditionFileIsExecutable={program}

[Service]
ExecStart={command}
{environment}Restart=on-failure
RestartSec=5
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


def file_of(name: str) -> Path:
    """Return the file of a service."""
    if sys.platform == "win32":
        return platformdirs.user_data_path("dpip", appauthor=False) / "Services" / f"{name}.pyw"
    elif sys.platform == "darwin":
        return Path.home() / "Library" / "LaunchAgents" / f"{name}.plist"
    elif is_root():
        return Path("/etc/systemd/system") / f"{name}.service"
    else:
        config = os.environ.get("XDG_CONFIG_HOME") or Path.home() / ".config"
        return Path(config, "systemd", "user", f"{name}.service")


def require_manager(path: Path) -> None:
    """Raise OSError if nothing would run the service with this file."""
    if path.suffix == ".service":
        _run(*_systemctl(), "show-environment")


def enable(path: Path) -> None:
    """Start a service now, and at each login. Raises OSError."""
    if sys.platform == "win32":
        # pythonw opens no window.
        command = [str(Path(sys.executable).with_name("pythonw.exe")), "-I", str(path)]
        if len(line := subprocess.list2cmdline(command)) > _MAX_RUN_COMMAND:
            raise OSError(f"Windows runs no command of this length at login: {line}")
        null = subprocess.DEVNULL
        child = subprocess.Popen(
            command, stdin=null, stdout=null, stderr=null, cwd=path.anchor, **DETACHED
        )
        child.returncode = 0  # Popen would warn about a child that outlives this process
        with winreg.CreateKey(winreg.HKEY_CURRENT_USER, RUN_KEY) as key:
            winreg.SetValueEx(key, path.stem, 0, winreg.REG_SZ, line)
    elif sys.platform == "darwin":
        # launchd would ignore the new file of a job that is still loaded.
        with contextlib.suppress(OSError):
            _run("launchctl", "unload", str(path))
        _run("launchctl", "load", "-w", str(path))
    else:
        _run(*_systemctl(), "daemon-reload")
        _run(*_systemctl(), "enable", "--now", path.name)


def start(path: Path) -> None:
    """Start an enabled service of systemd or launchd, unless it is running. Raises OSError."""
    if path.suffix == ".plist":
        _run("launchctl", "start", path.stem)
    else:
        _run(*_systemctl(), "start", path.name)


def start_anew(path: Path) -> None:
    """Start a service that has stopped, and whose file may have changed. Raises OSError."""
    if path.suffix == ".service":
        _run(*_systemctl(), "daemon-reload")
        start(path)
    else:
        enable(path)


def stop(path: Path) -> None:
    """Stop a service of systemd, and wait until it has ended. Raises OSError."""
    _run(*_systemctl(), "stop", path.name)


def is_process_of(path: Path, pid: int) -> bool:
    """Return whether a process is known to be that of a service. Only systemd is asked."""
    if path.suffix == ".service" and path.is_file():
        with contextlib.suppress(OSError):
            return _run(*_systemctl(), "show", "-p", "MainPID", "--value", path.name) == str(pid)
    return False


def disable(path: Path) -> None:
    """Do not start a service at login, and stop it except on Windows. Raises OSError."""
    if sys.platform == "win32":
        with (
            winreg.CreateKey(winreg.HKEY_CURRENT_USER, RUN_KEY) as key,
            contextlib.suppress(FileNotFoundError),
        ):
            winreg.DeleteValue(key, path.stem)
    elif sys.platform == "darwin":
        _run("launchctl", "unload", "-w", str(path))
    else:
        _run(*_systemctl(), "disable", "--now", path.name)


def network_advice(macos: str = platform.mac_ver()[0]) -> str:
    """Return what keeps a service from the local network, on this version of macOS; else ""."""
    if int(macos.partition(".")[0] or 0) < _FIRST_MACOS_THAT_ASKS:
        return ""
    return (
        'if the node reports "No route to host" for peers or an index in your network, allow'
        " Python in System Settings > Privacy & Security > Local Network"
    )


def describe(
    path: Path,
    command: list[str],
    environ: Mapping[str, str],
    home: Path,
    writable: Sequence[Path] = (),
    *,
    user: int | None = None,
) -> str:
    """Return the text of a service's file. `writable` are more folders, which need not exist.

    A service of the system runs as `user`, by default the owner of `home`.
    """
    if path.suffix == ".pyw":
        variables = {name.upper(): value for name, value in environ.items()}
        return _SCRIPT.format(command=command, environment=variables)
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
        command=" ".join(_quoted(arg).replace("$", "$$") for arg in command),
        # Without this condition, systemd would try for ever to start a dpip that was uninstalled.
        program=command[0].replace("%", "%%"),
        environment="".join(lines),
        sandbox=_sandbox(home, Path(command[0]), writable, user),
        target="multi-user.target" if is_root() else "default.target",
    )


def variables_in(path: Path) -> dict[str, str]:
    """Return the variables in a file that `describe` has written. Raises OSError."""
    text = path.read_text("utf-8")
    if path.suffix == ".plist":
        return dict(plistlib.loads(text.encode()).get("EnvironmentVariables", {}))
    if path.suffix == ".pyw":
        return dict(ast.literal_eval(text.partition("\nVARIABLES = ")[2].partition("\n")[0]))
    found = re.findall(r'(?m)^Environment="(\w+)=(.*)"$', text)
    escapes = {"%%": "%", "\\n": "\n", "\\r": "\r", '\\"': '"', "\\\\": "\\"}
    pattern = "|".join(map(re.escape, escapes))
    return {name: re.sub(pattern, lambda match: escapes[match[0]], value) for name, value in found}


def _sandbox(home: Path, python: Path, writable: Sequence[Path], user: int | None) -> str:
    lines = f"{_SANDBOX}ReadWritePaths={_quoted(str(home))}\n"
    lines += "".join(f"ReadWritePaths={_quoted(f'-{folder}')}\n" for folder in writable)
    # A private /tmp would hide what is in the real one.
    in_tmp = any(
        path.is_relative_to(tmp) for path in (home, python) for tmp in ("/tmp", "/var/tmp")
    )
    lines += "ReadWritePaths=/tmp\n" if in_tmp else "PrivateTmp=yes\n"
    return f"{lines}{_SYSTEM_SANDBOX}User={user or home.stat().st_uid}\n" if is_root() else lines


def _quoted(arg: str) -> str:
    r"""Quote an argument for systemd, where `%`, `\` and `"` have a meaning."""
    escaped = arg.replace("\\", "\\\\").replace('"', '\\"').replace("%", "%%")
    # A line break in a path would begin another setting.
    escaped = escaped.replace("\n", "\\n").replace("\r", "\\r")
    return f'"{escaped}"'


def _systemctl() -> list[str]:
    return ["systemctl"] if is_root() else ["systemctl", "--user"]


def _run(*command: str) -> str:
    try:
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise OSError(f"cannot run {command[0]}: {error}") from None
    if done.returncode:
        text = " ".join(done.stderr.split())[-300:]
        raise OSError(f"`{' '.join(command)}` failed: {text}")
    return done.stdout.strip()
