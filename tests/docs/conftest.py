from tests.node.relay.locking_tools import place

__all__ = ["place"]
