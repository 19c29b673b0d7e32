"""Bundles, manifests, the cache and `Effector`, under the module name of rid-lib."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from .bundle import Bundle, Manifest
from .cache import Cache

if TYPE_CHECKING:
    from collections.abc import Callable

    from .cache import BundleCache
    from .rid import RID, RIDType

    Dereference = Callable[[RID], Bundle | dict[str, Any] | None]


class Effector:
    """Dereferences RIDs with registered functions, and caches the results (rid-lib 3.2).

    The component `koinode.components.Effector` can also query other nodes.
    """

    def __init__(self, cache: BundleCache | None = None) -> None:
        self.cache = cache
        self._functions: dict[str, Dereference] = {}

    def register_dereference(
        self, rid_type: RIDType | str | tuple[RIDType | str, ...]
    ) -> Callable[[Dereference], Dereference]:
        """Register the decorated function for RIDs of these types."""
        kinds = rid_type if isinstance(rid_type, tuple) else (rid_type,)

        def decorator(func: Dereference) -> Dereference:
            self._functions.update({str(kind): func for kind in kinds})
            return func

        return decorator

    def deref(self, rid: RID, hit_cache: bool = True, refresh: bool = False) -> Bundle | None:
        """Return the bundle from the cache, or from the function registered for its type.

        Raises LookupError if no function is registered for the type.
        """
        cache = self.cache if hit_cache else None
        result = None if cache is None or refresh else cache.read(rid)
        if result is not None:
            return result
        kind = str(type(rid))
        if kind not in self._functions:
            raise LookupError(f"no function dereferences {kind}")
        made = self._functions[kind](rid)
        if made is None:
            return None
        bundle = made if isinstance(made, Bundle) else Bundle.generate(rid, made)
        return bundle if cache is None else cache.write(bundle)


__all__ = ["Bundle", "Cache", "Effector", "Manifest"]
