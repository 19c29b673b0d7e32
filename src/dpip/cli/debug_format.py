"""Turns the records of a command's debug log into lines that are safe to paste into a report.

Every record passes the one formatter of `DebugHandler`, so no call of the log can leak a secret:

- Of a URL, only the parts that are known to be harmless are kept. An index may have a token in its
  path, as in `https://host/TOKEN/simple/`, and nothing tells that from the name of a folder.
- Of an exception that is not dpip's own, only the type is kept. Its message may quote anything:
  urllib, for example, takes a part of a password for a port, and complains about that.
- Tokens of dpip, credentials in headers, and the values of variables for secrets are hidden.
- Control characters are replaced, so that a server can neither steer the terminal nor forge a line.
"""

from __future__ import annotations

import logging
import os
import re
import time
import traceback
from typing import TYPE_CHECKING, TextIO

from dpip.base.archive_suffixes import ARCHIVE_SUFFIXES
from dpip.base.http.urls import USUAL_FOLDERS
from dpip.cli.text import printable

if TYPE_CHECKING:
    from collections.abc import Mapping

HIDDEN = "***"
_LONGEST_TEXT = 2000
"""Characters. The time for the searches grows faster than the length of a text."""
_SHORTEST_SECRET = 6
"""A variable with a shorter value is rather a switch, and hiding each "1" would ruin the log."""
_SECRET_VARIABLE = re.compile(r"TOKEN|SECRET|PASSW|PASSPHRASE|CREDENTIAL|AUTH|_KEY", re.IGNORECASE)
# A password may have any character, even a space. So all up to the last @ belongs to the URL.
_URL = re.compile(r"(?P<scheme>\w+://)(?:(?P<user>.*)@)?(?P<rest>\S*(?<![.,:;'\")]))", re.DOTALL)
_HOST = re.compile(r"(?:[\w.-]*|\[[0-9a-fA-F:.]+\])(?::\d{1,5})?")
_OTHER_SECRETS = re.compile(
    r"""
    (?:authorization|cookie|password|secret|token)['"]?\s*[:=].*  # a header, or a setting
    | \b(?:bearer|basic)\s+\S+
    | \bdpip-[\w-]{32,}  # a token of dpip
    | [^\s:]+:\S+@  # credentials without a scheme, as a proxy may have them
    | \?\S+  # the query of a relative URL
    """,
    re.VERBOSE | re.IGNORECASE | re.DOTALL,
)
_SYSTEM_MODULES = frozenset({"builtins", "socket", "ssl"})
_NODE_FOLDERS = frozenset(
    {"admin", "dpip", "files", "healthz", "ipfs", "ipns", "private", "readyz", "team", "upstream"}
)
_FOLDERS_OF_NAMES = frozenset({"simple", "+simple", "private", "admin"})
"""What follows these at the end of a path is the name of a project, or of a query to the node."""
_NAME = re.compile(r"[a-z._-]*(?:\d[a-z._-]*){0,4}")
"""A normalized name. Random tokens have capitals or more digits."""


class DebugHandler(logging.StreamHandler[TextIO]):
    """Writes records to a stream. `environ` has variables whose secret values must not appear."""

    def __init__(self, stream: TextIO, environ: Mapping[str, str]) -> None:
        super().__init__(stream)
        self.setFormatter(_Formatter(environ))

    def handleError(self, record: logging.LogRecord) -> None:  # noqa: N802 - the library's name
        """Drop a record that cannot be written. `logging` would print its arguments as they are."""


class _Formatter(logging.Formatter):
    """Makes lines such as `debug [0.250] message`, with the seconds since the log was started."""

    def __init__(self, environ: Mapping[str, str]) -> None:
        super().__init__()
        self._began = time.time()
        values = [value for name, value in environ.items() if _SECRET_VARIABLE.search(name)]
        # The longest first, because one may be a part of another.
        values.sort(key=len, reverse=True)
        self._secrets = [value for value in values if len(value) >= _SHORTEST_SECRET]

    def format(self, record: logging.LogRecord) -> str:
        """Return the line for a record, and those of its traceback."""
        message = str(_shown(record.msg))
        if isinstance(record.args, tuple) and record.args:
            message %= tuple(map(_shown, record.args))
        elif record.args:
            message %= record.args
        lines = [self._without_secrets(message)]
        if record.exc_info and (error := record.exc_info[1]):
            lines += _traceback_lines(error)
        prefix = f"{record.levelname.lower()} [{record.created - self._began:.3f}]"
        return "\n".join(f"{prefix} {printable(line)}" for line in lines)

    def _without_secrets(self, text: str) -> str:
        for secret in self._secrets:
            text = text.replace(secret, HIDDEN)
        return _OTHER_SECRETS.sub(HIDDEN, _without_secrets_in_urls(text))


def _shown(value: object) -> object:
    """Return what stands for an argument of a record in its message."""
    if isinstance(value, BaseException):
        return _without_secrets_in_urls(_describe(value))
    if isinstance(value, str):
        # Here it is still known where a URL ends, even if it contains a space.
        is_url = re.match(r"[\w+]+://", value)
        return _without_secrets_in_urls(value.replace(" ", "%20") if is_url else value)
    return value


def _without_secrets_in_urls(text: str) -> str:
    if len(text) > _LONGEST_TEXT:
        # Without its end, the user of a URL could pass for a host. So no URL of it is kept.
        text = text[:_LONGEST_TEXT].partition("://")[0] + "..."
    return _URL.sub(_harmless_url, text)


def _harmless_url(match: re.Match[str]) -> str:
    address = re.split(r"[?#]", match["rest"])[0]
    host, *segments = address.split("/")
    # In such a URL, it is not certain where the credentials end and the host begins.
    if re.search(r"[/?#]", match["user"] or "") or not _HOST.fullmatch(host):
        return match["scheme"] + HIDDEN
    # A segment may have parameters, as in `lamp-1.0.tar.gz;signature=…`.
    segments = [segment.partition(";")[0] for segment in segments]
    shown = [host]
    for position, segment in enumerate(segments):
        if _is_harmless(segments, position):
            shown.append(segment)
        elif shown[-1] != HIDDEN:
            shown.append(HIDDEN)
    return match["scheme"] + "/".join(shown)


def _is_harmless(segments: list[str], position: int) -> bool:
    """Return whether a part of a path is a usual folder, or the name of a package or a project."""
    segment = segments[position]
    if segment in USUAL_FOLDERS or segment in _NODE_FOLDERS:
        return True
    is_last = segments[position + 1 :] in ([], [""])
    if not is_last:
        return False
    if segment.removesuffix(".metadata").endswith(ARCHIVE_SUFFIXES):
        return True
    follows_index = position > 0 and segments[position - 1] in _FOLDERS_OF_NAMES
    return follows_index and _NAME.fullmatch(segment) is not None


def _describe(error: BaseException) -> str:
    """Return the message of an error of dpip, without those of other errors; else its type."""
    chain = _chain(error)
    if not _is_own(error):
        # Libraries wrap errors such as ConnectionRefusedError, which say more than their own.
        for cause in chain:
            if isinstance(cause, OSError) and type(cause).__module__ in _SYSTEM_MODULES:
                return _describe_system_error(cause)
        return type(error).__name__
    text = str(error) or type(error).__name__
    for cause in chain:
        if not _is_own(cause) and str(cause):
            text = text.replace(str(cause), type(cause).__name__)
    return text


def _describe_system_error(error: OSError) -> str:
    # Many reasons have no type of their own, such as "Network is unreachable".
    if type(error) is OSError and error.errno:
        return f"OSError ({os.strerror(error.errno)})"
    return type(error).__name__


def _is_own(error: BaseException) -> bool:
    return type(error).__module__.startswith("dpip.")


def _chain(error: BaseException) -> list[BaseException]:
    """Return an error and its causes, also those that `raise … from None` hides."""
    chain = [error]
    while (cause := chain[-1].__cause__ or chain[-1].__context__) and cause not in chain:
        chain.append(cause)
    return chain


def _traceback_lines(error: BaseException) -> list[str]:
    """Return the types and frames of an error and its causes, the first cause first."""
    lines: list[str] = []
    for each in reversed(_chain(error)):
        lines.append("  which led to:" if lines else "  Traceback (most recent call last):")
        for frame, number in traceback.walk_tb(each.__traceback__):
            code = frame.f_code
            lines.append(f'    File "{code.co_filename}", line {number}, in {code.co_name}')
        lines.append(f"  {type(each).__name__}")
    return lines
