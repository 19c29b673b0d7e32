"""What a node tells its commands has types, so that mypy sees both ends."""

import re
from pathlib import Path

SOURCE = Path(__file__).parents[2] / "src" / "dpip"


def test_no_operation_is_declared_with_any() -> None:
    declarations = []
    for path in SOURCE.rglob("*.py"):
        declarations += re.findall(r"\bAdmin(?:Query|Command|Stream)\[.*", path.read_text("utf-8"))
    assert declarations
    assert [line for line in declarations if re.search(r"\bAny\b", line)] == []


def test_no_field_of_an_answer_is_any() -> None:
    for path in (SOURCE / "ipc" / "answers.py", *SOURCE.glob("features/*/answers.py")):
        assert not re.search(r"from typing import .*\bAny\b", path.read_text("utf-8")), path
