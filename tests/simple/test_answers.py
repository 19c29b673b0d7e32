"""Which bodies are a project's page. `tests/cache/pages/test_answers_of_index.py` has statuses."""

import pytest

from dpip.simple.answers import (
    IndexAnswer,
    IndexResponse,
    PastRefusal,
    Stored,
    holds_in_outage,
    judge,
)

PAGES = [
    '{"name": "Desk_Lamp", "files": []}',
    '{"files": []}',
    '{"name": "desk-lamp", "files": null}',
    '{"name": "alias", "files": [{"filename": "desk_lamp-1.0.tar.gz"}]}',
    '<a href="/x/Desk.Lamp-1.0-py3-none-any.whl#sha256=0">file</a>',
    '<a href="/download?id=1">desk_lamp-1.0+cpu.zip</a>',
    "<html><head><title>Links for desk-lamp</title></head><body></body></html>",
    "<h1>root/pypi: links for desk-lamp</h1><form>Refresh</form>",
    "<title>Index of /simple/desk-lamp/</title><a href='../'>../</a>",
    "<H1 class='name'>Desk_Lamp</H1>",
    '<!DOCTYPE html><html><meta name="pypi:project-status" content="quarantined"><body></body>',
    '<meta name="pypi:repository-version" content="1.0"><title>Simple index</title>',
]
OTHERS = [
    "",
    "Down for maintenance",
    "<h1>No permission for desk-lamp</h1>",
    '<meta name="pypi:repository-version" content="1.0"><a href="desk-lamp/">desk-lamp</a>',
    "<title>Down for maintenance</title>We cannot show /simple/desk-lamp/ at the moment.",
    "<title>Sign in</title><form action='/login?next=/simple/desk-lamp/'>desk-lamp</form>",
    "<html><script src='app.js'></script><div id='root'></div></html>",
    '<html><meta http-equiv="refresh" content="0; url=/login"></html>',
    "<title>Links for rug</title><a href='rug-1.0.tar.gz'>rug-1.0.tar.gz</a>",
    "<title>Links for old-desk-lamp</title><a href='old_desk_lamp-1.0.zip'>file</a>",
    '{"message": "maintenance"}',
    '{"name": "rug", "files": [{"filename": "rug-1.0.tar.gz"}]}',
    '{"name": "desk-lamp", "files": [{"filename": "desk_lamp-1.0.tar.gz"',
    "[]",
]


@pytest.mark.parametrize("body", PAGES + OTHERS)
def test_only_the_page_of_the_project_counts(body):
    response = IndexResponse("desk-lamp", "https://index.example/desk-lamp/", 200, body.encode())
    expected = IndexAnswer.PAGE if body in PAGES else IndexAnswer.UNUSABLE
    assert judge(response, Stored.NO_PAGE) is expected


@pytest.mark.parametrize(
    ("url", "is_public_host", "has_credentials", "expected"),
    [
        ("https://download.pytorch.org/whl/cpu/lamp/", False, False, IndexAnswer.NO_PROJECT),
        ("https://index.example/lamp/", True, False, IndexAnswer.NO_PROJECT),
        ("https://index.example/lamp/", True, True, IndexAnswer.REFUSAL),
        ("https://index.example/lamp/", False, False, IndexAnswer.REFUSAL),
    ],
)
def test_403_means_no_project_only_where_there_are_no_logins(
    url, is_public_host, has_credentials, expected
):
    response = IndexResponse(
        "lamp", url, 403, has_credentials=has_credentials, is_public_host=is_public_host
    )
    assert judge(response, Stored.OPEN_PAGE) is expected


@pytest.mark.parametrize("has_credentials", [False, True])
def test_a_page_of_unknown_login_is_deleted_only_by_an_anonymous_404(has_credentials):
    response = IndexResponse("lamp", "https://index.example/lamp/", 404, b"", has_credentials)
    expected = IndexAnswer.REFUSAL if has_credentials else IndexAnswer.NO_PROJECT
    assert judge(response, Stored.OTHER_PAGE) is expected


@pytest.mark.parametrize(
    ("past", "holds"),
    [
        (PastRefusal(was_listed=False, has_other_file=True), True),
        (PastRefusal(was_listed=False, has_other_file=False), False),
        (PastRefusal(was_listed=True, has_other_file=True), False),
        (PastRefusal(was_listed=False, has_other_file=False, is_of_pypi=True), True),
        (PastRefusal(was_listed=True, has_other_file=False, is_of_pypi=True), False),
    ],
)
def test_a_refusal_holds_in_an_outage_only_on_a_way_that_was_gone_before(past, holds):
    assert holds_in_outage(past) == holds


@pytest.mark.parametrize(
    ("body", "is_page"),
    [
        ("<html><title>Links for lamp</title><body></body></html>", True),
        ('<meta name="pypi:project-status" content="quarantined"><body></body>', True),
        ('{"name": "lamp", "files": []}', True),
        ('{"name": "lamp", "error": "db down"}', False),
        ("<html><title>lamp</title><body>Down for maintenance</body></html>", False),
        ("<html><body></body></html>", False),
        ("<html><head><title>Links for lamp</title></head><body>", False),
        ('<a href="lamp-1.0.zip">lamp-1.0.zip</a><a href="lamp-2.0.z', False),
    ],
)
def test_only_a_clear_page_withdraws_stored_files(body, is_page):
    response = IndexResponse("lamp", "https://index.example/lamp/", 200, body.encode())
    assert (judge(response, Stored.OPEN_PAGE) is IndexAnswer.PAGE) == is_page


def test_a_redirect_without_a_target_is_an_outage():
    response = IndexResponse("lamp", "https://index.example/lamp/", 302, has_location=False)
    assert judge(response, Stored.NO_PAGE) is IndexAnswer.UNUSABLE
