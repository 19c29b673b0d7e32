from tests.index.homes import mirror

__all__ = ["mirror"]
