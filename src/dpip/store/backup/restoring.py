"""Make a home from a backup: all of it, or nothing.

The backup is verified before anything is written. It is then unpacked into a folder inside the
home, because the home may be a mount point, which can be neither removed nor renamed. There it gets
the check that any home gets, and only then do its files move into place.

Meanwhile the home has the file `restore.lock`, and no node starts on it. If the restore is killed,
that file stays. Otherwise a service manager could start a node on half a home, and that node would
ask PyPI for the team's private names.
"""

from __future__ import annotations

import os
import shutil
import tarfile
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field
from itertools import takewhile
from pathlib import Path
from typing import TYPE_CHECKING

from dpip import settings
from dpip.base.errors import DpipError, HomeTooOld
from dpip.base.files.unpack import unpack_tar
from dpip.base.system.files import make_private, sync, sync_folder
from dpip.base.system.folders import make_folder
from dpip.base.system.locks import try_lock
from dpip.base.units import counted
from dpip.home import ENTRIES, Home, belongs_to_process, disk_errors
from dpip.store.archives.content_store import Limit, open_local_uploads, opened
from dpip.store.backup.manifest import BackupDamaged, BackupFailed, files_in, open_backup, verify
from dpip.store.checks.home_check import check_home
from dpip.store.databases import Databases
from dpip.store.state.restores import note_restore, unchecked_indexes, unsynced_mirror
from dpip.store.state.shared_database import driver
from dpip.store.state.state import State, StateLost

if TYPE_CHECKING:
    from collections.abc import Iterator

    from dpip.store.backup.manifest import Manifest, ShowProgress
    from dpip.store.state.state import TokenName


class HomeNotEmpty(DpipError):
    """A backup is only restored into an empty data directory, so that nothing is overwritten."""

    slug = "home-not-empty"
    default_hint = (
        "restore before any other command, such as `dpip join`; or choose another directory with"
        " --home; or run `dpip node stop` and move these files away"
    )


@dataclass(frozen=True, slots=True)
class Restored:
    """What the owner of a restored home has to know."""

    manifest: Manifest
    tokens: list[TokenName] = field(default_factory=list)
    """They are valid, even if they were revoked after the backup."""
    team_waits: bool = False
    """Whether this is a team's server, which now waits for its owner: see `note_restore`."""
    trust_rules: list[str] = field(default_factory=list)
    """Their names. Like the tokens, they apply even if they were removed after the backup."""


def restore(source: Path, home: Path, progress: ShowProgress = lambda *_: None) -> Restored:
    """Restore a backup into a folder that is empty or does not exist.

    If a variable sets `database_url`, the state goes to that database, which must be empty too.

    Raises HomeNotEmpty, BackupDamaged, BackupFailed, DatabaseTooNew, HomeTooOld, DiskFull,
    HomeNotWritable and the errors of `migrate`. Nothing has changed then.
    """
    if not source.exists():
        raise BackupFailed(f"file not found: {source}")
    if not source.is_file():
        hint = "name the tar file itself; it is read twice, so it cannot come from a pipe"
        raise BackupFailed(f"{source} is not a regular file", hint=hint)
    with disk_errors(home):
        _require_empty(Home(home))
        manifest = verify(source, lambda total, done, _: progress(total, done, "verifying"))
        with _staged(Home(home)) as staging:
            _unpack(source, manifest, staging, progress)
            restored = _check(source, manifest, staging)
            if settings.has_database(home):
                driver().migrate(staging, progress)
            _forget_absent_cache(manifest, staging)
            if staging.keys.exists():
                staging.published_indexes.mkdir(exist_ok=True)
                unchecked_indexes(staging).touch()
                if staging.mirror_config.exists():
                    unsynced_mirror(staging).touch()
            return restored


def _forget_absent_cache(manifest: Manifest, staging: Home) -> None:
    """Forget the cached files that a backup has left out, so that they do not count as lost."""
    # A single server keeps its list of the files in its bucket, which may be out of reach now.
    lists_bucket = any(
        name.startswith(f"{Home.bucket_lists.as_posix()}/") for name in manifest.files
    )
    if lists_bucket or not (staging.catalog.exists() and staging.has_state()):
        return
    # This must not fail a restore. The node's maintenance does the same later.
    with (
        suppress(DpipError, OSError),
        Databases(staging.root) as databases,
        opened(staging.root) as archives,
    ):
        Limit(databases, 0).forget_lost(archives)


def _require_empty(home: Home) -> None:
    """Raise HomeNotEmpty if a folder has more than a new disk or a failed start leaves there."""
    ignored = {Path("lost+found"), Home.gitignore}
    if home.restore_lock.exists():
        ignored.add(Home.staging)
    for entry in sorted(home.root.iterdir()) if home.root.exists() else ():
        path = Path(entry.name)
        if path not in ignored and not (belongs_to_process(path) and path.stem in ENTRIES):
            raise HomeNotEmpty(f"{home.root} is not empty: it has {path}")


@contextmanager
def _staged(home: Home) -> Iterator[Home]:
    """Yield an empty folder, whose contents become the home if the block succeeds."""
    folders = (home.root, *home.root.parents)
    new_folders = list(takewhile(lambda folder: not folder.exists(), folders))
    was_interrupted = home.restore_lock.exists()
    make_folder(home.root, 0o700)
    try:
        release = try_lock(home.restore_lock)
    except TimeoutError:
        raise HomeNotEmpty(f"another backup is being restored into {home.root}") from None
    try:
        # A node may have started while the backup was verified. From now on, none can.
        _require_empty(home)
        shutil.rmtree(home.staging, ignore_errors=True)
        home.staging.mkdir(mode=0o700)
        yield Home(home.staging)
    except BaseException:
        shutil.rmtree(home.staging, ignore_errors=True)
        release()
        with suppress(OSError):
            if not was_interrupted:
                home.restore_lock.unlink()
            for folder in new_folders:
                folder.rmdir()
        raise
    try:
        _move_into_place(home)
    finally:
        release()
    home.restore_lock.unlink(missing_ok=True)


def _move_into_place(home: Home) -> None:
    # A volume may belong to another user. Then each entry has to keep others out by itself.
    with suppress(OSError):
        make_private(home.root)
    for entry in list(home.staging.iterdir()):
        make_private(entry)
        if not (place := home.root / entry.name).exists():
            entry.rename(place)
    shutil.rmtree(home.staging, ignore_errors=True)
    sync_folder(home.root)


def _unpack(source: Path, manifest: Manifest, staging: Home, progress: ShowProgress) -> None:
    def is_wanted(name: str) -> bool:
        return name in manifest.files and not belongs_to_process(Path(name))

    try:
        with open_backup(source, progress) as archive:
            members = (member for name, member in files_in(archive) if is_wanted(name))
            unpack_tar(archive, staging.root, members)
    except (tarfile.TarError, EOFError) as error:
        raise BackupFailed(f"{source} is not a backup: {error}") from None
    # The owner may delete the backup next, so what cannot be fetched again has to be on the disk.
    for parent, folders, files in os.walk(staging.root):
        folders[:] = (name for name in folders if Path(parent, name) != staging.whole_archives)
        sync_folder(Path(parent))
        for name in files:
            with Path(parent, name).open("rb+") as file:
                sync(file.fileno())


def _check(source: Path, manifest: Manifest, staging: Home) -> Restored:
    """Check an unpacked home, and record in it that it is from a backup. Raises BackupDamaged."""
    try:
        if not staging.has_state():
            return Restored(manifest)
        with closing(State(staging.root, without_database=True)) as state:
            _check_uploads(source, manifest, staging, state)
            team_waits = note_restore(state, manifest.created)
            return Restored(manifest, state.valid_tokens(), team_waits, state.trust_rule_names())
    except HomeTooOld:
        raise HomeTooOld(
            f"{source} has a format from before the first release",
            hint="only the development version of dpip that wrote it can restore it",
        ) from None
    except StateLost as error:
        reason = error.message.replace(str(staging.state), str(Home.state))
        raise BackupDamaged(f"{source} is damaged: {reason}") from None


def _check_uploads(source: Path, manifest: Manifest, staging: Home, state: State) -> None:
    named = {loss.sha256 for loss in manifest.lost_uploads}
    lost = check_home(state, open_local_uploads(staging)).lost
    unexpected = [loss for loss in lost if loss.sha256 not in named]
    if unexpected:
        raise BackupDamaged(f"{source} lacks {counted(len(unexpected), 'upload')}: {unexpected[0]}")
