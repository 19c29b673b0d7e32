"""The one place that decides which parts of a URL are secret, and hides them.

A URL can have a secret as its password or user name, in its query, and in its path or its host, as
in `https://index.example/TOKEN/simple/`. Code that builds a message need not care: it passes URLs
as they are, and they are cleaned where text leaves the process.

    text goes to                     through                         which calls
    an error's message and hint      `DpipError`                     `hide_secrets`
    standard output and error        `cli/streams.py`                `hide_secrets`
    the debug log, the node's log    their formatters                `hide_secrets_in_log`
    other clients of a node          `node/access/error_answers.py`  `hide_urls`

Credentials are dropped, and queries hidden. But nothing tells a token in a path from the name of a
folder, so only what is known to be harmless is kept, and that depends on the reader. The user at a
terminal has to tell two indexes apart, and sees short or readable names, unless they come from a
variable. A log is pasted into reports, and a node does not know the variables of its commands, so a
log has only usual folders and the name of the project. Other clients see only public hosts. Code
that knows a URL to be public, such as the link in the reason for a block, calls `show_in_full`.

A URL in a file has to work, so it cannot pass such a filter. Who writes one chooses: `bare_url` for
dpip's own records, `without_password` and `with_variables` for the user's lock files, and
`may_hold_token` before it goes to anybody else. `tests/attacks/test_url_secrets.py` searches all
that each command prints and writes.
"""

from __future__ import annotations

import os
import re
from collections import deque
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import unquote, urlsplit

from dpip.base.secrets.token_shapes import (
    SHORTEST_TOKEN,
    USUAL_FOLDERS,
    VARIABLE,
    is_harmless,
    is_random_label,
    is_readable,
)

if TYPE_CHECKING:
    from collections.abc import Container, Mapping

HIDDEN = "***"
MASK = "****"
"""Stands for credentials where it matters that there are some, as in pip's output."""

# The patterns are compiled on first use, because every command imports this module. No part
# of a match reaches past the next scheme, so that the time is linear in the length of a hostile
# text. And none changes where a string ends, so that JSON stays valid.
_URL = r"""(?x)
    (?<![\w+])
    (?P<scheme>
        [\w+]+://
      | (?:git\+)?https?:/  # a URL that was taken for a path
      | (?<![/.~])/upstream/  # a node has URLs below this path
    )
    (?P<rest>
        (?: (?:(?!:/)\S)*@  # credentials, with any character
          | [^\s/:@\[]*:(?![\d\s]) (?:(?!:/)[^\n"@])*@  # a password with a space
        )?
        (?:(?![\w+]{1,20}://)[^\s"\\`<>\x1b?])*
        (?:\?[^\s"\\`<>\x1b]*)?  # a query may have another URL
        (?<![.,:;')]) (?<!'\])
    )
"""
_RELATIVE_QUERY = r"""(?<=[\w/])\?[\w.-]+=[^\s"\\`]*(?<![.,:;')])"""
_MORE_OF_A_QUERY = r"""&(?!subdirectory=|egg=)[\w.-]+=[^\s"\\`]*(?<![.,:;')])"""
_HOST = r"(?:[\w.${}*…-]*|\[[0-9a-fA-F:.]+\])(?::(?:\d{1,5}|PORT|\$\{\w+\}))?"
_HARMLESS_CREDENTIALS = r"git|USER:PASSWORD|TOKEN|(?:\w{1,19}:)?(?:\*{4}|\$\{\w+\})"
"""The user of `ssh://git@host`, the placeholders in dpip's help, and what is hidden already."""
_HARMLESS_FRAGMENT = r"(?:&?(?:egg|subdirectory|md5|sha\d+)=[\w./\[\],-]*)+"
_SECRET_VARIABLE = r"(?i)(?:TOKEN|SECRET|PASSW\w*|PASSPHRASE|CREDENTIALS?|AUTH|_KEY)(?:_?\d+)?$"
"""Only the last word says what a variable holds: AUTH_HOST and TOKEN_URL have no secrets."""

_LOCAL_SCHEMES = ("file://", "ipfs://", "ipns://", "s3://")
"""Their paths name files, and grant nothing."""

_SHORTEST_VALUE = 6
"""A variable with a shorter value is rather a switch, and hiding each "1" would ruin a text."""
_SHORTEST_TOKEN_AS_USER = 20
"""The tokens of the large hosts have at least this length."""
_LONGEST_FOR_OTHERS = 1000

_variables_in_urls: set[str] = set()
"""The names of the variables that this process has expanded in a line with a URL."""
_public_urls: deque[str] = deque(maxlen=1000)
"""The latest URLs that were given to `show_in_full`."""


# Variables


def expand_variables(text: str, environ: Mapping[str, str]) -> str:
    """Replace each `${NAME}` that has a value, as pip does. In a URL, it counts as a secret."""
    expanded = VARIABLE.sub(lambda match: environ.get(match[1]) or match[0], text)
    if "://" in expanded:
        _variables_in_urls.update(VARIABLE.findall(text))
    return expanded


def secret_variables(environ: Mapping[str, str]) -> dict[str, str]:
    """Return the variables that are named like secrets, or that a URL has referred to."""
    found = {}
    for name, value in environ.items():
        # The names count because a shell expands `https://host/$TOKEN/` before dpip sees it. But
        # to hide a plain word everywhere, as in POSTGRES_PASSWORD=postgres, would give it away.
        is_plain_word = value.isalpha() and value.islower()
        is_secret = re.search(_SECRET_VARIABLE, name) and not is_plain_word
        if len(value) >= _SHORTEST_VALUE and (is_secret or name in _variables_in_urls):
            found[name] = value
    return found


def with_variables(url: str, variables: Mapping[str, str]) -> str:
    """Return a URL without credentials with `${NAME}` in place of the value of each variable."""
    names = {bare_url(value): name for name, value in variables.items() if bare_url(value)}
    if not names:
        return url
    scheme, mark, rest = url.partition("://") if "://" in url else ("", "", url)
    host, slash, path = rest.partition("/")
    # An index may repeat its host in lower case.
    for value in names:
        if value not in host:
            host = host.replace(value.lower(), value)
    url = scheme + mark + host + slash + path
    # One pass, with the longest first: a value may be a part of another, or of a variable's name.
    values = "|".join(map(re.escape, sorted(names, key=len, reverse=True)))
    return re.sub(values, lambda match: f"${{{names[match[0]]}}}", url)


# Text for people


def hide_secrets(text: str) -> str:
    """Return any text, also JSON, for the user: its URLs have no secrets. It may be used twice."""
    return _hide(text, is_for_log=False)


def show_in_full(text: str) -> str:
    """Return a text whose URLs are public. From now on, `hide_secrets` leaves those as they are.

    This does not apply to a URL with credentials.
    """
    for match in re.finditer(_URL, text):
        if "@" not in match["rest"].partition("/")[0] and match[0] not in _public_urls:
            _public_urls.append(match[0])
    return text


def hide_secrets_in_log(text: str) -> str:
    """Like `hide_secrets`, but of a path only usual folders and the project or file are kept."""
    return _hide(text, is_for_log=True)


def hide_urls(text: str, public_hosts: Container[str] = ()) -> str:
    """Return a message for others than the node's owner: without URLs and their hosts.

    Of a URL on one of `public_hosts`, which are names without a port, the host is kept.
    """
    hosts: set[str] = set()

    def hidden(match: re.Match[str]) -> str:
        if match["scheme"] == "/upstream/":
            return match[0]  # the client's own request
        host = match["rest"].partition("/")[0].rpartition("@")[2]
        name = re.split("[:?#]", host)[0]
        if name in public_hosts:
            return f"{match['scheme']}{name}/{HIDDEN}"
        hosts.add(name)
        return "[hidden URL]"

    # After a URL that was hidden whole, nothing tells which word of the reason is its host.
    if unknown_host := re.search(rf"://{re.escape(HIDDEN)}(?!\.\w)", text):
        text = text[: unknown_host.end()]
    # A message may quote a request.
    text = re.sub(_URL, hidden, text)[: 2 * _LONGEST_FOR_OTHERS]
    # As in "the team server URL cannot be reached", which is clear without it.
    text = text.replace("server [hidden URL]", "server")
    for host in hosts - {"", "["}:
        if host in text:
            text = re.sub(rf"(?<!\w){re.escape(host)}(?!\w)", "[hidden host]", text)
    return text[:_LONGEST_FOR_OTHERS]


def mask_credentials(text: str) -> str:
    """Return a text with `MASK` for the credentials in its URLs, which `hide_secrets` keeps."""
    return re.sub(r"(?<=://)[^/]*@", f"{MASK}@", text)


def _hide(text: str, *, is_for_log: bool) -> str:
    if ":/" not in text and "?" not in text and "/upstream/" not in text:
        return text
    variables = secret_variables(os.environ)
    for name, value in variables.items():
        if re.search(r'[\s"]', value):  # The URL would seem to end within this value.
            text = text.replace(value, f"${{{name}}}")
    cleaner = _UrlCleaner(variables, is_for_log=is_for_log)
    text = re.sub(f"{_URL}|{_RELATIVE_QUERY}", cleaner.clean, text)
    if f"?{HIDDEN}" in text:
        # A space or a quote in a query has ended the match early.
        text = re.sub(_MORE_OF_A_QUERY, f"&{HIDDEN}", text)
    # The reason of an error repeats the host, as in "cannot connect to HOST".
    for name, shown_name in cleaner.secret_hosts.items():
        text = text.replace(name, shown_name).replace(name.lower(), shown_name)
    return text


class _UrlParts(NamedTuple):
    """What follows the scheme of a URL. Only `path` has its delimiter."""

    credentials: str
    host: str
    """With its port."""
    path: str
    query: str
    fragment: str


def _split(scheme: str, rest: str) -> _UrlParts | None:
    """Take a URL apart, even an invalid one; None if it is uncertain where its credentials end."""
    authority, slash, path = rest.partition("/")
    credentials, _, host = authority.rpartition("@")
    if "?" in host or "#" in host:
        host, slash, path = re.split("[?#]", host)[0], "", ""
    # An @ after the host names a revision or a view. But if that host is a single word, it may
    # rather be the beginning of credentials that have a slash.
    is_cut_off = "@" in path and "." not in host and "+" not in scheme
    if is_cut_off or "?" in credentials or not re.fullmatch(_HOST, host):
        return None
    path, _, fragment = path.partition("#")
    path, _, query = path.partition("?")
    return _UrlParts(credentials, host, slash + path, query, fragment)


class _UrlCleaner:
    """Replaces the URLs in one text. `variables` are the secret ones."""

    def __init__(self, variables: Mapping[str, str], *, is_for_log: bool) -> None:
        self._variables = variables
        self._is_for_log = is_for_log
        self.secret_hosts: dict[str, str] = {}
        """The hosts that had a secret, each with what is shown for it."""

    def clean(self, match: re.Match[str]) -> str:
        """Return what is shown for a match of `_URL` or of `_RELATIVE_QUERY`."""
        scheme = match["scheme"]
        if scheme is None:
            return f"?{HIDDEN}"
        is_local = scheme.endswith(_LOCAL_SCHEMES)
        is_public = not self._is_for_log and match[0] in _public_urls
        if is_public or (is_local and match["rest"].startswith("/")):
            return match[0]
        if (url := _split(scheme, match["rest"])) is None:
            return scheme + HIDDEN
        shown = scheme
        if re.fullmatch(_HARMLESS_CREDENTIALS, url.credentials):
            shown += f"{url.credentials}@"
        if is_local:
            shown += url.host + url.path
        else:
            shown += self._host(url.host) + self._path_and_revision(scheme, url.path)
        if url.query:
            shown += f"?{HIDDEN}"  # Without a mark, the rest would look like a link that works.
        if re.fullmatch(_HARMLESS_FRAGMENT, url.fragment):
            shown += f"#{url.fragment}"
        return shown

    def _host(self, host: str) -> str:
        name, colon, port = host.partition(":")
        if (shown_name := _shown_host(name, self._variables)) != name:
            self.secret_hosts[name] = shown_name
        return shown_name + colon + port

    def _path_and_revision(self, scheme: str, text: str) -> str:
        is_repository = "+" in scheme or ".git@" in text
        path, at, revision = text.partition("@") if is_repository else (text, "", "")
        return self._path(path) + at + with_variables(revision, self._variables)

    def _path(self, path: str) -> str:
        # A variable may also have the beginning of the URL, with its host.
        values = self._variables.values()
        of_variables = {part for value in values for part in re.split("[/?#@]", value)}
        # A segment may have parameters, as in `lamp-1.0.tar.gz;signature=…`.
        parts = with_variables(path, self._variables).split("/")
        segments = [part.partition(";")[0] for part in parts]
        shown: list[str] = []
        for position, segment in enumerate(segments):
            before = segments[position - 1] if position else ""
            is_last = segments[position + 1 : position + 3] in ([], [""])
            may_be_readable = not self._is_for_log and segment not in of_variables
            if is_harmless(segment, before, is_last=is_last) or (
                may_be_readable and is_readable(segment, before)
            ):
                shown.append(segment)
            elif shown[-1:] != [HIDDEN]:
                shown.append(HIDDEN)
        return "/".join(shown)


def _shown_host(name: str, variables: Mapping[str, str]) -> str:
    labels = with_variables(name, variables).split(".")
    return ".".join(HIDDEN if is_random_label(label) else label for label in labels)


# URLs in files


def bare_url(location: str) -> str:
    """Return a URL, even an invalid one or one in a requirement, without credentials and query.

    The fragment stays, because it may have the hash of the file. A path is returned as it is.
    """
    if "://" not in location:
        return location
    # The user of `ssh://git@host` is no secret, and the URL does not work without it.
    return re.sub(r"(?<=://)(?!(?<=ssh://)git@)[^/]*@|\?[^\s#]*", "", location)


def without_password(written: str) -> str:
    """Return a location of the user without literal credentials. User names and variables stay."""
    # As for pip, the credentials end at the last @: a user name may be an e-mail address.
    found = re.match(r"(?P<scheme>[\w+.-]+://)(?P<user>[^/:]*)(?::(?P<password>[^/]*))?@", written)
    if found is None:
        return written
    scheme, user, password = found["scheme"], found["user"], found["password"] or ""
    if len(user) >= _SHORTEST_TOKEN_AS_USER and not VARIABLE.search(user) and "ssh" not in scheme:
        user = user if VARIABLE.search(password) else ""
    kept = f"{user}:{password}" if VARIABLE.search(password) else user
    return f"{scheme}{kept}{'@' if kept else ''}{written[found.end() :]}"


class IndexTokens(NamedTuple):
    """What may be a token in the URL of an index.

    That is a part of its path, unless it is a usual name; or a part of its host that is random, or
    comes from a variable.
    """

    labels: frozenset[str]
    segments: frozenset[str]

    @classmethod
    def of(cls, index_url: str) -> IndexTokens:
        """Find them. This reads all variables of the process, so do it once for many files."""
        index = urlsplit(index_url)
        host = index.hostname or ""
        shown = _shown_host(host, secret_variables(os.environ)).split(".")
        segments = frozenset(_parts(unquote(index.path))) - USUAL_FOLDERS
        return cls(frozenset(host.split(".")).difference(shown), segments)

    @property
    def is_empty(self) -> bool:
        """Whether there are none, as for PyPI."""
        return not (self.labels or self.segments)

    def are_in(self, url: str) -> bool:
        """Return whether the URL of a file repeats any of them."""
        text = unquote(url)
        # The index may repeat the token in another host, as in TOKEN.files.example.
        if any(label in text.lower() for label in self.labels):
            return True
        if not self.segments.isdisjoint(_parts(text)):
            return True
        # A long one also counts inside another part, as in /dl-TOKEN/. A short one is there by
        # chance.
        return any(len(part) >= SHORTEST_TOKEN and part in text for part in self.segments)


def _parts(decoded: str) -> list[str]:
    # An index and a file are split alike, because a token may itself have a "=", as base64 does.
    return re.split("[/?&=]", decoded)


def may_hold_token(url: str, index_url: str) -> bool:
    """Return whether the URL of a file repeats one of the `IndexTokens` of its index."""
    return IndexTokens.of(index_url).are_in(url)
