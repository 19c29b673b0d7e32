from tests.features.prefetch.several_indexes import indexes

__all__ = ["indexes"]
