from __future__ import annotations

import re
from urllib.parse import urljoin

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dpip.simple.codecs.urls import are_absolute_urls, join_url


@given(
    st.sampled_from(["http://h/simple/x/", "http://h/x", "http://h", "http://h/a/b/c/d/?q"]),
    st.lists(
        st.sampled_from(
            [
                "../",
                "..",
                "./",
                ".",
                "/",
                "a",
                "b c",
                "?",
                "#",
                ";",
                ":",
                "é",
                "http://",
                "h",
                "@",
                "%2e",
                "[",
                "\n",
                "http://h/a",
            ]
        )
    ),
)
def test_join_url_equals_urljoin(base: str, parts: list[str]) -> None:
    url = "".join(parts)
    try:
        expected = urljoin(base, url)
    except ValueError as error:
        with pytest.raises(ValueError, match=re.escape(str(error))):
            join_url(base, url)
    else:
        assert join_url(base, url) == expected
        assert expected == url or not are_absolute_urls([url])
