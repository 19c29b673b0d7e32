"""How long dpip waits for others, as one value: `Settings.timeouts`.

Most are limits that a slow machine can reach although nothing is wrong, and whose expiry changes a
result. The last ones are delays and ages, which run to their end on any machine. They are here only
if a test of a whole node has to change them; the others are constants beside their code.

They are no settings, because many depend on each other and on how long installers wait. Tests
change them with the variable DPIP_TIMEOUTS.
"""

import os
from collections.abc import Mapping
from typing import Annotated, NamedTuple

from dpip.base.errors import UsageError

VARIABLE = "DPIP_TIMEOUTS"
Delay = Annotated[float, "delay"]
"""Seconds that pass in any case, unlike those of a limit."""


class Timeouts(NamedTuple):
    """Time-outs in seconds. What a client waits for stays below 15, after which pip gives up."""

    # Files
    hash_check: float = 0.1
    """For a file to arrive and be verified. Then clients get its bytes as they arrive. They get
    those of a file that is too large for this time at once."""
    hash_check_after_failure: float = 5.0
    """The same for a file whose download has failed before."""
    unverified_file: float = 8.0
    """For a file from peers, of which clients get nothing until it is verified. Then they get a
    preview from a trusted source, so that they keep waiting."""
    preview: float = 5.0
    """For a trusted source to send that preview. Then clients go on waiting without one."""
    storing: float = 3.0
    """For a verified file to be stored. Then clients get its last byte."""
    storing_for_command: float = 50.0
    """For the files that a command has got to be stored, which takes long for gigabytes on a slow
    disk. Then it ends with a warning. It stays below the time that a command waits for its node."""
    object_store: float = 5.0
    """For an object store to respond. Then the file is requested from upstream."""
    bucket_check: float = 60.0
    """For the next check of an object store that answers. Providers bill each request."""

    # Pages and outages
    stored_page: float = 5.0
    """For upstream to confirm or replace a stored page. Then that page is served as stale."""
    slow_page: float = 1.0
    """For a host to send a page of which a copy is stored. Then the host is probed."""
    last_pages: float = 3.0
    """For the pages of locked files that a node has yet to fetch when it stops."""
    deletion_check: float = 2.0
    """For the pages that show whether a finished command has got a deleted file. Then it ends
    without that warning."""
    lookup_turn: float = 0.5
    """For a turn to request the page of a locked file. Then it is requested out of turn, because
    the host may be slow or far."""
    shared_request: float = 2.0
    """For a page that several tools have asked for. Then the next one is taken for a tool that
    tries again, and gets a request of its own."""
    probe: float = 4.0
    """For a host to accept a connection, or to show that it is back. Then it counts as down."""
    second_look: float = 0.2
    """The same for a host that is down, if a stored answer or a snapshot can do without it."""
    new_attempt: float = 2.0
    """The same if nothing is stored. Then the request fails."""
    silent_connection: float = 2.0
    """For a connection to open, or for a response on a reused one. Then the request is also sent
    on a new connection. Also for more of a file after a change of the network, which then ends."""
    outage: float = 3.0
    """For a host that fails to come back. Then clients are told not to retry."""

    # Peers
    peer_search: float = 3.0
    """For the first search for peers. Then downloads begin with those found so far."""
    first_contact: float = 2.0
    """For the first contact of a KOI network to answer. Then that search goes on without it."""
    peer_greeting: float = 1.0
    """For a new node of the KOI network, which may be long gone, to answer a greeting. Then
    downloads begin without it."""
    peer_response: float = 3.0
    """For a peer to respond; longer responses get a multiple. Then it is left out for a while."""
    peer_progress: float = 6.0
    """For a peer to show its rate. Then a slow one is compared with other sources."""
    peer_rebuild: float = 10.0
    """For rebuilding a file from a peer's recipe, besides the time for its size. Then the whole
    file is requested."""
    peer_names: float = 12.0
    """For peers to name the locked files that a page lacks. Then the page goes without them."""
    peer_block: float = 5.0
    """For a peer to send a block of a followed index. Then other sources are asked."""
    peer_introduction: float = 5.0
    """For a peer that is being added to introduce itself. Then the command fails."""
    koi_start: float = 15.0
    """For this node to join the KOI network. Then requests that need its identity fail."""

    # Teams
    database: float = 5.0
    """For PostgreSQL to accept a connection, or to run a statement. Then the change is refused."""
    database_check: float = 1.0
    """For it to say whether anything has changed. Then requests are answered by the last rules."""
    team_response: float = 10.0
    """For data from the team server. Then it counts as unreachable."""
    team_rules: float = 8.0
    """For the team's current rules. Then a request is answered by the stored ones."""
    # "Silence" means an unresponsive node. The name stays, because it is a key of DPIP_TIMEOUTS.
    team_rules_after_silence: float = 1.0
    """The same after a question took too long: away from the office, packets are often dropped."""
    team_page: float = 8.0
    """For a page that a member has asked for. Then the member is told to ask the index itself,
    before it gives up on the team server."""

    # Signing in
    sign_in_request: float = 10.0
    """For an identity provider or the team server to answer one request. Then the sign-in fails."""
    newer_keys: float = 2.0
    """For an issuer to confirm its keys. Then an ID token is verified with the last ones."""
    userinfo: float = 5.0
    """For an issuer to send the claims that an ID token lacks. Then only the token's own count."""
    sign_in: float = 600.0
    """For a person to sign in at the provider. Then `dpip join` fails."""

    # Published indexes
    first_head: float = 10.0
    """For the first head of a followed index. Then requests are answered without that index."""
    publisher: float = 4.0
    """For any block of a followed index, if upstream may have the answer too. Then the index
    counts as down for a while."""
    gateway: float = 35.0
    """For a gateway's first byte, which may follow a search of 30 s. Then it is asked once more. An
    installer that gives up sooner finds the same request running when it tries again."""
    rate_limit: float = 70.0
    """For a gateway that answers 429 to take requests again. Then reading from it fails."""
    publishing_lock: float = 1.0
    """For the lock of a published index, enough for a node's renewal. Then publishing fails."""
    claims_lock: float = 30.0
    """For another process to finish deleting a stored file. Then the command fails."""

    # Other work of the node
    first_feeds: float = 12.0
    """For the first copy of the OSV feeds, or an overdue one. Then requests go on without it."""
    refusal_reason: float = 5.0
    """For the page that tells why an install has failed. Then no reason is given."""
    web_search: float = 1.0
    """For an update of the web page's search index. Then pages show what it has so far."""
    web_readme: float = 10.0
    """For a README to be formatted. Then it is shown as plain text."""
    quiet_store: float = 10.0
    """For another new file, because installs come in bursts. Then store maintenance begins."""

    # Commands
    silent_node_start: float = 3.0
    """For a node to start before the command says that it is waiting."""
    node_start: float = 120.0
    """For a node to start, which may have to compile its modules on a busy machine. Then the
    command fails, and the node goes on starting."""
    new_shell: float = 4.0
    """For a new shell to start the node, rounded up. The node then goes on starting. `dpip setup`
    writes this value into the shell's script."""
    node_stop: float = 15.0
    """For a node to stop, which gives its clients ten seconds. Then it is killed."""
    node_settling: float = 15.0
    """For a node that is starting or stopping, or to hear from it at all. Then it counts as
    unreachable."""
    port_owner: float = 2.0
    """For the holder of a shared home's port to prove that it is a node of the same owner. Then the
    port counts as taken by a stranger."""
    proxy_request: float = 10.0
    """For the first request on a connection to the proxy. Then the connection is closed."""
    snapshot_comparison: float = 5.0
    """For the index to send anything to `dpip snapshot use`. Then files are not compared."""
    hints: float = 2.0
    """For hints after a conflict; longer if the search took longer. Then there are no more."""
    longest_hints: float = 10.0
    """The same at most, however long the search took."""
    build_cleanup: float = 0.5
    """For the directories of builds to be removed at the end of a run. Then they are left."""

    # Delays and ages
    page_retry: Delay = 1.0
    """Between a failure to get a page and the next request for it. Installers retry five times."""
    index_retry: Delay = 0.2
    """Before a node's second attempt of a request to an index. Further delays are multiples."""
    transport_retry: Delay = 0.25
    """The same for a request of a command, or to a gateway."""
    upstream_check: Delay = 1.0
    """Before the first check whether a failing upstream is back."""
    preview_byte: Delay = 0.5
    """Between two bytes of a preview."""
    quiet_tools: Delay = 0.5
    """Without a request, until postponed pages are fetched and stored. A tool still needs the
    processors for a while after its last download."""
    quiet_downloads: Delay = 0.04
    """Without a download, until the files that a command has got are stored. It waits for that at
    its end, so this must be shorter than the time that a tool takes to install them."""
    postponed_file: Delay = 2.0
    """Until these files are stored in any case."""
    postponed_page: Delay = 10.0
    """Until postponed pages are stored in any case."""
    quiet_guard: Delay = 1.0
    """Without a request, until the guard looks for alarms."""
    store_round: Delay = 300.0
    """Between rounds of maintenance above the size limit: a busy node is never quiet, and files
    that were too recent to delete have aged."""
    silent_server: Delay = 3.0
    """For which a change waits until a team server has fetched it. One that crashed never does."""
    running_jobs: Delay = 1.5
    """For which `dpip rules who-has` takes the answers of CI jobs, if any may still be running."""
    issuer_keys: Delay = 600.0
    """For which the keys of an issuer of ID tokens are reused: it may withdraw one."""
    issuer_retry: Delay = 10.0
    """Between two requests for these keys at least."""
    renewal: Delay = 3600.0
    """Between renewals of the access of a person who has signed in."""
    renewal_retry: Delay = 300.0
    """Between a renewal that has failed and the next one."""
    renewal_after_refusal: Delay = 30.0
    """The same while the team server refuses the person's token."""
    confirmed_page: Delay = 2.0
    """For which an index's response is shared by clients that ask for a confirmed page."""
    answering_host: Delay = 5.0
    """For which a host counts as reachable after an answer. Then tools get no unconfirmed page."""
    served_page: Delay = 300.0
    """After which a page is requested again because one of its files was served."""
    available_files: Delay = 2.0
    """For which the list of files that can be had in an outage is reused: more may arrive."""
    file_decision: Delay = 0.5
    """For which the guard's decision about a file is reused, unless a rule changes."""

    @classmethod
    def from_environment(cls, environ: Mapping[str, str] = os.environ) -> "Timeouts":
        """Return the defaults, changed by a variable such as `all=3600,peer_response=0.1`.

        Later entries replace earlier ones. `all` leaves out the delays and ages, because a node
        would wait for their end. Raises UsageError.
        """
        names = cls._fields
        limits = [name for name, kind in cls.__annotations__.items() if kind is not Delay]
        changed: dict[str, float] = {}
        for entry in filter(None, environ.get(VARIABLE, "").split(",")):
            name, _, text = entry.strip().partition("=")
            if name != "all" and name not in names:
                hint = f"use all, or one of {', '.join(names)}"
                raise UsageError(f"{VARIABLE}: unknown time-out {name!r}", hint=hint)
            if not text.replace(".", "", 1).isdecimal():
                hint = f"write {name}=60 or {name}=0.5"
                raise UsageError(f"{VARIABLE}: {text!r} is not a number of seconds", hint=hint)
            changed |= dict.fromkeys(limits if name == "all" else [name], float(text))
        return cls(**changed)
