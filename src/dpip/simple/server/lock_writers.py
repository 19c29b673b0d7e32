"""Which clients write lock files. During an outage, they get other pages than installers."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from dpip.base.handlers.requests import header

if TYPE_CHECKING:
    from starlette.requests import Request

_USER_AGENTS = re.compile(
    r'poetry/|pdm/|pip/.*"pipenv"|uv/.*"subcommand":\[(?!"tool"|"uvx"|"pip","(?:install|sync)")'
)


def locks_all_files(request: Request) -> bool:
    """Return whether the client of a request may write all files of a release into a lock file.

    Args:
        request: The client's HTTP request; its User-Agent decides.
    """
    return _USER_AGENTS.match(header(request, b"user-agent") or "") is not None
