"""Public bug reports about indexes, rebuilt. docs/development/bug-reports.md has their links.

Most run a command three times: cold, warm, and while the index is down.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any

from tests.parity.cases import Case
from tests.parity.indexes import JSON, Wheel
from tests.parity.network import PUBLIC, STORE, Host, Request, Response
from tests.parity.scenarios import LAMP, LAMP_FILE, NOTHING, Steps, scenario
from tests.parity.sides import Side
from tests.parity.tools import Command

REPORTS: dict[Case, Steps] = {}
report = partial(scenario, REPORTS)
Quirk = Callable[[Request, Host], Response]
"""Answers a request in place of an index, which it may ask."""
LAMP_WHEEL = Wheel("lamp", "1.0", "company")
HTML = {"Content-Type": "text/html"}


def _thrice(side: Side, command: Command | None = None, expected: str = LAMP) -> str:
    command = command or side.command()
    has_failed = side.run(command).code != 0
    side.repeat(command, "warm")
    if not has_failed:
        side.repeat(command, "outage")
    return expected


def _with_quirk(side: Side, quirk: Quirk, host: str = "") -> None:
    index = side.network.hosts[host or side.host]
    side.network.hosts[host or side.host] = lambda request: quirk(request, index)


def _is_file(request: Request) -> bool:
    return request.path.endswith(".whl")


def _edit_pages(side: Side, pattern: str, replacement: str) -> None:
    def quirk(request: Request, index: Host) -> Response:
        response = index(request)
        if request.path.endswith("/"):
            response.body = re.sub(pattern.encode(), replacement.encode(), response.body)
        return response

    _with_quirk(side, quirk)


def _edit_rows(side: Side, edit: Callable[[dict[str, Any], Wheel], object]) -> None:
    def quirk(request: Request, index: Host) -> Response:
        response = index(request)
        if response.headers.get("Content-Type") == JSON:
            page = json.loads(response.body)
            for row in page["files"]:
                edit(row, next(x for x in side.company.wheels if x.filename == row["filename"]))
            response.body = json.dumps(page).encode()
        return response

    _with_quirk(side, quirk)


def _ranges(request: Request, index: Host) -> Response:
    response = index(request)
    if response.status != 200 or not _is_file(request):
        return response
    size, headers = len(response.body), {**response.headers, "Accept-Ranges": "bytes"}
    if not (span := re.fullmatch(r"bytes=(\d*)-(\d*)", request.headers.get("Range", ""))):
        return Response(200, response.body, headers)
    first = int(span[1]) if span[1] else max(0, size - int(span[2]))
    last = min(int(span[2]), size - 1) if span[1] and span[2] else size - 1
    headers["Content-Range"] = f"bytes {first}-{last}/{size}"
    return Response(206, response.body[first : last + 1], headers)


def _once(side: Side, failure: Callable[[Response], Response]) -> None:
    """Let the first download of the lamp fail."""
    failures = [failure]

    def quirk(request: Request, index: Host) -> Response:
        is_due = failures and request.method == "GET" and request.path.endswith(LAMP_FILE)
        return failures.pop()(index(request)) if is_due else index(request)

    _with_quirk(side, quirk)


def _redirect(status: int, location: str) -> Response:
    return Response(status, headers={"Location": location})


# The first twenty.


@report(tool="uv-pip", role="extra", login="url")
def anonymous_download_is_a_server_error(side: Side) -> str:
    _with_quirk(side, lambda x, index: Response(500) if _is_file(x) and not x.login else index(x))
    return _thrice(side)


@report(tool="uv")
def links_climb_out_of_the_index(side: Side) -> str:
    _edit_pages(side, '"/packages/', '"../../packages/packages/97/75/')
    return _thrice(side)


@report(tool="uv", login="url")
def head_is_not_allowed(side: Side) -> str:
    _with_quirk(side, lambda x, index: Response(405) if x.method == "HEAD" else _ranges(x, index))
    return _thrice(side)


@report(tool="uv-pip", login="url")
def signature_covers_the_method(side: Side) -> str:
    def sign(request: Request, index: Host) -> Response:
        signed = f"https://{STORE}{request.path}?method={request.method}"
        return _redirect(303, signed) if _is_file(request) else index(request)

    def check(request: Request, index: Host) -> Response:
        if request.login or not request.target.endswith(f"?method={request.method}"):
            return Response(403)
        return _ranges(replace(request, target=request.path), index)

    _with_quirk(side, sign)
    _with_quirk(side, check, STORE)
    return _thrice(side)


@report(tool="uv-pip", metadata="yes")
def download_breaks_off(side: Side) -> str:
    def cut(whole: Response) -> Response:
        headers = {"Content-Length": str(len(whole.body)), "Connection": "close"}
        return Response(200, whole.body[:200], whole.headers | headers)

    _once(side, cut)
    return _thrice(side)


@report(tool="uv-pip", role="extra")
def unknown_names_have_empty_pages(side: Side) -> str:
    side.company.replaced["desk"] = Response(200, b"<h1>Links for desk</h1>", HTML)
    command = side.command()
    command.arguments += ["--index-strategy", "unsafe-first-match"]
    return _thrice(side, command, "desk 1.0 by public")


@report(tool="uv", connection="http")
def unknown_names_are_redirected(side: Side) -> str:
    side.company.replaced["desk"] = _redirect(303, f"https://{PUBLIC}/simple/desk/")
    return _thrice(side, side.command("lamp", "desk"), "desk 1.0 by public")


@report(tool="uv-pip", role="find-links")
def find_links_without_slash(side: Side) -> str:
    command = side.command("lamp")
    command.arguments[-1] = f"{side.url}lamp"
    return _thrice(side, command)


@report(tool="uv")
def page_has_other_links(side: Side) -> str:
    _edit_pages(side, "<h1>", '<a href="#main">Skip</a><a href="/about#team">About</a><h1>')
    return _thrice(side)


@report(role="extra")
def page_is_xhtml(side: Side) -> str:
    def quirk(request: Request, index: Host) -> Response:
        response = index(request)
        if request.path.endswith("/"):
            response.headers["Content-Type"] = "application/xhtml+xml"
        return response

    _with_quirk(side, quirk)
    return _thrice(side, expected="lamp 0.5 by stranger")


@report(files="signed")
def file_has_an_empty_media_type(side: Side) -> str:
    _with_quirk(side, lambda x, index: replace(index(x), headers={"Content-Type": ""}), STORE)
    return _thrice(side)


@report()
def fragment_is_a_bare_digest(side: Side) -> str:
    _edit_pages(side, "#sha256=", "#")
    return _thrice(side)


@report(tool="uv", page="json")
def digests_in_upper_case(side: Side) -> str:
    _edit_rows(side, lambda row, _: row["hashes"].update(sha256=row["hashes"]["sha256"].upper()))
    return _thrice(side)


@report(tool="uv")
def fragment_has_a_hyphen(side: Side) -> str:
    _edit_pages(side, "#sha256=", "#sha256-")
    return _thrice(side)


@report(tool="uv", page="json")
def four_hashes(side: Side) -> str:
    def edit(row: dict[str, Any], wheel: Wheel) -> None:
        for name in ("md5", "sha1", "sha512"):
            row["hashes"][name] = hashlib.new(name, wheel.content).hexdigest()

    _edit_rows(side, edit)
    return _thrice(side)


@report(where="user-file")
def token_as_user_name(side: Side) -> str:
    side.gate.login = "s3cr3t-token:"
    side.url = side.url.replace("://", "://s3cr3t-token@")
    return _thrice(side)


@report(tool="uv-pip", page="json", metadata="yes")
def metadata_has_the_hash_of_the_wheel(side: Side) -> str:
    _edit_rows(side, lambda row, _: row.update({"core-metadata": row["hashes"]}))
    return _thrice(side, expected="")


@report(metadata="yes")
def metadata_differs_from_its_hash(side: Side) -> str:
    changed = LAMP_WHEEL.metadata + b"Checksum-SHA256: 0\n"
    side.company.replaced[f"{LAMP_FILE}.metadata"] = Response(200, changed)
    return _thrice(side, expected=NOTHING)


@report(tool="uv", page="json", metadata="yes")
def metadata_differs_from_the_wheel(side: Side) -> str:
    _edit_rows(side, lambda row, _: row.update({"core-metadata": True}))
    changed = LAMP_WHEEL.metadata.replace(b"Requires-Dist: bulb\n", b"")
    side.company.replaced[f"{LAMP_FILE}.metadata"] = Response(200, changed)
    return _thrice(side)


@report(page="json", metadata="yes")
def json_links_have_fragments(side: Side) -> str:
    _edit_rows(side, lambda row, _: row.update(url=f"{row['url']}#sha256={row['hashes']['sha256']}"))
    return _thrice(side)
