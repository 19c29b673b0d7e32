"""The functions of Windows that Python does not offer. Elsewhere, this module is empty.

Who may use a file is written in the Security Descriptor Definition Language: `D:P(A;OICI;FA;;;SY)`
is a list of rules that inherits none (P), and allows (A) full access (FA) to the system (SY), also
for what is created below (OICI).
"""

import sys

if sys.platform == "win32":
    import ctypes
    import functools
    import msvcrt
    import os
    import re
    import threading
    from collections.abc import Callable, Iterator
    from contextlib import contextmanager
    from ctypes import byref, c_void_p
    from ctypes.wintypes import BOOL, DWORD, HANDLE, LPCWSTR, LPWSTR
    from typing import Any

    _READ, _WRITE, _SHARE_ALL = 0x80000000, 0x40000000, 0x7
    _CREATE_NEW, _OPEN_EXISTING, _NORMAL_FILE = 1, 3, 0x80
    _INVALID_HANDLE = HANDLE(-1).value
    _FILE_OBJECT, _RULES, _NOT_INHERITED = 1, 0x4, 0x80000000
    _OWN_TOKEN, _TOKEN_USER = HANDLE(-4), 1
    _SET_EVENT, _FOREVER = 0x2, 0xFFFFFFFF
    _PRIVILEGED = frozenset({"SY", "BA", "LA", "OW", "CO"})
    """The system, administrators and a file's owner, who can give themselves access anyway."""

    _kernel = ctypes.WinDLL("kernel32", use_last_error=True)
    _security = ctypes.WinDLL("advapi32", use_last_error=True)
    _kernel.CreateFileW.argtypes = (LPCWSTR, DWORD, DWORD, c_void_p, DWORD, DWORD, HANDLE)
    for _function in (_kernel.CreateFileW, _kernel.CreateEventW, _kernel.OpenEventW):
        _function.restype = HANDLE

    class _Attributes(ctypes.Structure):
        _fields_ = (("size", DWORD), ("descriptor", c_void_p), ("is_inherited", BOOL))

    def open_shared(path: str) -> int:
        """Open a file for reading, and let others rename or delete it; return the descriptor."""
        return _open(path, _READ, _OPEN_EXISTING, None)

    def create_private(path: str) -> int:
        """Create a file that only this user can open; return the descriptor for writing."""
        with _private_descriptor("") as descriptor:
            attributes = _Attributes(ctypes.sizeof(_Attributes), descriptor, False)
            return _open(path, _WRITE, _CREATE_NEW, byref(attributes))

    def make_private(path: str) -> None:
        """Let only this user open a file, or a directory and everything in it."""
        rules, unused = c_void_p(), byref(BOOL())
        with _private_descriptor("OICI" if os.path.isdir(path) else "") as descriptor:
            _check(_security.GetSecurityDescriptorDacl(descriptor, unused, byref(rules), unused))
            parts = DWORD(_RULES | _NOT_INHERITED)
            if code := _security.SetNamedSecurityInfoW(
                path, _FILE_OBJECT, parts, None, None, rules, None
            ):
                raise ctypes.WinError(code)

    def is_private(path: str) -> bool:
        """Return whether a path has rules, and none allows anything to another ordinary user."""
        with _allocated(c_void_p()) as descriptor, _allocated(LPWSTR()) as text:
            if code := _security.GetNamedSecurityInfoW(
                path, _FILE_OBJECT, _RULES, None, None, None, None, byref(descriptor)
            ):
                raise ctypes.WinError(code)
            convert = _security.ConvertSecurityDescriptorToStringSecurityDescriptorW
            _check(convert(descriptor, 1, _RULES, byref(text), None))
            allowed = set(re.findall(r"\([OX]?A(?:;[^;]*){4};([^;)]*)", text.value or ""))
        return bool(allowed) and allowed <= {_user(), *_PRIVILEGED}

    def on_event(name: str, callback: Callable[[], object]) -> None:
        """Create an event that other processes of this user can set; a thread waits for it."""
        event = HANDLE(_check(_kernel.CreateEventW(None, True, False, name)))

        def wait() -> None:
            if _kernel.WaitForSingleObject(event, DWORD(_FOREVER)) == 0:
                callback()

        threading.Thread(target=wait, name="event", daemon=True).start()

    def set_event(name: str) -> bool:
        """Set the event of another process; return whether there is one."""
        event = HANDLE(_kernel.OpenEventW(_SET_EVENT, False, name))
        if not event:
            return False
        try:
            return bool(_kernel.SetEvent(event))
        finally:
            _kernel.CloseHandle(event)

    def _open(path: str, access: int, creation: int, attributes: Any) -> int:
        handle = _kernel.CreateFileW(
            path, access, _SHARE_ALL, attributes, creation, _NORMAL_FILE, None
        )
        if handle == _INVALID_HANDLE:
            error = ctypes.WinError(ctypes.get_last_error())
            error.filename = path
            raise error
        return msvcrt.open_osfhandle(handle, os.O_NOINHERIT)

    @functools.cache
    def _user() -> str:
        """Return the security identifier of this user, such as "S-1-5-21-…"."""
        token_user = (c_void_p * 32)()  # begins with the address of the identifier, which follows
        size = ctypes.sizeof(token_user)
        _check(
            _security.GetTokenInformation(_OWN_TOKEN, _TOKEN_USER, token_user, size, byref(DWORD()))
        )
        with _allocated(LPWSTR()) as text:
            _check(_security.ConvertSidToStringSidW(c_void_p(token_user[0]), byref(text)))
            return str(text.value)

    @contextmanager
    def _private_descriptor(inheritance: str) -> Iterator[c_void_p]:
        # By the user's identifier, not as "the owner": files that are created in an administrator's
        # console belong to the group of administrators.
        text = "D:P" + "".join(f"(A;{inheritance};FA;;;{who})" for who in (_user(), "SY"))
        with _allocated(c_void_p()) as descriptor:
            convert = _security.ConvertStringSecurityDescriptorToSecurityDescriptorW
            _check(convert(text, 1, byref(descriptor), None))
            yield descriptor

    @contextmanager
    def _allocated(pointer: Any) -> Iterator[Any]:
        """Yield a pointer that Windows will set, and free its memory afterwards."""
        try:
            yield pointer
        finally:
            _kernel.LocalFree(pointer)

    def _check(result: int | None) -> int:
        if not result:
            raise ctypes.WinError(ctypes.get_last_error())
        return result
