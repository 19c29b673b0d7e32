"""Public bug reports about indexes and installers, rebuilt.

docs/development/bug-reports.md has their links. Most run a command three times: cold, warm,
and while the index is down.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any
from urllib.parse import quote

from tests.lib.network import PUBLIC, PUBLIC_FILES, STORE, Host, Request, Response
from tests.lib.network_index import JSON, Gate
from tests.lib.wheels import Member, Sdist, Wheel
from tests.parity.cases import Case
from tests.parity.scenarios import LAMP, LAMP_FILE, NEW_LAMP, NOTHING, PUBLIC_URL, Steps, scenario
from tests.parity.sides import SECRET, Side
from tests.parity.tools import PYPROJECT, USER, Command, bare, with_credentials

REPORTS: dict[Case, Steps] = {}
report = partial(scenario, REPORTS)
Quirk = Callable[[Request, Host], Response]
"""Answers a request in place of an index, which it may ask."""
LAMP_WHEEL = Wheel("lamp", "1.0", "company")
HTML = {"Content-Type": "text/html"}


def _thrice(side: Side, command: Command | None = None, expected: str = LAMP) -> str:
    command = command or side.command()
    side.run(command)
    side.repeat(command, "warm")
    if expected != NOTHING:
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


@report(tool="uv-pip", role="extra", credentials="url")
def anonymous_download_is_a_server_error(side: Side) -> str:
    _with_quirk(
        side, lambda x, index: Response(500) if _is_file(x) and not x.credentials else index(x)
    )
    return _thrice(side)


@report(tool="uv")
def links_climb_out_of_the_index(side: Side) -> str:
    _edit_pages(side, '"/packages/', '"../../packages/packages/97/75/')
    return _thrice(side)


@report(tool="uv", credentials="url")
def head_is_not_allowed(side: Side) -> str:
    _with_quirk(side, lambda x, index: Response(405) if x.method == "HEAD" else _ranges(x, index))
    return _thrice(side)


@report(tool="uv-pip", credentials="url")
def signature_covers_the_method(side: Side) -> str:
    def sign(request: Request, index: Host) -> Response:
        signed = f"https://{STORE}{request.path}?method={request.method}"
        return _redirect(303, signed) if _is_file(request) else index(request)

    def check(request: Request, index: Host) -> Response:
        if request.credentials or not request.target.endswith(f"?method={request.method}"):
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
    side.gate.credentials = f"{SECRET}-token:"
    side.url = side.url.replace("://", f"://{SECRET}-token@")
    return _thrice(side)


@report(tool="uv-pip", page="json", metadata="yes")
def metadata_has_the_hash_of_the_wheel(side: Side) -> str:
    _edit_rows(side, lambda row, _: row.update({"core-metadata": row["hashes"]}))
    return _thrice(side, expected=NOTHING)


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
    _edit_rows(
        side, lambda row, _: row.update(url=f"{row['url']}#sha256={row['hashes']['sha256']}")
    )
    return _thrice(side)


# The second twenty.


@report(tool="poetry", where="project-file")
def negative_range_is_not_found(side: Side) -> str:
    def quirk(request: Request, index: Host) -> Response:
        is_negative = request.headers.get("Range", "").startswith("bytes=-")
        return Response(404) if is_negative else _ranges(request, index)

    _with_quirk(side, quirk)
    return _thrice(side)


@report(tool="poetry", role="explicit", where="project-file", hash="none")
def source_is_one_page(side: Side) -> str:
    side.url += "all_links.html"
    return _thrice(side)


@report(tool="poetry", where="project-file")
def files_are_redirected_to_the_public_index(side: Side) -> str:
    side.company.wheels = side.public.wheels
    moved = f"https://{PUBLIC_FILES}"
    _with_quirk(side, lambda x, index: _redirect(307, moved + x.path) if _is_file(x) else index(x))
    return _thrice(side, expected="lamp 0.5 by stranger")


@report(tool="uv", credentials="url")
def expired_token_is_not_found(side: Side) -> str:
    side.run(side.command())
    side.gate.credentials = f"somebody:{SECRET}"
    _with_quirk(side, lambda x, index: Response(404))
    side.let_time_pass()
    side.run(side.command())
    return NOTHING


@report(tool="uv-pip", credentials="url", metadata="yes")
def download_fails_once(side: Side) -> str:
    _once(side, lambda _: Response(500))
    return _thrice(side)


@report(tool="uv", credentials="url")
def files_are_below_their_page(side: Side) -> str:
    def quirk(request: Request, index: Host) -> Response:
        return index(
            replace(request, target=re.sub(r"/simple/\w+/1.0/", "/packages/", request.target))
        )

    _edit_pages(side, '"/packages/', '"1.0/')
    _with_quirk(side, quirk)
    return _thrice(side)


@report(where="user-file")
def old_page_without_a_serial(side: Side) -> str:
    side.company.wheels.append(Wheel("lamp", "2.0", "company"))
    side.company.page_headers["X-PyPI-Last-Serial"] = "9"
    side.run(side.command())
    side.company.wheels.pop()
    side.company.page_headers.clear()
    side.let_time_pass()
    return _thrice(side)


@report(tool="uv-pip", server="devpi", where="user-file", credentials="variables")
def credentials_are_sent_at_once(side: Side) -> str:
    command = side.command()
    command.append("user/.config/uv/uv.toml", "authenticate = 'always'")
    return _thrice(side, command)


@report(metadata="yes")
def announced_metadata_is_missing(side: Side) -> str:
    side.company.replaced[f"{LAMP_FILE}.metadata"] = Response(404)
    return _thrice(side, expected=NOTHING)


@report(tool="uv")
def index_is_the_whole_host(side: Side) -> str:
    def quirk(request: Request, index: Host) -> Response:
        return index(
            request if _is_file(request) else replace(request, target=f"/simple{request.target}")
        )

    side.url = side.url.removesuffix("/simple/")
    _with_quirk(side, quirk)
    return _thrice(side)


@report(role="extra", credentials="keyring")
def anonymous_clients_are_forbidden(side: Side) -> str:
    """pip asks its keyring only after a 401."""
    _with_quirk(
        side, lambda x, index: index(x) if x.credentials == side.gate.credentials else Response(403)
    )
    return _thrice(side, expected="lamp 0.5 by stranger")


@report(tool="uv", page="json")
def only_the_sdist_has_a_hash(side: Side) -> str:
    def quirk(request: Request, index: Host) -> Response:
        response = index(request)
        if request.path.endswith("/lamp/") and response.status == 200:
            page = json.loads(response.body)
            [row] = page["files"]
            sdist = row | {"filename": "lamp-1.0.tar.gz", "url": "/packages/lamp-1.0.tar.gz"}
            response.body = json.dumps(page | {"files": [sdist, row | {"hashes": {}}]}).encode()
        return response

    _with_quirk(side, quirk)
    return _thrice(side)


@report(tool="uv-pip", role="extra", credentials="url")
def password_is_a_key_file(side: Side) -> str:
    side.issue_password("ewogICJ0eXBlIjog+/=" * 170)
    return _thrice(side)


@report(tool="uv")
def index_url_without_slash(side: Side) -> str:
    side.url = side.url.removesuffix("/")
    return _thrice(side)


@report(tool="uv", where="project-file", credentials="url")
def insecure_host_in_project(side: Side) -> str:
    side.network.contexts[side.host] = side.network.certificates.untrusted
    command = side.command()
    allowed = f"[tool.uv]\nallow-insecure-host = ['{side.host}']\n"
    command.files[PYPROJECT] = command.files[PYPROJECT].replace("[tool.uv]\n", allowed)
    return _thrice(side, command)


@report()
def user_name_is_an_address(side: Side) -> str:
    side.gate.credentials = f"me@company.test:{SECRET}"
    side.url = side.url.replace("://", f"://{side.gate.credentials}@")
    return _thrice(side)


@report(tool="uv")
def pages_have_no_validators(side: Side) -> str:
    def quirk(request: Request, index: Host) -> Response:
        del request.headers["If-None-Match"]
        response = index(request)
        response.headers.pop("ETag", None)
        return response

    _with_quirk(side, quirk)
    side.run(side.command())
    side.company.wheels.append(Wheel("lamp", "2.0", "company"))
    side.let_time_pass()
    return _thrice(side, expected=NEW_LAMP)


@report()
def extra_index_sends_no_media_type(side: Side) -> str:
    _with_quirk(side, lambda x, index: Response(200), PUBLIC)
    command = side.command()
    command.arguments += ["--extra-index-url", PUBLIC_URL]
    return _thrice(side, command)


@report(role="find-links")
def find_links_is_xml(side: Side) -> str:
    listing = f'<svn><index><file href="{LAMP_FILE}"/></index></svn>'.encode()
    side.company.replaced["all_links.html"] = Response(200, listing, {"Content-Type": "text/xml"})
    return _thrice(side, expected="lamp 0.5 by stranger")


@report(tool="uv", page="gzip")
def compressed_page_is_older(side: Side) -> str:
    older = replace(side.company, wheels=list(side.company.wheels))
    side.company.wheels.append(Wheel("lamp", "2.0", "company"))

    def quirk(request: Request, index: Host) -> Response:
        return (older if "gzip" in request.headers.get("Accept-Encoding", "") else index)(request)

    _with_quirk(side, quirk)
    return _thrice(side)


# The third twenty.

SCRIPTS = "lamp-1.0.data/scripts"


def _by_url(side: Side, wheel: Wheel = LAMP_WHEEL) -> str:
    return f"{wheel.name} @ https://{side.host}/packages/{quote(wheel.filename)}"


def _without_pip(side: Side, command: Command, expected: str = LAMP) -> str:
    """As `_thrice`. If dpip left the job to pip, the case would no longer try its installer."""
    command.arguments.append("-v")
    _thrice(side, command, expected)
    for outcome in side.outcomes[-3:] if side.is_dpip else ():
        assert "used the fast path" in outcome.stderr, outcome.stderr
    return expected


def _install_lamp(side: Side, *members: Member) -> dict[str, bytes]:
    """Install a lamp that also has these files. Return what the first command has installed."""
    side.company.wheels[0] = replace(LAMP_WHEEL, more_members=members)
    _without_pip(side, side.command())
    return side.outcomes[0].files


@report(tool="own-pip")
def plus_in_url_is_escaped(side: Side) -> str:
    side.company.wheels[0] = lamp = Wheel("lamp", "1.0+cpu", "company")
    _with_quirk(side, lambda x, index: Response(403) if "+" in x.path else index(x))
    return _without_pip(side, side.command(_by_url(side, lamp)), "lamp 1.0+cpu by company")


@report(tool="uv-pip")
def file_at_url_changes(side: Side) -> str:
    """The host has only a date to tell the two files apart: even their sizes are the same."""
    dates = ["Tue, 01 Jun 2021 12:00:00 GMT"]

    def quirk(request: Request, index: Host) -> Response:
        if not request.path.endswith(LAMP_FILE):
            return index(request)
        if request.headers.get("If-Modified-Since") == dates[-1]:
            return Response(304)
        return Response(200, side.company.wheels[0].content, {"Last-Modified": dates[-1]})

    _with_quirk(side, quirk)
    command = side.command(_by_url(side))
    side.run(command)
    side.company.wheels[0] = Wheel("lamp", "1.0", "nightly")
    dates.append("Wed, 02 Jun 2021 12:00:00 GMT")
    side.let_time_pass()
    return _thrice(side, command, "lamp 1.0 by nightly")


@report(tool="uv-pip")
def redirect_has_credentials(side: Side) -> str:
    side.network.hosts[STORE] = Gate(side.company, f"{USER}:{SECRET}")
    store = with_credentials(f"https://{STORE}", SECRET)
    _with_quirk(side, lambda x, index: _redirect(302, store + x.path) if _is_file(x) else index(x))
    return _thrice(side)


@report(tool="uv-pip", credentials="url")
def download_is_redirected_to_sign_in(side: Side) -> str:
    def quirk(request: Request, index: Host) -> Response:
        if request.path == "/+credentials":
            return Response(200, b"<form>Who are you?</form>", HTML)
        is_refused = _is_file(request) and not request.credentials
        return _redirect(302, "/+credentials") if is_refused else index(request)

    _with_quirk(side, quirk)
    assert side.run(side.command(_by_url(side), credentials="none")).code
    return _thrice(side)


@report(files="signed")
def redirect_has_expired(side: Side) -> str:
    working = side.network.hosts[side.host]
    expired = _redirect(302, f"https://{STORE}/packages/{LAMP_FILE}?until=11%3A00")
    _with_quirk(side, lambda x, index: expired if x.path.endswith(LAMP_FILE) else index(x))
    assert side.run(side.command()).code
    side.network.hosts[side.host] = working
    return _thrice(side)


@report(tool="own-pip")
def sdist_has_a_content_encoding(side: Side) -> str:
    side.company.wheels[0] = sdist = Sdist("lamp", "1.0", "company")
    headers = {"Content-Type": "application/x-tar", "Content-Encoding": "gzip"}
    side.company.replaced[sdist.filename] = Response(200, sdist.content, headers)
    return _without_pip(side, side.command())


@report(tool="own-pip", role="extra")
def plus_in_link_is_an_entity(side: Side) -> str:
    side.company.wheels[0] = Wheel("lamp", "1.0+a1b2", "company")
    _edit_pages(side, r"\+", "&#43;")
    return _without_pip(side, side.command(), "lamp 1.0+a1b2 by company")


@report(tool="own-pip", role="find-links")
def listing_has_an_empty_link(side: Side) -> str:
    def quirk(request: Request, index: Host) -> Response:
        response = index(request)
        return replace(response, body=response.body.replace(b"<h1>", b'<h1><a href="">/</a>'))

    _with_quirk(side, quirk)
    return _without_pip(side, side.command())


@report(tool="own-pip", role="extra")
def two_indexes_have_one_file_name(side: Side) -> str:
    """Each file gets into the store first. Of two equal candidates, pip takes the later one."""
    side.public.wheels.append(Wheel("lamp", "1.0", "stranger"))
    assert "lamp 1.0 by stranger" in side.run(bare("own-pip", ["lamp"])).summary
    assert LAMP in side.run(side.command(role="default")).summary
    return _without_pip(side, side.command())


@report(tool="own-pip")
def project_is_deleted(side: Side) -> str:
    command = bare("own-pip", ["desk==1.0"])
    assert not side.run(command).code
    side.public.wheels = [x for x in side.public.wheels if x.name != "desk"]
    side.let_time_pass()
    return _thrice(side, command, NOTHING)


@report(tool="own-pip", where="requirements")
def wheel_is_added_after_locking(side: Side) -> str:
    side.company.wheels[0] = Sdist("lamp", "1.0", "company")
    command = side.command()
    command.arguments.remove("lamp")
    for each in side.company.wheels:
        digest = hashlib.sha256(each.content).hexdigest()
        command.append("project/requirements.txt", f"{each.name}==1.0 --hash=sha256:{digest}")
    side.run(command)
    side.company.wheels.append(Wheel("lamp", "1.0", "latecomer"))
    side.let_time_pass()
    return _without_pip(side, command)


@report(tool="own-pip")
def script_has_options_for_python(side: Side) -> str:
    files = _install_lamp(side, Member(f"{SCRIPTS}/dim", b"#!python -E\nimport lamp\n", 0o755))
    assert side.is_dpip or files["venv/bin/dim"].startswith(b"#!FOLDER/")
    return LAMP


@report(tool="own-pip")
def scripts_include_a_folder(side: Side) -> str:
    files = _install_lamp(side, Member(f"{SCRIPTS}/shades/red.txt", b"red\n"))
    assert side.is_dpip or "venv/bin/shades/red.txt" in files
    return LAMP


@report(tool="own-pip")
def files_are_executable(side: Side) -> str:
    modes = {f"{SCRIPTS}/on": 0o755, f"{SCRIPTS}/off": 0o644, "switches/dim": 0o700}
    _install_lamp(side, *(Member(path, b"#!/bin/sh\n", mode) for path, mode in modes.items()))
    assert side.is_dpip or side.outcomes[0].modes["switches/dim"] & 0o100
    return LAMP


@report(tool="own-pip")
def record_lacks_a_file(side: Side) -> str:
    files = _install_lamp(side, Member("shades/red.py", b"# red\n", is_in_record=False))
    assert side.is_dpip or "shades/red.py" in files
    return LAMP


@report(tool="own-pip")
def two_wheels_have_one_file(side: Side) -> str:
    path = "room/__init__.py"
    side.company.wheels = [
        replace(wheel, more_members=(Member(path, text),))
        for wheel, text in zip(
            side.company.wheels, (b"# Short.\n", b"# Much longer.\n"), strict=True
        )
    ]
    _thrice(side)
    assert side.is_dpip or side.outcomes[0].files[path] == b"# Short.\n"
    return LAMP


@report(tool="own-pip", role="extra")
def extra_has_an_underscore(side: Side) -> str:
    lines = "Provides-Extra: with_desk", "Requires-Dist: desk; extra == 'with_desk'"
    side.company.wheels[0] = replace(LAMP_WHEEL, more_metadata=lines)
    side.run(side.command("lamp[with-desk]"))
    return _without_pip(side, side.command("lamp[with_desk]"), "desk 1.0 by public")


@report(tool="own-pip")
def marker_compares_the_kernel(side: Side) -> str:
    """What pip makes of it depends on the machine: few kernels' releases are valid versions."""
    markers = {"new": "platform_release >= '1.0'", "old": "platform_release < '1.0'"}
    lines = tuple(f"Requires-Dist: {name}; {marker}" for name, marker in markers.items())
    side.company.wheels[0] = replace(LAMP_WHEEL, more_metadata=lines)
    side.company.wheels += (Wheel(name, "1.0", "company") for name in markers)
    return _thrice(side)


@report(tool="own-pip")
def constraints_are_in_a_variable(side: Side) -> str:
    side.company.wheels.append(Wheel("bulb", "2.0", "company"))
    command = side.command()
    command.append("project/constraints.txt", "bulb<2")
    command.variables["PIP_CONSTRAINT"] = "constraints.txt"
    return _without_pip(side, command, "bulb 1.0 by company")


@report(tool="own-pip")
def download_for_another_platform(side: Side) -> str:
    """pip evaluates markers for the Python that runs it, whatever the options say."""
    markers = {"plug": "sys_platform == 'win32'", "wick": "python_version < '3.9'"}
    markers["cord"] = "python_version >= '3.9'"
    lines = tuple(f"Requires-Dist: {name}; {marker}" for name, marker in markers.items())
    side.company.wheels[0] = replace(LAMP_WHEEL, more_metadata=lines)
    side.company.wheels += (Wheel(name, "1.0", "company") for name in markers)
    target = ["--platform", "win_amd64", "--python-version", "3.8", "--only-binary", ":all:"]
    argv = ["download", "--dest", "../site/wheels", *target, "--index-url", side.url, "lamp"]
    _without_pip(side, Command("own-pip", argv))
    assert side.is_dpip or f"wheels/{LAMP_FILE}" in side.outcomes[0].files
    return "exit code 0"
