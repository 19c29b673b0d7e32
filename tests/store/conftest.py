from tests.cache.homes import mirror

__all__ = ["mirror"]
