"""Small random indexes and requirements, as strategies for Hypothesis."""

from __future__ import annotations

from hypothesis import strategies as st
from tests.resolver.indexes import LazyIndex

NAMES = ["a", "b", "c", "d"]
VERSIONS = ["1", "2", "3"]
specifier = st.sampled_from(["", "==1", "==2", "==3", ">=2", "<3", "!=2", "<1"])
wanted = st.builds(
    "{}{}{}".format,
    st.sampled_from([*NAMES, "nowhere"]),
    st.sampled_from(["", "", "[x]"]),
    specifier,
)
release = st.fixed_dictionaries(
    {"requires": st.lists(wanted, max_size=2), "x": st.lists(wanted, max_size=1)}
)
index = st.fixed_dictionaries(
    {name: st.dictionaries(st.sampled_from(VERSIONS), release, max_size=3) for name in NAMES}
)
Index = dict[str, dict[str, dict[str, list[str]]]]


def world_of(index: Index) -> LazyIndex:
    world = LazyIndex()
    for name, versions in index.items():
        for version, entry in versions.items():
            world.release(name, version, entry["requires"], extras={"x": entry["x"]})
    return world
