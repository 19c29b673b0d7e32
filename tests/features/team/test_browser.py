"""The link of `dpip team open` is on no command line, and no other account gets it."""

import http.client
from urllib.parse import urlsplit

from dpip.features.team import browser

LINK = "https://packages.example/open?ticket"


def test_only_this_account_is_sent_to_the_link(monkeypatch):
    accounts, answers = iter([True, False]), []

    def visit_twice(url):
        assert "ticket" not in url
        for _ in range(2):
            connection = http.client.HTTPConnection(urlsplit(url).netloc)
            connection.request("GET", "/")
            with connection.getresponse() as response:
                answers.append((response.status, response.getheader("Location")))
            connection.close()
        return True

    monkeypatch.setattr(browser, "is_other_user", lambda *_: next(accounts))
    monkeypatch.setattr("webbrowser.open", visit_twice)
    assert browser.open_secret_link(LINK)
    assert answers == [(403, None), (303, LINK)]


def test_without_a_browser_the_caller_prints_it(monkeypatch):
    monkeypatch.setattr("webbrowser.open", lambda _: False)
    assert not browser.open_secret_link(LINK)
