"""Plans how the node answers a request for a wheel or an sdist.

`decide` takes the request (`FileQuery`) and what is known about the file (`FileState`). It returns
a `FilePlan`: the file's hash, who may have it, the sources to try in order, and a reason for the
log. `serving.py` carries the plan out, and `model.py` documents each field. This module does no
I/O. Some facts cost a request, and most files do not need them. So `decide` may return a `Lookup`
in place of a plan; the caller then finds that fact out, and calls `decide` again.

For example, pip installs from a lock file, and requests a wheel whose hash is in that file. The
plan is: send the stored file with that hash; else ask peers for it; else download it from the URL;
and if that fails, let pip ask the host itself.

Terms:

    the proxy    intercepts the requests of a tool that dpip runs for the node's owner. Callers
                 without the proxy ask the node directly, and may be anybody.
    upstream     the index that the node caches, usually PyPI
    own index    the index that the node serves itself, in which each name has one source: upstream
                 or, for a *private* name, uploads, a team server or another index
    default host a host on which upstream or PyPI has its files
    replaced     said of the index of a default host, if the user has put a mirror, a followed
                 index or a snapshot in its place
    restricted   said of upstream if it needs credentials. Its files are then only for *readers*,
                 the clients that may see private packages.
    own command  `dpip resolve`, `pack` or `prefetch`, as opposed to pip, uv or another tool
    peers        other nodes, which share public files by their hash
    snapshot     an offline bundle of packages, which can stand in for a host that is down
    followed     said of an index on IPFS whose packages the node offers too. If that index is
                 *closed*, no other index may be asked for its projects.

Clients ask for a URL, but the store and peers know files by their hash. So whoever says which hash
a URL has decides which bytes the client gets. The hash is taken from the first of these:

1. The caller, as from a lock file. The file is then found even if its host has deleted it, and the
   project's page is not needed. The hash that one caller gives changes nothing for others.
   One exception: the host is asked first for a requirement by URL that the node has never fetched.
2. The URL itself: those of PyPI contain a digest.
3. A project page that lists the URL. `file_claims.py` says how far a page is trusted.
4. For a direct URL without a hash, the last download, if the host says that nothing has changed.

Each of these four cases has a function named `_plan_by_…`.

Three rules keep private packages private:

- Peers are asked for a file only if it is upstream's, or if anybody could download it.
- A private name is never sent to PyPI, or to another index than its source.
- Knowing a hash gives no right to the file. Without the proxy, a caller gets only what the host
  would give to anybody.

The user's blocks are checked before and while a file is sent, because a block may name a hash that
only the download reveals, or may be added during it. The plan says which index's rules apply. If
no index lists a file, its name is also checked here, before its host gets a request.

`tests/node/relay/files/test_file_decision.py` has a table of all kinds of requests and situations.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from dpip.node.relay.files.file_claims import ClaimDecision
from dpip.node.relay.files.model import (
    Audience,
    Download,
    FilePlan,
    HashSource,
    Lookup,
    RequestKind,
    SourceKind,
)
from dpip.simple.model import is_valid_filename
from dpip.simple.repository import FileNotFound, NotStored
from dpip.store.catalog.file_records import OWN_INDEX, OWNER_URLS, PUBLIC_URLS, UNVERIFIED
from dpip.store.catalog.url_contents import record_at

if TYPE_CHECKING:
    from dpip.base.errors import DpipError
    from dpip.node.relay.files.model import FileQuery, FileState, Listing
    from dpip.store.catalog.file_records import FileRecord

NOT_RELAYED = "this node relays no such file"
_NO_METADATA = "the index offers no metadata file"


def decide(query: FileQuery, state: FileState) -> FilePlan | Lookup:
    """Return how to answer a request for a file, or what has to be found out first."""
    if state.refusal is not None:
        return _refuse(state.refusal)
    if state.closed_index_error is not None:
        # A closed index could not be asked whether it has the project. If it does, the name must
        # not be sent to any other host.
        return replace(_refuse(state.closed_index_error), steps=_snapshot_steps(query))
    if query.kind.has_proxy and (reason := _why_own_index(query)):
        return FilePlan(steps=(SourceKind.OWN_INDEX, *_snapshot_steps(query)), reason=reason)
    match query.kind:
        case RequestKind.INDEX:
            return _plan_for_index_link(query, state)
        case RequestKind.DIRECT_URL:
            return _plan_for_direct_url(query, state)
        case RequestKind.PYPI:
            return _plan_for_pypi_client(query, state)
        case RequestKind.LISTED_HOST:
            return _plan_for_listed_host(query, state)
        case RequestKind.MEMBER:
            return _plan_for_team_member(query, state)


# Finding the hash, for a tool behind the proxy


def _why_own_index(query: FileQuery) -> str | None:
    """Return why the node's own index must serve a URL in place of its host, or None."""
    if not query.project:
        return None
    if query.is_synthetic_url:
        # The node has made this URL up for one of its pages, so the host has no such file.
        return "only a followed index has it"
    if query.is_private and query.is_requirement and not query.is_at_default_host:
        # The user wants this file, and not an upload of the same name. The command reports that.
        return None
    if query.is_private and not query.indexes:
        # `indexes` are the extra indexes that the command uses on this host. Without any, the host
        # cannot be the source of the name.
        return "its project is private"
    if query.is_private and query.is_own_command:
        # For a private project, dpip's own commands get their links from the node's page. The link
        # is really this host's only if the project is routed to one of the command's indexes.
        return None if query.route in query.indexes else "its project is private"
    # The command's extra indexes may have their files on the same host as the replaced index.
    if query.is_replaced and not query.is_nearer_to_extra_index:
        return "the node's own index takes the place of its index"
    return None


def _plan_for_index_link(query: FileQuery, state: FileState) -> FilePlan | Lookup:
    """Plan for a URL that a tool has from a project page or from a lock file."""
    if query.has_quarantine and Lookup.QUARANTINE not in state.done:
        # The index has quarantined the project (PEP 792). Only a new page can show that this has
        # ended, and an install from a lock file requests none, so the node fetches it.
        return Lookup.QUARANTINE
    if not _has_usable_hash(query, state):
        if (plan := _plan_by_digest(query, state)) is not None:
            return plan
        return _plan_by_page(query, state)
    if query.is_at_pypi and Lookup.HASH_AND_DIGEST not in state.done:
        # The digest in the URL may prove the caller's hash wrong.
        return Lookup.HASH_AND_DIGEST
    if _needs_page(query, state):
        return _plan_by_page(query, state)
    return replace(_plan_by_callers_hash(query, state), fetches_page_later=True)


def _has_usable_hash(query: FileQuery, state: FileState) -> bool:
    """Return whether the file may be looked up by the hash that the caller gives."""
    if query.is_private and query.is_at_pypi:
        # Even with a hash, PyPI must not be asked for a private name.
        return False
    # A hash that is proven wrong is ignored. The tool then gets the true file and reports the
    # mismatch, as it would without dpip.
    return bool(query.sha256) and not query.is_metadata and not state.is_hash_refuted


def _needs_page(query: FileQuery, state: FileState) -> bool:
    """Return whether the page of a file has to be read although the caller gives its hash."""
    # A tool that has read the page may have chosen the file from there, and not from its lock.
    # And some rules need the page, as the cooldown does for the time of the upload.
    if query.has_read_page or query.rules_need_page:
        return True
    # Peers may be asked for a file that is not public only if it belongs to upstream. Its host does
    # not prove that, because one server may have several indexes. Only upstream's page does.
    return query.is_at_default_host and not state.is_stored and not is_publicly_downloadable(query)


def _plan_by_callers_hash(query: FileQuery, state: FileState) -> FilePlan:
    """Plan to find the file by the hash that the caller gives."""
    if query.only_stored and not state.is_stored:
        return _leave_to_tool(query, "it is not stored")
    # A file that upstream has deleted is still upstream's, so peers are asked for it.
    file = state.deleted or _record_by_url(query, query.sha256)
    return _plan_with_fallbacks(query, _download(query, file, HashSource.CALLER))


def _plan_by_digest(query: FileQuery, state: FileState) -> FilePlan | Lookup | None:
    """Plan to find the file by the digest in its PyPI URL; None if the page must give the hash."""
    if not query.digest_key or query.has_read_page or query.rules_need_page:
        return None
    if query.is_private or not is_publicly_downloadable(query):
        return None
    if Lookup.COPY_BY_DIGEST not in state.done:
        return Lookup.COPY_BY_DIGEST
    if state.is_stored_file_private:
        # The stored file with this digest has since been uploaded as a private package.
        return None
    if not state.stored_sha256:
        # The file is not stored. The digest in the URL is a BLAKE2b, but more sources know a file
        # by its SHA-256, and a bucket that nodes share knows it by nothing else. So the page gives
        # the hash if it is stored already, if there is a bucket, or if downloads are forbidden.
        if query.has_bucket or query.only_stored or state.is_on_stored_page:
            return None
        if Lookup.STORED_PAGE not in state.done:
            return Lookup.STORED_PAGE
    file = _record_by_url(query, state.stored_sha256 or query.digest_key)
    download = _download(query, file, HashSource.URL)
    # If the download fails, the page is tried next, for three reasons. The page's SHA-256 may lead
    # to another copy. That hash must be checked against the blocks before a tool may ask the host.
    # And the error must not tell an anonymous caller whether a project's name is private.
    steps = download, SourceKind.PAGE
    return replace(_plan_with_fallbacks(query, download), steps=steps, fetches_page_later=True)


def _plan_by_page(query: FileQuery, state: FileState) -> FilePlan | Lookup:
    """Plan to find the file by the entry for its URL on the project's page."""
    if Lookup.PAGE not in state.done:
        return Lookup.PAGE
    listing = state.listing
    if _has_usable_hash(query, state):
        if listing is None and Lookup.DELETION not in state.done:
            # The page lacks the file, so the index may have deleted it.
            return Lookup.DELETION
        if listing is None or not _should_send_listed_file(query, listing):
            return _plan_by_callers_hash(query, state)
        # The tool checks this hash itself, so the host need not confirm it.
        listing = replace(listing, trust=ClaimDecision.USE)
    if listing is None:
        return _plan_for_unlisted_file(query)
    if query.is_metadata:
        return _plan_for_metadata(query, state, listing)
    return _plan_for_listed_file(query, listing)


def _should_send_listed_file(query: FileQuery, listing: Listing) -> bool:
    """Return whether a caller who gives a hash should get the file that the page lists."""
    if listing.file.sha256 is None:
        return False
    # If the two hashes differ and the tool has read the page, the page wins: the tool would refuse
    # any other file.
    tool_trusts_page = query.has_read_page and listing.trust is ClaimDecision.USE
    return tool_trusts_page or listing.file.sha256 == query.sha256


def _plan_for_listed_file(query: FileQuery, listing: Listing) -> FilePlan:
    """Plan for a file that a page lists, according to how far that page is trusted."""
    file = listing.file
    if listing.trust is ClaimDecision.USE:
        file_to_fetch = file
        is_known_by_hash = file.key == file.sha256
        if not file.is_shareable and is_known_by_hash and is_publicly_downloadable(query):
            # The index is not upstream, but anybody could download its file, as from PyTorch's.
            # So it is recorded under PUBLIC_URLS, whose files are shared with peers.
            file_to_fetch = file._replace(index_url=PUBLIC_URLS, url=query.url)
        download = _download(query, file_to_fetch, HashSource.PAGE)
        return _plan_with_fallbacks(
            query, replace(download, index_url=file.index_url, rules_of=file.index_url)
        )
    # The page's hash is not enough to send a stored file for this URL, so the host is asked.
    download = _download(query, listing.file_as_listed or file, HashSource.PAGE, must_ask_host=True)
    plan = _plan_with_fallbacks(query, download)
    if listing.trust is ClaimDecision.REVALIDATE:
        # The host may have replaced the file. In an outage, the stored copy is better than none.
        _, *fallbacks = plan.steps
        return replace(plan, steps=(download, SourceKind.STALE_COPY, *fallbacks))
    return plan


def _plan_for_metadata(query: FileQuery, state: FileState, listing: Listing) -> FilePlan:
    """Plan for the metadata file of a wheel (PEP 658). Each index has its own such file."""
    file = listing.file
    # `file.sidecar` says that the index offers a metadata file. But the node may have promised one
    # that the index lacks, and then reads it from the wheel. There are two such cases:
    # - The node's own pages promise a metadata file for each wheel.
    # - During an outage, so does any page for a tool that writes a lock file (`locks_all_files`).
    #   `is_host_down` misses this case, because the files may be on a host that has not failed yet.
    is_on_nodes_page = query.has_nodes_page and file.index_url == OWN_INDEX
    is_offered_by_node = is_on_nodes_page or (query.locks_all_files and not file.sidecar)
    is_offered = file.sidecar or is_offered_by_node
    if not (is_offered or state.is_host_down or listing.has_stored_metadata):
        return _leave_to_tool(query, _NO_METADATA)
    may_be_at_host = file.sidecar or not state.is_host_down
    asks_host = may_be_at_host and not is_offered_by_node and not query.only_stored
    download = _download(
        query, file, HashSource.PAGE, must_ask_host=_must_download_again(query, state)
    )
    return _plan_with_fallbacks(query, replace(download, relays_metadata=asks_host))


def _plan_for_unlisted_file(query: FileQuery) -> FilePlan:
    """Plan for a file that has no usable hash and is on no page. The node does not fetch it."""
    # If the caller itself forbids downloads (`only_stored`), the request is left to the caller's
    # proxy instead. That answers 504, as any HTTP cache would.
    if query.is_offline and not query.only_stored:
        return _missing_offline(query)
    if query.is_private and query.is_at_pypi:
        # PyPI must not learn a private name, nor send a stranger's file under it.
        return _refuse(FileNotFound(f"{query.project!r} has another source than PyPI"))
    # A tool may have kept an extra index's page from before the name was private. Its links are
    # refused, unless the user has chosen this URL or index, or the name is routed to the index.
    is_chosen_by_user = query.kind is RequestKind.DIRECT_URL or query.has_explicit_index
    if query.is_private and not is_chosen_by_user and query.route not in query.indexes:
        return _refuse(FileNotFound(f"{query.project!r} has another source than this index"))
    return _leave_to_tool(query, "no page lists it")


def _plan_for_direct_url(query: FileQuery, state: FileState) -> FilePlan | Lookup:
    """Plan for a URL that is a requirement, as in `lamp @ URL`, or a link of `--find-links`."""
    if query.project and query.is_at_pypi:
        # A file on PyPI is treated like a link from its project's page, even if it is named by URL.
        return _plan_for_index_link(query, state)
    if not is_valid_filename(query.filename):
        return _leave_to_tool(query, "its URL has no name under which it can be stored")
    if Lookup.BLOCK not in state.done:
        return Lookup.BLOCK
    if not _has_usable_hash(query, state):
        return _plan_by_last_download(query, state)
    may_ask_host = not (state.is_host_down or query.is_offline or query.only_stored)
    if state.is_new_url and may_ask_host:
        return _plan_for_new_url(query)
    if query.project:
        return _plan_for_index_link(query, state)
    return _plan_by_callers_hash(query, state)


def _plan_for_new_url(query: FileQuery) -> FilePlan:
    """Plan for a requirement whose URL is not yet known to have the caller's hash.

    The host is asked first, because people change a URL and forget to update its hash.
    """
    file = _record_by_url(query, query.sha256)
    download = _download(query, file, HashSource.CALLER, must_ask_host=True)
    plan = _plan_with_fallbacks(query, download)
    return replace(plan, steps=(download, SourceKind.STALE_COPY, SourceKind.TOOL))


def _plan_by_last_download(query: FileQuery, state: FileState) -> FilePlan | Lookup:
    """Plan for a URL without a known hash: reuse its last download if that is still current."""
    if Lookup.LAST_DOWNLOAD not in state.done:
        return Lookup.LAST_DOWNLOAD
    if state.host_error:
        return _leave_to_tool(query, state.host_error)
    if state.last_download is not None and not _must_download_again(query, state):
        file = _record_by_url(query, state.last_download.sha256)
        return _plan_with_fallbacks(query, _download(query, file, HashSource.LAST_DOWNLOAD))
    if query.only_stored and query.kind.has_proxy:
        return _leave_to_tool(query, "it is not stored")
    if query.is_offline:
        return _missing_offline(query)
    download = _download(query, _record_by_url(query, ""), HashSource.NOBODY, must_ask_host=True)
    return _plan_with_fallbacks(query, download)


# Finding the hash, for a caller without the proxy


def _plan_for_pypi_client(query: FileQuery, state: FileState) -> FilePlan | Lookup:
    """Plan for a caller that asks the node in the place of PyPI, as uv does after `dpip setup`."""
    is_pypi_itself = query.has_pypi_upstream and not query.is_replaced
    if is_pypi_itself and (plan := _plan_by_digest(query, state)):
        return plan
    return FilePlan(steps=(SourceKind.OWN_INDEX,), reason="the node's own index answers for PyPI")


def _plan_for_listed_host(query: FileQuery, state: FileState) -> FilePlan | Lookup:
    """Plan for a caller that asks the node in the place of a host in `public_hosts`."""
    if query.is_synthetic_url:
        return FilePlan(steps=(SourceKind.OWN_INDEX,), reason="only a followed index has it")
    if Lookup.NAME not in state.done:
        return Lookup.NAME
    if query.is_private or state.is_closed:
        return FilePlan(steps=(SourceKind.OWN_INDEX,), reason="its project has another source")
    # Upstream may be on this host too, perhaps beside other indexes.
    may_be_upstream_file = state.is_on_upstreams_page or query.is_restricted or query.is_replaced
    if query.is_at_default_host and may_be_upstream_file:
        return FilePlan(steps=(SourceKind.OWN_INDEX,), reason="it may be a file of upstream")
    # The page comes first, because it may end a quarantine.
    for lookup in (Lookup.PAGE, Lookup.BLOCK):
        if lookup not in state.done:
            return lookup
    listing = state.listing
    if query.is_metadata:
        if listing is None or not (listing.file.sidecar or query.locks_all_files):
            return replace(_refuse(FileNotFound(_NO_METADATA)), steps=_snapshot_steps(query))
        return _plan_for_metadata(query, state, listing)
    if listing is None or listing.file.sha256 is None:
        return _plan_by_last_download(query, state)
    file = listing.file._replace(index_url=PUBLIC_URLS, url=query.url)
    must_ask_host = listing.trust is not ClaimDecision.USE or _must_download_again(query, state)
    download = _download(query, file, HashSource.PAGE, must_ask_host=must_ask_host)
    return _plan_with_fallbacks(query, download)


def _plan_for_team_member(query: FileQuery, state: FileState) -> FilePlan | Lookup:
    """Plan for a caller that gives both a URL and a hash, as the node of a team's member does."""
    if Lookup.NAME not in state.done:
        return Lookup.NAME
    if query.is_private or state.is_closed or not _has_usable_hash(query, state):
        return _refuse(FileNotFound(NOT_RELAYED))
    # The own index is tried first, because upstream may be a mirror and the node's only access to
    # PyPI. But not if upstream needs credentials: the member would treat its files as public.
    asks_own_index = query.is_at_default_host and not query.is_restricted
    if asks_own_index and query.is_replaced:
        reason = "the node's own index takes the place of its index"
        return FilePlan(steps=(SourceKind.OWN_INDEX,), reason=reason)
    # The own index checks blocks itself, and knows when a quarantine has ended.
    if not asks_own_index and Lookup.BLOCK not in state.done:
        return Lookup.BLOCK
    file = _record_by_url(query, query.sha256)
    download = _download(
        query, file, HashSource.CALLER, must_ask_host=_must_download_again(query, state)
    )
    plan = _plan_with_fallbacks(query, download)
    if asks_own_index:
        return replace(plan, steps=(SourceKind.OWN_INDEX, download))
    return plan


# Who may have the file


def is_publicly_downloadable(query: FileQuery) -> bool:
    """Return whether anybody could download the same file as this request."""
    return _why_not_public(query) is None


def _why_not_public(query: FileQuery) -> str | None:
    """Return why others might not get the same file as this request; None if anybody would."""
    if query.has_credentials:
        return "the request has credentials"
    if not query.verify_tls:
        return "the tool does not check the certificate of its host"
    # Where the URL redirects to does not matter: a release on a public forge is downloaded from a
    # signed URL on another host.
    if not query.is_public_url:
        return "its URL is not in the setting public_hosts"
    return None


def _must_download_again(query: FileQuery, state: FileState) -> bool:
    """Return whether a stored file must be downloaded again, as proof that it is public."""
    return state.is_stored_file_private and not query.kind.has_proxy


def has_other_credentials(query: FileQuery, file: FileRecord) -> bool:
    """Return whether the caller asks for upstream's file with credentials that the node lacks."""
    if file.index_url != OWN_INDEX:
        return False
    # A page may sign its links only for those who have sent credentials.
    url_query, stored_query = query.url.partition("?")[2], file.url.partition("?")[2]
    has_signature = bool(url_query) and url_query != stored_query
    return has_signature or (query.has_credentials and not query.has_nodes_credentials)


def _record_by_url(query: FileQuery, key: str) -> FileRecord:
    """Return the record of a file that no page vouches for: a public one, or else the owner's.

    Each record belongs to an index, so such files have made-up ones: PUBLIC_URLS and OWNER_URLS.
    `key` is the hash by which the file is looked up, or "" if that is unknown.
    """
    if is_publicly_downloadable(query):
        index_url = PUBLIC_URLS
    else:
        index_url = OWNER_URLS if query.verify_tls else OWNER_URLS + UNVERIFIED
    return record_at(query.url, query.project, query.filename, key, index_url)


def _audience(query: FileQuery, file: FileRecord) -> Audience:
    """Return who may have a file after its download: the owner, all readers, or everybody."""
    # PyPI ignores credentials, so what its own page lists is public however it was requested.
    if not file.is_shareable and file.index_url != query.pypi_index:
        return Audience.OWNER
    if file.index_url == OWN_INDEX and (query.is_private or query.is_restricted):
        return Audience.READERS
    return Audience.EVERYBODY


# The sources of the file, and the reason for the log


def _download(
    query: FileQuery, file: FileRecord, hash_source: HashSource, *, must_ask_host: bool = False
) -> Download:
    """Return the step that gets a file from the store, else from peers, else from its host.

    With `must_ask_host`, a stored file with the same hash is not sent.
    """
    sources = [] if must_ask_host else [SourceKind.STORE]
    if _why_no_peers(query, file, must_ask_host=must_ask_host) is None:
        sources.append(SourceKind.PEERS)
    if not query.is_offline:
        sources.append(SourceKind.HOST)
    is_by_hash = hash_source in {HashSource.CALLER, HashSource.URL}
    # What upstream says about a file, such as that it is deleted, is stored under the node's own
    # index. So the rules of that index apply to a file of upstream that was found without a page.
    is_upstreams = is_by_hash and query.is_at_default_host and query.kind is not RequestKind.MEMBER
    return Download(
        file=file,
        hash_source=hash_source,
        audience=_audience(query, file),
        sources=tuple(sources),
        index_url=file.index_url,
        rules_of=OWN_INDEX if is_upstreams else file.index_url,
        # Files of the own index are served to other clients too, so they are downloaded with the
        # node's credentials. The caller's might unlock a file that the others must not see.
        as_node=query.kind is RequestKind.PYPI or has_other_credentials(query, file),
        # The response may end before the file is stored, except for dpip's own commands, which read
        # the store next, and for direct URLs, whose headers depend on the stored file.
        may_store_later=is_by_hash and query.kind is RequestKind.INDEX and not query.is_own_command,
    )


def _why_no_peers(query: FileQuery, file: FileRecord, *, must_ask_host: bool) -> str | None:
    """Return why peers must not be asked for a file; None if they may be."""
    if query.is_private:
        # Even a request for its hash would tell peers that this node uses the file.
        return "its project is private"
    if query.kind is RequestKind.MEMBER and query.is_stranger:
        # Peers are never asked for a private file. If they were asked for the others, a stranger
        # who is also a peer could tell which hashes are private: those that it is not asked for.
        return "a stranger has given its hash"
    if not file.is_verifiable:
        return "only its host can say what it contains"
    if must_ask_host and file.index_url != OWN_INDEX:
        # A copy would only show that the hash exists, and not that this URL has it.
        return "its host has to confirm that"
    if not file.is_shareable:
        return _why_not_public(query) or "its index is not upstream"
    return None


def _plan_with_fallbacks(query: FileQuery, download: Download) -> FilePlan:
    """Return a plan that tries a download, and then what may stand in if that fails."""
    reason = download.hash_source.value
    must_ask_host = SourceKind.STORE not in download.sources
    if why_no_peers := _why_no_peers(query, download.file, must_ask_host=must_ask_host):
        reason += f"; {why_no_peers}"
    elif must_ask_host:
        reason += "; the stored copy is not known to be from this URL"
    if not query.kind.has_proxy:
        # A snapshot finds a file by its name, so it may stand in only if no hash is known.
        fallbacks = _snapshot_steps(query) if download.hash_source is HashSource.NOBODY else ()
    elif query.is_offline:
        fallbacks = ()
    else:
        # The tool may succeed where the node has failed: the host may want credentials, or be
        # slower than the node's time-out.
        fallbacks = (*_snapshot_steps(query), SourceKind.TOOL)
    return FilePlan(steps=(download, *fallbacks), reason=reason)


def _snapshot_steps(query: FileQuery) -> tuple[SourceKind, ...]:
    return (SourceKind.SNAPSHOT,) if query.has_snapshots else ()


def _leave_to_tool(query: FileQuery, reason: str) -> FilePlan:
    """Return a plan in which the node fetches nothing, and the tool's proxy asks the host."""
    return FilePlan(steps=(*_snapshot_steps(query), SourceKind.TOOL), reason=reason)


def _missing_offline(query: FileQuery) -> FilePlan:
    error = NotStored(f"{query.filename} is not stored, and the node is offline")
    return FilePlan(steps=_snapshot_steps(query), reason="the node is offline", error=error)


def _refuse(error: DpipError) -> FilePlan:
    return FilePlan(steps=(), reason=error.message, error=error)
