"""Turns the records of a command's debug log into lines that are safe to paste into a report.

Every record passes the one formatter of `DebugHandler`, so no call of the log can leak a secret:

- Of a URL, only the parts that are known to be harmless are kept (`base/secrets/`).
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

from dpip.base.secrets.url_secrets import HIDDEN, hide_secrets_in_log, secret_variables
from dpip.cli.text import printable

if TYPE_CHECKING:
    from collections.abc import Mapping

_LONGEST_TEXT = 2000
"""Characters. The time for the searches grows faster than the length of a text."""
_OTHER_SECRETS = re.compile(
    r"""
    (?:authorization|cookie|password|secret|token)['"]?\s*[:=].*  # a header, or a setting
    | \b(?:bearer|basic)\s+\S+
    | \bdpip-[\w-]{32,}  # a token of dpip
    | [^\s:]+:\S+@  # credentials without a scheme, as a proxy may have them
    | (?<=\?)\S+  # the query of a relative URL
    """,
    re.VERBOSE | re.IGNORECASE | re.DOTALL,
)
_SYSTEM_MODULES = frozenset({"builtins", "socket", "ssl"})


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
        # The longest first, because one may be a part of another.
        self._secrets = sorted(secret_variables(environ).values(), key=len, reverse=True)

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
        text = hide_secrets_in_log(text)
        for secret in self._secrets:
            text = text.replace(secret, HIDDEN)
        # The end of a long text is dropped with the word before it, which may be half a secret.
        if len(text) > _LONGEST_TEXT:
            text = text[:_LONGEST_TEXT].rpartition(" ")[0] + "..."
        return _OTHER_SECRETS.sub(HIDDEN, text)


def _shown(value: object) -> object:
    """Return what stands for an argument of a record in its message."""
    if isinstance(value, BaseException):
        return _describe(value)
    if isinstance(value, str) and re.match(r"[\w+]+://", value):
        # Here it is still known where a URL ends, even if it contains a space.
        return value.replace(" ", "%20")
    return value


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
