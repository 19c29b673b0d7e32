"""Makes the lines of a requirements file. Every line that dpip writes into one comes from here.

Names, URLs, hashes and markers may be a stranger's, and the format has no way to escape a value.
Before pip parses a requirement, it

- decodes the file as a comment with `coding:` in the first two lines says,
- splits it at line breaks of every kind, such as a form feed or U+2028,
- joins a line that ends with a backslash to the next one,
- removes all from a `#` after a space,
- replaces `${NAME}` with the value of that environment variable, and
- takes all from the first word that begins with a dash for options.

A value that any of this would change is refused. See "Requirements File Format" in pip's manual.
"""

from __future__ import annotations

import re
import shlex
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.base.secrets.token_shapes import VARIABLE
from dpip.base.secrets.url_secrets import hide_secrets

if TYPE_CHECKING:
    from collections.abc import Sequence


class UnsafeLine(DpipError):
    """A value cannot be written into a requirements file, because pip would misread it."""

    slug = "unsafe-requirements-line"
    side = "theirs"
    default_hint = (
        "if you did not write this value, a package or an index may be trying to add options or"
        " requirements to the file"
    )


def format_line(
    requirement: str = "",
    options: Sequence[tuple[str, str]] = (),
    *,
    marker: str = "",
    editable: bool = False,
    written_by_user: str = "",
    comment: str = "",
) -> str:
    """Return a line that pip reads as exactly these parts, without a line break at its end.

    Give a requirement with its options, or one option, or a comment. Raises UnsafeLine, but not for
    a comment, in which such characters are escaped.

    Args:
        requirement: Without a marker, such as "lamp==1.0", "lamp @ URL" or "./lamp".
        options: Long names with their values, such as `("--hash", "sha256:…")`; "" for a flag.
        editable: Whether the requirement gets `-e`.
        written_by_user: The user's own text for this line. Only its variables may be in the
            requirement and the options: others would send a secret to a stranger's host.
        comment: The text after the `#`.
    """
    if comment:
        escaped = "".join(x if x.isprintable() else ascii(x)[1:-1] for x in comment)
        return "# " + re.sub("coding(?=[:=])", "coding ", escaped)
    _check(marker, "")
    for value in (requirement, *(value for _, value in options)):
        _check(value, written_by_user)
    parts = [_option(name, value) for name, value in options]
    if requirement:
        parts.insert(0, _requirement(requirement, marker, editable=editable))
    return " \\\n    ".join(parts)


def split_marker(text: str) -> tuple[str, str]:
    """Return a requirement without its marker, and the marker or "". A URL may have a semicolon."""
    separator = r"\s;|;\s|;$" if re.match(r"[^;]*(?:://|file:)", text) else ";"
    requirement, *marker = re.split(separator, text, maxsplit=1)
    return requirement.strip(), "".join(marker).strip()


def _check(value: str, written_by_user: str) -> None:
    """Raise UnsafeLine for what pip changes anywhere in a line, even between quotes."""
    if not value.isprintable():
        raise _unsafe(value, "it has a line break or another unprintable character")
    if value.startswith("#") or " #" in value:
        raise _unsafe(value, "a part of it would be a comment")
    for match in VARIABLE.finditer(value):
        if match[0] not in written_by_user:
            raise _unsafe(value, f"{match[0]} would be replaced by the value of that variable")


def _requirement(requirement: str, marker: str, *, editable: bool) -> str:
    if split_marker(requirement) != (requirement, ""):
        raise _unsafe(requirement, "it ends with a space, or a part of it would be a marker")
    text = f"{requirement} ; {marker}" if marker else requirement
    if text.endswith("\\"):
        raise _unsafe(text, "its backslash would join it to the next line")
    words = text.split(" ")
    if editable:
        # After `-e`, pip splits the whole line as a shell does, which removes quotes.
        try:
            words += shlex.split(text)
        except ValueError:
            raise _unsafe(text, "it has a quote that is not closed") from None
    if any(word.startswith("-") for word in words):
        raise _unsafe(text, "a part of it would be an option")
    return f"-e {text}" if editable else text


def _option(name: str, value: str) -> str:
    if not value:
        return name
    # Not always in quotes, because uv may take them for a part of the value.
    quoted = shlex.quote(value) if re.search(r"""[ '"\\]""", value) else value
    return f"{name}={quoted}" if name == "--hash" else f"{name} {quoted}"


def _unsafe(value: str, reason: str) -> UnsafeLine:
    shown = hide_secrets(value)[:300]
    return UnsafeLine(f"cannot write {shown!r} into a requirements file: {reason}")
