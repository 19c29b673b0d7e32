"""A line that dpip writes into a requirements file has exactly the parts that it was given."""

from __future__ import annotations

import re
import shlex

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from dpip.base.files.text import decode
from dpip.base.packages.requirement_lines import UnsafeLine, format_line
from dpip.resolver.formats.requirements_txt import logical_lines

PIECES = [*"a \t\n\r\f\x1c\x85\u2028\0#;\\'\"-=", " -i", "${A}", "://", "coding:utf-7", "+AAo-"]
VALUES = st.lists(st.sampled_from(PIECES), max_size=4).map("".join)


def as_pip_reads(text: str) -> list[tuple[str, list[str]]]:
    """Return the requirement and the options of each line, by the steps in pip's manual."""
    found = []
    for _, line in logical_lines(decode(text.encode())):
        requirement, options = re.split(
            r"(?:^| )(?=-)|$", line.replace("${A}", "secret"), maxsplit=1
        )
        found.append((requirement.strip(), shlex.split(options)))
    return found


def test_ordinary_lines() -> None:
    hashes = [("--hash", "sha256:00"), ("--hash", "sha256:11")]
    assert format_line("lamp==1.0", hashes, marker="platform_version == '#1 SMP: x'") == (
        "lamp==1.0 ; platform_version == '#1 SMP: x' \\\n"
        "    --hash=sha256:00 \\\n"
        "    --hash=sha256:11"
    )
    assert format_line("./lamp", editable=True) == "-e ./lamp"
    assert format_line(options=[("--find-links", "my wheels")]) == "--find-links 'my wheels'"
    assert format_line(options=[("--pre", "")]) == "--pre"
    assert format_line(comment="via a\nb") == "# via a\\nb"
    line = "lamp @ https://${TOKEN}@h.example/a;b.whl#sha256=00"
    assert format_line(line, written_by_user=line) == line


@pytest.mark.parametrize(
    ("requirement", "marker", "reason"),
    [
        ("lamp\f-i evil", "", "line break"),
        ("lamp", "os_name == 'a #b'", "a comment"),
        ("lamp", "os_name == 'a --hash=b'", "an option"),
        ("-i evil", "", "an option"),
        ("lamp @ https://h.example/a\\", "", "backslash"),
        ("lamp @ https://h.example/${TOKEN}", "", "value of that variable"),
        ("lamp @ https://h.example/a.whl# ; os_name == 'nt'", "", "a marker"),
    ],
)
def test_the_error_says_what_would_happen(requirement: str, marker: str, reason: str) -> None:
    with pytest.raises(UnsafeLine, match=reason):
        format_line(requirement, marker=marker)


@settings(max_examples=300)
@given(VALUES, VALUES, VALUES)
@example("", "", "coding:utf-7 +AAo-hidden")
def test_requirements_and_comments_are_read_back(url: str, string: str, comment: str) -> None:
    requirement, marker = f"lamp @ https://h.example/{url}", f"os_name == '{string}'"
    lines = [format_line(comment=f"via {comment}")]
    expected: list[tuple[str, list[str]]] = [("bulb", [])]
    try:
        lines.append(format_line(requirement, marker=marker))
        expected.insert(0, (f"{requirement} ; {marker}", []))
    except UnsafeLine:
        assert url or string
    assert as_pip_reads("\n".join([*lines, "bulb"])) == expected


@settings(max_examples=300)
@given(VALUES.filter(bool))
@example("a -i b")
def test_options_are_read_back(value: str) -> None:
    try:
        lines = [format_line(options=[("--find-links", value)])]
        lines.append(format_line("lamp", [("--hash", value)]))
    except UnsafeLine:
        return
    assert as_pip_reads("\n".join([*lines, "bulb"])) == [
        ("", ["--find-links", value]),
        ("lamp", [f"--hash={value}"]),
        ("bulb", []),
    ]


@pytest.mark.parametrize(
    ("location", "marker"),
    [("./a '-i' evil", ""), ("./a \\-i evil", ""), ("./a", "os_name == '-i'")],
)
def test_quotes_hide_no_option_in_an_editable_line(location: str, marker: str) -> None:
    with pytest.raises(UnsafeLine, match="an option"):
        format_line(location, marker=marker, editable=True)


def test_continued_lines_lose_all_their_backslashes_as_in_pip() -> None:
    assert list(logical_lines("lamp\\\\\n==1")) == [(1, "lamp==1")]
