from __future__ import annotations

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from dpip.resolver.markers import algebra, parser
from dpip.resolver.markers.algebra import FALSE, TRUE, and_, from_text, not_, or_

comparison = st.one_of(
    st.builds(
        "python_version {} '{}'".format,
        st.sampled_from(["<", "<=", "==", "!=", ">", ">=", "~="]),
        st.sampled_from(["3.8", "3.9", "3.10", "3.12"]),
    ),
    st.builds(
        "python_full_version {} '{}'".format,
        st.sampled_from(["<", "<=", "==", "!=", ">", ">="]),
        st.sampled_from(["3.8.1", "3.9", "3.10.2"]),
    ),
    st.builds(
        "{} {} '{}'".format,
        st.sampled_from(["sys_platform", "platform_machine"]),
        st.sampled_from(["==", "!="]),
        st.sampled_from(["linux", "win32", "x"]),
    ),
    st.just("'lin' in sys_platform"),
    st.just("platform_machine not in 'x86'"),
)
marker = st.recursive(
    comparison,
    lambda inner: st.builds("({}) {} ({})".format, inner, st.sampled_from(["and", "or"]), inner),
    max_leaves=5,
)
environment = st.builds(
    lambda full, system, machine: {
        "python_full_version": full,
        "python_version": ".".join(full.split(".")[:2]),
        "sys_platform": system,
        "platform_machine": machine,
    },
    st.sampled_from(["3.7.9", "3.8.0", "3.8.1", "3.9.0", "3.9.5", "3.10.2", "3.12.1"]),
    st.sampled_from(["linux", "win32", "x", "other"]),
    st.sampled_from(["linux", "win32", "x", "other"]),
)


def holds(meaning: algebra.Marker, where: dict[str, str]) -> bool:
    written = algebra.text(meaning)
    return not written or parser.evaluate(parser.parse(written), where)


@given(marker, environment)
def test_text_is_equivalent_to_its_marker(text: str, where: dict[str, str]) -> None:
    assert holds(from_text(text), where) is parser.evaluate(parser.parse(text), where)


@given(marker, marker, environment)
def test_operations_follow_boolean_logic(left: str, right: str, where: dict[str, str]) -> None:
    a, b = (parser.evaluate(parser.parse(text), where) for text in (left, right))
    assert holds(and_(from_text(left), from_text(right)), where) is (a and b)
    assert holds(or_(from_text(left), from_text(right)), where) is (a or b)
    assert holds(not_(from_text(left)), where) is not a


@given(marker, marker)
def test_equivalent_markers_are_identical(left: str, right: str) -> None:
    a, b = from_text(left), from_text(right)
    assert and_(a, b) is and_(b, a)
    assert not_(not_(a)) is a
    assert not_(and_(a, b)) is or_(not_(a), not_(b))
    assert and_(a, not_(a)) is FALSE
    assert or_(a, not_(a)) is TRUE


@given(marker)
def test_text_is_stable(text: str) -> None:
    written = algebra.text(from_text(text))
    assume(written != algebra.NEVER)
    assert algebra.text(from_text(written)) == written


@pytest.mark.parametrize(
    ("text", "written"),
    [
        ("python_version < '3.13' or python_version >= '3.13'", ""),
        ("python_version >= '3.8' and python_version >= '3.10'", "python_full_version >= '3.10'"),
        ("os_name == 'nt' or os_name == 'nt'", "os_name == 'nt'"),
        (
            "sys_platform == 'linux' or sys_platform == 'darwin'",
            "sys_platform == 'darwin' or sys_platform == 'linux'",
        ),
        (
            "sys_platform == 'linux' or python_version < '3.9'",
            "python_full_version < '3.9' or sys_platform == 'linux'",
        ),
        ("platform_system == 'Windows'", "sys_platform == 'win32'"),
        ("sys_platform == 'win32' and os_name == 'posix'", algebra.NEVER),
    ],
)
def test_text_is_short(text: str, written: str) -> None:
    assert algebra.text(from_text(text)) == written


def test_text_within_given_environments() -> None:
    within = from_text("python_version >= '3.12'")
    assert algebra.text(from_text("python_version >= '3.9'"), within) == ""
    written = algebra.text(from_text("python_version >= '3.12' and os_name == 'nt'"), within)
    assert written == "os_name == 'nt'"


def test_extra_is_substituted() -> None:
    meaning = from_text("extra == 'x' and os_name == 'nt'")
    assert algebra.given_extra(meaning, "x") is from_text("os_name == 'nt'")
    assert algebra.given_extra(meaning, "") is FALSE


@pytest.mark.parametrize(
    "written",
    [
        "python_version != 'dev'",
        "platform_release == ''",
        "python_version ~= '3'",
        "python_version < '3.12.*'",
        "python_version >= '3.13.0rc1'",
    ],
)
def test_odd_comparisons_are_written_as_they_were(written: str) -> None:
    assert algebra.text(from_text(written)) == written
