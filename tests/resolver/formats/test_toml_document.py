from __future__ import annotations

import pytest

from dpip.resolver.formats.toml_document import Keys, TomlDocument

TEXT = """# [not.a] = "table"
text = '''
[nor.this]
'''
[a . "b.c"]
list = [  # "comment",
  "x,]", [
    1.5],
  { key = { inner = 1979-05-27 07:32:00 }, other = [] },
]
after.dotted = \"\"\"\\"\"\" ]
\"\"\"
[[rows]]
[[rows]]
name = {}
[rows.sub]
last = true
"""


@pytest.mark.parametrize(
    ("keys", "line"),
    [
        (("text",), 2),
        (("a", "b.c", "list", 0), 7),
        (("a", "b.c", "list", 1, 0), 8),
        (("a", "b.c", "list", 2, "other"), 9),
        (("a", "b.c", "after", "dotted"), 11),
        (("rows", 0), 13),
        (("rows", 1, "name"), 15),
        (("rows", 1, "sub", "last"), 17),
    ],
)
def test_the_line_of_a_value(keys: Keys, line: int) -> None:
    document = TomlDocument(TEXT, "a.toml")
    assert document.find(*keys) is not None
    assert document.origin(keys) == f"a.toml, line {line}"
