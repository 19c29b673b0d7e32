"""Output files: atomic writes to paths that the user gave.

A regular file is replaced atomically and keeps its mode and owner; after a failure or Ctrl-C it has
its old content, without temporary files. One that a kill has left goes with the next output in its
folder. Symbolic links are followed. Devices, pipes and open descriptors such as `/dev/stdout` are
written to, never replaced.

In a folder such as /tmp, another user may have taken the name first, to read the output or to
change it later. So their files, pipes and links are refused there, see `refuse_planted`.

Imports only modules that are loaded anyway, because repeated commands must be fast.
"""

import errno
import os
import stat
import sys

from dpip.base.system import files, unfinished

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from types import TracebackType
    from typing import BinaryIO

    from dpip.base.errors import DpipError

    Path = str | os.PathLike[str]


def check(path: "Path", *, private: bool = False) -> None:
    """Raise OutputNotWritable if a file cannot be written. Call this before long work."""
    try:
        _examine(*_follow(os.fspath(path)), private=private)
    except OSError as error:
        raise _failure(path, error) from None


def check_replaceable(path: "Path", kind: str, is_of_kind: "Callable[[], bool]") -> None:
    """Raise UsageError unless an output is new, empty, a stream, or of the kind that is written.

    A name is easily mistyped or completed to that of an input, a lock file or a database. `kind`
    is for the message, as in "a backup". Raises what `check` does, too.
    """
    check(path)
    if is_stream(path) or not os.path.exists(path) or not os.path.getsize(path):
        return
    try:
        if is_of_kind():
            return
    except OSError:
        pass  # What cannot be read may be anything.
    from dpip.base.errors import UsageError

    raise UsageError(
        f"{path} is not {kind}, and would be overwritten",
        hint="name another file, or delete this one first",
    )


def write(path: "Path", body: bytes, *, private: bool = False, executable: bool = False) -> None:
    """Write a whole file, see `OutputFile`. Raises OutputNotWritable and DiskFull."""
    try:
        if private or executable or not _is_unchanged(os.fspath(path), body):
            with OutputFile(path, private=private, executable=executable) as file:
                file.write(body)
    except BrokenPipeError:
        raise
    except OSError as error:
        raise _failure(path, error) from None


def write_text(path: "Path", text: str) -> None:
    """Write a text file in UTF-8, see `write`. Windows line ends of an existing file are kept."""
    if not is_stream(path):
        try:
            with open(path, "rb") as file:
                if file.readline(1 << 16).endswith(b"\r\n"):
                    text = text.replace("\n", "\r\n")
        except OSError:
            pass
    write(path, text.encode())


def is_stream(path: "Path") -> bool:
    """Return whether a path is a device, a pipe, a socket or an open descriptor, not a file."""
    try:
        place, descriptor = _follow(os.fspath(path))
        mode = os.stat(place).st_mode
    except OSError:
        return False
    return descriptor is not None or not (stat.S_ISREG(mode) or stat.S_ISDIR(mode))


def report(path: "Path", text: str) -> None:
    """Print what was written: on standard error if the file itself is standard output."""
    try:
        is_stdout = os.path.samestat(os.stat(path), os.fstat(1))
    except OSError:
        is_stdout = False
    (sys.stderr if is_stdout else sys.stdout).write(f"{text}\n")


def raise_if_full(path: "Path", error: "BaseException | None") -> None:
    """Raise DiskFull if an error says that there is no room for an output file."""
    if isinstance(error, OSError) and error.errno in files.NO_SPACE:
        from dpip.base.errors import DiskFull

        # The usual hint is `dpip store gc`, which frees space in the home only.
        hint = "free some space on the disk of that file"
        raise DiskFull(f"cannot write {path}: {error.strerror}", hint=hint) from None


def refuse_planted(path: "Path", status: os.stat_result, *, private: bool = False) -> None:
    """Raise PermissionError if another user may have put something at the path of an output.

    `status` is that of the file, pipe, folder or link there. Another user's is refused in a folder
    that all can write. For `private` output it is refused anywhere, because its owner can read it.
    """
    trusted = {0, files.user_id()}
    # A hard link has the owner of its file, whoever has made it.
    is_hard_link = status.st_nlink > 1 and not stat.S_ISDIR(status.st_mode)
    if status.st_uid in trusted and not is_hard_link:
        return
    is_device = stat.S_ISCHR(status.st_mode)
    if sys.platform != "win32" and is_device and status.st_rdev == os.stat(os.devnull).st_rdev:
        return  # In a container without privileges, it belongs to nobody.
    place = os.path.realpath(os.path.dirname(path))
    folder = os.stat(place)
    if status.st_uid in trusted:
        if folder.st_mode & stat.S_ISVTX and folder.st_mode & stat.S_IWOTH:
            raise PermissionError(errno.EACCES, "another user may have made this hard link")
        return
    if stat.S_ISLNK(status.st_mode):
        # They can make the folder too, as in /tmp/out, and need not let anybody write to it.
        while os.stat(place).st_uid not in trusted and place != os.sep:
            place = os.path.dirname(place)
            if os.stat(place).st_mode & stat.S_IWOTH:
                folder = os.stat(place)
    is_plain = stat.S_ISREG(status.st_mode) or stat.S_ISDIR(status.st_mode)
    # In a container, root works in a project that belongs to a user of the host.
    is_mounted_project = files.user_id() == 0 and is_plain and folder.st_uid == status.st_uid
    if private or (folder.st_mode & stat.S_IWOTH and not is_mounted_project):
        raise PermissionError(errno.EACCES, "it belongs to another user; choose another name")


def refuse_planted_path(path: "Path") -> None:
    """Call `refuse_planted` for what is at a path, if anything, and for each link on the way."""
    waiting, seen = [os.fspath(path)], set()
    while waiting:
        each = waiting.pop()
        if each != os.path.dirname(each):
            waiting.append(os.path.dirname(each))
        try:
            status = os.lstat(each)
            target = os.readlink(each) if stat.S_ISLNK(status.st_mode) else ""
        except OSError:
            continue
        if target or each == os.fspath(path):
            refuse_planted(each, status)
        # The user's own link may lead to a planted one. Links may also form a loop.
        if target and (status.st_dev, status.st_ino) not in seen:
            seen.add((status.st_dev, status.st_ino))
            waiting.append(os.path.join(os.path.dirname(each), target))


class OutputFile:
    """Context manager that opens an output file, and keeps it if the block succeeds.

    `private` removes all permissions of other users; `executable` allows everybody to run the file
    who can read it. Raises OSError, but DiskFull for a lack of space, also in the block.

    `verify` gets the path of the complete new file, and raises if that must not be kept. An old
    file is not touched before, and its other hard links keep the old content. A pipe or a device
    is not verified.
    """

    def __init__(
        self,
        path: "Path",
        *,
        private: bool = False,
        executable: bool = False,
        verify: "Callable[[str], None] | None" = None,
    ) -> None:
        self._verify = verify
        self._can_rename = True
        self._path = os.fspath(path)
        self._private = private
        self._executable = executable
        self._temporary = ""
        self._file: BinaryIO

    def __enter__(self) -> "BinaryIO":
        """Open the file, or a temporary one that will replace it."""
        self._place, descriptor = _follow(self._path)
        before = _examine(self._place, descriptor, private=self._private)
        if descriptor is not None:
            # Opening a redirected file by name would overwrite it from the beginning.
            self._file = os.fdopen(os.dup(descriptor), "wb")
        elif before is not None and not stat.S_ISREG(before.st_mode):
            self._file = _existing(self._place, private=self._private)
        elif not self._replace(before):
            self._open_copy()
        return self._file

    def _open_copy(self) -> None:
        """Open a temporary file that will be copied into an old one, which cannot be replaced."""
        import tempfile

        descriptor, self._temporary = tempfile.mkstemp(prefix="dpip-")
        self._file = os.fdopen(descriptor, "wb")
        self._can_rename = False

    def __exit__(
        self,
        kind: "type[BaseException] | None",
        error: "BaseException | None",
        traceback: "TracebackType | None",
    ) -> None:
        """Replace the old file, or delete the temporary one."""
        try:
            if kind is None:
                self._keep()
        except OSError as failed:
            raise_if_full(self._path, failed)
            raise
        finally:
            self._discard()
        raise_if_full(self._path, error)

    def _replace(self, before: "os.stat_result | None") -> bool:
        """Open a new file beside the old one; False if the old one has to be written itself."""
        if before is not None and before.st_nlink > 1 and self._verify is None:
            return False
        # An old file's mode is copied later. Windows has none to copy.
        mode = self._mode(0o666) if before is None or os.name == "nt" else 0o600
        folder = os.path.dirname(self._place)
        unfinished.remove_abandoned(folder)
        self._temporary = unfinished.new_path(folder)
        try:
            self._file = files.create(self._temporary, mode)
            if before is not None:
                self._resemble(before)
        except BaseException as error:
            self._discard()
            raise_if_full(self._path, error)
            # The directory is not writable, or the new file cannot get the old owner.
            if isinstance(error, OSError) and before:
                return False
            raise
        return True

    def _keep(self) -> None:
        if not self._temporary:  # A device, a pipe or a descriptor has got the content directly.
            self._file.close()
            return
        _complete(self._file)
        self._file.close()
        if self._verify is not None:
            self._verify(self._temporary)
        if not (self._can_rename and self._rename()):
            with _existing(self._place, private=self._private) as old:
                self._adjust_mode(_handle(old, self._place))
                _overwrite(old, self._temporary)
        try:
            files.sync_folder(os.path.dirname(self._place))
        except OSError:
            pass

    def _rename(self) -> bool:
        try:
            files.replace(self._temporary, self._place)
        except OSError as error:
            # A single file that is mounted into a container cannot be replaced.
            if error.errno == errno.EBUSY:
                return False
            raise
        return True

    def _discard(self) -> None:
        """Close the file, and delete a temporary one."""
        try:
            self._file.close()
        except (AttributeError, OSError):
            pass
        try:
            os.unlink(self._temporary)
        except OSError:
            pass
        self._temporary = ""

    def _resemble(self, before: os.stat_result) -> None:
        """Copy owner, mode and extended attributes of the old file. Raises OSError."""
        new = _handle(self._file, self._temporary)
        files.copy_permissions(self._place, new, with_attributes=not self._private)
        # Somebody may have swapped the old file since it was examined.
        refuse_planted(self._place, os.fstat(self._file.fileno()), private=self._private)
        os.chmod(new, self._mode(stat.S_IMODE(before.st_mode)))

    def _adjust_mode(self, file: str | int) -> None:
        """Change the mode of a file that is written in place, if the options ask for it."""
        if self._private and isinstance(file, str):
            files.make_private(file)  # Windows has no modes.
        before = stat.S_IMODE(os.stat(file).st_mode)
        if (wanted := self._mode(before)) != before:
            try:
                os.chmod(file, wanted)
            except PermissionError:
                if self._private:
                    raise

    def _mode(self, mode: int) -> int:
        if self._executable:
            mode |= (mode & 0o444) >> 2
        return mode & 0o700 if self._private else mode


def _follow(path: str) -> tuple[str, int | None]:
    """Resolve symbolic links; also return the descriptor that a link such as `/dev/stdout` names.

    Such a descriptor may be a pipe or a deleted file, which have no path.
    """
    while True:
        folder, name = os.path.split(path)
        refuse_planted_path(path)
        folder = os.path.realpath(folder)
        path = os.path.join(folder, name)
        if name.isdigit() and folder in {os.path.realpath("/proc/self/fd"), "/dev/fd"}:
            return path, int(name)
        if folder.startswith("/proc/") or not os.path.islink(path):
            return path, None
        try:
            # Raises OSError for loops.
            os.stat(path)
        except FileNotFoundError:
            pass
        path = os.path.join(folder, os.readlink(path))


def _examine(place: str, descriptor: int | None, *, private: bool = False) -> os.stat_result | None:
    """Return the status of the existing file, if any. Raises OSError if it cannot be written."""
    if descriptor is not None:
        return os.fstat(descriptor)
    try:
        status = os.stat(place)
    except FileNotFoundError:
        status = None
        place = os.path.dirname(place)
        if not os.path.isdir(place):
            raise NotADirectoryError(errno.ENOENT, f"there is no directory {place}") from None
    if status is not None and stat.S_ISDIR(status.st_mode):
        raise IsADirectoryError(errno.EISDIR, "it is a directory")
    if status is not None and stat.S_ISSOCK(status.st_mode):
        raise OSError(errno.ENXIO, "it is a socket")
    if status is not None:
        refuse_planted(place, status, private=private)
    if not os.access(place, os.W_OK, effective_ids=os.access in os.supports_effective_ids):
        reason = f"no permission to create files in {place}" if status is None else "no permission"
        raise PermissionError(errno.EACCES, reason)
    return status


def _is_unchanged(path: str, body: bytes) -> bool:
    """Return whether a regular file already has this content, and update its time then."""
    place, descriptor = _follow(path)
    status = _examine(place, descriptor)
    if descriptor is not None or status is None or not stat.S_ISREG(status.st_mode):
        return False
    if status.st_size != len(body) or not os.access(place, os.R_OK):
        return False
    with open(place, "rb") as file:
        if file.read() != body:
            return False
    os.utime(place)
    return True


def _existing(place: str, *, private: bool) -> "BinaryIO":
    """Open an existing file without truncating it, which happens when it is complete."""
    # `_follow` has resolved all links, except for those in /proc.
    no_link = 0 if place.startswith("/proc/") else getattr(os, "O_NOFOLLOW", 0)

    def opener(name: str, flags: int) -> int:
        # Again, because somebody may have swapped the file since it was examined.
        descriptor = os.open(name, flags & ~(os.O_CREAT | os.O_TRUNC) | no_link)
        try:
            refuse_planted(name, os.fstat(descriptor), private=private)
        except OSError:
            os.close(descriptor)
            raise
        return descriptor

    return open(place, "wb", opener=opener)


def _handle(file: "BinaryIO", path: str) -> str | int:
    """Return a file's descriptor, since its path may be a link by now. Windows needs the path."""
    return path if os.name == "nt" else file.fileno()


def _overwrite(old: "BinaryIO", new: str) -> None:
    """Copy a file into an existing one. A full disk or Ctrl-C does not leave half of each."""

    def copy_from(offset: int) -> None:
        with open(new, "rb") as source, open(old.fileno(), "wb", closefd=False) as target:
            source.seek(offset)
            target.seek(offset)
            while piece := source.read(1 << 20):
                target.write(piece)
            _complete(target)

    # The part that needs more space comes first, because it can be taken back.
    old_size = os.fstat(old.fileno()).st_size
    try:
        copy_from(old_size)
    except BaseException:
        old.truncate(old_size)
        raise
    try:
        copy_from(0)
    except KeyboardInterrupt:
        copy_from(0)
        raise


def _complete(file: "BinaryIO") -> None:
    """Truncate a regular file at the current position, and sync it to disk."""
    file.truncate()
    files.sync(file.fileno())


def _failure(path: "Path", error: OSError) -> "DpipError":
    from dpip.base.errors import OutputNotWritable

    return OutputNotWritable(f"cannot write {path}: {error.strerror or error}")
