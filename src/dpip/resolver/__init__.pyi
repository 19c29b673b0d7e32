from dpip.resolver.config import BuildOptions, IndexConfig, RelayKind
from dpip.resolver.fetch.cache import ResolveCache
from dpip.resolver.login_guard import Denial, LoginGuard
from dpip.resolver.resolve import Resolver
from dpip.resolver.search.report import Explanation
from dpip.resolver.search.request import ResolveRequest, UserRequirement
from dpip.resolver.search.result import Impossible, Pin, Solution

__all__ = [
    "BuildOptions",
    "Denial",
    "Explanation",
    "Impossible",
    "IndexConfig",
    "LoginGuard",
    "Pin",
    "RelayKind",
    "ResolveCache",
    "ResolveRequest",
    "Resolver",
    "Solution",
    "UserRequirement",
]
