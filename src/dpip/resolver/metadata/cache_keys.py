"""The keys under which the resolver caches dependencies and built wheels.

All projects of a user share these caches, and their entries never expire. A hash on an index page
is only a claim: any index can list the hash of another index's wheel, and send other bytes. So:

    Only verified bytes are stored under a hash alone. Everything else is stored under its source.

    what was read                               key
    metadata with the hash that the page gives  that hash (`of_metadata_file`)
    a whole wheel, with its hash checked        that hash (`of_wheel`)
    a metadata file without a hash, or ranges   the index or the URL that sent it (`of_claim`)
    a source archive, perhaps by a build        the indexes of the build requirements (`of_build`)

Each key also has the file name, because the metadata has been checked against that name. See
`docs/development/caches.md` for all caches.
"""

from __future__ import annotations

from hashlib import sha256
from typing import TYPE_CHECKING

from dpip.base.http.urls import local_path, without_credentials

if TYPE_CHECKING:
    from collections.abc import Sequence

    from dpip.base.http.transport import Transport
    from dpip.resolver.config import IndexConfig
    from dpip.resolver.search.facts import CandidateFile, PackageSource


class CacheKeys:
    """Makes the keys for one run."""

    def __init__(self, config: IndexConfig, transport: Transport) -> None:
        self._config = config
        self._transport = transport
        self.package_sources: Sequence[PackageSource] = ()
        """Those of the current request, from which build requirements may come."""

    def of_metadata_file(self, file: CandidateFile) -> str:
        """Return the key for metadata that has the hash which the page gives for it."""
        return f"metadata {file.metadata_sha256} {file.filename}"

    def of_wheel(self, file: CandidateFile) -> str:
        """Return the key for metadata from a wheel that was downloaded whole, and verified."""
        return f"wheel {file.sha256} {file.filename}"

    def of_claim(self, file: CandidateFile) -> str:
        """Return the key for metadata that no hash has confirmed."""
        # An index may sign its links anew for each request, so it is named in place of the link.
        # Files of --find-links are added to the page of an index, which knows nothing of them.
        source = file.index
        if not source or file.is_from_find_links:
            source = file.url
        is_verified = all(map(self._transport.checks_certificate, (source, file.url)))
        digest = _digest(source, is_verified, self._config.sources_digest)
        return f"claim {file.sha256} {file.filename} {digest}"

    def of_build(self, archive_sha256: str, filename: str, subdirectory: str = "") -> str:
        """Return the key for the dependencies or the wheel of a source archive, in hexadecimal.

        The archive is verified. But its build runs the code of build requirements, so the result
        depends on where those come from. A run that may not build has other results.
        """
        config = self._config
        sources = [
            (without_credentials(url), self._transport.checks_certificate(url))
            for url in (*config.indexes, *map(_absolute, config.find_links))
        ]
        how = config.may_build, config.uses_listed_dependencies
        named = [(x.name, without_credentials(x.place), x.marker) for x in self.package_sources]
        archive = archive_sha256, filename, subdirectory
        return _digest(archive, how, sources, named, config.sources_digest)

    def of_source_tree(self, url: str) -> str:
        """Return the key for the wheel of a folder or a repository, in hexadecimal."""
        return _digest(url if url.startswith("git+") else _absolute(url))


def _absolute(location: str) -> str:
    """Return a path or a URL as a URL: `./vendor` is another folder in each project."""
    if location.startswith(("http://", "https://")):
        return location
    return local_path(location).absolute().as_uri()


def _digest(*values: object) -> str:
    # A URL may contain a token, which must not be written to the cache.
    return sha256(ascii(values).encode()).hexdigest()
