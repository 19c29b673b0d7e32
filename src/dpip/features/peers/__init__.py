"""Exchange of package events and files with other nodes, over KOI-net and HTTP.

There is one kind of peer (`peer.py`). KOI-net, multicast DNS and DNS only find peers (`discovery/`,
`network.py`). Trust belongs to a peer's key.

A file comes from a peer:

1. `transfer/exchange.py` asks peers for it, if its plan allows that and it is not private. They are
   asked only for files that the node will store, so not on a full disk, and not for small ranges.
2. `table.py` knows which peers answer, and which are left out.
3. `transfer/follow.py` chooses a peer and reads from it, until it is too slow. `transfer/deltas.py`
   sends only what differs from an earlier release.

A peer announces a release:

1. `koinode` receives the event, checks its signature, and runs the handlers of
   `events/handlers.py`.
2. `events/trust.py` decides whether the sender is trusted, and `events/records.py` whether the
   event is newer than our page.
3. `events/importer.py` writes accepted events to the catalog. Our own changes go out through
   `events/publisher.py`.
4. A bot subscribes like any peer. `koi_node.py` shows private events only to a request with a
   token.
"""
