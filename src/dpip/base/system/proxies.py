"""The proxy in the settings of macOS and Windows."""

import sys


def system_proxy(scheme: str, host: str) -> str:
    """Return the URL of the proxy for a host, or "". Variables are not looked at."""
    if sys.platform in {"darwin", "win32"}:
        from urllib import request

        source = "registry" if sys.platform == "win32" else "macosx_sysconf"
        if not getattr(request, f"proxy_bypass_{source}")(host):
            return str(getattr(request, f"getproxies_{source}")().get(scheme, ""))
    return ""
