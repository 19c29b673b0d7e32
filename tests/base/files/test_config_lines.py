from __future__ import annotations

import configparser
import tomllib

from hypothesis import assume, given
from hypothesis import strategies as st

from dpip.base.files.config_lines import add, restore

NODE = {"index-url": "http://127.0.0.1:24747/simple/"}
PIP = """\
# mine
[global]
timeout = 60
index_url =
    https://index.example/simple/
extra-index-url = https://more.example/
[install]
index-url = https://other.example/
"""


def value(text: str, section: str = "global", key: str = "index-url") -> str:
    parser = configparser.RawConfigParser()
    parser.read_string(text)
    return parser[section][key]


def test_a_value_is_replaced_in_its_section_only() -> None:
    changed = add(PIP, "global", NODE)
    assert value(changed) == NODE["index-url"]
    assert value(changed, key="extra-index-url") == "https://more.example/"
    assert value(changed, "install") == "https://other.example/"
    assert add(changed, "global", NODE) == changed
    assert restore(changed) == PIP


LINES = st.sampled_from(
    ["[global]", "[install]", "index-url = a", "  b", "timeout = 1", "# x", "", "\r", "index_url:c"]
)


@given(st.lists(LINES), st.booleans(), st.sampled_from(["", "global"]))
def test_every_file_is_restored(lines: list[str], ends: bool, section: str) -> None:
    text = "\n".join(lines) + ("\n" if ends else "")
    if section:
        # Only a section can have values in an INI file.
        assume(
            next((line for line in lines if line.strip() and line != "# x"), "[").startswith("[")
        )
    assert restore(add(text, section, NODE)) == text
    assert add(add(text, section, NODE), section, NODE) == add(text, section, NODE)


def test_edits_in_between_stay() -> None:
    changed = add(PIP, "global", NODE).replace("timeout = 60", "timeout = 90\nretries = 1")
    assert restore(changed) == PIP.replace("timeout = 60", "timeout = 90\nretries = 1")
    own = changed.replace("\nindex-url = http://127.0.0.1", "\nindex-url = http://127.0.0.9")
    assert value(restore(own)) == "http://127.0.0.9:24747/simple/"
    assert "https://index.example/simple/" in restore(own), "nothing is lost"


def test_a_section_stays_that_has_other_values_by_now() -> None:
    assert restore(add("", "global", NODE)) == ""
    used = add("", "global", NODE) + "timeout = 5\n"
    assert restore(used) == "[global]\ntimeout = 5\n"


def test_a_toml_file() -> None:
    text = 'offline = false\nindex-url = "a"\n[pip]\nindex-url = "b"\n'
    changed = add(text, "", {"index-url": '"c"', "pip.strict": "true"})
    assert tomllib.loads(changed.replace("pip.strict = true\n", ""))["index-url"] == "c"
    assert restore(changed) == text
