"""Exceptions of the package.

After NotFound, Unavailable and ContentMismatch it is worth asking again, or another source: a
missing block may exist elsewhere, but an invalid block is invalid everywhere.
"""

from dpip.archives.errors import ContentError
from dpip.archives.errors import InvalidArchive as InvalidArchive  # noqa: PLC0414
from dpip.archives.errors import InvalidArgument as InvalidArgument  # noqa: PLC0414

IpfsError = ContentError
"""The base class of all errors of this package, and of those of the archives that it reads."""


class NotFound(IpfsError):
    """The block, record or path does not exist here. Another source may have it."""


class Unavailable(IpfsError):
    """A source did not answer, or cannot answer now."""


class RateLimited(Unavailable):
    """A gateway has answered 429: it takes no more requests for a while."""


class WalkStopped(Unavailable):
    """The caller of a walk has gone. That says nothing about the source."""


class ArchiveUnreadable(Unavailable):
    """A block is part of an archive that cannot be read now, such as one in a remote store."""


class ContentMismatch(IpfsError):
    """Data does not match its CID. Another source may have the right data."""


class OtherContent(IpfsError):
    """A UnixFS file cannot be made from the bytes of the archive that it is said to be."""


class InvalidCid(IpfsError):
    """The text or bytes are not a CID, or one of an unsupported kind."""


class InvalidBlock(IpfsError):
    """A block matches its CID but is not valid DAG-PB, UnixFS or DAG-CBOR."""


class InvalidCar(IpfsError):
    """A CAR file is malformed or truncated."""


class InvalidPath(IpfsError):
    """A path is malformed, or continues below something without children."""


class NoLink(IpfsError):
    """The DAG has no entry with this name."""


class InvalidRecord(IpfsError):
    """An IPNS record is malformed, expired or has a wrong signature."""


class InvalidKey(IpfsError):
    """A key is not readable, or of an unsupported type."""


class LimitExceeded(IpfsError):
    """Content is too large, deep or wide to be processed safely."""


class Unwritable(IpfsError):
    """A store cannot be read or written: disk full, no permission, or a disk error."""


class OutOfSpace(Unwritable):
    """A store cannot be written, because its disk is full or a quota is exceeded."""


class NewerFormat(IpfsError):
    """A file was written by a newer version, in a format that this version cannot read."""


class OlderFormat(IpfsError):
    """A file was written by an older version, in a format that this version no longer reads."""


class Damaged(IpfsError):
    """Files of a store are damaged. `disk/fsck.py` finds the details."""
