"""The home directory: layout, formats, creation, permissions, and errors of its file system."""

from __future__ import annotations

import contextlib
import os
import stat
import sys
import time
from functools import lru_cache
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.errors import (
    DiskFull,
    DpipError,
    HomeNotWritable,
    HomeOfAnotherUser,
    HomeTooOld,
    NotAHome,
    OnAnotherMachine,
    SqliteTooOld,
)
from dpip.base.system import machines, users
from dpip.base.system.files import NO_SPACE, create, is_private, make_private, user_id
from dpip.base.system.folders import make_folder
from dpip.base.system.locks import is_held

if TYPE_CHECKING:
    from collections.abc import Iterator

# These formats are here, and not beside their tables, so that a home can be refused before any
# database is opened.
OLDEST_STATE_FORMAT = 7
OLDEST_CATALOG_FORMAT = 11

OLDEST_SQLITE = (3, 34)
"""That of RHEL 9 and Debian 11. It lacks RETURNING, DROP COLUMN, STRICT tables and `->>`."""

OWN_HOME_HINT = (
    "give root a data directory of its own, with `sudo -H` (in a container, with DPIP_HOME), and"
    " first repeat there that user's `dpip join`, `dpip config set index_url` and rules. Without"
    " them, private names would come from PyPI"
)

_DAY = 24 * 3600
_MAX_CHECKED = 2000
"""Files whose owner `check_owner` looks at. A large store must not delay the start of a node."""

_BEFORE_STATE_DB = ("catalog.sqlite3", "private.sqlite3", "guard/rulings.sqlite3")
"""Files of the very first homes. To take such a home for empty would make private names public."""


class _Entry:
    """A path in a home. Read from the class it is relative: `Home.config` is `config.toml`."""

    def __init__(self, name: str) -> None:
        self._name = Path(name)

    def __get__(self, home: Home | None, _: type[Home]) -> Path:
        return self._name if home is None else _joined(home.root, self._name)


@lru_cache(256)
def _joined(root: Path, name: Path) -> Path:
    # A node looks at some paths for each request, and building one takes longer than looking.
    return root / name


class _SharedEntry(_Entry):
    """A path that is the same on all machines that share a home."""

    def __get__(self, home: Home | None, owner: type[Home]) -> Path:
        return super().__get__(home and home.shared, owner)


class Home:
    """The layout of a home: the one place that names its files.

    On a secondary of a shared home, `root` is a local folder, see `on_this_machine`.
    """

    def __init__(self, root: Path) -> None:
        self.root = root

    config = _SharedEntry("config.toml")
    mirror_config = _SharedEntry("mirror.toml")
    mirror_inputs = _SharedEntry("mirror-inputs")
    owner_key = _SharedEntry("owner.key")
    sign_in = _SharedEntry("sign-in")
    """A person's refresh token, see `dpip.features.identity.client.stored`."""
    renewal_refused_mark = _SharedEntry("sign-in/refused")
    """Exists while the person has to sign in again, see `dpip.client.setup.shell_check`."""
    setup_record = _SharedEntry("setup.json")
    """What `dpip setup` has changed."""
    no_rules_mark = _SharedEntry("setup.no-rules")
    """Exists while a home that is set up has no rules, see `dpip.client.setup.shell_check`."""
    keys = _Entry("keys")
    """Private keys of IPNS names."""
    state = _Entry("state.db")
    """What cannot be fetched again, see `dpip.store.state.state`."""
    state_mark = _Entry("state.created")
    cache_mark = _Entry("state.cached")
    """Exists if PostgreSQL has the state, so that a lost `state.db` can be filled again."""
    uploads = _Entry("uploads")
    """The files of private packages, see `dpip.store.archives.uploads`. Exists once there was
    one."""
    whole_uploads = _Entry("uploads/whole")
    partial_uploads = _Entry("uploads/arriving")
    uploads_lock = _Entry("uploads.lock")
    staging = _Entry("staging")
    """Where a restored or recovered home is put together, before it takes its place."""
    restore_lock = _Entry("restore.lock")
    """Exists while a backup is being restored, and after a restore was killed."""
    manifest = _Entry("manifest.json")
    """Part of a backup. A home has it only if somebody has unpacked one with tar."""

    catalog = _Entry("cache.db")
    archives = _Entry("archives")
    whole_archives = _Entry("archives/whole")
    bucket_lists = _Entry("archives/buckets")
    partial_downloads = _Entry("archives/arriving")
    blocks = _Entry("blocks")
    packs = _Entry("blocks/packs")
    owner_files = _Entry("archives/owner")
    """Marks of the archives that only the owner may read."""
    reader_files = _Entry("archives/readers")
    """Marks of the archives that came as private packages."""
    upstream_credentials_mark = _Entry("archives/upstream-login")  # Existing homes have this name.
    """Exists once packages may have come from upstream with credentials."""
    large_store_mark = _Entry("archives/large")
    """Exists while a server or an offline node has left more than a laptop would keep."""
    install_cache = _Entry("bytecode")  # Existing homes have this name.
    """Bytecode and prepared wheels, see `dpip.store.archives.install_cache`."""
    reserve = _Entry("reserve")
    """Space that is released when the disk is full."""

    ipns_records = _Entry("ipns")
    published_indexes = _Entry("indexes")
    followed_indexes = _Entry("indexes/followed")

    koi = _Entry("koi")
    """The identity of this node, and what it knows of the network."""
    koi_identity = _Entry("koi/identity.json")
    node_key = _Entry("koi/identity.pem")
    """Peers and the members of a team know the node by this key."""
    koi_database = _Entry("koi/koi.sqlite3")
    peer_database = _Entry("koi/ledger.sqlite3")

    guard = _Entry("guard")
    download_history = _Entry("guard/history.sqlite3")
    environments = _Entry("guard/environments")
    first_seen = _Entry("guard/first-seen")
    young_deletions_mark = _Entry("guard/young-deletions")
    """Exists while the node knows a file that its index has deleted soon after its upload."""
    uv_caches = _Entry("guard/uv-caches")
    """A file for each cache of uv from which the node removes what its rules forbid."""

    resolver_cache = _Entry("resolve")
    """Used to find the dependencies of what `dpip install` installs, and a mirror selects."""
    index_proofs = _Entry("index-proofs")
    """Which indexes have worked without a login, see `dpip.resolver.login_guard`."""
    lock_summaries = _Entry("lock-summaries")
    """What commands have read from lock files, see `dpip.client.command.lock_files`."""
    repositories = _Entry("repositories")
    """Git repositories that commands have unpacked, see `dpip.client.git.from_node`."""
    tools = _Entry("tools")
    """The certificates of the proxies of commands."""
    gitignore = _Entry(".gitignore")

    log = _Entry("node.log")
    node_record = _Entry("node.json")
    node_lock = _Entry("node.lock")
    server_id = _Entry("node.id")
    """Tells this server of a team from the others. A restored backup is another server."""
    start_failure = _Entry("node.failed")
    """Why the last start in the background has failed. A node that gets ready removes it."""
    network_mark = _Entry("node.network")
    """Why the node's proxy or certificates fail, see `dpip.node.health.network_settings`."""
    node_users = _Entry("node.users")
    """A file for each command that is using the node."""
    claims = _Entry("node.claims")
    """The files that running commands need: see `base/system/claims.py`."""
    mirror_lock = _Entry("mirror.lock")
    kubo_lock = _Entry("kubo.lock")
    refresh_lock = _Entry("refresh.lock")
    following_lock = _SharedEntry("indexes.lock")

    claim = _SharedEntry(machines.CLAIM)
    """Names the primary: the one machine that opens the databases."""
    changes = _SharedEntry("changes")
    """Changes of rules that secondaries have made. Exists once the home has had a secondary."""
    changes_lock = _Entry("changes.lock")
    shared_link = _Entry("shared-home")
    """In a secondary's local folder: a link to the home."""
    state_version = _Entry("state.copied")
    catalog_version = _Entry("cache.copied")
    """These two say what a secondary has last copied from the primary."""

    @property
    def is_secondary(self) -> bool:
        """Whether this is the local folder for a home that another machine keeps."""
        return os.path.islink(self.shared_link)  # noqa: PTH114 - this one raises no error

    @property
    def shared(self) -> Home:
        """The home as the user knows it. Except on a secondary, that is this one."""
        return Home(self.shared_link.readlink()) if self.is_secondary else self

    def has_secondaries(self) -> bool:
        """Return whether other machines may change the rules and the settings."""
        return self.is_secondary or os.path.isdir(self.changes)  # noqa: PTH112 - as above

    def claim_databases(self) -> None:
        """Keep other machines from the databases while this process runs. Call it after `prepare`.

        Raises OnAnotherMachine.
        """
        if not self.is_secondary and (primary := machines.other_primary(self.root)) is not None:
            # This process has found the home before it had a primary.
            message = f"{primary} has just begun to use {self.root}"
            raise OnAnotherMachine(message, hint="run this command again")

    def require_primary(self, what: str) -> None:
        """Raise OnAnotherMachine on a secondary. `what` is the subject of the message."""
        if self.is_secondary:
            raise OnAnotherMachine(
                f"{what} needs the databases of {self.shared.root}, which {self.primary()} has",
                hint="run it there, or run `dpip node stop` there and here. If that machine is"
                f" gone for good, delete {self.claim}",
            )

    def primary(self) -> str:
        """Return the primary's host name. Only a secondary may ask: the primary has it locked."""
        host = ""
        with contextlib.suppress(OSError):
            host = machines.Claim.decode(self.claim.read_bytes()).host
        return host or "another machine"

    def has_state(self) -> bool:
        """Return whether the home has, or had, databases. Commands that only read create none.

        Raises HomeTooOld, so that nobody takes such a home for one without rules.
        """
        check_format(self.root)
        return self.needs_state() or self.state.exists() or self.is_secondary

    def needs_state(self) -> bool:
        """Return whether a missing `state.db` is a loss, so that no empty one may replace it."""
        return self.state_mark.exists() or self.whole_uploads.exists() or self.restore_lock.exists()

    def published_index(self, name: str) -> Path:
        """Return the database of the index that is published under an IPNS name."""
        return self.published_indexes / f"{name}.sqlite3"

    def published_names(self) -> list[str]:
        """Return the IPNS names under which this home publishes an index."""
        names = (path.stem for path in self.published_indexes.glob("k*.sqlite3"))
        return sorted(name for name in names if "." not in name)  # Not one that was set aside.

    def advisories(self, key: str) -> Path:
        """Return the copy of an OSV feed."""
        return self.guard / f"osv-{key}.json"


def _stem(name: str) -> str:
    if name.startswith("setup."):
        # A project has files of this name, too.
        return name
    return name.partition(".")[0] or name


ENTRIES = frozenset(
    _stem(getattr(Home, name).parts[0])
    for name, value in vars(Home).items()
    if isinstance(value, _Entry)
) | {"lost+found"}  # a disk of its own
"""The names of all files in a home up to the first dot, which covers journals and old logs."""


_EMPTIED = (
    Home.archives, Home.blocks, Home.changes, Home.guard, Home.install_cache, Home.ipns_records,
    Home.published_indexes, Home.repositories, Home.reserve, Home.resolver_cache, Home.staging,
    Home.tools, Home.uploads,
)  # fmt: skip
"""Names that anybody might use, and at or below which dpip deletes."""
_ONLY_OF_DPIP = (
    Home.state_mark, Home.node_lock, Home.node_users, Home.owner_key, Home.restore_lock,
    Home.claim, Home.shared_link, Home.lock_summaries, Home.node_key, Home.whole_archives,
    Home.whole_uploads, Home.packs, Home.followed_indexes, Home.uv_caches, Home.environments,
    Home.partial_downloads, *map(Path, _BEFORE_STATE_DB),
)  # fmt: skip
"""Any of these shows that a folder is a home, even if that has lost most of its files."""
_OF_COMMANDS = (
    "resolve/*resolve-*.sqlite", "resolve/mentioned-*", "bytecode/*-*.v2",
    "bytecode/prepared-v[0-9]*", "guard/osv-*", "changes/*.change", "ipns/*.ipns-record",
)  # fmt: skip
"""Patterns for what a command may write into a home in which no node has run yet."""
_GITIGNORE = "# A data directory of dpip: it contains private keys.\n*\n"


def check_not_foreign(home: Path) -> None:
    """Raise NotAHome for a folder that dpip has never used, and in which it would delete files.

    Other files do no harm, such as prepared settings or those in the home directory of a service.
    """
    if any(os.path.lexists(home / name) for name in _ONLY_OF_DPIP):
        return
    taken = [name for name in _EMPTIED if _has_content(home / name)]
    if not taken:
        return
    with contextlib.suppress(OSError, ValueError):
        if any(any(home.glob(pattern)) for pattern in _OF_COMMANDS):
            return
        if Home(home).gitignore.is_file() and Home(home).gitignore.read_text() == _GITIGNORE:
            return
    # Again, because another command may be creating the home right now.
    if not any(os.path.lexists(home / name) for name in _ONLY_OF_DPIP):
        raise NotAHome(
            f"{home} is not a data directory of dpip, which would delete {home / taken[0]}"
        )


def _has_content(path: Path) -> bool:
    """Return whether a path is a file, or a folder that is neither empty nor an empty volume."""
    try:
        return any(each.name != "lost+found" for each in path.iterdir())
    except OSError as error:
        return isinstance(error, NotADirectoryError) and os.path.lexists(path)


def belongs_to_process(path: Path) -> bool:
    """Return whether a path, relative to a home, is a lock, or a record or a log of its node."""
    of_commands = (Home.node_users, Home.claims)
    marks = (Home.start_failure, Home.network_mark)
    of_node = (Home.node_record, Home.server_id, Home.log, *marks, *of_commands)
    return path.suffix == ".lock" or str(path).startswith(tuple(map(str, of_node)))


def check_format(home: Path) -> None:
    """Check that this program can read and write the databases of a home. Nothing is written.

    Raises SqliteTooOld, and HomeTooOld if the home has a file that is too old to migrate.
    """
    _check_sqlite()
    for name in _BEFORE_STATE_DB:
        if os.path.exists(home / name):  # noqa: PTH110 - this one raises no error
            raise HomeTooOld(f"{home / name} has a format that is too old for this release")
    formats = {Home(home).state: OLDEST_STATE_FORMAT, Home(home).catalog: OLDEST_CATALOG_FORMAT}
    for path, oldest in formats.items():
        if 0 < _format_of(path) < oldest:
            raise HomeTooOld(f"{path} has a format that is too old for this release")


def _check_sqlite() -> None:
    """Refuse an old SQLite at once, because it would fail only at the first statement it lacks."""
    import sqlite3  # noqa: PLC0415 - see `_format_of`

    if sqlite3.sqlite_version_info < OLDEST_SQLITE:
        raise unusable_sqlite(f"has {sqlite3.sqlite_version}")


def unusable_sqlite(found: str) -> SqliteTooOld:
    """Return the error for dpip's Python. `found` says what it has, as in "has 3.26.0"."""
    needed = ".".join(map(str, OLDEST_SQLITE))
    return SqliteTooOld(
        f"dpip needs SQLite {needed} or later, but its Python {found}; install dpip with another"
        " Python, for example by `uv tool install --managed-python --reinstall .` in its clone"
    )


def _format_of(database: Path) -> int:
    """Return the format of an SQLite file; 0 if it is missing, new or damaged."""
    if not database.exists():
        return 0
    import sqlite3  # noqa: PLC0415 - every command imports this module, and some need no database

    # Without `immutable`, even a reader creates files beside the database, or merges its log.
    uri = f"{database.absolute().as_uri()}?mode=ro&immutable=1"
    try:
        with contextlib.closing(sqlite3.connect(uri, uri=True)) as connection:
            return int(connection.execute("PRAGMA user_version").fetchone()[0])
    except sqlite3.Error:
        return 0  # whoever opens it reports or repairs the damage


def prepare(home: Path, *, checks_format: bool = True) -> None:
    """Create a home that only its owner can access and git ignores, or make an existing one so.

    A directory that has other files too, or is shared like /tmp, does not change. Whatever writes
    to a home calls this first. Raises HomeTooOld, SqliteTooOld, HomeNotWritable and
    HomeOfAnotherUser.
    """
    _refuse_root(home)
    try:
        if checks_format:
            check_format(home)
        make_folder(home, 0o700)
        renew_times(home)
        is_shared = home.stat().st_mode & stat.S_ISVTX
        if is_shared or (Home(home).gitignore.exists() and is_private(home)):
            return
        if all(_stem(entry.name) in ENTRIES for entry in home.iterdir()):
            _restrict(home)
            _hide_from_git(home)
    except OSError as error:
        raise HomeNotWritable(f"cannot write {home}: {error.strerror or error}") from None


def check_owner(home: Path, *, looks_deeper: bool = False) -> None:
    """Raise HomeOfAnotherUser if this user must not use a home, or cannot because of root's files.

    A home that is merely read-only passes. Each command calls this, so it looks only at the top of
    the home, unless `looks_deeper` allows it some milliseconds.
    """
    if os.name == "nt":
        return
    if users.is_root():
        if os.path.lexists(home):
            _refuse_root(home)
        return
    home = home.absolute()
    with contextlib.suppress(OSError):  # whoever uses the home reports that
        nearest = next(filter(os.path.lexists, (home, *home.parents)))
        owner = nearest.stat().st_uid
        if owner == user_id():
            if nearest == home and (path := _blocking_file_of_root(home, looks_deeper)):
                raise _left_by_root(path, home, repaired=home)
        elif not os.access(nearest, os.R_OK | os.X_OK if nearest == home else os.X_OK):
            if owner == 0 and (top := _folder_made_by_root(nearest, home)):
                raise _left_by_root(nearest, home, repaired=top)
            name = users.name_of(owner)
            raise HomeOfAnotherUser(f"cannot use the data directory: {nearest} belongs to {name}")


def _refuse_root(home: Path) -> None:
    """Keep root out of another user's home. Commands do not get here, see `cli/as_root.py`."""
    if (owner := users.other_owner(home)) is not None:
        raise HomeOfAnotherUser(
            f"root does not use the data directory {home}, which belongs to {users.name_of(owner)}",
            hint=f"run this as that user, or {OWN_HOME_HINT}",
        )


def _blocking_file_of_root(home: Path, looks_deeper: bool) -> Path | None:
    """Return a file or folder of root in a home that this user cannot work with, if any."""
    # An administrator may provide these, for example as read-only mounts of a container.
    only_read = {Home(home).config, Home(home).mirror_config, Home(home).owner_key}
    paths = [path for path in home.iterdir() if _stem(path.name) in ENTRIES - {"lost+found"}]
    # The list grows during the loop, so the upper levels come first.
    for path in paths:
        with contextlib.suppress(OSError):  # A running node renames and deletes files.
            status = path.lstat()
            if status.st_uid == 0 and not stat.S_ISLNK(status.st_mode):
                needed = os.R_OK if path in only_read else os.R_OK | os.W_OK
                if not os.access(path, needed):
                    return path
            if looks_deeper and stat.S_ISDIR(status.st_mode):
                with os.scandir(path) as entries:
                    paths += map(Path, islice(entries, max(0, _MAX_CHECKED - len(paths))))
    return None


def _folder_made_by_root(folder: Path, home: Path) -> Path | None:
    """Return the topmost folder of root on the way to a home that is rightly this user's.

    That is ~/.local if root has created it. None for a folder such as /root.
    """
    for each in (folder, *folder.parents):
        if each.parent.stat().st_uid == user_id():
            return each
    return home if folder == home else None


def _left_by_root(path: Path, home: Path, *, repaired: Path) -> HomeOfAnotherUser:
    """Return the error for a path of root. The repair gives the folder `repaired` to this user."""
    import shlex  # noqa: PLC0415 - every command imports this module

    commands = [["chown", "-hR", str(user_id()), str(repaired)]]
    record = Home(home).node_record
    if not os.access(home, os.X_OK) or (record.exists() and record.lstat().st_uid == 0):
        # Root's node would go on writing. And sudo has a PATH of its own, which may lack dpip.
        commands.insert(0, [sys.executable, "-Pm", "dpip", "node", "stop", "--home", str(home)])
    repair = ", and then ".join(f"`sudo {shlex.join(command)}`" for command in commands)
    return HomeOfAnotherUser(
        f"{path} belongs to root, probably because dpip has run with sudo",
        hint=f"if this data directory is yours, run {repair}",
    )


def renew_times(home: Path) -> None:
    """Mark the files with the rules, settings and keys of a home as used. Errors are ignored.

    Scratch disks have cleaners that delete files by their age. These files change rarely, and a
    home that has lost them looks like a new one: its blocks would end without a word.
    """
    for paths in {each.root: each for each in (Home(home), Home(home).shared)}.values():
        # To a shell, settings that are newer than this mark have been edited, and may have rules.
        is_mark_valid = _is_as_new(paths.no_rules_mark, paths.config)
        for path in filter(_is_due, _irreplaceable_files(paths)):
            with contextlib.suppress(OSError):
                os.utime(path)
                if path == paths.config and is_mark_valid:
                    os.utime(paths.no_rules_mark)


def _is_as_new(path: Path, other: Path) -> bool:
    try:
        return path.stat().st_mtime_ns >= other.stat().st_mtime_ns
    except OSError:
        return False


def _is_due(path: Path) -> bool:
    """Return whether a file's times are a day old. A new time makes others read the file again."""
    try:
        status = path.stat()
    except OSError:
        return False
    return min(status.st_mtime, status.st_atime) < time.time() - _DAY


def _irreplaceable_files(home: Home) -> Iterator[Path]:
    """Yield those whose loss nobody would notice. Lost uploads are reported, and may be many."""
    folders = [home.keys, home.sign_in, home.changes, home.uv_caches]
    if _is_due(home.state_mark):
        # Once a day, because there is a mark for each private archive.
        folders += [home.owner_files, home.reader_files]
    for folder in folders:
        with contextlib.suppress(OSError):
            yield from folder.iterdir()
    yield from (home.state, Path(f"{home.state}-wal"), home.state_mark)
    yield from (home.config, home.mirror_config, home.setup_record, home.gitignore)
    yield from (home.owner_key, home.node_key, home.koi_identity, home.upstream_credentials_mark)


def on_this_machine(home: Path, *, creates: bool = False) -> Path:
    """Return a home, or a local folder in its place if another machine has its databases.

    With `creates`, a new home is made and claimed now, so that of several machines that start
    together all but one learn here that they are secondaries. Raises HomeNotWritable.
    """
    if Home(home).is_secondary:
        return home
    if creates and not os.path.exists(Home(home).claim):  # noqa: PTH110 - this one raises no error
        try:
            prepare(home)
        except DpipError:
            return home  # whoever uses it reports that

    def has_local_node() -> bool:
        # Taking the home over would leave that node behind, on the port of the next one.
        return is_held(Home(machines.local_folder(home)).node_lock)

    if machines.other_primary(home, claims=creates, stays_secondary=has_local_node) is None:
        return home
    try:
        local = Home(machines.make_local_folder(home))
        with contextlib.suppress(FileExistsError):
            local.shared_link.symlink_to(home.resolve())
    except OSError as error:
        message = f"another machine is using {home}, and this one has no folder of its own"
        hint = "set TMPDIR to a directory on this machine"
        raise HomeNotWritable(f"{message}: {error.strerror or error}", hint=hint) from None
    # Compute nodes may have the home read-only.
    with contextlib.suppress(OSError):
        local.changes.mkdir(mode=0o700)
    return local.root


def protect(file: Path) -> None:
    """Create a file that only its owner can read, or restrict an existing one.

    Errors are ignored: opening the file will report them.
    """
    with contextlib.suppress(OSError):
        # An existing database is not opened, because closing it would release SQLite's locks.
        create(file, 0o600).close()
    _restrict(file)


@contextlib.contextmanager
def disk_errors(where: Path) -> Iterator[None]:
    """Raise DiskFull or HomeNotWritable where the file system refuses something."""
    try:
        yield
    except OSError as error:
        raise from_os(error, where) from None


def from_os(error: OSError, where: Path) -> DpipError:
    """Convert an error of the file system."""
    if error.errno in NO_SPACE:
        return DiskFull(f"no space left in {where}")
    return HomeNotWritable(f"cannot write {where}: {error.strerror or error}")


def _hide_from_git(home: Path) -> None:
    """Keep the keys out of commits, in case the home is inside a repository.

    There is no CACHEDIR.TAG: backup programs would then skip keys and private packages.
    """
    path = Home(home).gitignore
    try:
        with path.open("x") as file:
            file.write(_GITIGNORE)
    except FileExistsError:
        return
    except OSError:
        # The disk is full or read-only. An empty file would prevent the next attempt.
        with contextlib.suppress(OSError):
            path.unlink()


def _restrict(path: Path) -> None:
    # It may belong to another user, or be on a read-only disk.
    with contextlib.suppress(OSError):
        make_private(path)
