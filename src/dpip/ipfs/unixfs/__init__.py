"""UnixFS: files and directories as IPFS blocks, with the same CIDs as `ipfs add` gives them.

To write: `FileHasher` converts a stream, `Directory` makes and changes a directory, and `Importer`
adds a tree from the disk. A `Profile` has the parameters that determine the CIDs.

To read: `split` parses a path and `resolve` follows it. Then `read` yields a file's data, `entries`
lists a directory, and `walk` yields all blocks below a root.
"""

from ..codecs.dagpb import Link
from .dag import children, entries, get, load, named_links, resolve, split
from .directory import Directory
from .files import Extent, content, extents, read, size
from .hamt import hash_name, prefix_length
from .importer import FileHasher, Leaf, layout
from .nodes import Kind
from .profiles import UNIXFS_V1_2025, Profile, profile
from .traverse import changed_entries, walk
from .tree import AddedEntry, Importer, size_to_add

__all__ = [
    "UNIXFS_V1_2025",
    "AddedEntry",
    "Directory",
    "Extent",
    "FileHasher",
    "Importer",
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
    "profile",
    "read",
    "resolve",
    "size",
    "size_to_add",
    "split",
    "walk",
]
