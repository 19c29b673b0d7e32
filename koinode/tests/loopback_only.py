"""Keeps tests, and every program that they start, away from all networks but loopback.

Tests use made-up package names. If one of them reached a real index, pip would download a
stranger's package of that name and run its code. So there are three fences:

1. On Linux, the process moves into a new network namespace, which has only a loopback device. Its
   children inherit that, whatever variables or options they get.
2. An audit hook refuses other addresses in this process. It works on every system, and its error
   names the address.
3. The proxy variables name a port where nothing listens. Without a namespace, only that keeps child
   processes in.

The tests of dpip use this module too, so it imports nothing but the standard library.
"""

from __future__ import annotations

import ctypes
import ipaddress
import os
import socket
import struct
import sys
from pathlib import Path
from typing import Any

DEAD_PROXY = "http://127.0.0.1:9"
WITHOUT_NAMESPACE = "no network namespace can be made here: only a dead proxy keeps programs in"

_CLONE_NEWUSER, _CLONE_NEWNET = 0x10000000, 0x40000000
_SIOCSIFFLAGS, _IFF_UP = 0x8914, 0x1
_CAPABILITY_VERSION_3 = 0x20080522
_ENTERED = "LOOPBACK_ONLY_NAMESPACE"
"""Variable with the name of the namespace, by which children know that they are in it already."""


def confine() -> bool:
    """Put up the fences; return whether there is a namespace. Call it before starting threads."""
    proxies = ("HTTP_PROXY", "HTTPS_PROXY", "http_proxy", "https_proxy")
    os.environ |= dict.fromkeys(proxies, DEAD_PROXY)
    os.environ |= dict.fromkeys(("NO_PROXY", "no_proxy"), "127.0.0.1,localhost,::1")
    sys.addaudithook(_refuse_other_addresses)
    return enter_namespace()


def enter_namespace() -> bool:
    """Move this process into a network namespace with only loopback; return whether it is there."""
    if sys.platform != "linux":
        return False
    if is_in_namespace():
        return True
    # Some systems allow the first steps and refuse a later one, and there is no way back. So a
    # child tries first.
    if (child := os.fork()) == 0:
        try:
            _unshare()
            os._exit(0)
        finally:
            os._exit(1)
    if os.waitpid(child, 0)[1]:
        return False
    _unshare()
    os.environ[_ENTERED] = _current_namespace()
    return True


def is_in_namespace() -> bool:
    """Return whether this process or one of its parents has entered a namespace."""
    return os.environ.get(_ENTERED) == _current_namespace()


def _current_namespace() -> str:
    try:
        return str(Path("/proc/self/ns/net").readlink())
    except OSError:
        return "unknown"


def _unshare() -> None:
    import fcntl  # noqa: PLC0415 - not on Windows

    libc = ctypes.CDLL(None, use_errno=True)
    user, group = os.geteuid(), os.getegid()
    # Only root may make a network namespace, or anybody inside a new user namespace.
    if libc.unshare(_CLONE_NEWNET if user == 0 else _CLONE_NEWNET | _CLONE_NEWUSER):
        raise OSError(ctypes.get_errno(), "unshare")
    with socket.socket() as any_socket:
        fcntl.ioctl(any_socket, _SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", _IFF_UP))
    if user != 0:
        Path("/proc/self/setgroups").write_text("deny")
        Path("/proc/self/uid_map").write_text(f"{user} {user} 1")
        Path("/proc/self/gid_map").write_text(f"{group} {group} 1")
        # A new user namespace grants all capabilities, such as that to ignore the permissions of
        # one's own files. Tests must see what the user would see.
        if libc.capset(struct.pack("Ii", _CAPABILITY_VERSION_3, 0), bytes(24)):
            raise OSError(ctypes.get_errno(), "capset")


def _refuse_other_addresses(event: str, args: tuple[Any, ...]) -> None:
    if event == "socket.connect" and isinstance(args[1], tuple) and not _is_loopback(args[1][0]):
        raise PermissionError(f"tests may only reach loopback, not {args[1]!r}")
    if event == "socket.getaddrinfo" and not _is_loopback(args[0]):
        raise PermissionError(f"tests may only look up loopback, not {args[0]!r}")


def _is_loopback(host: Any) -> bool:
    if not isinstance(host, str | bytes) or host in {"", "localhost", b"localhost"}:
        return True
    text = host.decode() if isinstance(host, bytes) else host
    try:
        return ipaddress.ip_address(text.split("%")[0]).is_loopback or text in {"0.0.0.0", "::"}
    except ValueError:
        return text.endswith(".localhost")
