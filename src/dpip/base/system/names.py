"""File names that come from outside."""

import re
import sys

_NOT_ON_WINDOWS = re.compile(
    # Separators, drives and streams; ends that Windows would cut off; devices, with any suffix.
    r'.*[\\<>:"|?*\x00-\x1f].*|.*[. ]'
    r"|(?:CON|PRN|AUX|NUL|CONIN\$|CONOUT\$|(?:COM|LPT)[1-9¹²³]) *(?:\..*)?",
    re.IGNORECASE | re.DOTALL,
)


def is_plain_name(name: str, *, windows: bool = sys.platform == "win32") -> bool:
    """Return whether a name can only mean an entry of the directory that it is joined to.

    Two plain names mean the same entry if they differ in case, on most Macs and on Windows. So
    create such entries exclusively, without replacing or following what is there.
    """
    if name in {"", ".", ".."} or "/" in name or "\0" in name:
        return False
    return not (windows and _NOT_ON_WINDOWS.fullmatch(name))
