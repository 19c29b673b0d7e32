from __future__ import annotations

from pathlib import Path

import pytest

from dpip.base.pip.config import PipSettings
from dpip.client.setup.plain_tools import plain_pip, plain_poetry, plain_uv
from dpip.tools.uv_settings import settings_of_uv

NODE = "http://127.0.0.1:24747"
PUBLIC = "https://index.example/simple"
SET_UP = f"""
proxy-index = [{{name = "dpip", url = "{NODE}/upstream/x/", proxy-for = "{PUBLIC}"}}]
index = [{{name = "public", url = "{PUBLIC}", explicit = true}}]
"""
VARIABLES = {"UV_PROXY_INDEX": f"a-b={NODE}/upstream/x/", "UV_PROXY_INDEX_A_B_PROXY_FOR": PUBLIC}
OTHER = '[[index]]\nurl = "https://me:secret@other.example/simple"\ndefault = true\n'


@pytest.mark.parametrize(
    ("values", "uses_node", "reason"),
    [
        ({}, False, "dpip setup"),
        ({"index-url": f"{NODE}/simple/"}, True, ""),
        ({"index-url": f"http://__token__:x@{NODE[7:]}/simple/"}, True, ""),
        ({"index-url": "http://127.0.0.1:247470/simple/"}, False, "127.0.0.1:247470"),
        ({"index-url": f"{NODE}/simple/", "no-index": "true"}, False, "no-index"),
        ({"index-url": f"{NODE}/simple/", "extra-index-url": "http://m.example"}, False, "m.exam"),
    ],
)
def test_pip(values: dict[str, str], uses_node: bool, reason: str) -> None:
    found = plain_pip(PipSettings({"global": values}), NODE)
    assert found.uses_node is uses_node
    assert reason in found.reason
    assert bool(reason) is bool(found.reason)


@pytest.mark.parametrize(
    ("texts", "environ", "uses_node", "reason"),
    [
        ([], {}, False, "dpip setup"),
        (["", SET_UP], {}, True, ""),
        ([], VARIABLES | {"UV_DEFAULT_INDEX": PUBLIC}, True, ""),
        ([OTHER], VARIABLES | {"UV_NO_CONFIG": "1"}, True, ""),
        ([], VARIABLES | {"UV_PROXY_INDEX": "a-b=http://127.0.0.1:9/"}, False, "dpip setup"),
        (["", SET_UP], {"UV_NO_CONFIG": "1"}, False, "UV_NO_CONFIG"),
        (["", SET_UP], {"UV_NO_CONFIG": "0"}, True, ""),
        (["", SET_UP], {"UV_DEFAULT_INDEX": PUBLIC + "/"}, True, ""),
        ([OTHER, SET_UP], {}, False, "it uses https://other.example/simple: use"),
        (["", SET_UP], {"UV_INDEX_URL": "https://x.example"}, False, "x.example"),
        ([f'index-url = "{NODE}/simple"'], {}, True, "lock files"),
        (['pip.index-url = "https://corp.example/"'], {}, False, "it uses https://corp.example/"),
    ],
)
def test_uv(
    texts: list[str], environ: dict[str, str], uses_node: bool, reason: str, tmp_path: Path
) -> None:
    (tmp_path / "uv").mkdir()
    for name, text in zip(("uv.toml", "uv/uv.toml"), texts, strict=False):
        (tmp_path / name).write_text(text)
    places = dict.fromkeys(("XDG_CONFIG_HOME", "APPDATA"), str(tmp_path))
    environ = environ | places | {"UV_NO_SYSTEM_CONFIG": "1"}
    found = plain_uv(settings_of_uv((), tmp_path, environ), environ, NODE)
    assert found.uses_node is uses_node
    assert reason in found.reason
    assert bool(reason) is bool(found.reason)


def test_poetry() -> None:
    document = {"plugins": {"pypi_mirror": {"url": f"{NODE}/simple/"}}}
    assert plain_poetry(document, NODE, has_plugin=True).uses_node
    assert not plain_poetry(document, NODE, has_plugin=False).uses_node
    assert "dpip run" in plain_poetry({}, NODE, has_plugin=True).reason


def test_a_switch_that_is_off_forbids_nothing() -> None:
    values = {"global": {"index-url": f"{NODE}/simple/"}, ":env:": {"no-index": "0"}}
    assert plain_pip(PipSettings(values), NODE).uses_node
