"""Exchange of package events and files with other nodes, over KOI-net and HTTP."""
