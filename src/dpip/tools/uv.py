"""uv. The modules `uv_*.py` have its subcommands, options, folders and settings.

https://docs.astral.sh/uv/concepts/indexes/
"""

from __future__ import annotations

import contextlib
import re
from pathlib import Path
from types import MappingProxyType
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from dpip.base.files.upwards import is_foreign, upwards
from dpip.base.system.places import uv_data
from dpip.tools.calls import UV_PROGRAMS, Call, granted_by_all, is_proxy_variable
from dpip.tools.files import PROJECT_FILE, Table, read_toml, table
from dpip.tools.model import CommandLine, Tool, UserAgent
from dpip.tools.uv_commands import SUBCOMMANDS, UNKNOWN, advice_for, group_of
from dpip.tools.uv_folders import possible_folders, project_of
from dpip.tools.uv_settings import readings, settings_of_call, settings_of_uv
from dpip.tools.uv_workspace import workspace_root

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping


SYNC_DOWNLOADS = 16
"""Files that `uv sync` downloads at a time through the proxy."""
_DOWNLOADS = "UV_CONCURRENT_DOWNLOADS"

PROXY_VARIABLE = "UV_PROXY_INDEX"
"""uv's proxy indexes, each as NAME=URL. An older uv ignores it."""


class _Uv(Tool):
    name = "uv"

    programs = UV_PROGRAMS
    timeout_variables = ("UV_HTTP_TIMEOUT",)
    is_set_up = True
    index_switch = MappingProxyType({"UV_OFFLINE": "1"})

    agents = ("uv",)

    lock_name = "uv.lock"
    lock_patterns = (lock_name, "*.py.lock")
    lock_format = "uv"
    locks_again = True

    project_file = PROJECT_FILE

    def user_agent(self, header: str) -> UserAgent:
        agent = UserAgent(
            self,
            skips_placeholders=True,
            locks_the_asked_index=True,
            uses_proxy_indexes=True,
            chooses_version_before_hash=True,
            prefers_unyanked=True,
            quotes_yank_reasons=True,
            stops_at_page_errors=True,
        )
        named = re.search(r'"subcommand":\[([^\]]{0,100})', header)
        if named is None:
            # Older versions do not name it.
            return agent._replace(private_index_advice=advice_for(""))
        subcommand = " ".join(re.findall(r'"([^"]*)"', named[1]))
        effect = SUBCOMMANDS.get(subcommand, UNKNOWN)
        return agent._replace(
            only_installs=not effect.writes_urls,
            # Like pip-compile, this one mostly writes a requirements file, which has no URLs.
            keeps_no_lock_file=not effect.writes_urls or subcommand == "pip compile",
            locks_all_files=effect.writes_urls,
            needs_files=effect.needs_files,
            builds=effect.builds,
            publishes=subcommand == "publish",
            private_index_advice=advice_for(subcommand),
        )

    def uses_project(self, command: CommandLine) -> bool:
        # The subcommand of a newer uv may not be known. A stranger's lock file must not choose the
        # files for one of `uv pip` then.
        group = group_of(command.call.subcommand)
        return {"pip", "tool"}.isdisjoint([group] if group else command.call.operands)

    def lock_files(self, command: CommandLine) -> list[Path] | None:
        call, project = command.call, command.project
        if not call.is_certain:
            return None
        if not SUBCOMMANDS[call.subcommand].writes_urls:
            return []
        if call.subcommand in {"pip compile", "export"}:
            # Of their formats, only requirements.txt is known to have no URLs.
            settings = settings_of_uv(command.argv, command.folder, command.environ)
            outputs = (call.value("output-file"), str(settings.value("output-file")))
            has_other_format = call.value("format") not in {
                "",
                "requirements.txt",
                "requirements-txt",
            }
            if has_other_format or any("pylock" in name for name in outputs):
                return None
        # A script has a lock file only if somebody has asked for one.
        scripts = dict.fromkeys((*call.started[:1], *call.values("script")))
        bases = possible_folders(command.argv, command.folder, command.environ)
        paths = [base / f"{script}.lock" for base in bases for script in scripts if script]
        return [*paths, (workspace_root(project) or project) / self.lock_name]

    def trusted_hosts(self, command: CommandLine) -> list[str]:
        def in_settings(call: Call) -> list[str]:
            settings = settings_of_call(call, command.folder, command.environ)
            return [*_hosts(map(str, settings.joined("allow-insecure-host")))]

        grants = []
        for call in command.calls_of(self) or [Call()]:
            if call.is_certain:
                grants.append([*_hosts(call.values("allow-insecure-host")), *in_settings(call)])
            else:
                # A word that only looks like `--config-file` must not add a file with hosts.
                grants += [in_settings(call), in_settings(Call())]
        return granted_by_all(grants)

    def client_certificate(self, command: CommandLine) -> str:
        return command.environ.get("SSL_CLIENT_CERT", "")

    def own_proxy(self, command: CommandLine, scripts: Mapping[Path, Table]) -> Path | str | None:
        if not command.may_start(self):
            return None
        # uv has no such option today, so the table does not know it.
        calls = command.calls_of(self)
        names = [option.spelling for call in calls for option in call.options if option.fault]
        # These would replace the variables with which dpip names its proxy.
        names += [name for call in calls for name, _ in call.variables if is_proxy_variable(name)]
        names += [name for name, text in command.environ.items() if name.startswith("UV_") and text]
        if name := next(filter(_is_about_proxy, names), None):
            return name
        files: dict[Path, Table] = {}
        for settings in readings(command.argv, command.folder, command.environ):
            files |= settings.files
        files |= {path: table(each, "tool", "uv") for path, each in scripts.items()}
        return next((path for path, each in files.items() if _names_proxy(each)), None)

    def settings_files(self, command: CommandLine) -> Iterator[Path]:
        # Not the `--config-file` of another program, which need not be TOML.
        for call in command.calls_of(self) or [Call()]:
            yield from settings_of_call(call, command.folder, command.environ).files
        # Only its contents would tell whether a pyproject.toml has settings, or a workspace.
        starts = possible_folders(command.argv, command.folder, command.environ)
        starts += [project_of(x, command.folder, command.environ) for x in command.calls_of(self)]
        for start in starts:
            yield from upwards(start, PROJECT_FILE)

    def foreign_files(self, command: CommandLine) -> Iterator[Path]:
        for call in command.calls_of(self):
            project = project_of(call, command.folder, command.environ)
            obeyed = [
                *settings_of_call(call, command.folder, command.environ, with_foreign=True).files
            ]
            if group_of(call.subcommand) not in {"tool", "self"}:
                # The nearest one is the project, and the next one may be its workspace.
                found = list(upwards(project, PROJECT_FILE, with_foreign=True))
                obeyed += found[:1] if self.uses_project(command) else []
                obeyed += (x for x in found[:2] if table(read_toml(x), "tool", "uv", "workspace"))
            yield from (path for path in obeyed if is_foreign(path, project))

    def environments(self, command: CommandLine) -> list[Path]:
        words: list[str] = []
        for call in command.calls_of(self):
            words += [*call.started, *(argument.value for argument in call.arguments)]
        return named_tools(words, command.environ)


UV = _Uv()


def fewer_downloads(command: CommandLine) -> dict[str, str]:
    """Return the variable that limits the downloads of `uv sync`, unless the user has a limit.

    uv reaches an index over one connection, with HTTP/2. Through the proxy it would open fifty, and
    the node as many to the index. Their handshakes take longer than the files of most projects.
    """
    if command.tool is not UV or command.call.subcommand not in {"sync", "pip sync"}:
        return {}
    # To resolve, uv needs many small pages, and those do gain from more connections.
    if _DOWNLOADS in command.environ or not (command.project / UV.lock_name).exists():
        return {}
    settings = settings_of_uv(command.argv, command.folder, command.environ)
    return {} if settings.value("concurrent-downloads") else {_DOWNLOADS: str(SYNC_DOWNLOADS)}


def uv_tools(environ: Mapping[str, str]) -> Path:
    """Return the folder with the environments of `uv tool install`."""
    return Path(environ.get("UV_TOOL_DIR") or uv_data(environ) / "tools")


def named_tools(arguments: Iterable[str], environ: Mapping[str, str]) -> list[Path]:
    """Return the environments of the installed tools that arguments name, as `Ruff==1.0` does."""
    names = {re.sub(r"[-_.]+", "-", re.split(r"[^\w.-]", arg)[0]).lower() for arg in arguments}
    with contextlib.suppress(OSError):
        return [folder for folder in uv_tools(environ).glob("*") if folder.name in names]
    return []


def mentions_uv(arguments: Iterable[str]) -> bool:
    """Return whether any of these arguments is uv or uvx."""
    return any(Path(arg).stem in UV_PROGRAMS for arg in arguments)


def mentions_uv_run(arguments: Iterable[str]) -> bool:
    """Return whether arguments have `uv run`, `uv tool run` or `uvx` among them."""
    words = {Path(arg).stem for arg in arguments}
    return "uvx" in words or {"uv", "run"} <= words


def _hosts(strings: Iterable[str]) -> Iterator[str]:
    """Yield `host` or `host:port` for values that may also be URLs."""
    for text in strings:
        with contextlib.suppress(ValueError):
            # uv limits a URL to its scheme.
            if not text.startswith("http://"):
                yield urlsplit(text).netloc if "://" in text else text


def _names_proxy(document: Table) -> bool:
    """Return whether a configuration file of uv has a proxy, so that uv ignores the variables."""
    # `no-proxy` only limits the proxies in uv's own settings.
    return any(_is_about_proxy(key) for key in document if key != "no-proxy")


def _is_about_proxy(name: str) -> bool:
    """uv gains settings too often to list the safe ones, so a new one is judged by its name.

    A proxy index is an index like any other, and is reached through the proxy of dpip.
    """
    return "proxy" in name.lower() and "index" not in name.lower()
