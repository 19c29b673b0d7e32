"""JSON and HTML codecs: round trips and invalid input."""

from __future__ import annotations

import asyncio
import contextlib
import json
import tracemalloc
from collections.abc import AsyncIterator, Sequence
from dataclasses import replace
from typing import Any
from urllib.parse import quote

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec import structs

from dpip.base.packages.hashes import InvalidHash
from dpip.simple.codecs import (
    decode_html_page,
    decode_json_page,
    encode_html_page,
    encode_json_page,
)
from dpip.simple.codecs.project_list import (
    HtmlListReader,
    JsonListReader,
    encode_html,
    encode_json,
)
from dpip.simple.codecs.rendering import file_key, is_file_key, render
from dpip.simple.model import (
    File,
    Namespace,
    Project,
    ProjectEntry,
    are_valid_filenames,
    is_valid_filename,
    versions_of,
)
from dpip.simple.names import normalize
from dpip.simple.page import PageResponse
from dpip.simple.repository import UpstreamInvalid

text = st.text(st.characters(codec="utf-8", exclude_categories=["Cs", "Cc"]), max_size=20)
digest = st.text("0123456789abcdef", min_size=64, max_size=64)
filenames = st.text(st.sampled_from("abAB019._-+ %&<\"'#?é"), min_size=1, max_size=30).filter(
    is_valid_filename
)
files = st.builds(
    File,
    filename=filenames,
    url=st.just("http://host/path"),
    hashes=st.one_of(st.just({}), digest.map(lambda d: {"sha256": d})),
    requires_python=st.one_of(st.none(), text.filter(bool)),
    size=st.one_of(st.none(), st.integers(0, 2**60)),
    upload_time=st.one_of(st.none(), st.just("2026-01-02T03:04:05.6Z")),
    yanked=st.one_of(st.none(), text),
    core_metadata=st.one_of(st.none(), st.just({}), digest.map(lambda d: {"sha256": d})),
    gpg_sig=st.one_of(st.none(), st.booleans()),
    provenance=st.one_of(st.none(), st.just("https://host/p?a=1&b=2")),
)
projects = st.builds(
    Project,
    name=st.from_regex(r"[a-z]([a-z-]*[a-z])?", fullmatch=True),
    files=st.lists(files, max_size=5).map(tuple),
    versions=st.lists(text, max_size=3).map(tuple),
    status=st.sampled_from(["active", "archived", "deprecated"]),
    status_reason=st.one_of(st.none(), text),
    last_serial=st.one_of(st.none(), st.integers(0, 2**59)),
    namespaces=st.one_of(
        st.none(), st.lists(st.builds(Namespace, text, st.booleans()), max_size=2).map(tuple)
    ),
)


def located(project: Project) -> Project:
    """Give each file its URL on a node."""
    return replace(
        project,
        files=tuple(
            structs.replace(file, url=f"http://host/{file_key(file)}/{quote(file.filename)}")
            for file in project.files
        ),
    )


@given(projects)
def test_json_round_trip(project: Project) -> None:
    project = located(project)
    assert decode_json_page(encode_json_page(project)) == project


@pytest.mark.parametrize(
    ("keys", "version"),
    [
        ({}, "1.4"),
        ({"namespaces": None}, "1.5"),
        (
            {"namespaces": [{"name": "foo", "owned": True}, {"name": "foo-b", "owned": False}]},
            "1.5",
        ),
    ],
)
def test_namespaces_are_served_as_upstream_gives_them(keys: dict[str, Any], version: str) -> None:
    raw = json.dumps({"name": "foo-b-c", "files": [], **keys}).encode()
    page = json.loads(encode_json_page(decode_json_page(raw)))
    assert {key: page[key] for key in page if key == "namespaces"} == keys
    assert page["meta"]["api-version"] == version


@given(projects)
def test_html_round_trip(project: Project) -> None:
    project = located(project)
    raw = encode_html_page(project)
    plain = tuple(structs.replace(file, size=None) for file in project.files)
    expected = replace(project, files=plain, versions=versions_of(plain), namespaces=None)
    assert decode_html_page(raw, name=project.name) == expected


@given(st.binary(max_size=300))
def test_any_input_raises_only_upstream_invalid(raw: bytes) -> None:
    for decode in (
        decode_json_page,
        lambda raw: decode_html_page(raw, name="x", base_url="http://h/"),
    ):
        with contextlib.suppress(UpstreamInvalid):
            assert isinstance(decode(raw), Project)


@given(
    st.recursive(
        st.none() | st.booleans() | st.integers() | st.text(max_size=5),
        lambda inner: (
            st.lists(inner, max_size=3)
            | st.dictionaries(
                st.sampled_from(["name", "files", "meta", "filename", "url", "hashes", "yanked"]),
                inner,
            )
        ),
    )
)
def test_json_with_wrong_types_raises_upstream_invalid(value: Any) -> None:
    with contextlib.suppress(UpstreamInvalid):
        decode_json_page(json.dumps(value).encode())


@given(st.text(st.sampled_from("<>a href=\"'/&;!-#base"), max_size=200))
def test_malformed_html_is_accepted(soup: str) -> None:
    decode_html_page(soup.encode(), name="x", base_url="http://h/")


def one(html: str, base_url: str = "https://host/simple/x/") -> File:
    (file,) = decode_html_page(html.encode(), name="x", base_url=base_url).files
    return file


@pytest.mark.parametrize(
    ("html", "url"),
    [
        ('<a href="x-1.whl">x</a>', "https://host/simple/x/x-1.whl"),
        ("<a href=../../f/x-1.whl>x", "https://host/f/x-1.whl"),
        ('<A HREF="/f/x-1.whl"\n>x</A>', "https://host/f/x-1.whl"),
        ('<base href="https://cdn/d/"><a href="x-1.whl">', "https://cdn/d/x-1.whl"),
        ('<base href="/d/"><base href="/e/"><a href="x-1.whl">', "https://host/d/x-1.whl"),
        ('<a href="//cdn/x-1.whl">x</a>', "https://cdn/x-1.whl"),
        ('<a href="x-1.whl?a=1&amp;b=2">x</a>', "https://host/simple/x/x-1.whl?a=1&b=2"),
        ('<a href=" x-1.whl ">x</a>', "https://host/simple/x/x-1.whl"),
    ],
)
def test_urls_in_html(html: str, url: str) -> None:
    assert (one(html).url, one(html).filename) == (url, "x-1.whl")


def test_a_script_that_closes_itself_hides_no_link() -> None:
    page = b'<script src="a.js"/><a href="lamp-1.0.tar.gz">x</a>'
    assert len(decode_html_page(page, name="lamp").files) == 1


def test_links_in_scripts_comments_and_attributes_are_ignored() -> None:
    link = "<a href=y-1.whl>"
    hidden = f'<script>{link}</script><!--{link}--><p title="{link}" x=it\'s><a href="//h.zip">'
    assert one(f"{hidden}<a href=x-1.whl>").filename == "x-1.whl"


@given(st.lists(st.text("a./:\\\n\x7fé", max_size=3) | st.just("a" * 256), max_size=3))
def test_names_are_checked_together_as_one_by_one(names: list[str]) -> None:
    assert are_valid_filenames(names) == all(map(is_valid_filename, names))


def test_attributes_in_html() -> None:
    sha = "A" * 64
    file = one(
        f'<a href="x-1%2B2.whl#sha256={sha}" data-requires-python="&gt;=3.8,&lt;4" data-yanked '
        'data-gpg-sig="true" data-provenance="https://p/">t</a>'
    )
    assert file.filename == "x-1+2.whl"
    assert file.sha256 == sha.lower()
    assert file.requires_python == ">=3.8,<4"
    assert file.yanked == ""
    assert file.gpg_sig is True
    assert file.provenance == "https://p/"


AA, BB = "a" * 64, "b" * 64


@pytest.mark.parametrize(
    ("attributes", "metadata"),
    [
        ("", None),
        ("data-dist-info-metadata=true", {}),
        (f"data-dist-info-metadata=sha256={AA}", {"sha256": AA}),
        (f"data-core-metadata=sha256={BB} data-dist-info-metadata=sha256={AA}", {"sha256": BB}),
        ("data-core-metadata=false data-dist-info-metadata=true", None),
        ("data-core-metadata", {}),
    ],
)
def test_both_names_of_metadata_in_html(attributes: str, metadata: Any) -> None:
    assert one(f"<a href=x.whl {attributes}>x</a>").core_metadata == metadata


@pytest.mark.parametrize(
    ("keys", "metadata"),
    [
        ({}, None),
        ({"dist-info-metadata": True}, {}),
        ({"dist-info-metadata": {"sha256": AA}}, {"sha256": AA}),
        ({"core-metadata": {"sha256": BB}, "dist-info-metadata": True}, {"sha256": BB}),
        ({"core-metadata": False, "dist-info-metadata": True}, None),
    ],
)
def test_both_names_of_metadata_in_json(keys: dict[str, Any], metadata: Any) -> None:
    row = {"filename": "x.whl", "url": "u", "hashes": {}, **keys}
    raw = json.dumps({"name": "x", "files": [row]}).encode()
    assert decode_json_page(raw).files[0].core_metadata == metadata


@pytest.mark.parametrize(
    ("value", "yanked"), [(False, None), (True, ""), ("", None), ("why", "why"), (None, None)]
)
def test_yanked_in_json(value: Any, yanked: str | None) -> None:
    row = {"filename": "x.whl", "url": "u", "hashes": {}, "yanked": value}
    raw = json.dumps({"name": "x", "files": [row]}).encode()
    assert decode_json_page(raw).files[0].yanked == yanked


@pytest.mark.parametrize(
    ("version", "ok"), [("1.0", True), ("1.99", True), ("2.0", False), ("0.9", False), ("x", False)]
)
def test_other_major_versions_are_refused(version: str, ok: bool) -> None:
    page = json.dumps({"meta": {"api-version": version}, "name": "x", "files": []}).encode()
    html = f'<meta name="pypi:repository-version" content="{version}">'.encode()
    if ok:
        decode_json_page(page)
        decode_html_page(html, name="x")
        return
    with pytest.raises(UpstreamInvalid, match="version"):
        decode_json_page(page)
    with pytest.raises(UpstreamInvalid, match="version"):
        decode_html_page(html, name="x")


@pytest.mark.parametrize("name", ["../x.whl", "a/b.whl", "..", ".", "a\\b", "a\0", "", "C:x", "\n"])
def test_files_with_unsafe_names_are_omitted(name: str) -> None:
    good = {"filename": "x-1.whl", "url": "u", "hashes": {}}
    bad = {"filename": name, "url": "u", "hashes": {}}
    raw = json.dumps({"name": "x", "files": [bad, good]}).encode()
    assert [file.filename for file in decode_json_page(raw).files] == ["x-1.whl"]
    html = '<a href="..%2Fx.whl">a</a><a href="https://h/%00.whl">b</a><a href="x-1.whl">c</a>'
    assert one(html).filename == "x-1.whl"


@pytest.mark.parametrize(
    ("filename", "version"),
    [
        ("a_b-1.0-py3-none-any.whl", "1.0"),
        ("a_b-1.0-1-py3-none-any.whl", "1.0"),
        ("a-b-1.0.tar.gz", "1.0"),
        ("a-b-2.0rc1.zip", "2.0rc1"),
        ("nothing.tar.gz", None),
        ("a.exe", None),
    ],
)
def test_missing_versions_are_taken_from_file_names(filename: str, version: str | None) -> None:
    assert versions_of([File(filename, "u")]) == ((version,) if version else ())


# Rendering


@given(projects)
def test_file_keys_are_valid(project: Project) -> None:
    for file in project.files:
        assert is_file_key(file_key(file))
        assert (file_key(file) == file.sha256) == (file.sha256 is not None)


def test_no_file_has_an_invalid_hash_that_could_become_its_key() -> None:
    with pytest.raises(InvalidHash):
        File("x.whl", "u", {"sha256": "../../etc"})


def test_rendering_is_deterministic() -> None:
    project = Project("x", (File("x-1.whl", "u", {"sha256": "a" * 64}),))
    assert render(project) == render(project)
    assert render(project).etag != render(replace(project, status="archived")).etag


# The root list


def rows(count: int) -> list[ProjectEntry]:
    return [ProjectEntry(f"Name.{number}", number) for number in range(count)]


async def stream(entries: Sequence[ProjectEntry]) -> AsyncIterator[ProjectEntry]:
    for entry in entries:
        yield entry


def gather(pieces: AsyncIterator[bytes]) -> bytes:
    async def main() -> bytes:
        return b"".join([piece async for piece in pieces])

    return asyncio.run(main())


def read(reader: JsonListReader | HtmlListReader, raw: bytes, step: int) -> list[ProjectEntry]:
    found: list[ProjectEntry] = []
    for start in range(0, len(raw), step):
        found += reader.feed(raw[start : start + step])
    return found + list(reader.finish())


@given(count=st.integers(0, 30), step=st.integers(1, 400))
def test_project_list_can_be_split_anywhere(count: int, step: int) -> None:
    entries = rows(count)
    assert read(JsonListReader(), gather(encode_json(stream(entries))), step) == entries
    from_html = read(HtmlListReader(), gather(encode_html(stream(entries))), step)
    assert [entry.name for entry in from_html] == [normalize(entry.name) for entry in entries]


@given(step=st.integers(1, 200))
def test_project_list_variants(step: int) -> None:
    raw = json.dumps(
        {
            "projects": [{"name": "a},{", "x": [{}, {"y": 1}]}, {"name": "b", "_last-serial": 3}],
            "meta": {"api-version": "1.1", "odd": {"projects": [1, 2]}},
        }
    ).encode()
    assert read(JsonListReader(), raw, step) == [ProjectEntry("b", 3)]
    nested = b'{"meta": {"a": {"projects": []}}, "projects" : [ {"name": "c"} ] }'
    assert read(JsonListReader(), nested, step) == [ProjectEntry("c")]


@given(cut=st.integers(1, 400))
def test_truncated_json_project_list_is_detected(cut: int) -> None:
    raw = gather(encode_json(stream(rows(10))))
    with pytest.raises(UpstreamInvalid):
        read(JsonListReader(), raw[:-cut] if cut < len(raw) else b"", 50)


def test_project_list_uses_constant_memory() -> None:
    raw = gather(encode_json(stream(rows(50_000))))
    reader = JsonListReader()
    tracemalloc.start()
    try:
        count = 0
        for start in range(0, len(raw), 65536):
            count += len(reader.feed(raw[start : start + 65536]))
        count += len(reader.finish())
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert count == 50_000
    assert peak < 2 * 2**20 < len(raw) * 2


def test_project_list_with_a_huge_entry_is_rejected() -> None:
    with pytest.raises(UpstreamInvalid, match="invalid entry"):
        read(JsonListReader(), b" " * 10_000_000, 100_000)


@pytest.mark.parametrize(
    ("said", "expected"),
    [(12, 12), ("12", 12), ("", None), ("x1", None), ("9" * 40, None), (None, None)],
)
def test_serial_can_be_a_string(said: object, expected: int | None) -> None:
    body = {"meta": {"api-version": "1.0", "_last-serial": said}, "name": "a", "files": []}
    assert decode_json_page(json.dumps(body).encode()).last_serial == expected


@pytest.mark.parametrize("spelling", ["1.0+cpu", "1.0%2Bcpu", "1.0%2bcpu", "1%2E0&#43;cpu"])
@pytest.mark.parametrize("is_json", [False, True])
def test_a_file_is_found_by_its_name_however_its_link_spells_it(
    spelling: str, is_json: bool
) -> None:
    name = "lamp-1.0+cpu.tar.gz"
    links = {name: f"/lamp-{spelling}.tar.gz#md5={'0' * 32}", "lamp-2.0.tar.gz": "/lamp-2.0.tar.gz"}
    body = "".join(f'<a href="{url}">{each}</a>' for each, url in links.items())
    if is_json:
        files = [{"filename": each, "url": url, "hashes": {}} for each, url in links.items()]
        body = json.dumps({"meta": {"api-version": "1.0"}, "name": "lamp", "files": files})
    headers = {"content-type": "application/vnd.pypi.simple.v1+json" if is_json else "text/html"}
    page = PageResponse("https://index.example/lamp/", 200, headers, body.encode())
    assert [file.filename for file in page.with_files_named(name).decode("lamp").files] == [name]
