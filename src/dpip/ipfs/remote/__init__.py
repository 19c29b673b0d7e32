"""Reading from other machines: their addresses, connections, and a client for gateways."""
