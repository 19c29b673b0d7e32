"""The list of the safety code names only what exists, and mutants do what their names say."""

from __future__ import annotations

import ast
import re
from typing import Any

import pytest
from tests.mutation.mutants import SWITCHES, Mutator, Switches
from tests.mutation.safety_code import FOLDERS, functions, subjects


@pytest.mark.parametrize("title", subjects())
def test_the_list_names_nothing_that_is_gone(title: str) -> None:
    subject = subjects()[title]
    tests = FOLDERS[subject.package] / "tests"
    gone = [path for path in subject.tests if not (tests / path).exists()]
    for module, names in subject.modules().items():
        source = (subject.source / module).read_text(encoding="utf-8")
        gone += [
            f"{module} {name}" for name in names if not re.search(rf"(def|class) {name}\b", source)
        ]
    assert not gone, "update tests/mutation/safety_code.toml"


def test_a_call_reaches_the_mutants_that_would_change_its_course() -> None:
    module = ast.parse(
        "def may(role, age): return role.lower() in ('owner', 'admin') and age >= 18"
    )
    mutants = Mutator("a.py", module).mutate(*functions(module, [])[0])
    switches = Switches()
    names: dict[str, Any] = {SWITCHES: switches}
    exec(compile(ast.fix_missing_locations(module), "a.py", "exec"), names)
    assert names["may"]("Owner", 18)
    reached = set(switches.reached)
    assert reached == {
        f"a.py may: {change}"
        for change in ("skip role.lower()", "without 'owner'", "boundary of age >= 18")
    }
    for mutant in mutants:
        switches.active = mutant
        assert names["may"]("Owner", 18) == (mutant not in reached)
