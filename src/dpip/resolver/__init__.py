"""Dependency resolver: finds versions for requirements, from metadata alone.

It reads any package index, and knows nothing of a node or a home. Here `index_url` has lamp, which
requires bulb, and `directory` is a folder for downloads:

    >>> import time
    >>> from dpip.resolver import IndexConfig, ResolveCache, ResolveRequest, Resolver
    >>> from dpip.resolver.formats.requirements_txt import parse_requirement
    >>> from dpip.resolver.markers.environment import target

    >>> def request(text):
    ...     wanted = parse_requirement(text, working_directory=".")
    ...     return ResolveRequest((wanted,), target("3.12", "linux"))

    >>> no_cache = ResolveCache(None)
    >>> resolver = Resolver(IndexConfig((index_url,)), no_cache, directory, time.time())
    >>> solution = resolver.solve(request("lamp"))
    >>> [f"{pin.name}=={pin.version}" for pin in solution.pins]
    ['bulb==1.0', 'lamp==2.0']
    >>> [path.name for path in resolver.download(solution.pins, directory / "wheels")]
    ['bulb-1.0-py3-none-any.whl', 'lamp-2.0-py3-none-any.whl']

If there is no solution, the result is `Impossible`, and says why:

    >>> impossible = resolver.solve(request("lamp>2"))
    >>> print(impossible.explanation.lines[0])
    Because you require lamp>2 (the command line), but no version of lamp matches
    (the newest is 2.0), your requirements cannot be satisfied.
    >>> resolver.close()

The rest of dpip uses the names in `__all__`, and these modules. An import contract in
import-contracts.toml keeps all others private. Only `projects/`, which turns
files into requests, may use more.

    inputs                      the parts of a request, and the parsers of options
    formats.requirements_txt    pip's requirements files
    formats.toml_document       values of TOML with their lines, and the metadata of scripts
    markers.environment         the Python and the platform to resolve for
    markers.machine_names       the machine that a platform's name, triple or tag stands for
    search.facts                pages, files and dependencies, as the solver reads them
    stored                      resolving from pages and archives that the caller has stored
    locking                     from a solution to a lock file
    installing                  the files that pip would choose
    packing                     from a solution to a program that installs it elsewhere
    errors                      what can go wrong

Each name in `__all__` is imported when it is first used, because `dpip install` imports this module
on its way to `formats`, and must not wait for the solver. Type checkers read `__init__.pyi`.
"""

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

_MODULES = (
    "config",
    "search.request",
    "search.result",
    "fetch.cache",
    "login_guard",
    "resolve",
    "search.report",
)


def __getattr__(name: str) -> object:
    from dpip.base.lazy_names import find_name  # noqa: PLC0415 - commands do without it

    return find_name(__name__, _MODULES, name)


def __dir__() -> list[str]:
    return [*globals(), *__all__]
