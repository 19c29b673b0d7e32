"""The changes of `dpip setup` are taken back, also from a file that has lost its comments."""

from __future__ import annotations

import tomllib
from pathlib import Path

from dpip.base.files.config_lines import add_line, without_marks
from dpip.client.setup.changed_values import ChangedValue, changed_values, original_text

PIP, UV = Path("pip.conf"), Path("uv.toml")
NODE = "http://127.0.0.1:4747/simple/"
INDEX = ChangedValue(["global", "index-url"], "https://company.example/", NODE)


def test_the_earlier_value_comes_back_and_a_later_setting_stays() -> None:
    text = original_text(PIP, f"[global]\nindex-url = {NODE}\ntimeout = 60\n", [INDEX])
    assert "index-url = https://company.example/" in text
    assert "timeout = 60" in text


def test_a_value_that_the_user_has_changed_since_stays() -> None:
    text = "[global]\nindex-url = https://other.example/\n"
    assert original_text(PIP, text, [INDEX]) == text


def test_only_our_items_leave_a_list() -> None:
    hosts = ChangedValue(["global", "trusted-host"], ["old"], ["old", "team"])
    text = original_text(PIP, "[global]\ntrusted-host = old team new\n", [hosts])
    assert "trusted-host = old new" in text


def test_a_formatter_may_drop_the_marks_in_the_file_of_uv() -> None:
    written = add_line("", "[[index]]", f'url = "{NODE}"')
    formatted = without_marks(written).replace('"', "'") + "\n[pip]\nstrict = true\n"
    text = original_text(UV, formatted, changed_values(UV, written))
    assert tomllib.loads(text) == {"pip": {"strict": True}}
