"""Who runs this process: a CI job, or a person with or without a browser."""

import os
import sys


def is_ci_job() -> bool:
    """Return whether the variable CI is set, as it is by GitHub, GitLab and most others."""
    return os.environ.get("CI", "").lower() not in {"", "0", "false"}


def has_browser() -> bool:
    """Return whether a browser can open in front of the person who runs this command."""
    if os.environ.get("BROWSER"):
        return True
    # Without a display, `webbrowser` would start one for terminals, which login pages refuse.
    has_display = bool(os.environ.get("DISPLAY") or os.environ.get("WAYLAND_DISPLAY"))
    has_desktop = has_display or sys.platform in {"darwin", "win32"}
    return has_desktop and not os.environ.get("SSH_CONNECTION")
