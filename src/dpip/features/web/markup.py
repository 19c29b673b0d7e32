"""A program that converts Markdown or reStructuredText to safe HTML; see `readme.py`."""

from __future__ import annotations

import faulthandler
import re
import sys
from html import escape, unescape
from typing import TYPE_CHECKING

import nh3

from dpip.base.system.processes import limit_memory

if TYPE_CHECKING:
    from collections.abc import Sequence

    from markdown_it.token import Token
    from markdown_it.utils import EnvType

MAX_HTML = 2**20
MAX_MEMORY = 512 * 2**20
MAX_SECONDS = 60
# No images: loading one would tell its host who looks at which package.
_TAGS = {
    "a", "b", "blockquote", "br", "code", "dd", "del", "details", "div", "dl", "dt", "em", "h1",
    "h2", "h3", "h4", "h5", "h6", "hr", "i", "kbd", "li", "ol", "p", "pre", "s", "strong", "sub",
    "summary", "sup", "table", "tbody", "td", "th", "thead", "tr", "tt", "ul",
}  # fmt: skip
_DROPPED = {
    "abbr", "big", "center", "cite", "font", "img", "ins", "mark", "picture", "q", "samp", "small",
    "source", "span", "u", "var", "video",
}  # fmt: skip
"""The further tags that READMEs really use. Their content stays."""
_WITH_CONTENT = {"object", "script", "style"}
"""These are removed with their content."""
_TAG = re.compile(r"</?([A-Za-z][\w-]*+)[^<>]*+>?")
_END = "\U0010fffd"
_DOCUTILS = {
    "_disable_config": True,
    "file_insertion_enabled": False,
    "raw_enabled": False,
    "doctitle_xform": False,
    "docinfo_xform": False,
    "line_length_limit": MAX_HTML,
    "syntax_highlight": "none",
    "embed_stylesheet": False,
    "report_level": 5,
}


def to_html(text: str, content_type: str) -> str:
    """Return HTML without scripts, styles, forms and relative links; of an image, its text."""
    text = text.removeprefix("\ufeff")
    if content_type == "text/markdown":
        from markdown_it import MarkdownIt  # noqa: PLC0415 - slow

        markdown = MarkdownIt().enable(["table", "strikethrough"])
        markdown.add_render_rule("html_inline", _inline_tag)
        markdown.add_render_rule("html_block", _block_of_tags)
        html = markdown.render(text, {"closed": set(re.findall(r"</([\w-]+)", text.lower()))})
    else:
        html = _of_restructured_text(text)
    html = _clean(html[:MAX_HTML], with_images=True)
    # The cleaner has left no other attribute, and has escaped the quotes in this one.
    html = re.sub(r'<img alt="([^"]*)">', lambda image: escape(unescape(image[1])), html)
    # Badges without a text leave empty links behind, and the page has headings above these.
    html = re.sub(r"<a [^<>]*>\s*</a>", "", _clean(html))
    html = re.sub(r"<(/?)h([1-6])>", lambda tag: f"<{tag[1]}h{min(int(tag[2]) + 2, 6)}>", html)
    return _clean(html)


def _of_restructured_text(text: str) -> str:
    """Keep the source of what is not understood, such as a directive of Sphinx."""
    from docutils import core, io, nodes  # noqa: PLC0415 - slow

    tree = core.publish_doctree(text, settings_overrides=_DOCUTILS)
    for message in list(tree.findall(nodes.system_message)):
        if message["type"] in {"ERROR", "SEVERE"}:
            message.parent.replace(message, list(message.findall(nodes.literal_block)))
    for image in tree.findall(nodes.image):
        image.setdefault("alt", "")  # Otherwise its URL becomes its text.
    parts = core.publish_parts(
        tree,
        source_class=io.DocTreeInput,
        reader="doctree",
        writer="html4css1",
        settings_overrides=_DOCUTILS,
    )
    return str(parts["body"])


def _inline_tag(_renderer: object, tokens: Sequence[Token], number: int, *_: object) -> str:
    """Keep as text what only looks like HTML, as in "Vec<String>" or "run tool <object>"."""
    tag = tokens[number].content
    match = _TAG.match(tag)
    if match is None or match[1].lower() in _TAGS | _DROPPED:
        return tag
    # The parser would take all that follows for the content of such a tag as <template id=x>.
    is_meant_as_html = "=" in tag and match[1].lower() not in _WITH_CONTENT
    return "" if is_meant_as_html else escape(tag)


def _block_of_tags(
    _renderer: object, tokens: Sequence[Token], number: int, _options: object, env: EnvType
) -> str:
    """Keep as text what is never closed, and so is no element, or would take all the rest."""
    block = tokens[number].content

    def kept(tag: re.Match[str]) -> str:
        if (name := tag[1].lower()) in _TAGS | _DROPPED | _WITH_CONTENT:
            return tag[0]
        return "" if "=" in tag[0] or name in env["closed"] else escape(tag[0])

    html = _TAG.sub(kept, block)
    # A comment, a script or a quote that stays open takes the end mark with it.
    return html if _END in _clean(html + _END) else f"<pre>{escape(block)}</pre>"


def _clean(html: str, *, with_images: bool = False) -> str:
    cleaned = nh3.clean(
        html,
        tags=_TAGS | {"img"} if with_images else _TAGS,
        clean_content_tags=_WITH_CONTENT,
        attributes={
            "*": set(),
            "a": {"href"},
            "img": {"alt"},
            "ol": {"start"},
            "td": {"colspan", "rowspan"},
        },
        attribute_filter=_absolute_links,
        set_tag_attribute_values={"table": {"tabindex": "0"}},
        link_rel="nofollow noopener noreferrer",
    )
    # An HTML parser repeats an unclosed link in every paragraph that follows.
    if len(cleaned) > 2 * MAX_HTML:
        raise ValueError("the README is too large as HTML")
    return cleaned


def _absolute_links(_tag: str, attribute: str, value: str) -> str | None:
    is_allowed = attribute != "href" or value.startswith(("https://", "http://", "mailto:"))
    return value if is_allowed else None


if __name__ == "__main__":
    limit_memory(MAX_MEMORY)
    # The node ends this process much sooner, unless the node has been killed.
    faulthandler.dump_traceback_later(MAX_SECONDS, exit=True)
    sys.stdout.buffer.write(to_html(sys.stdin.buffer.read().decode(), sys.argv[1]).encode())
