"""Base class of all errors that users see, and the common errors.

Exceptions of other libraries are converted where they are first caught: HTTP, SQLite, file system.
The command line prints `error: <message>` and `hint: <hint>`, and exits with `exit_code`; a server
answers with slug, message and hint.
"""

from __future__ import annotations

from typing import Any, ClassVar, Literal, Self, TypedDict

from dpip.base.secrets.url_secrets import hide_secrets, show_in_full

Side = Literal["ours", "theirs"]

FAULT_NOTICE = (
    "This is a fault of dpip {version}. To report it, see docs/manual/troubleshooting.md in its"
    " source code."
)
"""The line after a traceback."""


class ErrorJson(TypedDict):
    """A `DpipError` in JSON. `error` is its slug."""

    error: str
    message: str
    hint: str
    side: Side
    context: dict[str, str]


class DpipError(Exception):
    """An error with a stable slug, a message, a hint and an exit code.

    `side` is "ours" for problems of this machine, its configuration or the user's input, and
    "theirs" for those of an upstream, a peer or an archive. `context` has values for `--json`.
    `retry_after` is the number of seconds after which a retry may succeed; None if it cannot.

    Put URLs into `message` and `hint` as they are: their secrets are removed here.
    """

    slug: ClassVar[str] = "internal-error"
    exit_code: ClassVar[int] = 1
    side: ClassVar[Side] = "ours"
    default_hint: ClassVar[str] = ""
    # What a server answers. Without one, that is 500 for our side and 502 for theirs.
    http_status: ClassVar[int | None] = None
    # A server shows URLs in errors only to its owner, because they may hold a token.
    has_public_urls: ClassVar[bool] = False
    # What follows the message in the reason phrase of HTTP, because installers show no `hint`.
    short_hint: ClassVar[str | None] = None
    # Whether the hint knows of no particular cause, so that a caller may give better advice.
    has_general_hint = False

    def __init__(
        self,
        message: str,
        *,
        hint: str | None = None,
        retry_after: float | None = None,
        **context: Any,
    ) -> None:
        if self.has_public_urls:
            show_in_full(f"{message} {hint or ''}")
        self.message = hide_secrets(message)
        super().__init__(self.message)
        self.retry_after = retry_after
        self.hint = self.default_hint
        if hint is not None:
            self.hint, self.has_general_hint = hide_secrets(hint), False
        self.context = context
        self.headers: dict[str, str] = {}

    def with_headers(self, headers: dict[str, str]) -> Self:
        """Return this error with headers that a server adds to its answer.

        It is a copy, because all requests that wait for one download get the same error.
        """
        copy = type(self).__new__(type(self), *self.args)
        vars(copy).update(vars(self), headers=self.headers | headers)
        return copy

    def with_hint(self, hint: str) -> Self:
        """Return a copy of this error that gives other advice."""
        copy = self.with_headers({})
        copy.hint, copy.has_general_hint = hide_secrets(hint), False
        return copy

    def renamed(self, old: str, new: str) -> Self:
        """Return a copy of this error that is about the project or file `new` in place of `old`."""
        copy = self.with_headers({})
        copy.message, copy.hint = self.message.replace(old, new), self.hint.replace(old, new)
        copy.context = {key: value for key, value in self.context.items() if value != old}
        copy.args = (copy.message,)
        return copy.with_traceback(self.__traceback__)

    def as_dict(self) -> ErrorJson:
        """Return the JSON form printed under `--json`."""
        return {
            "error": self.slug,
            "message": self.message,
            "hint": self.hint,
            "side": self.side,
            "context": {key: str(value) for key, value in self.context.items()},
        }


class UsageError(DpipError):
    """The command line or a setting is invalid."""

    slug = "usage"
    exit_code = 2


class OutputNotWritable(DpipError):
    """The output file cannot be written."""

    slug = "output-not-writable"
    exit_code = 2


class HomeNotWritable(DpipError):
    """The data directory cannot be written."""

    slug = "home-not-writable"
    exit_code = 3
    default_hint = "choose another directory with --home or DPIP_HOME, or fix its permissions"


class NotAHome(DpipError):
    """The folder that is named as the data directory has other files, which dpip would delete."""

    slug = "not-a-data-directory"
    exit_code = 2
    default_hint = "give DPIP_HOME or --home a new or empty folder"


class HomeOfAnotherUser(DpipError):
    """The data directory, or a file in it, belongs to another user, such as root after `sudo`."""

    slug = "home-of-another-user"
    exit_code = 3
    default_hint = "run the command as that user, or choose another directory with DPIP_HOME"


class HomeTooOld(DpipError):
    """The data directory has a format that is too old to be migrated. dpip changes nothing."""

    slug = "home-too-old"
    exit_code = 3
    default_hint = (
        "run `dpip setup --undo` with the dpip that wrote it, and move it away; or choose another"
        " with --home or DPIP_HOME"
    )


class SqliteTooOld(DpipError):
    """The Python that runs dpip has no SQLite, or one that is too old."""

    slug = "sqlite-too-old"
    exit_code = 3


class DiskFull(DpipError):
    """The disk of the data directory, or that of an output file, is full."""

    slug = "disk-full"
    exit_code = 3
    default_hint = "free some space, run `dpip store gc`, or set DPIP_HOME to a larger disk"


class StoreBusy(DpipError):
    """The content store, or a program that it needs, cannot be used now."""

    slug = "store-busy"
    default_hint = "try again; another dpip may be working on the same data directory"


class PortTaken(DpipError):
    """Another process listens on the node's address."""

    slug = "port-taken"
    exit_code = 4
    default_hint = "stop the other process, or choose another port with --port or DPIP_PORT"


class AlreadyRunning(DpipError):
    """A node is already running on this data directory."""

    slug = "already-running"
    exit_code = 5
    default_hint = "see `dpip status`; a data directory can have only one node"


class OnAnotherMachine(DpipError):
    """Several machines share the data directory, and this works only on the primary one."""

    slug = "on-another-machine"
    exit_code = 5
    default_hint = "run it on that machine"
    http_status = 409


class NotRunning(DpipError):
    """No node is running on this data directory."""

    slug = "not-running"
    exit_code = 6
    default_hint = "start one with `dpip node start`"


def missing_extra(extra: str, needed_by: str) -> UsageError:
    """Return the error for an extra of dpip, such as "postgres", that is not installed."""
    return UsageError(
        f"{needed_by} needs dpip's extra `{extra}`, which is not installed",
        hint=f"install dpip again with it, as in `uv tool install --reinstall '.[{extra}]'`",
    )
