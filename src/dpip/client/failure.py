"""Why a command failed that ran through the node, in one line."""

from __future__ import annotations

import contextlib
import re
from pathlib import Path
from typing import TYPE_CHECKING

from dpip import settings
from dpip.base.errors import DpipError, NotRunning
from dpip.base.http.pip_config import PipMissing, ask_pip, connection_settings, environment_python
from dpip.base.http.transport import Request, Transport
from dpip.base.http.urls import without_credentials
from dpip.base.timeouts import Timeouts
from dpip.client import control
from dpip.client.ipc.admin import Admin
from dpip.client.project_indexes import project_indexes

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

_TOOLS = ("uv", "poetry", "pdm", "pipenv", "pip")
_UNPRINTABLE = re.compile(r"[\x00-\x20\x7f-\x9f\u2028\u2029]+")


def failure_reason(command: Sequence[str], began: float) -> str:
    """Return the most likely reason in one line; empty if the node knows none.

    `began` is the start of the command, in seconds since the epoch.
    """
    return _UNPRINTABLE.sub(" ", next(_reasons(command, began), "")).strip()


def no_solution_reason(explanation: str, began: float) -> str:
    """Return why the home's node lacks or withholds what a failed resolve needs; may be empty."""
    home = settings.load().home
    try:
        return withheld_reason(home, explanation) or failure_reason((), began)
    except DpipError:
        return ""


def withheld_reason(home: Path, text: str) -> str:
    """Return why a node withholds files of a project in a text, or "". Raises DpipError."""
    words = list(dict.fromkeys(re.findall(r"[a-z0-9][a-z0-9-]{0,60}", text)))[:100]
    notice = control.admin(home).get("withheld", names=",".join(words))
    return f"{notice['message']}; {notice['hint']}" if notice else ""


def _reasons(command: Sequence[str], began: float) -> Iterator[str]:
    """Yield why a command may have failed; the most likely reason first."""
    home = settings.load().home
    try:
        node = control.running(home)
        recent = Admin(home, node).get("refusal", since=began)
        if refusal := recent["refusal"]:
            if refusal["error"] != "project-not-found" or refusal["hint"]:
                yield "; ".join(filter(None, (refusal["message"], refusal["hint"])))
            elif index := _other_index(refusal["project"], command):
                name = refusal["project"]
                command = f"dpip rules route set {name} {index}"
                yield f"{name} is only on another index; to use it: `{command}`"
        if control.health(node.url).get("offline"):
            yield "the node works offline: it has only what is stored"
        if not recent["requests"]:
            # The problems of the node do not explain a command that has not used it.
            return
        for problem in control.readiness(home, node.url).get("problems", ()):
            text = f"{problem['message']} {problem.get('detail', '')}".rstrip()
            yield f"{text}{'' if text.endswith('.') else ';'} {problem['hint']}"
    except NotRunning as error:
        yield f"{error.message}; the next command starts one"
    except DpipError:
        return  # A failed search for the reason must not replace the command's own error.


def _other_index(project: str, command: Sequence[str]) -> str | None:
    """Return an index that has a project, but is configured for other tools than that of `command`.

    pip does not read the indexes in a project's files, and other tools not those of pip.
    """
    tool = next((name for name in _TOOLS if name in {Path(word).stem for word in command[:3]}), "")
    named = [(index.tool, index.url) for index in project_indexes(Path.cwd())]
    with contextlib.suppress(PipMissing):
        further = ask_pip(environment_python()).get("extra-index-url") or ""
        named += [("pip", url) for url in further.split()]
    urls = [url for user, url in named if user != tool]
    connection = connection_settings() if urls else None
    seconds = Timeouts.from_environment().refusal_reason
    with contextlib.closing(Transport(urls, connection, timeout=seconds, attempts=1)) as transport:
        for url in urls:
            request = Request(f"{url.rstrip('/')}/{project}/")
            with contextlib.suppress(DpipError), transport.send(request) as response:
                if response.status == 200:
                    return without_credentials(url)
    return None
