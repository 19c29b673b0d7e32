"""Back up a home to a tar file, also while the node is running.

A nightly job writes to the same file each time, so a backup must not destroy the earlier one on the
night after an accident. It therefore checks the home first, writes a temporary file, reads that
again, and only then replaces the earlier backup. If the earlier one may have something that the
home has lost, it is not replaced at all.

Databases are copied with SQLite's backup API; all other files are immutable or append-only. The
databases are copied first, so every file that they refer to already exists and is copied later.
Files of the cache may be evicted meanwhile, or be damaged. They are left out, and never stop a
backup. Partial downloads, logs and files of the running process are always left out.
"""

from __future__ import annotations

import errno
import io
import logging
import os
import re
import sqlite3
import tarfile
import tempfile
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import IO, TYPE_CHECKING

from dpip.base.errors import DiskFull
from dpip.base.files import output
from dpip.base.files.unpack import unpack_tar
from dpip.base.packages.hashes import is_sha256
from dpip.base.secrets.url_secrets import bare_url, hide_secrets
from dpip.base.system import databases
from dpip.base.system.files import open_shared
from dpip.base.system.names import inside
from dpip.base.units import counted
from dpip.home import Home, belongs_to_process, from_os
from dpip.ipfs.disk import INDEX, Archives, DiskBlockstore, packs_in_use
from dpip.ipfs.errors import IpfsError
from dpip.store import team_config
from dpip.store.archives.content_store import (
    ipfs_errors,
    open_archives,
    open_uploads,
    pinned_archives,
)
from dpip.store.backup.file_table import FileDigest, FileTable, digest_of, sorted_on_disk
from dpip.store.backup.link_queries import remove_queries
from dpip.store.backup.manifest import (
    DATABASES,
    MANIFEST,
    BackupDamaged,
    BackupFailed,
    Manifest,
    escaped,
    files_in,
    forget_members,
    hash_in_path,
    open_backup,
    verify,
)
from dpip.store.catalog.file_records import OWNER_URLS
from dpip.store.checks.home_check import check_home
from dpip.store.sqlite import from_sqlite
from dpip.store.state.owner_log import Step
from dpip.store.state.roles import Role, role_of
from dpip.store.state.shared_database import driver
from dpip.store.state.state import LISTED_UPLOADS, State, UploadRecord
from dpip.store.state.tables import TABLES, UPLOADS

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from dpip.archives import StoredArchive
    from dpip.store.backup.manifest import ShowProgress
    from dpip.store.state.state import LostUpload

LEFT_OUT = (
    Home.partial_downloads,
    Home.partial_uploads,
    Home.reserve,
    Home.install_cache,
    Home.lock_summaries,
    Home.repositories,
    Home.staging,
    Home.manifest,
    Home.cache_mark,
    Home.sign_in,
)
PACKAGES = (Home.catalog, Home.archives, Home.blocks, Home.uploads, Home.state, Home.state_mark)
"""The parts of a home with packages, and the state that says which are private or blocked.

Keys and settings are in none of them, and tokens and the credentials and queries of URLs are
deleted from the copy. A token in a URL's path cannot be, so it stops the backup.
"""
DISPOSABLE = (Home.whole_archives, Home.blocks, Home.resolver_cache, Home.guard, Home.tools)
"""The folders in which an unreadable file does not stop a backup."""
OF_THIS_SERVER = (Home.koi, Home.bucket_lists, Home.uploads / "buckets")
"""A server's identity as a peer, and its claims in the bucket. Its team's backup has neither."""
TRIES = 5
_BLOCK_INDEX = (Home.blocks / INDEX).as_posix()
_URLS_IN_CATALOG = f"""
SELECT index_url FROM projects UNION SELECT source FROM projects UNION SELECT origin FROM projects
UNION SELECT location FROM projects UNION SELECT index_url FROM files
UNION SELECT url FROM files WHERE index_url LIKE '{OWNER_URLS}%'
"""
"""The URLs that the user has named: indexes, pages of links, and files on no public host."""
_COMMIT = r"/(?:archive|blob|raw|resolve)/[0-9a-f]{40}/"
log = logging.getLogger(__name__)


class BackupWouldLoseData(BackupFailed):
    """An earlier backup is not replaced, because it may have what the data directory has lost."""

    slug = "backup-would-lose-data"
    default_hint = "if that is intended, rename the file and back up again; otherwise restore it"


class BackupWouldHaveToken(BackupFailed):
    """A backup with `--packages-only` is not written, because a URL seems to contain a token."""

    slug = "backup-would-have-token"
    default_hint = (
        "move the token to ~/.netrc, and install again with a new data directory; or write a full"
        " backup, which has to stay secret, with `dpip node backup FILE`"
    )


class _HomeChanged(Exception):
    """A file that the copied databases need has been removed since."""


def backup(
    home: Path,
    target: Path,
    *,
    packages_only: bool = False,
    progress: ShowProgress = lambda *_: None,
) -> Manifest:
    """Write a backup of the home to `target`, and return its manifest. The node may be running.

    Only its owner can read it. It contains private keys, tokens and settings, except with
    `packages_only`. A pipe or a device cannot be read again, so there the backup is not verified.

    Raises BackupFailed and its subclasses, DiskFull, OutputNotWritable and the errors of `State`.
    An earlier file is unchanged then.
    """
    pinned: list[StoredArchive] = []
    if role_of(home) is Role.SERVER:
        # A nightly job may have an empty home, which this fills. If the job lacks the setting
        # `database_url`, this fails, because the copy may be months old.
        with closing(State(home)) as state:
            state.require_good_copy()
        pinned = _fetch_team_pins(home, target)
    if not home.is_dir():
        raise BackupFailed(f"data directory not found: {home}")
    # `Path.resolve` would raise RuntimeError for a loop of links, which is reported below.
    if Path(os.path.realpath(target)).is_relative_to(home.resolve()):
        raise BackupFailed(
            f"{target} is inside the data directory", hint="choose another directory"
        )
    if target.is_dir():
        raise BackupFailed(f"{target} is a directory", hint="specify a file name")
    output.check(target, private=True)

    def read_again(written: str) -> None:
        try:
            verify(Path(written), lambda total, done, _: progress(total, done, "verifying"))
        except BackupDamaged as error:
            message = f"{target} was not written, because {error.message}"
            raise BackupFailed(message, hint="check the disk, and try again") from None

    for _ in range(1 if output.is_stream(target) else TRIES):
        lost = _check(Home(home), target, progress, packages_only=packages_only)
        try:
            with (
                ipfs_errors(),
                output.OutputFile(target, private=True, verify=read_again) as file,
                tarfile.open(fileobj=file, mode="w|") as archive,
            ):
                writer = _Writer(Home(home), archive, progress, packages_only=packages_only)
                manifest = writer.write(lost, pinned)
                _check_pinned_files(Home(home), manifest, target)
                return manifest
        except _HomeChanged:
            continue
        except BrokenPipeError:
            raise
        except OSError as error:
            raise from_os(error, target) from None
    raise BackupFailed(
        "the data directory changed during the backup", hint="try again when it is less busy"
    )


def _fetch_team_pins(home: Path, target: Path) -> list[StoredArchive]:
    """Let a server's home have all pins of its team, and return their files in the bucket."""
    files, failures = driver().fetch_pins(home)
    for failure in failures:
        if _is_earlier_backup(target):
            raise BackupWouldLoseData(
                f"{target} is not replaced, because the new backup would lack a pin or a"
                f" snapshot: {failure}",
                hint="`dpip status` on a server says what to do; until then, write backups to"
                " new files",
            )
        log.warning("the backup lacks a pin or a snapshot: %s", failure)
    return files


def _check_pinned_files(home: Home, manifest: Manifest, target: Path) -> None:
    """Warn if the new backup lacks a pinned file. Raises BackupWouldLoseData if `target` has it."""
    if _BLOCK_INDEX not in manifest.files:
        return
    try:
        with closing(DiskBlockstore(home.blocks)) as blocks:
            pinned = pinned_archives(Archives(blocks, open_archives(home.root)))
    except IpfsError as error:
        log.warning("cannot check that the backup has all pinned files: %s", error)
        return
    # A file with a recipe can be rebuilt from the packs.
    lacking = {each.sha256: each.filename for each in pinned if each.recipe is None}
    for name in manifest.files if lacking else ():
        lacking.pop(hash_in_path(name) or "", None)
    if not lacking:
        return
    if _is_earlier_backup(target):
        with suppress(tarfile.TarError, EOFError, OSError), open_backup(target) as tar:
            for name, _ in files_in(tar):
                if hash_in_path(name) in lacking:
                    raise BackupWouldLoseData(
                        f"{target} is not replaced, because it has the pinned {Path(name).name},"
                        " which the new backup would lack",
                        hint="take the file from there, or unpin it; until then, write backups to"
                        " new files",
                    )
    count = counted(len(lacking), "pinned file")
    log.warning("the backup lacks %s, such as %s", count, min(lacking.values()))


def _is_earlier_backup(target: Path) -> bool:
    # An empty file, such as one from mktemp, counts as a new one.
    return not output.is_stream(target) and target.exists() and bool(target.stat().st_size)


def _is_full_backup(path: Path) -> bool:
    with suppress(tarfile.TarError, EOFError, OSError), open_backup(path) as tar:
        return any(not _is_below(name, (*PACKAGES, Path(MANIFEST))) for name, _ in files_in(tar))
    return False


def _check(
    home: Home, target: Path, progress: ShowProgress, *, packages_only: bool
) -> list[LostUpload]:
    """Check a home, and return the uploads that its backup will lack.

    Raises BackupWouldLoseData if `target` must not be replaced, and the errors of `State`.
    """
    lost: list[LostUpload] = []
    if home.has_state():
        with closing(State(home.root)) as state:
            result = check_home(state, open_uploads(home.root), progress=progress)
            lost = result.lost + result.unchecked
    if not _is_earlier_backup(target):
        return lost
    if packages_only and _is_full_backup(target):
        raise BackupWouldLoseData(
            f"{target} is not replaced, because it is a full backup, with keys and settings",
            hint="name another file, or delete this one first",
        )
    if lost:
        raise BackupWouldLoseData(
            f"{target} is not replaced, because the new backup would lack"
            f" {counted(len(lost), 'upload')}: {lost[0]}",
            hint="`dpip store verify` lists them, and says how to repair them; until then,"
            " write backups to new files",
        )
    with _unpacked_state_and_keys(target, home) as earlier:
        lacking = next(_only_in(earlier, home, packages_only=packages_only), None)
    if lacking:
        raise BackupWouldLoseData(
            f"{target} is not replaced, because it has {lacking}, which the new backup would lack"
        )
    return lost


@contextmanager
def _unpacked_state_and_keys(earlier: Path, home: Home) -> Iterator[Home]:
    """Yield a temporary home with those parts of an earlier backup, as far as it can be read."""
    is_of_team = home.cache_mark.exists()
    wanted = [Home.state, Home.node_key, Home.keys]
    if is_of_team:
        wanted.append(Home.published_indexes)
    with tempfile.TemporaryDirectory(prefix="dpip-backup-") as folder:
        try:
            with open_backup(earlier) as tar:
                members = (each for name, each in files_in(tar) if _is_below(name, wanted))
                unpack_tar(tar, Path(folder), members)
        except (tarfile.TarError, EOFError, OSError) as error:
            # It may be a damaged backup.
            output.raise_if_full(folder, error)
        unpacked = Home(Path(folder))
        if is_of_team and not unpacked.published_names():
            # Each node makes this key, and the earlier backup may be another server's.
            (unpacked.keys / "self.pem").unlink(missing_ok=True)
        yield unpacked


def _only_in(earlier: Home, home: Home, *, packages_only: bool) -> Iterator[str]:
    """Describe what an earlier backup has, and the home has neither kept nor removed on purpose.

    Nothing is damaged in such a home. It is new, was recovered, or is from a still older backup.
    """
    tables = [UPLOADS] if packages_only else TABLES
    for needed in filter(None, (table.needed_in_backup for table in tables)):
        known = {}
        if home.has_state():
            with closing(State(home.root)) as state:
                known = {key: at for key, *at in state.read(needed.in_home)}
        with suppress(sqlite3.Error), closing(sqlite3.connect(earlier.state)) as database:
            for key, name, *at in database.execute(needed.in_backup):
                if key not in known or known[key] < at:
                    yield f"{needed.description} {name}"
    for path in (earlier.node_key, *earlier.keys.glob("*.pem")):
        name = path.relative_to(earlier.root)
        if (key := _read_key(path)) and key != _current_key(home, name):
            yield f"the key {name.as_posix()}"


def _current_key(home: Home, name: Path) -> bytes:
    if home.has_state():
        with closing(State(home.root)) as state:
            if key := team_config.read_file(state, name):
                return key
    return _read_key(home.root / name)


def _read_key(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except OSError:
        return b""


def _delete_secrets(copy_of_state: Path) -> None:
    deletions = "".join(f"DELETE FROM {table.name};" for table in TABLES if table.has_secrets)
    with closing(sqlite3.connect(copy_of_state)) as database:
        # The log has the names of the tokens, rules and people.
        steps = (Step.ADD_TOKEN, Step.TRUST, Step.REVOKE, Step.READMIT)
        database.executemany("DELETE FROM owner_log WHERE step=?", zip(steps))
        database.executescript(deletions)
    _delete_credentials_of_routes(copy_of_state, "routes")
    _refuse_tokens_in_urls(copy_of_state, "SELECT source FROM routes")


def _refuse_tokens_in_urls(copy: Path, query: str) -> None:
    """Raise BackupWouldHaveToken if a query finds a URL whose host or path would be hidden."""
    with closing(sqlite3.connect(copy)) as database:
        urls = [text for (text,) in database.execute(query) if "://" in text]
    for url in urls:
        location = re.sub(_COMMIT, "/", re.split("[?#]", url)[0])
        if hide_secrets(location) != location:
            raise BackupWouldHaveToken(
                f"the packages are stored under {location}, which seems to contain a token"
            )


def _delete_credentials_of_routes(copy: Path, table: str) -> None:
    """Remove them from the column `source` of a table, in the copy of a database."""
    with closing(sqlite3.connect(copy)) as database:
        database.create_function("bare_url", 1, bare_url)
        update = f"UPDATE {table} SET source=bare_url(source) WHERE source LIKE '%@%'"
        # Old rows stay readable in the file's free pages until it is rewritten.
        database.executescript(f"{update}; VACUUM;")


def _raise_if_no_room(copy: Path, error: sqlite3.Error) -> None:
    if databases.is_full(error, copy):
        raise DiskFull(
            f"no room left for a copy of a database in {tempfile.gettempdir()}",
            hint="make room there, or name another temporary directory in TMPDIR",
        ) from None


def _uploads_in(copy_of_state: Path) -> list[UploadRecord]:
    with closing(sqlite3.connect(copy_of_state)) as database:
        return [UploadRecord(*row) for row in database.execute(LISTED_UPLOADS)]


def _is_from_database(state: Path) -> bool:
    with closing(sqlite3.connect(state)) as database:
        return database.execute("SELECT 1 FROM cached_database").fetchone() is not None


def _packs_of(index: Path) -> list[str]:
    with closing(sqlite3.connect(index)) as database:
        return [path.as_posix() for path in packs_in_use(database, Home.packs)]


class _Writer:
    """One attempt to copy a home into an open tar file."""

    def __init__(
        self, home: Home, archive: tarfile.TarFile, progress: ShowProgress, *, packages_only: bool
    ) -> None:
        self._home = home
        self._owner = home.root.stat()
        self._archive = archive
        self._progress = progress
        self._packages_only = packages_only
        self._manifest = Manifest(datetime.now(UTC).replace(microsecond=0), FileTable())
        self._total = self._done = 0
        self._replaced: list[Path] = []
        """The files and folders of this server in whose place the backup has the team's."""

    def write(self, lost: list[LostUpload], pinned: list[StoredArchive]) -> Manifest:
        """Add all files but the `lost` uploads, and the manifest. Raises _HomeChanged.

        `pinned` are the files of a team's pins, which are in its bucket and not in the home.
        """
        # The state comes first: it says which uploads there are, and which files are `_replaced`.
        uploads = self._add_state() if self._home.has_state() else []
        self._add_cache_databases()
        self._manifest.lost_uploads.extend(lost)
        lost_hashes = {loss.sha256 for loss in lost}
        self._add_uploads([each for each in uploads if each.sha256 not in lost_hashes])
        uploaded = {upload.sha256 for upload in uploads}
        of_pins = {file.sha256: file for file in pinned if file.sha256 not in uploaded}
        for file in of_pins.values():
            self._total += file.size
            self._add_archive(Home.whole_archives, file.filename, file)
        self._add_other_files(except_archives={*uploaded, *of_pins})
        self._add_manifest()
        return self._manifest

    def _add_manifest(self) -> None:
        """Add `manifest.json` by way of a file, because its header has to state its size."""
        with tempfile.TemporaryDirectory(prefix="dpip-backup-") as folder:
            path = Path(folder, MANIFEST)
            try:
                with path.open("wb") as file:
                    self._manifest.write(file)
            except OSError as error:
                output.raise_if_full(path, error)
                raise
            with path.open("rb") as content:
                self._archive.addfile(self._header(MANIFEST, path.stat().st_size), content)

    def _add_cache_databases(self) -> None:
        """Add them with their packs, and estimate the size of all files for the progress."""
        names = []
        for name in self._names():
            with suppress(OSError):
                self._total += os.path.getsize(f"{self._home.root}/{name}")  # noqa: PTH202
            if name.endswith(DATABASES):
                names.append(name)
        for name in sorted(names):
            self._add_cache_database(name)

    def _add_other_files(self, except_archives: set[str]) -> None:
        """List the home again, so that every file that the copied databases refer to is added."""
        added, left_out = self._manifest.files, set(self._manifest.left_out)
        for name in sorted_on_disk(self._names()):
            is_second_copy = hash_in_path(name) in except_archives
            if not (
                name.endswith(DATABASES) or is_second_copy or name in left_out or name in added
            ):
                self._add_file(name)

    def _add_state(self) -> list[UploadRecord]:
        """Add `state.db`, and return the uploads that this copy of it lists."""
        with tempfile.TemporaryDirectory(prefix="dpip-backup-") as folder:
            copy = Path(folder, "copy")
            try:
                databases.snapshot(self._home.state, copy)
                team_files = {}
                if _is_from_database(copy):
                    team_files = driver().as_single_server(self._home, copy)
                if self._packages_only:
                    _delete_secrets(copy)
                uploads = _uploads_in(copy)
            except sqlite3.Error as error:
                _raise_if_no_room(copy, error)
                raise from_sqlite(error, self._home.state) from None
            with copy.open("rb") as content:
                self._add(Home.state.as_posix(), content, digest_of(content))
        if team_files:
            self._replaced = [*team_files, *OF_THIS_SERVER]
        for path, data in () if self._packages_only else team_files.items():
            self._add(path.as_posix(), io.BytesIO(data), digest_of(io.BytesIO(data)))
        return uploads

    def _add_cache_database(self, name: str) -> None:
        with tempfile.TemporaryDirectory(prefix="dpip-backup-") as folder:
            copy = Path(folder, "copy")
            try:
                databases.snapshot(self._home.root / name, copy)
                if self._packages_only and name == Home.catalog.as_posix():
                    with closing(sqlite3.connect(copy)) as database:
                        remove_queries(database)
                    _delete_credentials_of_routes(copy, "projects")
                    _refuse_tokens_in_urls(copy, _URLS_IN_CATALOG)
                databases.check_integrity(copy)
                packs = _packs_of(copy) if name == _BLOCK_INDEX else []
            except sqlite3.Error as error:
                _raise_if_no_room(copy, error)
                self._manifest.left_out.append(name)
                return
            with copy.open("rb") as content:
                self._add(name, content, digest_of(content))
        self._add_packs(packs)

    def _add_packs(self, names: list[str]) -> None:
        """Add the packs that the copy of the blocks' index needs, before a compaction ends them."""
        for name in names:
            self._add_file(name)
            if name in self._manifest.files or name in self._manifest.left_out:
                continue
            if name not in _packs_of(self._home.root / _BLOCK_INDEX):
                raise _HomeChanged  # Its blocks are now in a pack that the copy does not know.
            self._manifest.left_out.append(name)

    def _add_uploads(self, uploads: list[UploadRecord]) -> None:
        """Add uploads from wherever they are, which may be a bucket."""
        if not uploads:
            return
        self._total += sum(upload.size for upload in uploads)
        # An upload that has just been deleted is in the cache now.
        store = open_uploads(self._home.root)
        archives = store.with_cache()
        for upload in uploads:
            filename, sha256, size, _ = upload
            if archives.find(sha256, filename) is None:
                store.find_in_bucket(upload)  # Another server may have received it just now.
            if (stored := archives.find(sha256, filename)) is None:
                raise _HomeChanged
            self._add_archive(Home.whole_uploads, filename, replace(stored, size=size))

    def _add_archive(self, folder: Path, filename: str, stored: StoredArchive) -> None:
        name = inside(folder, stored.sha256[:2], stored.sha256, filename).as_posix()
        try:
            with stored.open() as content:
                self._add(name, content, FileDigest(stored.size, stored.sha256), stored.modified)
        except FileNotFoundError:
            raise _HomeChanged from None

    def _add_file(self, name: str) -> None:
        with ExitStack() as opened:
            # It is read once before it is added, because a member cannot be taken back.
            try:
                content = opened.enter_context(open_shared(self._home.root / name))
                digest = digest_of(content)
            except FileNotFoundError:
                return
            except OSError as error:
                self._leave_out(name, error)
                return
            if hash_in_path(name) in {None, digest.sha256}:
                self._add(name, content, digest, os.fstat(content.fileno()).st_mtime)
            else:
                self._manifest.left_out.append(name)

    def _leave_out(self, name: str, error: OSError) -> None:
        """Note an unreadable file or folder. Raises BackupFailed unless it is disposable."""
        name = escaped(name)
        if not _is_below(name, DISPOSABLE):
            raise BackupFailed(f"cannot read {self._home.root / name}: {error.strerror}") from None
        if name not in self._manifest.left_out:
            self._manifest.left_out.append(name)

    def _add(
        self, name: str, content: IO[bytes], digest: FileDigest, modified: float | None = None
    ) -> None:
        def report(count: int) -> None:
            self._done += count
            self._progress(max(self._total, self._done), self._done, name.rpartition("/")[2])

        content.seek(0)
        self._archive.addfile(self._header(name, digest.size, modified), _Counted(content, report))
        forget_members(self._archive)
        self._manifest.files.add(name, digest)

    def _header(self, name: str, size: int, modified: float | None = None) -> tarfile.TarInfo:
        header = tarfile.TarInfo(name)
        header.size = size
        header.mode = 0o600
        header.mtime = int(modified or self._manifest.created.timestamp())
        # If root takes a file out with tar, the node's user must be able to read it.
        header.uid = self._owner.st_uid
        header.gid = self._owner.st_gid
        return header

    def _names(self) -> Iterator[str]:
        """Yield the files to copy whose names a manifest can hold."""
        for name in self._walk(Path(), ()):
            if name == escaped(name):
                yield name
            else:
                self._leave_out(name, OSError(errno.EILSEQ, "its name is not UTF-8; rename it"))

    def _walk(self, folder: Path, above: tuple[Path, ...]) -> Iterator[str]:
        """Yield the files to copy besides the state and the uploads.

        It follows symbolic links, because a part of a home may be on another disk.
        """
        real = (self._home.root / folder).resolve()
        if any(each.is_relative_to(real) for each in above):
            return  # a loop
        has_packages = folder.parent == Home.whole_archives
        try:
            # Backwards, so that `archives/whole` is read before the marks of private archives.
            # Those are written first, so each listed archive has its mark listed too.
            for name in sorted(os.listdir(real), reverse=True):  # noqa: PTH208 - a Path is slow
                if has_packages and (files := _files_of_package(real, name)):
                    yield from (f"{folder.as_posix()}/{name}/{file}" for file in files)
                    continue
                entry, path = real / name, folder / name
                if _is_excluded(path) or path in self._replaced:
                    continue
                if self._packages_only and not _is_below(path, PACKAGES):
                    continue
                if entry.is_dir():
                    yield from self._walk(path, (*above, real))
                elif entry.is_file():
                    yield path.as_posix()
        except FileNotFoundError:
            pass  # The node has removed it.
        except OSError as error:
            self._leave_out(folder.as_posix(), error)


class _Counted:
    """A file that reports how much is read, because tarfile copies a member in one call."""

    def __init__(self, file: IO[bytes], report: Callable[[int], None]) -> None:
        self._file = file
        self._report = report

    def read(self, size: int = -1, /) -> bytes:
        data = self._file.read(size)
        self._report(len(data))
        return data


def _files_of_package(parent: Path, name: str) -> list[str]:
    """Return the files in the folder of a hash; none if it has anything else, or is unreadable.

    Nearly all folders of a home are of this kind, and need none of the checks that others get.
    """
    with suppress(OSError), os.scandir(f"{parent}/{name}") as listing:
        entries = list(listing)
        if is_sha256(name) and all(entry.is_file() for entry in entries):
            return [entry.name for entry in entries]
    return []


def _is_below(name: str | Path, parts: Iterable[Path]) -> bool:
    return any(map(Path(name).is_relative_to, parts))


def _is_excluded(path: Path) -> bool:
    """Return whether a file or folder of a home is not copied as it is."""
    if hash_in_path(str(path)):
        return False  # A package may have any name.
    is_added_apart = path in {Home.state, Home.whole_uploads}
    is_log_of_database = path.name.endswith(("-wal", "-shm", "-journal"))
    is_old_database = any(word in path.name for word in (".damaged", ".format-", ".before-"))
    is_of_this_machine = belongs_to_process(path) or path.name == "lost+found"
    return (
        path in LEFT_OUT
        or is_added_apart
        or is_log_of_database
        or is_old_database
        or is_of_this_machine
    )
