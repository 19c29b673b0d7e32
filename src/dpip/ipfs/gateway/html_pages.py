"""HTML pages for directories and data blocks. Directories are streamed, whatever their size."""

from __future__ import annotations

import html
import json
from typing import TYPE_CHECKING, Any

from ..cid import CID
from .request import quote_path

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from ..codecs.dagpb import Link
    from .request import ContentPath
    from .subdomains import Subdomain


VERSION = "3"
"""Part of the ETag: change it when the pages change."""
_BATCH = 500

_HEAD = """<!DOCTYPE html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>{title}</title>
<style>
body {{ font: 16px/1.5 system-ui, sans-serif; margin: 2rem auto; max-width: 60rem }}
table {{ border-collapse: collapse; width: 100% }}
td {{ padding: .2rem .5rem; border-top: 1px solid #8884 }}
td:last-child {{ text-align: right; white-space: nowrap }}
.ipfs-hash {{ font-family: ui-monospace, monospace; opacity: .7 }}
</style>
</head>
<body>
<h1>Index of {breadcrumbs}</h1>
<p class="ipfs-hash">{cid}</p>
<table>
"""


def directory_page(
    path: ContentPath,
    url_path: str,
    cid: CID,
    links: Iterable[Link],
    subdomain: Subdomain | None = None,
) -> Iterator[bytes]:
    """Yield the HTML page of a directory. `url_path` is decoded and ends with a slash."""
    gateway = f"//{subdomain.gateway}" if subdomain else ""
    url_path = subdomain.link(url_path) if subdomain else url_path
    head = _HEAD.format(title=_text(str(path)), breadcrumbs=_breadcrumbs(path, gateway), cid=cid)
    rows = [head]
    if path.segments:
        rows.append(
            f'<tr><td><a href="{_href(url_path + "..")}">..</a></td><td></td><td></td></tr>\n'
        )
    for link in links:
        rows.append(_row(url_path, link, gateway))
        if len(rows) == _BATCH:
            yield "".join(rows).encode()
            rows = []
    rows.append("</table>\n</body>\n</html>\n")
    yield "".join(rows).encode()


# The file name is encoded twice, because Kubo does so and clients parse these pages.
def _row(url_path: str, link: Link, gateway: str) -> str:
    cid = str(link.cid)
    short = f"{cid[:4]}…{cid[-4:]}"
    return (
        f'<tr><td><a href="{_href(url_path + link.name)}">{_text(link.name)}</a></td>'
        f'<td><a class="ipfs-hash" translate="no" '
        f'href="{gateway}/ipfs/{cid}?filename={_href(quote_path(link.name, ""))}">{short}</a></td>'
        f"<td>{link.tsize:,} B</td></tr>\n"
    )


def _breadcrumbs(path: ContentPath, gateway: str) -> str:
    parts = (path.root, *path.segments)
    links = []
    for count, part in enumerate(parts, 1):
        target = "/".join(("", path.namespace, *parts[:count]))
        links.append(f'/<a href="{gateway}{_href(target)}">{_text(part)}</a>')
    return f"/{path.namespace}{''.join(links)}"


def _href(path: str) -> str:
    return html.escape(quote_path(path, "/$+:@"))


def _text(name: str) -> str:
    return html.escape(name.encode("utf-8", "surrogateescape").decode("utf-8", "replace"))


MAX_VALUES = 20_000
"""Maximum number of values on a page. The complete block can be downloaded."""

_PAGE = """<!DOCTYPE html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>{codec} {cid}</title>
<style>
body {{ font: 16px/1.5 system-ui, sans-serif; margin: 2rem auto; max-width: 60rem }}
code {{ font-family: ui-monospace, monospace; overflow-wrap: anywhere }}
dl {{ margin: 0 0 0 1rem }} dt {{ float: left; clear: left; margin-right: .7rem; opacity: .7 }}
</style>
</head>
<body>
<h1>{codec}</h1>
<p>CID: <code translate="no">{cid}</code></p>
<p>Download: <a href="?format=raw" rel="nofollow">raw block</a></p>
<section translate="no">
{value}
</section>
</body>
</html>
"""


def data_page(cid: CID, value: Any, subdomain: Subdomain | None = None) -> bytes:
    """Return the HTML page of a data block, with its links as HTML links."""
    text = "".join(_HtmlWriter(f"//{subdomain.gateway}" if subdomain else "").write(value))
    return _PAGE.format(codec=cid.codec_name, cid=cid, value=text).encode("utf-8", "replace")


class _HtmlWriter:
    """Writes values as HTML, up to `MAX_VALUES`."""

    def __init__(self, gateway: str) -> None:
        self._gateway = gateway
        self._left = MAX_VALUES

    def write(self, value: Any) -> Iterator[str]:
        self._left -= 1
        if self._left == 0:
            yield "…"
        if self._left <= 0:
            return
        if isinstance(value, dict):
            yield from self._entries(value.items())
        elif isinstance(value, list):
            yield from self._entries(enumerate(value))
        elif isinstance(value, CID):
            yield f'<a class="ipfs-hash" href="{self._gateway}/ipfs/{value}">'
            yield f"<code>{value}</code></a>"
        elif isinstance(value, bytes):
            yield f"<code>0x{value[:256].hex()}{'…' if len(value) > 256 else ''}</code>"
        else:
            text = json.dumps(value, ensure_ascii=False)
            yield f"<code>{html.escape(text)}</code>"

    def _entries(self, entries: Any) -> Iterator[str]:
        yield "<dl>"
        for name, value in entries:
            if self._left <= 0:
                break
            yield f"<dt><code>{html.escape(str(name))}</code></dt><dd>"
            yield from self.write(value)
            yield "</dd>"
        yield "</dl>"
