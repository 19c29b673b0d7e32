"""How a feature says why a command has failed. `monitoring/refusals.py` asks each of them."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from dpip.simple.repository import FileNotFound, NotStored, ProjectNotFound, UpstreamUnavailable

if TYPE_CHECKING:
    from dpip.ipc.answers import RefusalJson

UNKNOWN = frozenset({ProjectNotFound.slug, FileNotFound.slug})
UNAVAILABLE = frozenset({UpstreamUnavailable.slug, NotStored.slug})


@dataclass(frozen=True, slots=True)
class Refusal:
    """Why a project, or some of its files, could not be installed."""

    project: str
    error: str
    message: str
    hint: str = ""

    @property
    def is_missing(self) -> bool:
        """Whether the source has no such project or file, or cannot be reached."""
        return self.error in UNKNOWN | UNAVAILABLE

    def as_dict(self) -> RefusalJson:
        """Return the JSON form."""
        return {
            "project": self.project,
            "error": self.error,
            "message": self.message,
            "hint": self.hint,
        }


class Explainer:
    """What a feature knows about a command that has failed. This one knows nothing."""

    def left_out(self, names: list[str]) -> Refusal | None:
        """Return why files are missing from the stored page of one of some projects. May block."""
        return None

    async def excluded(self, name: str) -> Refusal | None:
        """Return why a project, or some of its files, never got onto a stored page."""
        return None

    def improve(self, refusal: Refusal) -> Refusal:
        """Return a refusal with a better message or hint, if there is one."""
        return refusal

    def explain_outage(self, error: UpstreamUnavailable) -> UpstreamUnavailable:
        """Return the error that a tool gets in an outage, with a cause that the feature knows."""
        return error
