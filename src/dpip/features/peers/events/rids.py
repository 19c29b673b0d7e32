"""RID types of package events.

`orn:pypi.project:<name>`, `orn:pypi.file:<name>/<filename>` and `orn:ipns.name:<k51…>`. Names must
be normalized (PEP 503), so that a project has only one RID. For signed rules see
`features/guard/policy/events.py`.
"""

from __future__ import annotations

from typing import ClassVar

from dpip.ipfs.errors import IpfsError
from dpip.ipfs.ipns import parse_name
from dpip.simple.model import is_valid_filename, is_valid_name
from dpip.simple.names import normalize
from koinode import ORN, RID, RIDType


class PypiProject(ORN):
    """A project page: `orn:pypi.project:<normalized name>`."""

    namespace: ClassVar[str | None] = "pypi.project"

    def __init__(self, name: str) -> None:
        super().__init__(_normalized(name))

    @property
    def name(self) -> str:
        """The project's normalized name."""
        return self.reference


class PypiFile(ORN):
    """A file of a project: `orn:pypi.file:<normalized name>/<filename>`."""

    namespace: ClassVar[str | None] = "pypi.file"

    def __init__(self, name: str, filename: str) -> None:
        if not is_valid_filename(filename):
            raise ValueError("invalid file name")
        super().__init__(f"{_normalized(name)}/{filename}")
        self.name, self.filename = name, filename

    @classmethod
    def from_reference(cls, reference: str) -> PypiFile:
        """Parse `<name>/<filename>`."""
        name, slash, filename = reference.partition("/")
        if not slash:
            raise ValueError("a file's reference is <name>/<filename>")
        return cls(name, filename)


class PrivateRelease(ORN):
    """An uploaded release: `orn:pypi.private:<normalized name>/<version>`.

    It has a type of its own, so that it stays hidden whatever becomes of its name. Only readers
    see it, and no dpip node takes it from another.
    """

    namespace: ClassVar[str | None] = "pypi.private"


class IpnsName(ORN):
    """The head of a published index: `orn:ipns.name:<k51…>`."""

    namespace: ClassVar[str | None] = "ipns.name"

    def __init__(self, name: str) -> None:
        try:
            spelling = parse_name(name).encode("k")
        except IpfsError as error:
            raise ValueError(str(error)) from None
        if name != spelling:
            raise ValueError(f"an IPNS name must be written as {spelling}")
        super().__init__(name)


class PypiSignedRule(ORN):
    """A block, or its end: `orn:pypi.verdict:<key hash>/<public or private>/<subject>`.

    Private ones are about the issuer's own projects, and only its readers see them. Another dpip
    node neither applies them nor passes them on.
    """

    namespace: ClassVar[str | None] = "pypi.verdict"  # the wire format keeps the earlier name

    def __init__(self, issuer: str, subject: str, *, is_private: bool = False) -> None:
        super().__init__(f"{issuer}/{'private' if is_private else 'public'}/{subject}")
        self.issuer, self.is_private = issuer, is_private

    @classmethod
    def from_reference(cls, reference: str) -> PypiSignedRule:
        """Parse `<key hash>/<public or private>/<subject>`."""
        issuer, audience, subject = reference.split("/")
        if audience not in {"public", "private"}:
            raise ValueError("a signed rule is either public or private")
        return cls(issuer, subject, is_private=audience == "private")


KINDS: tuple[RIDType, ...] = (PypiProject, PypiFile, IpnsName, PypiSignedRule)
"""The RID types that dpip nodes publish and subscribe to."""


def project_of(rid: RID) -> str | None:
    """Return the project name in a RID, or None."""
    return rid.name if isinstance(rid, PypiProject | PypiFile) else None


def _normalized(name: str) -> str:
    if not is_valid_name(name) or normalize(name) != name:
        raise ValueError(f"not a normalized project name: {name[:100]!r}")
    return name
