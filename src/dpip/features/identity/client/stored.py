"""A person's sign-in on disk: the refresh token, in a file that only they can read.

It is in no backup. Many providers replace a refresh token at each use, and end the session if an
old one is used again. So the node, commands and the machines of a shared home take turns.
"""

from __future__ import annotations

from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING

import msgspec

from dpip.base.system.files import write_atomically
from dpip.base.system.locks import writing
from dpip.features.identity.protocol import ProviderChoice  # noqa: TC001 - msgspec reads the type
from dpip.home import Home, disk_errors, prepare
from dpip.simple.upload import token_digest

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from dpip.base.http.invitation import Invitation


class StoredSignIn(msgspec.Struct, frozen=True):
    """Times are in seconds since the epoch. `refresh_token` is empty if the provider gave none."""

    invitation_digest: str
    """The hash of the setting `team` that this belongs to."""
    provider: ProviderChoice
    refresh_token: str
    name: str
    renewed_at: float
    expires: float

    def __repr__(self) -> str:
        """Leave out the refresh token, which must not get into a log."""
        return f"StoredSignIn(name={self.name!r})"


class SignInFile:
    """The sign-in of a home. Changes raise DiskFull and HomeNotWritable."""

    def __init__(self, home: Path) -> None:
        self._home = home
        self._folder = Home(home).sign_in
        self._path = self._folder / "person.json"
        self._refused_mark = Home(home).renewal_refused_mark

    def read(self, invitation: Invitation) -> StoredSignIn | None:
        """Return the sign-in for the setting `team`; None if it is missing or damaged."""
        stored = self._read_any()
        # DPIP_TEAM may name another server, which must not get this person's ID tokens.
        is_for_team = stored and stored.invitation_digest == token_digest(invitation.text)
        return stored if is_for_team else None

    def _read_any(self) -> StoredSignIn | None:
        with suppress(OSError, ValueError, msgspec.DecodeError):
            return msgspec.json.decode(self._path.read_bytes(), type=StoredSignIn)
        return None

    @contextmanager
    def locked(self) -> Iterator[None]:
        """Wait until nobody else uses the refresh token."""
        prepare(self._home)
        with disk_errors(self._folder):
            self._folder.mkdir(mode=0o700, exist_ok=True)
            with writing(self._folder / "person.lock"):
                yield

    def write(self, stored: StoredSignIn) -> None:
        """Store a sign-in. Call it inside `locked`."""
        write_atomically(self._path, msgspec.json.encode(stored), 0o600)

    def note_renewal(self, *, is_refused: bool) -> None:
        """Record for new shells whether the person has to sign in again. Call it in `locked`."""
        # It is only a reminder. A full disk must not hide what became of the renewal.
        with suppress(OSError):
            if is_refused:
                self._refused_mark.touch()
            else:
                self._refused_mark.unlink(missing_ok=True)

    def replace(self, stored: StoredSignIn | None) -> StoredSignIn | None:
        """Store a new sign-in, or delete the present one for None. Returns the earlier one."""
        if stored is None and not self._folder.exists():
            return None
        with self.locked():
            earlier = self._read_any()
            if stored is None:
                self._path.unlink(missing_ok=True)
            else:
                self.write(stored)
            self.note_renewal(is_refused=False)
        return earlier
