"""An invitation to a team: `https://KEY:TOKEN@HOST/PATH`.

It has the form of a URL with credentials, so whatever masks the passwords of URLs masks its token
too.
"""

from __future__ import annotations

import re
from typing import NamedTuple

from dpip.base.errors import UsageError

_FORM = (
    r"(?a)(https?://)([0-9a-f]{64}):(dpip-[\w-]{43})@"
    r"((?:[\w.-]+|\[[0-9a-fA-F:]+\])(?::(\d{1,5}))?(?:/[\w.~%-]+)*)/?"
)


class Invitation(NamedTuple):
    """The base URL of the team server, the hash of its key, and a token that may read."""

    url: str
    key: str
    token: str

    def __repr__(self) -> str:
        """Leave out the token, which must not get into a log."""
        return f"Invitation(url={self.url!r}, key={self.key!r})"

    @classmethod
    def parse(cls, text: str) -> Invitation:
        """Read an invitation. Raises UsageError, which does not repeat the text."""
        match = re.fullmatch(_FORM, text.strip())
        if match is None or int(match[5] or 0) > 65535:
            hint = (
                "copy the whole line that `dpip invite` prints on the team server, or sign in with"
                " `dpip join https://HOST`"
            )
            raise UsageError("this is not an invitation to a team", hint=hint)
        return cls(match[1] + match[4], match[2], match[3])

    @property
    def text(self) -> str:
        """The line that `parse` reads. It is a secret."""
        return self.url.replace("://", f"://{self.key}:{self.token}@", 1)

    @property
    def index_url(self) -> str:
        """The index of the team server that has all projects."""
        return f"{self.url}/simple/"

    @property
    def private_url(self) -> str:
        """The index that has only the team's projects. Projects name it before the public one."""
        return f"{self.url}/private/"


def is_server_url(url: str) -> bool:
    """Return whether a URL can be that of an invitation. It then has no credentials."""
    try:
        Invitation.parse(Invitation(url, "0" * 64, f"dpip-{'x' * 43}").text)
    except UsageError:
        return False
    return True
