"""The judge itself: it selects what it promises, and notices each kind of difference."""

from __future__ import annotations

import ast
import re
from dataclasses import replace
from pathlib import Path

import pytest
from tests.parity import cases
from tests.parity.__main__ import select
from tests.parity.cases import Case
from tests.parity.compare import Outcome, differences
from tests.parity.known import KNOWN, Known, verdict
from tests.parity.reports import REPORTS
from tests.parity.scenarios import SCENARIOS

CREDENTIALS = ("company", "me:password")
PLAIN = Outcome(0, {"lamp.py": b"# lamp", "lamp/RECORD": b"a"}, b"lock", frozenset({CREDENTIALS}))
FAILED = Outcome(1)


def kinds(*through: Outcome) -> set[str]:
    return {each.kind for each in differences([PLAIN] * len(through), list(through))}


@pytest.mark.parametrize(
    ("outcome", "expected"),
    [
        (PLAIN, set()),
        (replace(PLAIN, code=1), {"result"}),
        (replace(PLAIN, files={**PLAIN.files, "lamp.py": b"# forged"}), {"result"}),
        (replace(PLAIN, files={**PLAIN.files, "lamp/RECORD": b"b"}), {"result"}),
        (replace(PLAIN, modes={"lamp.py": 0o755}), {"result"}),
        (replace(PLAIN, lock=b"lock\n"), {"lock"}),
        (replace(PLAIN, credentials=frozenset()), {"credentials"}),
        (
            replace(PLAIN, credentials=frozenset({CREDENTIALS, ("store", CREDENTIALS[1])})),
            {"credentials"},
        ),
        (replace(FAILED, stderr="dpip: the index does not answer"), {"result"}),
        (replace(FAILED, allowed="rule"), {"message"}),
        (replace(FAILED, allowed="rule", stderr="dpip: lamp is in cooldown"), set()),
        (replace(PLAIN, allowed="rule", stderr="dpip: lamp is in cooldown"), {"result"}),
        (replace(FAILED, allowed="forged"), {"message"}),
        (replace(FAILED, allowed="forged", stderr="dpip: lamp: hash mismatch"), set()),
        (replace(PLAIN, allowed="forged", stderr="dpip: lamp: hash mismatch"), {"result"}),
    ],
)
def test_differences_of_one_command(outcome: Outcome, expected: set[str]) -> None:
    assert kinds(outcome) == expected


def test_an_answer_in_an_outage_needs_a_line_from_dpip() -> None:
    cached = replace(PLAIN, allowed="outage", credentials=frozenset())
    assert kinds(PLAIN, replace(cached, stderr="dpip: warning: lamp is stale")) == set()
    assert kinds(PLAIN, replace(cached, stderr="pip: lamp is stale")) == {"message"}


def test_a_failure_in_an_outage_needs_an_earlier_line_from_dpip() -> None:
    failed = replace(FAILED, allowed="outage", stderr="dpip: the index does not answer")
    assert kinds(PLAIN, failed) == {"result"}
    assert kinds(replace(PLAIN, stderr="dpip: company is not cached"), failed) == set()


def test_known_differences_are_strict() -> None:
    table = [Known("a cause", lambda case: case.tool == "uv", kind="lock")]
    assert verdict(Case("uv"), {"lock"}, table)[0] == "known"
    assert verdict(Case("uv"), set(), table)[0] == "FIXED"
    assert verdict(Case("uv"), {"lock", "secret"}, table)[0] == "DIFFERENT"
    assert verdict(Case("pip"), {"lock"}, table)[0] == "DIFFERENT"
    assert verdict(Case("pip"), set(), table)[0] == "same"


def test_known_differences_name_scenarios_that_exist() -> None:
    named = {name for entry in KNOWN for name in entry.scenarios.split()}
    assert named <= {case.scenario for case in SCENARIOS}


@pytest.mark.full
def test_pairwise_selection_has_all_pairs_and_shows_every_known_difference() -> None:
    chosen = cases.pairwise()
    possible = set().union(*map(cases.pairs_of, cases.seeded(20_000, 7, {})))
    missing = possible.difference(*map(cases.pairs_of, chosen))
    assert not {pair for pair in missing if cases.RARE.isdisjoint(pair)}
    assert all(map(cases.exists, chosen))
    assert not [each.cause for each in KNOWN if not any(map(each.names, [*chosen, *SCENARIOS]))]


def test_a_case_is_selected_by_what_it_prints() -> None:
    for case in [*cases.seeded(20, 1, {}), *SCENARIOS, *REPORTS]:
        assert select(str(case).split(), None, 1) == [case]


def test_every_bug_report_is_documented() -> None:
    page = (Path(__file__).parents[2] / "docs/development/bug-reports.md").read_text("utf-8")
    assert re.findall(r"(?m)^\| \[.*`([a-z-]+)`", page) == [case.scenario for case in REPORTS]


def test_a_misspelled_value_is_an_error() -> None:
    with pytest.raises(ValueError, match="tool is one of"):
        select(["tool=pop"], None, 1)


def test_dpip_is_a_black_box() -> None:
    of_kit = (
        "isolation", "network", "network_index", "pairs", "ports", "programs", "waiting", "wheels",
    )  # fmt: skip
    allowed = ("parity", "lib.costs", *(f"lib.{name}" for name in of_kit))
    suite = Path(__file__).parent
    for path in [*suite.glob("*.py"), *(suite.parent / "lib" / f"{name}.py" for name in of_kit)]:
        for node in ast.walk(ast.parse(path.read_text("utf-8"))):
            if isinstance(node, ast.Import | ast.ImportFrom):
                prefix = f"{node.module}." if isinstance(node, ast.ImportFrom) else ""
                for name in (prefix + alias.name for alias in node.names):
                    if name.startswith(("dpip", "tests")):
                        assert name.startswith(tuple(f"tests.{each}" for each in allowed)), path
