"""Archives in blocks: split into shared content, and rebuilt byte for byte.

Two releases of a project have mostly the same files, but their compressed bytes share little. So an
archive is stored as its uncompressed contents and a recipe, from which `rebuild` makes it again.
`disk.Archives` makes the recipes; a `Search` remembers compressor settings from one to the next.

`list_directory` and `read_file` look into an archive that is stored as a plain UnixFS file.
"""

from .encoders import Search
from .exporter import rebuild
from .members import list_directory, read_file

__all__ = ["Search", "list_directory", "read_file", "rebuild"]
