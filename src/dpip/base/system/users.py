"""Other users of this machine, as root meets them: who owns a path, and acting as that user.

Users are their numeric IDs, because the owner of a folder that is mounted into a container has no
account there. Windows has no such owners. This module imports very little, because every command
loads it.
"""

import os
import stat
import sys

from .files import user_id

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

_NEEDS_MODULE = 2
"""The exit code of a child of `call_as` that cannot import a module."""


def is_root() -> bool:
    """Return whether this process runs as root."""
    return sys.platform != "win32" and user_id() == 0


def other_owner(path: "str | os.PathLike[str]") -> int | None:
    """Return the user who owns a path, if this process is root and that user is not; else None.

    A path that does not exist yet is another user's if it would be created in their folder, and
    root has come from their session, as with `sudo -E`. Otherwise root has chosen that path for
    itself, for example in a volume of a container.
    """
    if not is_root() or (owner := _owner_unless_root(path)) is None:
        return None
    return owner if os.path.lexists(path) or is_in_session_of(owner) else None


def other_owner_above(path: "str | os.PathLike[str]") -> int | None:
    """Return a user who owns a folder above a path, if this is root and that user is not."""
    return next(_other_owners_above(path), None)


def _other_owners_above(path: "str | os.PathLike[str]") -> "Iterator[int]":
    if not is_root():
        return
    for spelling in (os.path.abspath(path), os.path.realpath(path)):
        folder = spelling
        while (parent := os.path.dirname(folder)) != folder:
            if (owner := _owner_unless_root(folder)) is not None and not _is_for_everybody(folder):
                yield owner
            folder = parent


def _is_for_everybody(folder: str) -> bool:
    """Return whether a folder is like /tmp, which is not root's in some containers."""
    try:
        return stat.S_IMODE(os.stat(folder).st_mode) == 0o1777
    except OSError:
        return False


def can_others_write(folder: "Path") -> bool:
    """Return whether another user can write to a folder, or put another one in its place."""
    if sys.platform != "win32":
        for path in (folder, *folder.parents):
            status = path.stat()
            if path != folder and status.st_mode & stat.S_ISVTX:
                # As in /tmp, only its owner and that of an entry can rename the entry.
                is_shared = False
            else:
                is_of_team = status.st_mode & stat.S_IWGRP and not _is_own_group(status.st_gid)
                is_shared = bool(is_of_team or status.st_mode & stat.S_IWOTH)
            if is_shared or status.st_uid not in {0, os.geteuid()}:
                return True
    return False


def _is_own_group(group_id: int) -> bool:
    """Return whether a group is this user's alone, as on systems with the umask 002.

    A primary group such as `staff` or `users` does not list its members, so the name decides.
    """
    if sys.platform == "win32":
        return False
    else:
        import grp
        import pwd

        try:
            group, name = grp.getgrgid(group_id), pwd.getpwuid(os.geteuid()).pw_name
        except KeyError:
            return False
        return {group.gr_name, *group.gr_mem} == {name}


def is_in_session_of(user: int) -> bool:
    """Return whether root has that user's variables: after their sudo, or with their home."""
    if os.environ.get("SUDO_UID") == str(user):
        return True
    inherited = filter(None, map(os.environ.get, ("HOME", "XDG_DATA_HOME", "XDG_CACHE_HOME")))
    return user in map(_owner_unless_root, inherited)


def can_replace(path: "str | os.PathLike[str]") -> int | None:
    """Return a user who owns a folder above a path of root, and has an account on this machine.

    The owner of a folder that is mounted into a container has none, and so runs nothing there.
    """
    return next((owner for owner in _other_owners_above(path) if _folder_of(owner)), None)


def of_sudo_caller(path: "os.PathLike[str]") -> tuple[int, str] | None:
    """Return the user who has run sudo, and their path for one that root has in its home.

    For root's `~/.cache`, that is `~alice/.cache`. Returns None unless it exists.
    """
    caller = os.environ.get("SUDO_UID", "")
    if not (is_root() and caller.isdecimal() and int(caller) != 0):
        return None
    if (folder := _folder_of(int(caller))) is None:
        return None
    theirs = os.path.join(folder, os.path.relpath(path, os.path.expanduser("~")))
    return (int(caller), theirs) if os.path.lexists(theirs) else None


def _folder_of(user: int) -> str | None:
    """Return the home directory of a user; None if there is no such account."""
    if sys.platform != "win32":
        import pwd

        try:
            return pwd.getpwuid(user).pw_dir or "/"
        except (KeyError, OverflowError):
            pass
    return None


def _owner_unless_root(path: "str | os.PathLike[str]") -> int | None:
    """Return the owner of a path, or else of the folder in which it would be created."""
    wanted = os.path.abspath(path)
    lineage = [wanted]
    while (parent := os.path.dirname(lineage[-1])) != lineage[-1]:
        lineage.append(parent)
    existing = [each for each in lineage if os.path.lexists(each)]
    try:
        for each in reversed(existing):
            # Whoever owns a link decides where the path leads, even if that is a folder of root.
            status = os.lstat(each)
            if stat.S_ISLNK(status.st_mode) and status.st_uid != 0:
                return status.st_uid
        status = os.stat(existing[0])
    except OSError:
        return None  # whoever uses the path reports that
    if existing[0] != wanted and _is_for_everybody(existing[0]):
        return None
    return status.st_uid or None


def name_of(user: int) -> str:
    """Return the name of a user for a message: "alice", or "user 1000" if there is no account."""
    if sys.platform != "win32":
        import pwd

        try:
            return pwd.getpwuid(user).pw_name
        except KeyError:
            pass
    return f"user {user}"


def become(user: int) -> None:
    """Give up root's rights for good, and go on as a user, as after `sudo -u`. Raises OSError."""
    if sys.platform != "win32":
        import pwd

        try:
            account = pwd.getpwuid(user)
        except KeyError:
            account = None
        if other_owner(os.path.expanduser("~")) != user:
            # The user cannot read root's own files. Without an account, there are none to read.
            os.environ["HOME"] = account.pw_dir if account else "/nonexistent"
        for name in [name for name in os.environ if name.startswith("XDG_")]:
            if name.endswith("_HOME") and other_owner(os.environ[name]) != user:
                del os.environ[name]
        # As sudo does. The logs of rules and uploads take from it who has made a change.
        os.environ.setdefault("SUDO_USER", "root")
        if account:
            os.initgroups(account.pw_name, account.pw_gid)
        else:
            os.setgroups([])
        os.setgid(account.pw_gid if account else user)
        os.setuid(user)


def call_as(user: int, function: "Callable[[], str]") -> str:
    """Call a function as a user, in a copy of this process, and return its text. For root only.

    The user may be unable to read Python or dpip, as below /root. If the function then needs a
    module, root imports it, and the call begins again. So the function must be safe to repeat.

    Raises ChildProcessError with the message of any error. This process must have no other threads.
    """
    attempted: set[str] = set()
    while True:
        code, text = _call_in_child(user, function, attempted)
        if code == 0:
            return text
        if code != _NEEDS_MODULE:
            raise ChildProcessError(text or "the process was killed")
        attempted.add(text)
        try:
            __import__(text)
        except ImportError:
            pass  # An optional module. The next child does without it.


def _call_in_child(
    user: int, function: "Callable[[], str]", attempted: set[str]
) -> tuple[int, str]:
    """Return the exit code and the text of a child process that calls a function as a user."""
    if sys.platform == "win32":
        raise ChildProcessError("Windows has no root")
    else:
        reading, writing = os.pipe()
        if (child := os.fork()) == 0:
            code = 1
            try:
                try:
                    folders = [*filter(os.path.isdir, sys.path), os.path.dirname(__file__)]
                    become(user)
                    if not all(os.access(folder, os.R_OK | os.X_OK) for folder in folders):
                        sys.meta_path.append(_ModuleRequester(writing, attempted))
                    text, code = function(), 0
                except Exception as error:  # noqa: BLE001 - the parent raises it
                    text = str(error)
                os.write(writing, text.encode(errors="replace"))
            finally:
                os._exit(code)
        os.close(writing)
        with open(reading, encoding="utf-8", errors="replace") as pipe:
            text = pipe.read()
        return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]), text


class _ModuleRequester:
    """A child's last finder of modules. It names the missing one to the parent, and ends the child.

    An ImportError would not do, because libraries catch it and go on with less.
    """

    def __init__(self, pipe: int, attempted: set[str]) -> None:
        self._pipe = pipe
        self._attempted = attempted

    def find_spec(self, name: str, _path: object = None, _target: object = None) -> None:
        if name not in self._attempted:
            os.write(self._pipe, name.encode())
            os._exit(_NEEDS_MODULE)
