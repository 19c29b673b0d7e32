"""Errors of resolving: unreachable indexes, invalid responses, failed builds."""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError, UsageError

if TYPE_CHECKING:
    from collections.abc import Sequence


class LoginNeeded(UsageError):
    """An index may hide a package from dpip, which has no login for it."""

    slug = "login-needed"

    @classmethod
    def for_denial(
        cls, index: str, name: str, open_indexes: Sequence[str], failure: str | None
    ) -> LoginNeeded:
        """Return the error for a project that an index without a proof has not shown.

        `open_indexes` is the present value of the setting `indexes_without_login`. `failure` is
        the error of the request for the index's list of projects, if there was one.
        """
        return cls(
            f"{index} has shown neither {name} nor anything else without a login, so dpip takes"
            f" {name} from no other index" + (f" ({failure})" if failure else ""),
            hint=_how_to_go_on(index, open_indexes),
        )

    @classmethod
    def for_links(cls, page: str, open_indexes: Sequence[str]) -> LoginNeeded:
        """Return the error for a page of --find-links that may hide its files."""
        return cls(
            f"--find-links {page} has shown no file of its own without a login, so dpip takes"
            " nothing in their place",
            hint=_how_to_go_on(page, open_indexes),
        )


def _how_to_go_on(index: str, open_indexes: Sequence[str]) -> str:
    value = shlex.quote(",".join([*open_indexes, index]))
    return (
        "add its login to ~/.netrc, to its URL, with `uv auth login` or in the variables of uv or"
        f" poetry; if it needs none, run `dpip config set indexes_without_login {value}`"
    )


class HashMismatch(DpipError):
    """A file does not have the hash given by the index, the lock file or the cache."""

    slug = "hash-mismatch"
    side = "theirs"
    default_hint = "the file was changed, or damaged during the download; it was not kept"


class BadMetadata(DpipError):
    """Core metadata is invalid, or belongs to another project."""

    slug = "bad-metadata"
    side = "theirs"


class MetadataDiffers(DpipError):
    """The metadata in a downloaded wheel differs from the metadata used to resolve."""

    slug = "metadata-differs"
    side = "theirs"
    default_hint = (
        "the index served wrong metadata for this wheel; report it to the index's operator"
    )


class BadDirect(DpipError):
    """A direct reference or a source cannot be read, or contains another project."""

    slug = "bad-direct-requirement"
    side = "theirs"


class DirectNeedsBuild(BadDirect):
    """Only a build can show the dependencies of a direct reference, and builds are turned off."""


class BuildFailed(DpipError):
    """Building the metadata or the wheel of a source distribution failed."""

    slug = "build-failed"
    side = "theirs"


class BuildsTurnedOff(BuildFailed):
    """A build has not even been tried, because no code may run."""


class CannotWrite(DpipError):
    """A file cannot be written: the disk is full, or the directory is not writable."""

    slug = "cannot-write"
    default_hint = (
        "free disk space, or use another directory with --cache-dir, --download or TMPDIR"
    )

    @classmethod
    def because(cls, error: OSError, place: object = None) -> CannotWrite:
        """Return the error for an OSError; `place` names the file if the OSError does not."""
        where = place or error.filename2 or error.filename or "a file"
        return cls(f"cannot write {where}: {error.strerror or error}")
