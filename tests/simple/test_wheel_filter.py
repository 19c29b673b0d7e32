from __future__ import annotations

import itertools
import json

import pytest
from packaging.tags import compatible_tags, cpython_tags
from packaging.utils import parse_wheel_filename

from dpip.simple.wheel_filter import supported_only
from dpip.simple.wheel_tags import WheelTags

PLATFORMS = ["manylinux_2_17_x86_64", "manylinux2014_x86_64", "linux_x86_64"]
SUPPORTED = {
    *cpython_tags((3, 12), ["cp312"], PLATFORMS),
    *compatible_tags((3, 12), "cp312", PLATFORMS),
}
TAGS = WheelTags.of(map(str, SUPPORTED))
OTHER = "a-1.0-cp312-cp312-win_amd64.whl"


def is_kept(url: str) -> bool:
    page = json.dumps({"files": [{"filename": OTHER, "url": url}]}).encode()
    in_json = json.loads(supported_only(page, TAGS, is_json=True))["files"]
    anchor = f'<a href="{url}" data-requires-python="&gt;=3">{OTHER}</a>'.encode()
    assert bool(in_json) == bool(supported_only(anchor, TAGS, is_json=False))
    return bool(in_json)


def test_exactly_the_wheels_with_a_supported_tag_stay() -> None:
    pythons = ["py3", "py2", "py2.py3", "cp39", "cp312", "cp313", "pp310"]
    platforms = ["any", "win32", "manylinux1_i686.manylinux2014_x86_64", "manylinux_2_40_x86_64"]
    for tag in itertools.product(pythons, ["none", "abi3", "cp312", "cp39"], platforms):
        name = f"a_b-1.0-{'-'.join(tag)}.whl"
        is_supported = not SUPPORTED.isdisjoint(parse_wheel_filename(name)[3])
        # Nobody publishes an ABI for any platform.
        if is_supported or tag[2] != "any" or tag[1] == "none":
            assert is_kept(name) == is_supported, name


@pytest.mark.parametrize(
    "url",
    [
        f"https://files.example/ab/{OTHER}#sha256={'0' * 64}",
        f"../{OTHER}?signature=a/b",
        "a-1.0rc1.post2-1b-cp312-cp312-win_amd64.whl",
        "a-2.1%2Bcu121-cp312-cp312-win_amd64.whl",
    ],
)
def test_usual_urls_are_understood(url: str) -> None:
    assert not is_kept(url)


@pytest.mark.parametrize(
    "url",
    [
        "a-1.0.tar.gz",
        f"{OTHER}/a-1.0.tar.gz",
        f"a-1.0.tar.gz?from=/{OTHER}",
        f"{OTHER}#egg=a-2.0",
        "download/17",
        "a-1.0-PY3-none-any.whl",
        "a-1.0-py3-none-an%79.whl",
        "a-1.0-cp312-cp312-linux_x86_64-variant.whl",
        "a-1.0_1-cp312-cp312-win_amd64.whl",
        "a__b-1.0-cp312-cp312-win_amd64.whl",
    ],
)
def test_unusual_files_stay(url: str) -> None:
    assert is_kept(url)


@pytest.mark.parametrize(
    ("page", "is_json"),
    [
        ("", True),
        ("[]", True),
        ('{"name": "a"}', True),
        (f'{{"files": [{{"url": "{OTHER}"}}, {{"url": null}}]}}', True),
        ('{"files": ' + "[" * 100_000, True),
        (f'<a href="{OTHER}" href="a-1.tar.gz">a</a>', False),
        (f'<!-- <a href="{OTHER}">--></a><a href="a-1.tar.gz">a</a>', False),
        (f'<!-- <a href="{OTHER}" title="-->">a</a><a href="a-1.tar.gz">a</a>', False),
    ],
    ids=range(8),
)
def test_unusual_pages_stay(page: str, *, is_json: bool) -> None:
    assert supported_only(page.encode(), TAGS, is_json=is_json) == page.encode()


def test_all_else_on_a_page_stays() -> None:
    kept = [{"url": "a-2.tar.gz", "yanked": "why", "new": [1.5]}, {"url": "a-1-py3-none-any.whl"}]
    page = {"meta": {"api-version": "1.4"}, "files": [kept[0], {"url": OTHER}, kept[1]], "x": "é"}
    found = supported_only(json.dumps(page).encode(), TAGS, is_json=True)
    assert json.loads(found) == {**page, "files": kept}
