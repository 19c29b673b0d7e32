"""Why the node does not answer in the place of a host."""

from __future__ import annotations

from dpip.base.errors import DpipError
from dpip.ipc.relay_protocol import PASS_THROUGH
from dpip.simple.repository import FileNotFound, ProjectNotFound


class NotForPackages(DpipError):
    """The host itself has to answer this request."""

    slug = "not-for-packages"
    http_status = PASS_THROUGH


class UnreadableCommand(DpipError):
    """The node and the command are of different versions of dpip."""

    slug = "unreadable-command"
    http_status = 400
    default_hint = "run `dpip node restart`, and then the command again"


class NotOnThisIndex(DpipError):
    """A lock file would say that a private package comes from PyPI."""

    slug = "not-on-this-index"
    http_status = 403


class PrivateIndexNotNamed(NotOnThisIndex):
    """Plain uv asks PyPI for a private package: the command names no index for it."""

    slug = "private-index-not-named"
    # For 403 and 404, uv shows its own message in place of ours.
    # https://github.com/astral-sh/uv/blob/main/crates/uv-distribution-types/src/status_code_strategy.rs
    http_status = 409
    has_public_urls = True


class NoPublicUrls(DpipError):
    """uv wants the URLs that files have on PyPI, but upstream has paths of its own."""

    slug = "no-public-urls"
    # For 403 and 404, uv shows its own message in place of ours.
    http_status = 409
    default_hint = (
        "if you no longer need that index, replace it with `dpip config set index_url URL`;"
        " otherwise name upstream as uv's default index"
    )


class NotFollowed(FileNotFound):
    """A lock file names a file of a published index that this node does not follow."""

    slug = "index-not-followed"
    default_hint = "ask the author of the lock file for the index, and run `dpip index use INDEX`"


class OtherSource(ProjectNotFound):
    """The tool's index is not asked for a project, because the name has another source."""
