from tests.node.relay.locking_tools import place
from tests.node.relay.proxied_node import world

__all__ = ["place", "world"]
