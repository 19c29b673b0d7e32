"""Credentials of indexes: from the URL, from netrc, from uv's store, or from the keyring.

Secrets stay in this file's objects: they are never part of a message, a cache key, or an
output. The keyring may prompt and start programs, so it is asked only after a 401 or for a user
without a password, and only once for each index. uv's setting `authenticate` changes that for an
index; see `Login`.
"""

from __future__ import annotations

import json
import netrc
import os
import re
import subprocess
import threading
import time
from base64 import b64encode
from contextlib import suppress
from functools import cached_property
from importlib import import_module
from itertools import takewhile
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import quote, urlsplit

from dpip.base.errors import UsageError
from dpip.base.files import toml
from dpip.base.http.urls import index_root, origin_of, split_credentials, without_credentials
from dpip.base.system.places import uv_data
from dpip.base.system.programs import absolute_search_path, find_program

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    UserAndPassword = tuple[str, str]

RENEWAL_INTERVAL = 10.0
"""Seconds after a refusal in which further ones do not make a node read its credentials again."""
HOW_TO_AUTHENTICATE = (
    "add credentials to the index URL, to .netrc or with `uv auth login`, or renew them there; an"
    " index with a name also takes UV_INDEX_NAME_USERNAME and UV_INDEX_NAME_PASSWORD, or poetry's"
    " POETRY_HTTP_BASIC_NAME_USERNAME and POETRY_HTTP_BASIC_NAME_PASSWORD; a login that poetry has"
    " stored is used only after `poetry config repositories.NAME URL`; those in a keyring need the"
    " command `keyring` or dpip's extra `keyring`"
)
ANY_VARIABLE = re.compile(r"\$\{([^}]+)\}")
"""A variable in a URL, also one in small letters, which pdm expands and pip does not."""
_POLICY = "#authenticate="
"""What stands between a URL of `Login.url_of` and its `authenticate`."""


class Login(NamedTuple):
    """What a project or the user's variables say about signing in to an index."""

    user: str = ""
    password: str = ""
    authenticate: str = "auto"
    """uv's setting: with "always", no request goes without credentials; with "never", all do.

    GitLab sends a name that an anonymous caller cannot see to PyPI, and never asks for a login."""

    def url_of(self, index_url: str) -> str:
        """Return the URL of an index with this login, for the `index_urls` of `Credentials`."""
        url = index_url
        if self.user or self.password:
            secret = f"{quote(self.user, safe='')}:{quote(self.password, safe='')}"
            url = without_credentials(url).replace("://", f"://{secret}@", 1)
        return url if self.authenticate == "auto" else f"{url}{_POLICY}{self.authenticate}"


class KnownLogin(NamedTuple):
    """A login that the user has for an index: what to say if it is not sent."""

    why: str
    """Why it may not be sent, as a sentence."""
    hint: str


def split_policy(written: str) -> tuple[str, str]:
    """Return a result of `Login.url_of` as a plain URL, and the index's `authenticate`."""
    url, _, policy = written.partition(_POLICY)
    return url, policy or "auto"


class Credentials:
    """Finds the Authorization value for a URL. Thread-safe.

    Credentials in a URL are reused for the same host and port. If several indexes share those, a
    URL gets the credentials of the one with the most similar path, as with pip. Those from an https
    URL are never sent over http.
    """

    def __init__(
        self,
        index_urls: Iterable[str] = (),
        *,
        use_keyring: bool = True,
    ) -> None:
        self._by_host: dict[tuple[str, str], UserAndPassword] = {}
        self._use_keyring = use_keyring
        self._unread: dict[Path, str] = {}
        self._asked: set[str] = set()
        self._asking = threading.Lock()
        self._indexes: dict[str, UserAndPassword | None] = {}
        self._policies: dict[str | None, str] = {}
        """`Login.authenticate`, by the root of each index for which it is set."""
        for written in index_urls:
            url, policy = split_policy(written)
            bare, own = split_credentials(url)
            if policy != "auto":
                self._policies[index_root(bare)] = policy
            self._indexes[bare] = self._indexes.get(bare) or own
            self.find(url)

    def find(self, url: str) -> str | None:
        """Return the Authorization value of a URL: its own, a stored one, or its host's."""
        found = self._find(url)
        return basic(*found) if found else None

    def login_for(self, url: str) -> str | None:
        """Return what `find` does, unless that is no login.

        A user alone is none, nor is netrc's entry for any host, or a variable without its value.
        """
        found = self._find(url)
        if found is None or not found[1] or ANY_VARIABLE.fullmatch(found[1]):
            return None
        entries = self._netrc.hosts if self._netrc else {}
        if urlsplit(url).hostname not in entries and "default" in entries:
            user, _, password = entries["default"]
            if found == (user, password):
                return None
        return basic(*found)

    def is_ascii(self, url: str) -> bool:
        """Return whether all tools send the credentials of a URL alike. pip uses Latin-1."""
        return "".join(self._find(url) or ()).isascii()

    def unread_file_for(self, url: str) -> str | None:
        """Return a sentence on a file that cannot be read, and may have the login for a URL."""
        _ = self._netrc, self._logins_of_uv
        host = urlsplit(url).hostname or ""
        return next((why for path, why in self._unread.items() if _may_name(path, host)), None)

    def is_never_sent(self, url: str) -> bool:
        """Return whether the index of a URL has uv's `authenticate = "never"`."""
        return self._policy_for(without_credentials(url)) == "never"

    def _find(self, url: str) -> UserAndPassword | None:
        bare, own = split_credentials(url)
        if self._policy_for(bare) == "never":
            return None
        scheme, host = urlsplit(bare)[:2]
        if own is not None:
            self._by_host.setdefault((scheme, host.lower()), own)
        if own is None or not own[1]:
            own = self._of_index(bare) or own
        if own is None or not own[1]:
            own = self._stored_by_uv(bare, own[0] if own else None) or self._of_host(bare) or own
        return own

    def for_first_request(self, url: str) -> str | None:
        """Return what `find` does, unless the index has to get a login first. Raises UsageError."""
        bare = without_credentials(url)
        if self._policy_for(bare) != "always":
            # A user without a password is how uv and pip are told to look into the keyring.
            found = self._find(url)
            lacks_password = found is not None and not found[1] and self._is_at_index(bare)
            return self.ask_keyring(url) if lacks_password else self.find(url)
        known = self._of_index(bare) or self._stored_by_uv(bare, None) or self._of_host(bare)
        if authorization := self.find(url) if known and known[1] else self.ask_keyring(url):
            return authorization
        raise UsageError(
            f'{self._index_of(bare)} has authenticate = "always", but dpip has found no login',
            hint=HOW_TO_AUTHENTICATE,
        )

    def ask_keyring(self, url: str) -> str | None:
        """Ask the keyring for a login, and return the Authorization value."""
        bare, own = split_credentials(url)
        scheme, host = urlsplit(bare)[:2]
        index = self._index_of(bare)
        # Feeds on one host may have a token each, as with Azure.
        subject = index if index in self._indexes else host
        with self._asking:
            is_new = subject not in self._asked
            if is_new and self._use_keyring and self._policy_for(bare) != "never":
                self._asked.add(subject)
                named = own or self._indexes.get(index) or self._by_host.get((scheme, host.lower()))
                entry = from_keyring((index, host), (named and named[0]) or None)
                if entry and index in self._indexes:
                    self._indexes[index] = entry  # What its URL has was refused.
                elif entry:
                    self._by_host[scheme, host.lower()] = entry
        return self.find(bare)

    def _is_at_index(self, url: str) -> bool:
        return self._index_of(url) in self._indexes

    def _policy_for(self, url: str) -> str | None:
        return self._policies.get(index_root(self._index_of(url))) if self._policies else None

    def _of_host(self, url: str) -> UserAndPassword | None:
        scheme, host = urlsplit(url)[:2]
        schemes = ("https", "http") if scheme == "https" else (scheme,)
        candidates = [self._by_host.get((each, host.lower())) for each in schemes]
        known = next(filter(None, candidates), None)
        if known is not None and known[1]:
            return known
        if (named := self._in_netrc(url)) is None:
            return known
        # An entry without a password has a token as its login. A user in the URL comes before that.
        user, _, password = named
        return (user, password) if password or (user and known is None) else known

    def _in_netrc(self, url: str) -> tuple[str, str, str] | None:
        return self._netrc.authenticators(urlsplit(url).hostname or "") if self._netrc else None

    def _stored_by_uv(self, url: str, user: str | None) -> UserAndPassword | None:
        """Return the login of `uv auth login` for a URL. As for uv, netrc comes before it.

        It goes with the first request, because some indexes answer 404 in place of 401.
        """
        for root, login in self._logins_of_uv:
            if (index_root(url) or "").startswith(root) and user in {None, login[0]}:
                return None if self._in_netrc(url) else login
        return None

    @cached_property
    def _logins_of_uv(self) -> list[tuple[str, UserAndPassword]]:
        if not self._use_keyring:
            return []
        folder = Path(os.environ.get("UV_CREDENTIALS_DIR") or uv_data(os.environ) / "credentials")
        path = folder / "credentials.toml"
        try:
            return _read_logins_of_uv(path) if os.access(path, os.F_OK) else []
        except (OSError, ValueError, LookupError, TypeError, AttributeError):
            self._unread[path] = f"{path} cannot be read"
            return []

    def _of_index(self, url: str) -> UserAndPassword | None:
        own = self._indexes.get(self._index_of(url))
        return own if own and own[1] else None

    def _index_of(self, url: str) -> str:
        """Return the index on the host of a URL that shares most of its path; else the URL."""
        near = [each for each in self._indexes if urlsplit(each)[:2] == urlsplit(url)[:2]]

        def shared(index: str) -> int:
            pairs = zip(index.split("/"), url.split("/"), strict=False)
            return len(list(takewhile(lambda pair: pair[0] == pair[1], pairs)))

        return max(near, key=shared, default=url)

    @cached_property
    def _netrc(self) -> netrc.netrc | None:
        named = os.environ.get("NETRC")
        # Unlike pathlib, these raise no error if the home is unknown or cannot be entered.
        paths = map(os.path.expanduser, [named] if named else ["~/.netrc", "~/_netrc"])
        path = next(filter(os.path.isfile, paths), None)
        if path is None:
            return None
        try:
            return netrc.netrc(path)
        except netrc.NetrcParseError as error:
            # Its message may quote a password.
            why = f"cannot be read at line {error.lineno} or just before; a comment may cause that"
        except UnicodeDecodeError:
            why = "is not in UTF-8"
        except OSError as error:
            why = f"cannot be read: {error.strerror}"
        self._unread[Path(path)] = f"{path} {why}"
        return None


class RenewedCredentials:
    """The credentials of a process that outlives its tokens. Thread-safe.

    `read_url` returns the index URL as it is configured now, and `url` is its first result. After a
    refusal, that URL, netrc and the keyring are read again. `on_use` is called whenever credentials
    are found.
    """

    def __init__(self, url: str, read_url: Callable[[], str], on_use: Callable[[], None]) -> None:
        self._read_url = read_url
        self._on_use = on_use
        self._lock = threading.RLock()
        self._credentials = Credentials([url])
        self._written = self._credentials.find(without_credentials(url))
        self._next_renewal = 0.0
        self._has_changed = False

    def read_again(self) -> None:
        """Forget what was found. The keyring is asked at the next 401."""
        with self._lock:
            url, before = self._read_url(), self._written
            fresh = Credentials([url])
            self._credentials, self._written = fresh, fresh.find(without_credentials(url))
            self._has_changed, self._next_renewal = self._written != before, 0.0

    def find(self, url: str) -> str | None:
        """Return the Authorization value of a URL."""
        authorization = self._credentials.find(url)
        if authorization is not None:
            self._on_use()
        return authorization

    def login_for(self, url: str) -> str | None:
        """Return what `find` does, unless that is no login."""
        return self._credentials.login_for(url)

    def ask_keyring(self, url: str) -> str | None:
        """Return the Authorization value for a second attempt, after a 401."""
        with self._lock:
            if time.monotonic() >= self._next_renewal:
                self.read_again()
                self._next_renewal = time.monotonic() + RENEWAL_INTERVAL
            if not self._has_changed:
                self._credentials.ask_keyring(url)
            return self.find(url)

    def renew(self, url: str) -> str | None:
        """Return the Authorization value for a second attempt, after a 403, a 404 or a redirect.

        An index may answer so to an expired token. It far more often means what it says, so the
        keyring is asked only if the credentials have come from there.
        """
        with self._lock:
            index_url = self._read_url()
            bare, fresh = without_credentials(index_url), Credentials([index_url])
            is_from_keyring = self._credentials.find(bare) != self._written
            if fresh.find(bare) != self._written:
                self.read_again()
            elif is_from_keyring and time.monotonic() >= self._next_renewal:
                self._next_renewal = time.monotonic() + RENEWAL_INTERVAL
                # Other requests keep the old credentials meanwhile, and do not go without any.
                if fresh.ask_keyring(url) != self._written:
                    self._credentials = fresh
            return self.find(url)


class FixedCredentials:
    """Credentials that are one Authorization value for the host of a URL, or none at all."""

    def __init__(self, url: str, authorization: str | None) -> None:
        self._origin = origin_of(url)
        self._authorization = authorization

    def find(self, url: str) -> str | None:
        """Return the Authorization value of a URL."""
        return self._authorization if origin_of(url) == self._origin else None

    ask_keyring = find


def basic(user: str, password: str) -> str:
    """Return the Authorization value of RFC 7617."""
    return "Basic " + b64encode(f"{user}:{password}".encode()).decode()


def _may_name(path: Path, host: str) -> bool:
    """Return False only if a file, which may be in UTF-16, does not have the name of a host."""
    try:
        return host.encode() in path.read_bytes().replace(b"\0", b"").lower()
    except OSError:
        return True


def _read_logins_of_uv(path: Path) -> list[tuple[str, UserAndPassword]]:
    """Return the logins of `uv auth login`, each with the URL that it is for, the longest first."""
    logins = []
    for row in toml.parse(path.read_text("utf-8")).get("credential", ()):
        root, user = index_root(row["service"]), str(row.get("username", ""))
        if root and "password" in row:
            logins.append((root, (user, str(row["password"]))))
    return sorted(logins, key=lambda pair: len(pair[0]), reverse=True)


def from_keyring(services: Sequence[str], user: str | None) -> UserAndPassword | None:
    """Ask the keyring library, and then the `keyring` command, for the first of some services.

    The command may be in another environment, which has the back end of the index's vendor.
    """
    for look_up in (_of_library, _of_command):
        # The library may be missing, and its back ends raise anything. No key is no error.
        with suppress(Exception):
            if entry := next(filter(None, (look_up(service, user) for service in services)), None):
                return entry
    return None


def _of_library(service: str, user: str | None) -> UserAndPassword | None:
    keyring = import_module("keyring")
    if hasattr(keyring, "get_credential"):
        credential = keyring.get_credential(service, user)
        return (credential.username or user or "", credential.password) if credential else None
    # Libraries before version 15 know passwords of users only.
    password = keyring.get_password(service, user) if user else None
    return (str(user), password) if password else None


def _of_command(service: str, user: str | None) -> UserAndPassword | None:
    program = find_program("keyring", absolute_search_path(os.environ))
    # Both come from a URL, which may be a stranger's: the user `--disable` would turn the keyring
    # off for good. `--` is not used, because a script of this name may take arguments by position.
    if program is None or service.startswith("-") or (user or "").startswith("-"):
        return None
    # A file in the current folder can make a shim of asdf, mise or pyenv run any program. Other
    # commands stay there, because a back end may have been given the relative path of a key file.
    folder = Path(program).anchor if Path(program).parent.name == "shims" else None
    # Before version 25.2, keyring fails if no user name is given.
    arguments = (
        ["get", service, user] if user else ["--mode=creds", "--output=json", "get", service]
    )
    try:
        output = subprocess.run(
            [program, *arguments], cwd=folder, stdin=subprocess.DEVNULL, capture_output=True,
            text=True, timeout=60, check=True,
        ).stdout.strip("\r\n")  # fmt: skip
        credential = {"username": user, "password": output} if user else json.loads(output)
        return (str(credential["username"]), str(credential["password"])) if output else None
    except (OSError, subprocess.SubprocessError, ValueError, LookupError, TypeError):
        return None
