"""Finds the files that a command names by their URL, and the SHA-256 that it expects of each.

When pip or uv downloads a file, its request does not say which hash it expects: neither the one in
its lock file, nor the one in the URL's fragment. So dpip collects the hashes beforehand, and its
proxy adds the hash to the request. The node can then find the file by its hash, and need not read
the project's page on the index (`node/relay/files/`).

The proxy also tells the node whether a URL is *direct*: a requirement in itself, as in
`lamp @ https://files.example/lamp-1.0.tar.gz`. No index page says what such a URL must contain.

Lock files and requirements files are parsed. Arguments, project files and scripts are only searched
with regular expressions, because a URL can be anywhere in them, as in `sh -c "pip install URL"`.
Missing one does no harm: the node then finds the file by its page, or the tool gets it from its
host.
"""

from __future__ import annotations

import re
import threading
from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import unquote

from dpip.base.archive_suffixes import ARCHIVE_PATTERN, ARCHIVE_SUFFIXES
from dpip.base.files.text import text_of
from dpip.base.http.urls import Origin, index_root, origin_of, without_credentials
from dpip.base.secrets.url_secrets import expand_variables
from dpip.client.command.lock_files import LockText
from dpip.tools import TOOLS, unwrapped
from dpip.tools.calls import possible_words
from dpip.tools.files import PROJECT_FILE
from dpip.tools.uv import UV

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

    from dpip.client.command.command_files import CommandFiles, ToolCommand

MAX_LINK_PAGES = 32

# The searched texts may be hostile, so a search must not take quadratic time. `_ARCHIVE_IN_TEXT`
# and `_SCRIPT_METADATA` read far ahead. If that fails, their second alternative consumes the text
# and leaves the group empty, so that it is not read again from the next position.
_PLAIN_URL = r"""https?://[^\s"'#?;]+"""
_ARCHIVE_URL = rf"""{_PLAIN_URL}{ARCHIVE_PATTERN}(?:[?#][^\s"']*)?(?![\w./-])"""
_ARCHIVE_IN_TEXT = f"({_ARCHIVE_URL})|{_PLAIN_URL}"
_AFTER_NAME = r"""[\w\]] *@ *(https?://[^\s"']+)"""
"""After a name, any URL is that of an archive: `lamp @ https://forge.example/lamp/tarball/main`."""
_IN_FRAGMENT = r"[#&]sha256=([0-9a-fA-F]{64})"
_HASH_OPTION = r"--hash[= ]+sha256:([0-9a-fA-F]{64})"
_SCRIPT_METADATA = r"(?ms)^# /// script[ \t\r]*$(?:(.*?)^# ///[ \t\r]*$|.*)"
_RENEWING_SUBCOMMANDS = ("lock", "update", "upgrade")
_RENEWING_OPTIONS = ("upgrade", "upgrade-package", "upgrade-group", "refresh", "refresh-package")
"""The subcommands and options with which a tool updates its lock file."""


class NamedFile(NamedTuple):
    """What a command says about a URL. `sha256` is empty if it gives no hash."""

    sha256: str
    is_direct: bool


def _split_url(url: str) -> tuple[str, str]:
    """Return a URL's base, such as "https://files.example", and its unquoted path.

    The result must be the same for a URL as it is written and as a tool requests it. Tools quote
    paths differently, and send credentials in a header. The query is left out because it may be a
    signature that has been renewed. `urlsplit` would take too long for a large lock file.
    """
    without_query = url.partition("#")[0].partition("?")[0]
    scheme, _, rest = without_query.partition("://")
    authority, _, path = rest.partition("/")
    _credentials, _, host = authority.rpartition("@")
    return f"{scheme}://{host}", unquote(path)


@lru_cache(maxsize=64)
def _parse_origin(base_url: str) -> Origin | None:
    """Parse a URL without a path; None if invalid. Cached, as lock files repeat the same host."""
    return origin_of(base_url) if index_root(base_url) else None


class NamedFiles:
    """The files of a command by their URL, and its pages of `--find-links`.

    `named_files` fills it before the tool starts. The proxy then calls `get` with requested URLs.
    """

    def __init__(self) -> None:
        self._files: dict[tuple[Origin, str], NamedFile] = {}
        self._pending: list[tuple[str, str]] = []
        """URLs and hashes from lock files that are not in `_files` yet."""
        self._added: list[tuple[str, str]] = []
        """The URLs and hashes that are in `_files`, as they were written."""
        self._locked_archives: dict[tuple[str, str], list[LockText]] = {}
        """For each direct URL in a lock file, as `_split_url` returns it: the lock files."""
        self._reading = threading.Lock()
        self.origins: set[str] = set()
        """Where the files and pages are, such as "https://files.example"."""
        self.link_pages: tuple[str, ...] = ()
        """The URLs of the `--find-links` pages."""

    def add(self, url: str, sha256: str, *, is_direct: bool = False) -> None:
        """Add a file. If it is named twice with different hashes, neither counts."""
        base_url, path = _split_url(url)
        origin = _parse_origin(base_url)
        if origin is None:
            return  # The tool reports an invalid URL.
        self._added.append((url, sha256))
        # Only a locked file with a hash is known to be from an index. Any other counts as direct.
        file = NamedFile(sha256, is_direct or not sha256)
        earlier = self._files.setdefault((origin, path), file)
        if earlier != file:
            # The command names this URL twice, in different ways.
            agreed_hash = sha256 if earlier.sha256 == sha256 else ""
            self._files[origin, path] = NamedFile(agreed_hash, is_direct=True)
        self.origins.add(base_url)

    def add_locked(self, files: list[tuple[str, str]]) -> None:
        """Add the URLs and hashes of a lock file.

        There may be thousands, and a tool with nothing to do requests none of them. So they are
        parsed only at the first `get`.
        """
        self._pending += files
        # The proxy has to know the hosts at once. Cutting each URL after the slash that ends its
        # host is quick, and leaves only a few different prefixes to parse.
        for prefix in {_up_to_path(url) for url, _ in files}:
            base_url, _ = _split_url(prefix)
            if _parse_origin(base_url) is not None:
                self.origins.add(base_url)

    def add_direct(self, url: str, sha256: str = "") -> None:
        """Add the URL of a requirement. A hash in its fragment takes precedence over `sha256`.

        A path or a repository is ignored.
        """
        in_fragment = re.search(_IN_FRAGMENT, url)
        self.add(url, (in_fragment[1] if in_fragment else sha256).lower(), is_direct=True)

    def add_locked_archive(self, url: str, hashes: set[str], locks: list[LockText]) -> None:
        """Add a direct URL of a lock file. Its hash holds only for the queries in `locks`."""
        _add_direct_url(self, url, hashes)
        self._locked_archives[_split_url(url)] = locks

    def add_link_pages(self, find_links: Iterable[str]) -> None:
        """Add the values of `--find-links`. Those that are not HTTP URLs are ignored."""
        for url in filter(index_root, find_links):
            if re.fullmatch(_ARCHIVE_URL, url):
                self.add_direct(url)
            elif "?" in url:
                continue  # A query may be a secret, and the node stores a page with its URL.
            elif len(self.link_pages) < MAX_LINK_PAGES:
                self.link_pages = tuple(dict.fromkeys((*self.link_pages, as_requested(url))))
                base_url, _ = _split_url(url)
                self.origins.add(base_url)

    def get(self, url: str) -> NamedFile | None:
        """Return what the command says about a valid URL; None if it does not name it."""
        self._add_pending()
        base_url, path = _split_url(url)
        origin = _parse_origin(base_url)
        locks = self._locked_archives.get((base_url, path))
        query = url.partition("#")[0].partition("?")[2]
        pattern = rf"""\?{re.escape(query)}["'#\s]"""
        if locks and query and not any(re.search(pattern, lock.text) for lock in locks):
            # The project has changed `archive.tar.gz?sha=v1` to `?sha=v2` since it was locked.
            return NamedFile("", is_direct=True)
        return self._files.get((origin, path)) if origin else None

    def urls_and_hashes(self) -> list[tuple[str, str]]:
        """Return each valid URL with its SHA-256, which may be empty."""
        self._add_pending()
        return self._added

    def _add_pending(self) -> None:
        with self._reading:
            while self._pending:
                self.add(*self._pending.pop())


def _up_to_path(url: str) -> str:
    """Return "https://files.example/" for "https://files.example/lamp-1.0.tar.gz"."""
    slash = url.find("/", len("https://"))
    return url if slash == -1 else url[: slash + 1]


def as_requested(url: str) -> str:
    """Return the valid URL of a page as the node gets it: without credentials or default port."""
    scheme = url.partition("://")[0]
    address = without_credentials(url).partition("#")[0].partition("://")[2]
    host, _, path = address.partition("/")
    root = index_root(f"{scheme}://{host}")
    return f"{root}{path}"


def named_files(command: ToolCommand) -> NamedFiles:
    """Return the files in a command's arguments, requirements, scripts, project and lock files."""
    result = NamedFiles()
    files = command.files
    # A command that updates its lock file wants what is at a URL now, and not the locked file.
    if not _renews_lock(command):
        locks = lock_texts(command, files)
        for lock in command.summaries(locks):
            result.add_locked(lock.files)
            for url, hashes in lock.archives:
                result.add_locked_archive(url, set(hashes), locks)
    texts = list(project_texts(command))
    for script in files.scripts:
        texts += re.findall(_SCRIPT_METADATA, text_of(script))
    for text in texts:
        for url in _archive_urls_in(text):
            # A project names a URL without a hash. Keep the lock file's entry, which has one.
            if result.get(url) is None:
                result.add_direct(url)
    for argument in command.argv:
        _add_urls_in_argument(result, argument, command.environ)
    for entry in files.requirements:
        if entry.requirement.url:
            _add_direct_url(result, entry.requirement.url, set(entry.sha256_hashes))
    return result


def _renews_lock(command: ToolCommand) -> bool:
    """Return whether a command names a tool that may update a lock file."""
    if any(call.subcommand in _RENEWING_SUBCOMMANDS for call in command.calls_of(*TOOLS)):
        return True
    # In `sh -c 'pip install -U uv && uv sync'`, the option says nothing about a lock file.
    calls = command.calls_of(*(tool for tool in TOOLS if tool.project_file))
    return any(call.has(*_RENEWING_OPTIONS) for call in calls)


def lock_texts(command: ToolCommand, files: CommandFiles) -> list[LockText]:
    """Return the lock files of a command: those it names, and those of its scripts and project."""
    script_locks = [Path(f"{script}.lock") for script in files.scripts]
    locks = [*files.locks, *(LockText(path.name, text_of(path)) for path in script_locks)]
    # uv.lock counts only for a command that may install from it. The lock file of a stranger's
    # repository must not choose the files for `uv pip install`, which uses no project.
    inner = unwrapped(command)
    if inner.uses_project and (inner.tool is UV or not inner.tool.is_known):
        locks.append(command.uv_lock())
    return locks


def project_texts(command: ToolCommand) -> Iterator[str]:
    """Yield the texts of the projects that a command may install."""
    if command.uses_project:
        yield command.project_text(command.tool.project_file or PROJECT_FILE)
    # As in `pip install -e .[test]` and `uv pip install -r pyproject.toml`.
    for arg in possible_words(command.argv):
        if arg.endswith("pyproject.toml"):
            yield text_of(command.folder / arg)
        elif arg.startswith((".", "/")):
            yield text_of(command.folder / arg.partition("[")[0] / "pyproject.toml")


def _add_urls_in_argument(files: NamedFiles, argument: str, environ: Mapping[str, str]) -> None:
    """Add the archive URLs in a command-line argument, which may be a whole shell script."""
    if "://" not in argument:
        return
    for raw_line in argument.replace("\\\n", " ").splitlines():
        # Expand the environment variables that are set, and leave the others as they are.
        line = expand_variables(raw_line, environ)
        for url in _archive_urls_in(line):
            # A line of a script may have several requirements. So only the hashes that directly
            # follow a URL are its own.
            options = re.match(rf"(?:\s+{_HASH_OPTION})*", line.partition(url)[2])
            hashes = re.findall(_HASH_OPTION, options[0] if options else "")
            _add_direct_url(files, url, set(hashes))


def _add_direct_url(files: NamedFiles, url: str, hashes: set[str]) -> None:
    # If several hashes are allowed, there is no telling which one the file at a URL has.
    sha256 = next(iter(hashes)) if len(hashes) == 1 else ""
    files.add_direct(url, sha256)


def _archive_urls_in(text: str) -> list[str]:
    """Return the URLs of the archives in a string, with their fragments."""
    if "://" not in text or not any(mark in text for mark in ("@", *ARCHIVE_SUFFIXES)):
        return []  # A shortcut for most project files and index URLs: neither pattern can match.
    urls = *re.findall(_ARCHIVE_IN_TEXT, text), *re.findall(_AFTER_NAME, text)
    # uv allows the semicolon of a marker directly after a URL.
    return [url.rstrip(";") for url in urls if url]
