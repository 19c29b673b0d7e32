"""What is wrong with stored content. `dpip.ipfs` passes these on, and adds its own kinds."""


class ContentError(Exception):
    """The base class."""


class InvalidArchive(ContentError):
    """An archive or its recipe is damaged, unsafe or cannot be stored as a recipe."""


class MemberTooLarge(InvalidArchive):
    """A member of an archive has more bytes than its reader takes."""

    def __init__(self, name: str, limit: int) -> None:
        super().__init__(f"the member {name!r} is larger than {limit:,} bytes")


class InvalidArgument(ContentError):
    """An argument is invalid, such as a chunker string, a range or a profile."""
