"""Plans the configuration with which pip, uv and poetry use the node when run without dpip.

The functions here return the new text of each configuration file as a `ConfigChange`, and
`applying.py` writes the files. A tool that cannot be set up safely is left as it is, with a reason
for the user: it still works, and uses the node under `dpip run`. A `scope` is "user" for the
current user, or "global" for all users.

Lock files must not name the node, or they would not work on other machines. So:

- pip gets the node as its `index-url`, and `pip lock` gets an index URL of its own.
- poetry gets the node as a mirror, through a plugin.
- uv gets the node as a *proxy index*: it fetches from the node, but locks the real index's URLs.

uv can be told of a proxy index in two ways (`UvConfigMethod`, docs/design.md#variables-for-uv).
Environment variables reach only the programs that a shell starts, but an older uv safely ignores
them. Keys in `uv.toml` reach every uv, but an older uv stops with an error when it reads them.

Two things need care throughout. The current folder may be an untrusted clone, so no program in it
is run. And `dpip setup` may have run before, so a file is judged by what the user has written:
`restore` returns the text without dpip's lines (`base/files/config_lines.py`). `add` and `add_line`
replace the lines of an earlier run, while `add_more` and `prepend` keep what dpip has added.
"""

from __future__ import annotations

import enum
import hashlib
import json
import math
import os
import re
import sys
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import urlsplit

from dpip.base.errors import OutputNotWritable, UsageError
from dpip.base.files import output, toml
from dpip.base.files.config_lines import REPLACED, add, add_line, add_more, append, prepend, restore
from dpip.base.files.text import text_of
from dpip.base.http.own_urls import INDEX_FOR_LOCKS
from dpip.base.http.public_hosts import PublicHosts
from dpip.base.http.urls import index_root, location_of, without_credentials
from dpip.base.pip.config import in_file, in_text, pip_files, pip_settings, read_settings
from dpip.base.pip.indexes import public_index
from dpip.base.pip.program import SITE_PACKAGES
from dpip.base.system import users, uv_preview
from dpip.base.system.files import user_id
from dpip.base.system.places import uv_configuration
from dpip.base.system.programs import find_program
from dpip.base.system.venv_file import venv_in
from dpip.client.command.lock_files import LockText, packages_in
from dpip.client.setup import shell_files
from dpip.client.setup.plain_tools import (
    FIRST_UV_TEXT,
    FIRST_UV_WITH_INDEXES,
    FIRST_UV_WITH_PROXIES,
    UvProgram,
    preview_problem,
    proxy_problem,
    proxy_variable,
)
from dpip.client.setup.service import node_variables
from dpip.client.setup.shell_check import ShellCheck, home_in, is_for_member
from dpip.client.setup.versions import printed_version
from dpip.home import Home
from dpip.projects.uv import SETUP_INDEX_PREFIX
from dpip.settings import PUBLIC_HOSTS
from dpip.tools.poetry import poetry_folder
from dpip.tools.uv import PROXY_VARIABLE
from dpip.tools.uv_settings import settings_of_uv

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

    from dpip.settings import Settings

UV_TOML_DRAWBACK = f"stops every uv older than {FIRST_UV_TEXT}, also one that a project pins"
"""The drawback of `UvConfigMethod.FILE`, as part of a sentence for the user."""
LOST_TEAM = "this machine had joined a team, but dpip's data directory was deleted or replaced"
LOST_TEAM_HINT = (
    "join the team again, with `dpip join INVITATION`. To do without its rules and its private"
    " packages, run `dpip setup --undo`"
)
_PROXY_NAME_IN_VARIABLES = "dpip"
_POETRY_MIRROR = "plugins.pypi_mirror.url"
_NOTE_FOR_PIP = """\
# pip gets its packages from dpip's node. If pip cannot connect, run `dpip doctor`.
# If you have uninstalled dpip, delete the two lines `index-url` with /dpip/ and the line
# `trusted-host` below. Then remove the words that mark your own lines as replaced, if any.
# The rules of dpip and of your team, such as private names and blocks, then no longer apply.
"""
_NOTE_FOR_UV = """\
# TOML allows no table of indexes beside dpip's key below. To add an index to this file,
# run `dpip setup --undo` first. A project can name indexes as always.
"""
SHELLS = "shells"
"""The `ConfigChange.tool` of the files that new shells run."""


class UvConfigMethod(enum.StrEnum):
    """How uv is configured to use the node."""

    VARIABLES = "variables"
    COMPATIBLE = "compatible"
    """Variables, but never UV_PREVIEW_FEATURES, at which some older versions stop."""
    FILE = "file"


class ConfigChange(NamedTuple):
    """The new text of a tool's configuration file.

    If `path` is None, the tool cannot be set up, and `reason` tells the user why.
    """

    tool: str
    path: Path | None = None
    text: str = ""
    reason: str = ""


def toml_change(tool: str, path: Path, text: str, otherwise: str) -> ConfigChange:
    """Return the change of a TOML file, or the reason `otherwise` if the new text is invalid.

    TOML allows a key only once, and the user may have written one of dpip's keys in another form,
    such as `[[index]]`. One in dpip's form is not replaced either: nothing would take its place.
    """
    if REPLACED in text:
        return ConfigChange(tool, reason=otherwise)
    try:
        toml.parse(text)
    except ValueError:
        return ConfigChange(tool, reason=otherwise)
    return ConfigChange(tool=tool, path=path, text=text)


def changes(
    scope: str,
    environ: Mapping[str, str],
    url: str,
    *,
    indexes: Mapping[str, str],
    uv_method: UvConfigMethod,
) -> Iterator[ConfigChange]:
    """Yield what has to change for this user ("user"), or for all users ("global").

    `url` is that of the node, and `indexes` are as for `uv_values`. Raises UsageError if tools
    would send the node's requests to a proxy.
    """
    if problem := proxy_problem(environ, url):
        raise UsageError(problem, hint="`dpip install` and `dpip run` work without this")
    planned = [_pip_change(scope, environ, url)]
    planned += _uv_changes(scope, environ, url, indexes, method=uv_method)
    if scope == "user":
        # poetry is set up in the configuration of the user, so only for that scope.
        planned += _poetry_changes(environ, url)
    yield from map(_if_regular_file, planned)


def _if_regular_file(change: ConfigChange) -> ConfigChange:
    # The path may be /dev/null or a folder, which can be neither edited nor restored.
    if change.path is not None and change.path.exists() and not change.path.is_file():
        return ConfigChange(change.tool, reason=f"{change.path} is not a regular file")
    return change


def _pip_change(scope: str, environ: Mapping[str, str], url: str) -> ConfigChange:
    files = pip_files(environ)
    if scope not in files:
        # PIP_CONFIG_FILE has replaced the user's file. The file that it names is not edited: it may
        # be shared with other people, who cannot reach this node.
        reason = "with PIP_CONFIG_FILE, it ignores your own file; use `dpip install`"
        return ConfigChange("pip", reason=reason)
    # pip has several files for a scope, of which the last takes precedence.
    path = files[scope][-1]
    try:
        before = in_file(path, before_setup=True)
    except ValueError as error:
        return ConfigChange("pip", reason=f"{path} is invalid: {error}")
    # `changes` has checked the variables, but pip may also have a proxy in its configuration.
    if problem := proxy_problem(environ, url, pip_settings(environ)):
        return ConfigChange("pip", reason=problem)
    values = {"index-url": f"{url}/simple/"}
    if url.startswith("http:"):
        # Over HTTP, pip refuses another machine and caches nothing, unless it trusts the host.
        # The key in this file replaces that in the files which pip reads before it.
        earlier = [*files.get("global", ()), *files[scope]]
        inherited = read_settings(earlier, {}, before_setup=True).values.get("global", {})
        hosts = inherited.get("trusted-host", "").split()
        hosts.append(urlsplit(url).hostname or "")
        values["trusted-host"] = " ".join(dict.fromkeys(hosts))
    text = add(read(path), "global", values)
    # `pip lock` reads the section [lock], and writes the links of its index into the lock file. At
    # this URL, the node serves the real index's links, so the lock file works on other machines.
    for_locks = {"index-url": url + INDEX_FOR_LOCKS}
    text = add_more(text, "lock", for_locks)
    # The lines are added without understanding the file. An indented key below them, for example,
    # would become a part of dpip's last value.
    expected = before | {
        "global": before.get("global", {}) | values,
        "lock": before.get("lock", {}) | for_locks,
    }
    if not _means(text, expected):
        reason = (
            f"dpip cannot edit {path} safely; remove the spaces before its keys, and the comments"
            " after its section names and within its values"
        )
        return ConfigChange("pip", reason=reason)
    return ConfigChange(tool="pip", path=path, text=prepend(text, _NOTE_FOR_PIP.splitlines()))


def _means(text: str, settings: Mapping[str, Mapping[str, str]]) -> bool:
    try:
        return in_text(text) == settings
    except ValueError:
        return False


def current_uv_method(scope: str, environ: Mapping[str, str]) -> UvConfigMethod:
    """Return the method that the user has chosen for this scope before, else `VARIABLES`."""
    if shell_files.COMPATIBLE_NOTE in read(shell_files.script_path(scope, environ)):
        return UvConfigMethod.COMPATIBLE
    text = read(uv_configuration(scope, environ))
    # The key counts only if dpip has written it, and not the user.
    has_key = "\nproxy-index = " in text and "proxy-index" not in restore(text)
    return UvConfigMethod.FILE if has_key else UvConfigMethod.VARIABLES


def _uv_changes(
    scope: str,
    environ: Mapping[str, str],
    url: str,
    indexes: Mapping[str, str],
    *,
    method: UvConfigMethod,
) -> Iterator[ConfigChange]:
    if reason := _why_uv_cannot_be_set_up(scope, environ, method):
        yield ConfigChange("uv", reason=reason)
        return
    path = uv_configuration(scope, environ)
    values = uv_values(url, scope, indexes)
    if method is not UvConfigMethod.FILE:
        # The proxy indexes go into variables (`uv_variables`). The key `index` has to stay in the
        # file, because variables cannot replace it. Unlike the other keys, an older uv can read it.
        values = {"index": values["index"]}
    text = prepend(add(read(path), "", values), _NOTE_FOR_UV.splitlines())
    yield toml_change(
        "uv", path, text, f"{path} names indexes itself, or preview features; use `dpip run -- uv`"
    )


def shell_changes(
    scope: str,
    environ: Mapping[str, str],
    settings: Settings,
    uv_lines: Sequence[str],
    tool_changes: Sequence[ConfigChange],
) -> Iterator[ConfigChange]:
    """Yield the changes with which new shells set uv's variables, and check the node.

    A shell's startup file, such as ~/.bashrc, runs the script dpip.sh. That has the `uv_lines`,
    and runs the *check script*, which starts the node if necessary (`shell_files.py`).

    `tool_changes` are those of the configuration files that send tools to the node.
    """
    tool_files = [change.path for change in tool_changes if change.path]
    startup_files = shell_files.startup_files(scope, environ)
    if not (startup_files and tool_files):
        return
    script = shell_files.script_path(scope, environ)
    check_path = shell_files.check_path(scope, environ)
    check = ShellCheck(
        home=Home(settings.home.absolute()),
        python=sys.executable,
        module=Path(__file__),
        # The variables may hold passwords, and all users read the script of the scope "global".
        variables=node_variables(environ) if scope == "user" else {},
        is_member=bool(settings.team),
        uv_toml=uv_configuration(scope, environ).resolve(),
        has_uv_key=not uv_lines and uv_configuration(scope, environ) in tool_files,
        files=tool_files,
        scripts=[script, check_path],
        seconds=math.ceil(settings.timeouts.new_shell),
        last_shell=script.with_name(shell_files.LAST_SHELL_NAME),
        port=settings.port,
        owner=user_id(),
        reload=shell_files.command_for(script),
        startup_files=startup_files,
    )
    tools = {change.tool for change in tool_changes if change.path}
    run_check = shell_files.check_lines(check_path, tools, has_uv="uv" in tools)
    lines_by_path = {
        check_path: check.lines(),
        script: [*uv_lines, *run_check],
    }
    for path in startup_files:
        lines_by_path[path] = [shell_files.startup_line(path, script)]
    for path, lines in lines_by_path.items():
        text = add_line(read(path), *lines)
        has_own_features = uv_preview.VARIABLE in environ or uv_preview.VARIABLE in text
        if path in startup_files and has_own_features and uv_preview.SCRIPT_LINES[0] in uv_lines:
            # dpip's line is the first, so the user's own assignment may replace its feature.
            text = append(text, lines)
        yield _if_regular_file(ConfigChange(SHELLS, path, text))


def harm_of_preview_feature(environ: Mapping[str, str]) -> str | None:
    """Return what UV_PREVIEW_FEATURES would break in the current folder; None if nothing."""
    return preview_problem(_all_uvs(environ), settings_of_uv((), Path.cwd(), environ))


def scope_with_preview_feature(environ: Mapping[str, str]) -> str | None:
    """Return the scope whose setup has new shells set UV_PREVIEW_FEATURES; None if none has."""
    for scope in ("user", "global"):
        if uv_preview.ADDED_MARK in read(shell_files.script_path(scope, environ)):
            return scope
    return None


def _why_uv_cannot_be_set_up(scope: str, environ: Mapping[str, str], method: UvConfigMethod) -> str:
    """Return why uv cannot be configured by `method`, and what to do instead; "" if it can."""
    # Every installed uv reads the same uv.toml, and an old one fails on a key that it does not
    # know. So if any uv is too old, do not change the file, even with `--uv file`.
    is_by_file = method is UvConfigMethod.FILE
    minimum_version = FIRST_UV_WITH_PROXIES if is_by_file else FIRST_UV_WITH_INDEXES
    for uv in _all_uvs(environ):
        if uv.is_older_than(minimum_version):
            alternative = "dpip run -- uv"
            has_startup_files = bool(shell_files.startup_files(scope, environ))
            if is_by_file and has_startup_files and can_each_uv_read_indexes(environ):
                alternative = "--uv variables"
            return (
                f"{uv.name} could not read the settings: update it to {FIRST_UV_TEXT} or later, or"
                f" use `{alternative}`"
            )
    if is_by_file:
        return ""
    if not shell_files.startup_files(scope, environ):
        return (
            f"here that takes a key in uv.toml, which {UV_TOML_DRAWBACK}. To write it, run"
            f" `dpip setup --{scope} --uv file`; otherwise use `dpip run -- uv`"
        )
    proxy_name, _, _ = environ.get(PROXY_VARIABLE, "").partition("=")
    if proxy_name not in {"", _PROXY_NAME_IN_VARIABLES}:
        return f"you have set {PROXY_VARIABLE} yourself; use `dpip run -- uv`"
    return ""


def uv_values(url: str, scope: str, indexes: Mapping[str, str]) -> dict[str, str]:
    """Return the settings with which uv uses a node in place of the public index and `indexes`.

    `url` is that of the node. `indexes` maps the URL of each index to the base URL of its files, as
    `PublicHosts.indexes` does. The result maps keys of uv.toml to their values, as TOML text.
    """
    # uv merges the proxy indexes from the files of all scopes and from the variables, and their
    # names must differ. So the name includes the scope.
    index_tables, proxy_tables = _uv_tables(url, f"dpip-{scope}", indexes)
    return {
        "preview-features": '["proxy-index"]',
        "proxy-index": _inline_tables(proxy_tables),
        "index": _inline_tables(index_tables),
    }


def uv_variables(url: str, indexes: Mapping[str, str]) -> dict[str, str]:
    """Return the variables that replace `uv_values`, except for `index`, which stays in uv.toml.

    UV_PREVIEW_FEATURES is not among them, because it may have a value already (`uv_preview.py`).
    """
    _, proxies = _uv_tables(url, _PROXY_NAME_IN_VARIABLES, chosen_indexes(indexes))
    variables = {PROXY_VARIABLE: " ".join(f"{proxy['name']}={proxy['url']}" for proxy in proxies)}
    for proxy in proxies:
        for key in ("proxy-for", "artifact-base-url"):
            variables[proxy_variable(proxy["name"], key)] = proxy[key]
    return variables


def chosen_indexes(indexes: Mapping[str, str]) -> dict[str, str]:
    """Return the entries of `indexes` that the user or the team has added to dpip's defaults.

    uv's variables name a proxy only for these. A proxy for any index besides the public one makes
    `uv --no-config` stop, because uv does not know that index then. That is too high a price for an
    index that nobody has asked for.
    """
    defaults = PublicHosts(PUBLIC_HOSTS).indexes
    return {root: files_url for root, files_url in indexes.items() if root not in defaults}


def _uv_tables(
    url: str, proxy_name: str, indexes: Mapping[str, str]
) -> tuple[list[dict[str, object]], list[dict[str, str]]]:
    """Return the tables of uv's settings `index` and `proxy-index`."""
    public = public_index()
    public_url = public.url.rstrip("/")
    public_parts = urlsplit(public_url)
    public_proxy = {
        "name": proxy_name,
        "url": f"{url}/upstream/{public_parts.netloc}{public_parts.path}/",
        "proxy-for": public_url,
        "artifact-base-url": f"{url}/upstream/{public.files}/packages/",
    }
    # uv refuses a proxy for an index that it does not know. So the public index is declared too,
    # for projects that have another default index.
    index_tables: list[dict[str, object]] = [
        {"name": SETUP_INDEX_PREFIX, "url": public_url, "explicit": True}
    ]
    proxy_tables = [public_proxy]
    for root, files_url in indexes.items():
        if root == index_root(public_url):
            continue
        # The name must not depend on the credentials. A new invitation to a team changes them, and
        # the variables of shells that are already open must still match uv.toml.
        digest = hashlib.sha256(without_credentials(root).encode()).hexdigest()[:8]
        name = f"{SETUP_INDEX_PREFIX}-{digest}"
        index_table = {"name": name, "url": root, "explicit": True, "artifact-base-url": files_url}
        proxy_table = {
            "name": f"{proxy_name}-{digest}",
            "url": f"{url}/upstream/{location_of(without_credentials(root))}",
            # Refer to the index by name. With a URL, uv might match the project's own `[[index]]`
            # entry instead of ours, and that entry has no `artifact-base-url`.
            "proxy-for": name,
            "artifact-base-url": f"{url}/upstream/{location_of(files_url)}",
        }
        index_tables.append(index_table)
        proxy_tables.append(proxy_table)
    return index_tables, proxy_tables


def _inline_tables(tables: Iterable[Mapping[str, object]]) -> str:
    """Return an array of tables as one line of TOML."""
    inline_tables = []
    for table in tables:
        pairs = [f"{key} = {json.dumps(value)}" for key, value in table.items()]
        inline_tables.append("{" + ", ".join(pairs) + "}")
    return "[" + ", ".join(inline_tables) + "]"


def can_each_uv_read_indexes(environ: Mapping[str, str]) -> bool:
    """Return whether no uv of the user is so old that it fails on `[[index]]` in uv.toml."""
    return not any(uv.is_older_than(FIRST_UV_WITH_INDEXES) for uv in _all_uvs(environ))


def _all_uvs(environ: Mapping[str, str]) -> list[UvProgram]:
    return [*uv_programs(environ), *project_uvs(Path.cwd())]


def uv_programs(environ: Mapping[str, str]) -> list[UvProgram]:
    """Return each uv on PATH, first the one that a shell runs."""
    # A relative folder may belong to a repository, whose programs are not run.
    folders = [folder for folder in os.get_exec_path(environ) if Path(folder).is_absolute()]
    programs = filter(None, (find_program("uv", path=folder) for folder in folders))
    return [UvProgram(path, _version_in(printed_version(path))) for path in dict.fromkeys(programs)]


def project_uvs(folder: Path) -> list[UvProgram]:
    """Return the versions of uv in a project's `.venv` or uv.lock. tox-uv, say, installs one."""
    locked = packages_in(LockText("uv.lock", text_of(folder / "uv.lock")))
    versions = (package.version for package in locked if package.name == "uv")
    found_in = dict.fromkeys(map(_version_in, versions), "uv.lock")
    for site_packages in SITE_PACKAGES:
        for dist_info in Path(venv_in(folder)).glob(f"{site_packages}/uv-*.dist-info"):
            found_in[_version_in(dist_info.name)] = ".venv"
    return [UvProgram(str(folder / name), version) for version, name in found_in.items()]


def _version_in(text: str) -> tuple[int, ...] | None:
    match = re.search(r"(\d{1,9})\.(\d{1,9})\.(\d{1,9})", text)
    return tuple(map(int, match.groups())) if match else None


def _poetry_changes(environ: Mapping[str, str], url: str) -> Iterator[ConfigChange]:
    program = find_program("poetry", path=environ.get("PATH"))
    path = poetry_file(environ)
    earlier = read(path)
    if program is not None:
        has_plugin = has_mirror_plugin(Path(program))
    elif earlier != restore(earlier):
        # poetry was on the PATH of an earlier setup, whose token must not stay in its file.
        has_plugin = _POETRY_MIRROR in earlier and _POETRY_MIRROR not in restore(earlier)
    else:
        return
    if not has_plugin:
        reason = "use `dpip run -- poetry`, or install poetry-plugin-pypi-mirror"
        yield ConfigChange("poetry", reason=reason)
        return
    text = add(earlier, "", {_POETRY_MIRROR: f'"{url}/simple/"'})
    reason = f"{path} has settings for plugins; use `dpip run -- poetry`"
    yield toml_change("poetry", path, text, reason)


def files_of_scope(scope: str, environ: Mapping[str, str]) -> list[Path]:
    """Return all files that `dpip setup` may have changed for a scope. They need not exist."""
    script = shell_files.script_path(scope, environ)
    paths = [*pip_files(environ).get(scope, ()), uv_configuration(scope, environ)]
    paths += [script, shell_files.check_path(scope, environ)]
    paths += shell_files.startup_files(scope, environ)
    if scope == "user":
        paths.append(poetry_file(environ))
    return paths


def poetry_file(environ: Mapping[str, str]) -> Path:
    """Return the configuration file of poetry."""
    return poetry_folder(environ) / "config.toml"


def has_mirror_plugin(program: Path) -> bool:
    """Return whether the environment of a poetry has the plugin for mirrors."""
    # pipx puts a link on PATH, which leads to `bin/poetry` in the environment.
    root = program.resolve().parent.parent
    patterns = [f"{site_packages}/poetry_plugin_pypi_mirror*" for site_packages in SITE_PACKAGES]
    return any(any(root.glob(pattern)) for pattern in patterns)


def home_of_shells(scope: str, environ: Mapping[str, str]) -> Path | None:
    """Return the data directory whose node new shells start; None if they start none."""
    check_path = shell_files.check_path(scope, environ)
    return home_in(read(check_path).split("\n"))


def has_lost_team(settings: Settings, environ: Mapping[str, str]) -> bool:
    """Return whether the tools were set up for a team that dpip no longer knows of.

    That is so after the home was deleted. The check script of new shells lies outside the home,
    and still says that the user was a member.
    """
    home = Home(settings.home.absolute())
    if settings.team or home.setup_record.exists():
        return False
    check_path = shell_files.check_path("user", environ)
    return is_for_member(read(check_path).split("\n"), home)


def read(path: Path) -> str:
    """Return the text of a file, with its line ends; empty if there is none. Raises OSError."""
    return path.read_bytes().decode("utf-8", "surrogateescape") if path.is_file() else ""


def write(path: Path, text: str, *, private: bool = False) -> None:
    """Write a text in the form that `read` returns. Raises OutputNotWritable and DiskFull."""
    refuse_link_of_other_user(path)
    output.write(path, text.encode("utf-8", "surrogateescape"), private=private)


def refuse_link_of_other_user(path: Path) -> None:
    """Raise OutputNotWritable if root would follow a link out of another user's folders.

    In a container, root often has another user's home. That user must not choose which of root's
    files gets a line that runs a script from that home.
    """
    owner, target = users.other_owner_above(path), os.path.realpath(path)
    if owner is not None and users.other_owner_above(target) != owner:
        raise OutputNotWritable(
            f"{path} leads to {target} through a link that {users.name_of(owner)} can have placed",
            hint="delete that link, or set HOME to a directory of root",
        )
