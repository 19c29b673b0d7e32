"""URLs and paths of packages: compares them, and writes them so that they work on other machines.

A location has two forms. The *URL* is absolute and has the values of its variables; it is for
reading the package. The *written* form is the user's text, and is for output and messages.
"""

from __future__ import annotations

import os
import re
from pathlib import Path
from urllib.parse import parse_qsl, unquote, urlsplit

from dpip.base.git.sources import GitSource
from dpip.base.packages.hashes import hashes_in_fragment
from dpip.base.system.names import subdirectory_in, subdirectory_parts


def file_url(path: str | Path) -> str:
    """Return the URL of a path, which may be relative to the working directory."""
    return Path(os.path.abspath(path)).as_uri()  # noqa: PTH100 - `resolve` would follow links


def is_web_url(url: str) -> bool:
    """Return whether a URL can be downloaded as it is: it is no repository, and has no variable."""
    return url.startswith(("http://", "https://")) and "${" not in url


def relative_path(path: Path, folder: Path) -> str:
    """Return a path as seen from a folder, such as `./lib`; absolute if it is on another drive."""
    try:
        text = Path(os.path.relpath(path, folder)).as_posix()
    except ValueError:
        return path.as_posix()
    return text if text.split("/")[0] in {".", ".."} else f"./{text}"


def same_place(first: str, second: str) -> bool:
    """Return whether two URLs name the same package or index."""
    return _place(first) == _place(second)


def _place(url: str) -> tuple[str, ...]:
    parts = urlsplit(url)
    host = parts.netloc.rpartition("@")[2].lower()
    path = re.sub(r"\.git(?=@|$)", "", unquote(parts.path).rstrip("/"))
    return parts.scheme, host, path, parts.query, fragment(url).get("subdirectory", "")


def fragment(url: str) -> dict[str, str]:
    """Return the fields in the fragment of `url`, such as `subdirectory=…` and `egg=…`."""
    return dict(parse_qsl(url.partition("#")[2]))


def hashes_in(url: str) -> dict[str, str]:
    """Return the hashes in the fragment of `url`, by algorithm. Raises InvalidHash."""
    return hashes_in_fragment(url.partition("#")[2])


def check_fragment(url: str) -> None:
    """Raise InvalidHash or UnsafePath if the hashes or the subdirectory in a URL are invalid."""
    hashes_in(url)
    subdirectory_parts(fragment(url).get("subdirectory", ""))


def project_folder(tree: Path, url: str) -> Path:
    """Return the folder of the project in what a URL has led to. Raises UnsafePath."""
    return subdirectory_in(tree, fragment(url).get("subdirectory", ""))


def split_revision(url: str) -> tuple[str, str]:
    """Return (repository URL without `git+`, revision or "") of a git requirement."""
    return GitSource.of_requirement(url)
