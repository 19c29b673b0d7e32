"""Project pages and the project list as bytes: JSON (PEP 691) and HTML (PEP 503). No I/O.

`decode_…` and `encode_…` translate between bytes and the classes of `simple/model.py`. `render`
makes a page as a node serves it: with an ETag, and with links that name each file by `file_key`.

A module is imported when one of its names is first used. Most runs of the resolver see only JSON,
and should not wait for the parsers of HTML.
"""

from typing import TYPE_CHECKING

from dpip.base.lazy_names import find_name

if TYPE_CHECKING:
    from dpip.simple.codecs.html_codec import (
        HtmlPage,
        decode_html_page,
        encode_html_entry,
        encode_html_page,
    )
    from dpip.simple.codecs.json_codec import (
        PlainFile,
        decode_file,
        decode_files,
        decode_json_page,
        decode_plain_files,
        encode_file,
        encode_json_page,
        with_chosen_files,
    )
    from dpip.simple.codecs.project_list import HtmlListReader
    from dpip.simple.codecs.rendering import RenderedPage, file_key, file_keys, render, served_urls
    from dpip.simple.codecs.urls import join_url
else:

    def __getattr__(name: str) -> object:
        modules = ["urls", "json_codec", "html_codec", "rendering", "project_list"]
        return find_name(__name__, modules, name)


__all__ = [
    "HtmlListReader",
    "HtmlPage",
    "PlainFile",
    "RenderedPage",
    "decode_file",
    "decode_files",
    "decode_html_page",
    "decode_json_page",
    "decode_plain_files",
    "encode_file",
    "encode_html_entry",
    "encode_html_page",
    "encode_json_page",
    "file_key",
    "file_keys",
    "join_url",
    "render",
    "served_urls",
    "with_chosen_files",
]
