"""UnixFS: files and directories as IPFS blocks, with the same CIDs as `ipfs add` gives them.

To write: `FileHasher` converts a stream, `Directory` makes and changes a directory, and a `Profile`
has the parameters that determine a file's CID.

To read: `split` parses a path and `resolve` follows it. Then `read` yields a file's data, `entries`
lists a directory, and `walk` yields all blocks below a root. In an event loop, `run_walk` runs
such a function in a thread.
"""

from ..codecs.dagpb import Link
from .dag import children, entries, get, load, named_links, resolve, split
from .directory import Directory
from .files import content, extents, read, size
from .hamt import hash_name, prefix_length
from .importer import FileHasher, Leaf, Profile, layout
from .nodes import Kind
from .tasks import run_walk
from .traverse import changed_entries, walk

__all__ = [
    "Directory",
    "FileHasher",
    "Kind",
    "Leaf",
    "Link",
    "Profile",
    "changed_entries",
    "children",
    "content",
    "entries",
    "extents",
    "get",
    "hash_name",
    "layout",
    "load",
    "named_links",
    "prefix_length",
    "read",
    "resolve",
    "run_walk",
    "size",
    "split",
    "walk",
]
