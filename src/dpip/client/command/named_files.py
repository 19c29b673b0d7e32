"""The files that a command names by their URL, each with its SHA-256 if the command says it.

A tool does not send the hash that it expects: neither that of its lock file, nor the fragment of a
URL. The proxy adds it to the tool's request, so that the node can find the file by its hash and
need not read the page of its project (`node/relay/files/`). It also says which URLs are *direct*:
they are requirements themselves, and no index speaks for them.

Lock files and requirements files are parsed. Arguments, projects and scripts are only searched for
URLs, because these can be anywhere in them, as in `sh -c "pip install URL"`. A file that is missed
there is merely found by its page, or left to its host.

Those texts may be a stranger's. A pattern that reads far ahead therefore matches even if it finds
nothing there, with an empty group: otherwise it would read the same text again from the next start.
"""

from __future__ import annotations

import re
import threading
from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import unquote

from dpip.base.archive_suffixes import ARCHIVE_PATTERN, ARCHIVE_SUFFIXES
from dpip.base.http.urls import Origin, index_root, origin_of, without_credentials
from dpip.base.requirement_lines import VARIABLE
from dpip.client.command.command_files import CommandFiles, ToolCommand, read_text
from dpip.client.command.lock_files import LockText
from dpip.tools.files import PROJECT_FILE

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

MAX_LINK_PAGES = 32
_PLAIN_URL = r"""https?://[^\s"'#?;]+"""
_ARCHIVE_URL = rf"""{_PLAIN_URL}{ARCHIVE_PATTERN}(?:[?#][^\s"']*)?(?![\w./-])"""
_ARCHIVE_IN_TEXT = f"({_ARCHIVE_URL})|{_PLAIN_URL}"
_AFTER_NAME = r"""[\w\]] *@ *(https?://[^\s"']+)"""
"""After a name, any URL is that of an archive: `lamp @ https://forge.example/lamp/tarball/main`."""
_IN_FRAGMENT = r"[#&]sha256=([0-9a-fA-F]{64})"
_HASH_OPTION = r"--hash[= ]+sha256:([0-9a-fA-F]{64})"
_SCRIPT_METADATA = r"(?ms)^# /// script[ \t\r]*$(?:(.*?)^# ///[ \t\r]*$|.*)"
_RENEWS_LOCK = frozenset(
    {"lock", "update", "-U", "-P", "--upgrade", "--upgrade-package"}
    | {"--refresh", "--refresh-package"}
)


class NamedFile(NamedTuple):
    """What a command says about a URL. `sha256` is empty if it gives no hash."""

    sha256: str
    is_direct: bool


def _split(url: str) -> tuple[str, str]:
    """Return a URL up to its path but without credentials, and its unquoted path.

    Tools quote a path differently, and send credentials in a header. The query is left out because
    it may be a signature that has been renewed. `urlsplit` would take too long for a large lock
    file.
    """
    scheme, _, rest = url.partition("#")[0].partition("?")[0].partition("://")
    host, _, path = rest.partition("/")
    return f"{scheme}://{host.rpartition('@')[2]}", unquote(path)


@lru_cache(maxsize=64)
def _origin(host: str) -> Origin | None:
    """Return scheme, host and port; None if invalid. A lock file has thousands of URLs on one."""
    return origin_of(host) if index_root(host) else None


class NamedFiles:
    """The files of a command by their URL, and its pages of `--find-links`."""

    def __init__(self) -> None:
        self._files: dict[tuple[Origin, str], NamedFile] = {}
        self._locked: list[tuple[str, str]] = []
        """URLs and hashes from lock files that are not in `_files` yet."""
        self._added: list[tuple[str, str]] = []
        """The URLs and hashes that are in `_files`, as they were written."""
        self._reading = threading.Lock()
        self.origins: set[str] = set()
        """Where the files and pages are, such as "https://files.example"."""
        self.link_pages: tuple[str, ...] = ()

    def add(self, url: str, sha256: str, *, is_direct: bool = False) -> None:
        """Add a file. If it is named twice with different hashes, neither counts."""
        host, path = _split(url)
        if (place := _origin(host)) is None:
            return  # the tool reports an invalid URL
        self._added.append((url, sha256))
        key, file = (place, path), NamedFile(sha256, is_direct or not sha256)
        if (known := self._files.setdefault(key, file)) != file:
            self._files[key] = NamedFile(sha256 if known.sha256 == sha256 else "", is_direct=True)
        self.origins.add(host)

    def add_locked(self, files: list[tuple[str, str]]) -> None:
        """Add URLs with their hashes. They may be thousands, and are read at the first `get`."""
        self._locked += files
        # A tool with nothing to do makes no request, but the proxy has to know the hosts.
        for start in {url[: url.find("/", len("https://")) + 1] or url for url, _ in files}:
            if _origin(host := _split(start)[0]) is not None:
                self.origins.add(host)

    def add_direct(self, url: str, sha256: str = "") -> None:
        """Add the URL of a requirement. The hash in its fragment comes before `sha256`.

        A path or a repository is ignored.
        """
        in_fragment = re.search(_IN_FRAGMENT, url)
        self.add(url, (in_fragment[1] if in_fragment else sha256).lower(), is_direct=True)

    def add_link_pages(self, places: Iterable[str]) -> None:
        """Add the values of `--find-links`, as far as they are URLs."""
        for place in filter(index_root, places):
            if re.fullmatch(_ARCHIVE_URL, place):
                self.add_direct(place)
            # A query may be a secret, and a stored page has its URL.
            elif "?" not in place and len(self.link_pages) < MAX_LINK_PAGES:
                self.link_pages = tuple(dict.fromkeys((*self.link_pages, as_requested(place))))
                self.origins.add(_split(place)[0])

    def get(self, url: str) -> NamedFile | None:
        """Return what the command says about a valid URL; None if it does not name it."""
        self._read_locked()
        host, path = _split(url)
        return self._files.get((place, path)) if (place := _origin(host)) else None

    def urls_and_hashes(self) -> list[tuple[str, str]]:
        """Return each valid URL with its SHA-256, which may be empty."""
        self._read_locked()
        return self._added

    def _read_locked(self) -> None:
        with self._reading:
            while self._locked:
                self.add(*self._locked.pop())


def as_requested(url: str) -> str:
    """Return the valid URL of a page as the node gets it: without credentials or default port."""
    host, _, path = without_credentials(url).partition("#")[0].partition("://")[2].partition("/")
    return f"{index_root(url.partition('://')[0] + '://' + host)}{path}"


def named_files(command: ToolCommand) -> NamedFiles:
    """Return the files in a command's arguments, requirements, scripts, project and lock files."""
    named = NamedFiles()
    files = command.files
    # A command that renews its lock file wants to see what is at a URL now.
    if _RENEWS_LOCK.isdisjoint(arg.partition("=")[0] for arg in command.argv):
        for lock in command.summaries(lock_texts(command, files)):
            named.add_locked(lock.files)
            for url, hashes in lock.archives:
                _add_direct(named, [url], set(hashes))
    scripts = (
        each for path in files.scripts for each in re.findall(_SCRIPT_METADATA, read_text(path))
    )
    for text in (*project_texts(command), *scripts):
        for url in _urls_in(text):
            # The lock file has the hashes that its project leaves out.
            if named.get(url) is None:
                named.add_direct(url)
    for argument in command.argv:
        _add_argument(named, argument, command.environ)
    for given in files.requirements:
        if given.requirement.url:
            _add_direct(named, [given.requirement.url], set(given.sha256_hashes))
    return named


def lock_texts(command: ToolCommand, files: CommandFiles) -> list[LockText]:
    """Return the lock files of a command: those it names, and those of its scripts and project."""
    of_scripts = [Path(f"{script}.lock") for script in files.scripts]
    locks = [*files.locks, *(LockText(path.name, read_text(path)) for path in of_scripts)]
    # The lock file of a stranger's repository must not choose the files for `uv pip install`.
    if command.uses_project and (command.tool.reads_uv_settings or not command.tool.is_known):
        locks.append(command.uv_lock())
    return locks


def project_texts(command: ToolCommand) -> Iterator[str]:
    """Yield the texts of the projects that a command may install."""
    if command.uses_project:
        yield command.project_text(command.tool.project_file or PROJECT_FILE)
    # As in `pip install -e .[test]` and `uv pip install -r pyproject.toml`.
    for arg in command.argv[1:]:
        if arg.endswith("pyproject.toml"):
            yield read_text(command.folder / arg)
        elif arg.startswith((".", "/")):
            yield read_text(command.folder / arg.partition("[")[0] / "pyproject.toml")


def _add_argument(named: NamedFiles, text: str, environ: Mapping[str, str]) -> None:
    for written in text.replace("\\\n", " ").splitlines() if "://" in text else ():
        line = VARIABLE.sub(lambda name: environ.get(name[1], name[0]), written)
        _add_direct(named, _urls_in(line), set(re.findall(_HASH_OPTION, line)))


def _add_direct(named: NamedFiles, urls: Iterable[str], hashes: set[str]) -> None:
    # If several hashes are allowed, only the host of a file knows which it has.
    sha256 = next(iter(hashes)) if len(hashes) == 1 else ""
    for url in urls:
        named.add_direct(url, sha256)


def _urls_in(text: str) -> list[str]:
    """Return the URLs of the archives in a string, with their fragments."""
    if "://" not in text or not any(mark in text for mark in ("@", *ARCHIVE_SUFFIXES)):
        return []  # as for most projects and for the URL of an index, which need neither pattern
    # uv allows the semicolon of a marker directly after a URL.
    urls = *re.findall(_ARCHIVE_IN_TEXT, text), *re.findall(_AFTER_NAME, text)
    return [url.rstrip(";") for url in urls if url]
