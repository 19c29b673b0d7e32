"""How each tool is told of the company's index and its credentials. Nothing here runs anything."""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import quote, urlsplit

from tests.lib import programs
from tests.parity.cases import PIPS, Case

USER = "me"
PIP_CONF = "user/.config/pip/pip.conf"
PYPROJECT = "project/pyproject.toml"
LOCKS = ("report.json", "uv.lock", "poetry.lock", "pdm.lock")
"""pip's report has what a lock has, and costs no second command."""
_OPTIONS = {"default": "index-url", "extra": "extra-index-url", "find-links": "find-links"}
_KEYRING = """#!/bin/sh
case "$*" in *{host}*) ;; *) exit 1;; esac
case "$*" in
  *json*) echo '{{"username": "{user}", "password": "{password}"}}';;
  *creds*) printf '%s\\n' '{user}' '{password}';;
  *) echo '{password}';;
esac
"""
_KEYRING_BACKEND = """
from keyring import backend, credentials

class Keyring(backend.KeyringBackend):
    priority = 9
    set_password = None

    def get_password(self, service, username):
        return {password!r} if {host!r} in service else None

    def get_credential(self, service, username):
        password = self.get_password(service, username)
        return password and credentials.SimpleCredential({user!r}, password)
"""


@dataclass
class Command:
    """A tool's arguments, variables ("" is unset), and files by their path in a side's folder."""

    tool: str
    arguments: list[str]
    variables: dict[str, str] = field(default_factory=dict)
    files: dict[str, str] = field(default_factory=dict)

    def append(self, path: str, *lines: str) -> None:
        self.files[path] = self.files.get(path, "") + "".join(f"{line}\n" for line in lines)


def program_of(tool: str) -> Path:
    """Return the locked release of a tool, never one on PATH; for pip, its Python."""
    peer = {"uv-pip": "uv", "own-pip": "pip"}.get(tool, tool)
    path = programs.directory() / peer / "bin" / ("python" if peer.endswith("pip") else peer)
    if not path.exists():
        programs.absent(peer, "run .ci/peers/clients and .ci/peers/old-pip")
    return path


def user_of(case: Case) -> str:
    return "__token__" if case.server == "dpip" else USER


def with_credentials(url: str, password: str | None, user: str = USER) -> str:
    credentials = user if password is None else f"{user}:{quote(password, safe='')}"
    return url.replace("://", f"://{credentials}@")


def bare(tool: str, wanted: list[str]) -> Command:
    """Return the command that installs the requirements, with no index configured."""
    if tool in {"pip", "old-pip"}:
        options = ["--target", "../site", "--no-compile", "--report", "report.json"]
        return Command(tool, ["install", *options, *wanted], {"PIP_NO_INPUT": "1"})
    if tool == "own-pip":
        # Unlike the two above, this is a command that dpip can do without pip.
        argv = ["--python", "../venv/bin/python", "install", "--no-compile", *wanted]
        return Command(tool, argv, {"PIP_NO_INPUT": "1"})
    if tool == "uv-pip":
        return Command(tool, ["pip", "install", "--target", "../site", *wanted])
    command = Command(tool, ["sync" if tool == "uv" else "install"])
    command.append(PYPROJECT, "[project]", "name = 'room'", "version = '1'")
    command.append(PYPROJECT, "requires-python = '>=3.11'", f"dependencies = {wanted}")
    if tool == "poetry":
        command.append(PYPROJECT, "[tool.poetry]", "package-mode = false")
    if tool == "pdm":
        command.append(PYPROJECT, "[tool.pdm]", "distribution = false")
    return command


def configured(case: Case, wanted: list[str], url: str, password: str, client: Path) -> Command:
    """Return the command of a case; `client` is the file with the client's certificate."""
    command, host, user = bare(case.tool, wanted), urlsplit(url).hostname, user_of(case)
    if case.credentials in {"url", "expiring", "wrong"}:
        url = with_credentials(url, password, user)
    elif case.credentials == "netrc":
        command.append("user/.netrc", f"machine {host} login {user} password {password}")
    elif case.credentials == "keyring":
        secret = {"host": host, "user": user, "password": password}
        command.files["user/bin/keyring"] = _KEYRING.format(**secret)
        command.files["user/lib/company_keyring.py"] = _KEYRING_BACKEND.format(**secret)
        if case.tool != "poetry":
            url = with_credentials(url, None, user)
    families = {**dict.fromkeys(PIPS, _pip), "poetry": _poetry, "pdm": _pdm}
    family = families.get(case.tool, _uv)
    credentials = family(command, case, url, password, str(client))
    command.variables |= credentials.get(case.credentials, {})
    return command


Credentials = dict[str, dict[str, str]]
"""The variables that a tool needs for each kind of credentials."""


def _pip(command: Command, case: Case, url: str, password: str, client: str) -> Credentials:
    option = _OPTIONS[case.role]
    match case.where:
        case "option":
            command.arguments += [f"--{option}", url]
        case "variable":
            command.variables[f"PIP_{option.upper().replace('-', '_')}"] = url
        case "user-file":
            command.append(PIP_CONF, "[global]", f"{option} = {url}")
        case "requirements":
            _in_requirements(command, case, url)
    return {
        # Old pip asks the keyring only if it may also ask the user.
        "keyring": {"PIP_KEYRING_PROVIDER": "subprocess", "PIP_NO_INPUT": "0"},
        "certificate": {"PIP_CLIENT_CERT": client},
    }


def _in_requirements(command: Command, case: Case, url: str) -> None:
    command.append("project/requirements.txt", f"--{_OPTIONS[case.role]} {url}")
    command.arguments += ["-r", "requirements.txt"]


def _uv(command: Command, case: Case, url: str, password: str, client: str) -> Credentials:
    option = {"default": "default-index", "find-links": "find-links"}.get(case.role, "index")
    named = url if case.role == "find-links" else f"company={url}"
    if case.where == "option":
        command.arguments += [f"--{option}", named]
    elif case.where == "variable":
        command.variables[f"UV_{option.upper().replace('-', '_')}"] = named
    elif case.where == "requirements":
        _in_requirements(command, case, url)
    else:
        path = "user/.config/uv/uv.toml" if case.where == "user-file" else "project/uv.toml"
        table = "index"
        if (case.tool, case.where) == ("uv", "project-file"):
            path, table = PYPROJECT, "tool.uv.index"
            command.append(path, "[tool.uv]")
        if case.role == "explicit":
            command.append(path, "sources.lamp.index = 'company'")
        if case.role == "find-links":
            command.append(path, f"find-links = ['{url}']")
        else:
            command.append(path, f"[[{table}]]", "name = 'company'", f"url = '{url}'")
            command.append(path, "" if case.role == "extra" else f"{case.role} = true")
            if case.answer in {"401", "403"}:
                command.append(path, f"ignore-error-codes = [{case.answer}]")
    return {
        "keyring": {"UV_KEYRING_PROVIDER": "subprocess"},
        "certificate": {"SSL_CLIENT_CERT": client},
        "variables": _credentials_variables("UV_INDEX_COMPANY", case, password),
    }


def _poetry(command: Command, case: Case, url: str, password: str, client: str) -> Credentials:
    source = "[[tool.poetry.source]]"
    if case.role == "explicit":
        command.append(PYPROJECT, "dependencies.lamp.source = 'company'")
    command.append(PYPROJECT, source, "name = 'company'", f"url = '{url}'")
    command.append(
        PYPROJECT, f"priority = '{'explicit' if case.role == 'explicit' else 'primary'}'"
    )
    if case.role != "default":
        command.append(PYPROJECT, source, "name = 'PyPI'", "priority = 'primary'")
    backend = {"PYTHON_KEYRING_BACKEND": "company_keyring.Keyring", "PYTHONPATH": "../user/lib"}
    return {
        "keyring": {"POETRY_KEYRING_ENABLED": "true", **backend},
        "certificate": {"POETRY_CERTIFICATES_COMPANY_CLIENT_CERT": client},
        "variables": _credentials_variables("POETRY_HTTP_BASIC_COMPANY", case, password),
    }


def _pdm(command: Command, case: Case, url: str, password: str, client: str) -> Credentials:
    config, is_default = "user/.config/pdm/config.toml", case.role == "default"
    lines = [f"url = '{url}'", *["type = 'find_links'"] * (case.role == "find-links")]
    if case.role == "explicit":
        lines += ["include_packages = ['lamp']", "exclude_packages = ['*']"]
    if case.where == "user-file" or case.credentials == "certificate":
        command.append(config, "[pypi]" if is_default else "[pypi.company]")
    if case.credentials == "certificate":
        command.append(config, f"client_cert = '{client}'", f"client_key = '{client}'")
    if case.where == "variable":
        command.variables["PDM_PYPI_URL"] = url
    elif case.where == "user-file":
        command.append(config, *lines)
    else:
        name = "pypi" if is_default else "company"
        command.append(PYPROJECT, "[[tool.pdm.source]]", f"name = '{name}'", *lines)
    return {
        # With this variable, pdm forgets the client's certificate.
        "certificate": {"REQUESTS_CA_BUNDLE": ""},
        "variables": _credentials_variables("PDM_PYPI", case, password),
    }


def _credentials_variables(prefix: str, case: Case, password: str) -> dict[str, str]:
    return {f"{prefix}_USERNAME": user_of(case), f"{prefix}_PASSWORD": password}
