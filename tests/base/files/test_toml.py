"""dpip reads the TOML that uv reads, on every Python."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from dpip.base.files import toml
from dpip.resolver.formats.toml_document import TomlDocument

NEWER = """\
lamp = {
  # The company's own build.
  index = "extra",
}
desk = 1
"""
VALUES = {"lamp": {"index": "extra"}, "desk": 1}


@pytest.mark.parametrize("padding", [0, 50_000])
def test_toml_1_1_is_read(padding: int) -> None:
    assert toml.parse(NEWER + "#" * padding) == VALUES


def test_its_values_know_their_lines() -> None:
    document = TomlDocument(NEWER, "uv.toml")
    assert document.origin(("lamp", "index")) == "uv.toml, line 3"
    assert document.origin(("desk",)) == "uv.toml, line 5"


def test_it_can_be_edited(tmp_path: Path) -> None:
    (tmp_path / "config.toml").write_bytes(NEWER.encode())
    document = toml.read_document(tmp_path / "config.toml")
    document["desk"] = 2
    assert toml.encode(document).decode() == NEWER.replace("1", "2")


@pytest.mark.skipif(sys.version_info >= (3, 15), reason="there, pip reads TOML 1.1 too")
def test_pip_refuses_it() -> None:
    with pytest.raises(ValueError, match="line 1"):
        toml.parse_as_pip(NEWER)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        pytest.param(f"{NEWER}rug =\n", "line 6", id="invalid"),
        pytest.param("a = " + "[" * 5000, "nested too deeply", id="deep"),
        pytest.param("a." * 5000 + "a = 1", "more than 32 parts", id="long key"),
    ],
)
def test_every_failure_is_a_value_error(text: str, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        toml.parse(text)
