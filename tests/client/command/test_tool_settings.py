"""Each tool's connection settings are found where the tool finds them, and apply to it alone."""

from __future__ import annotations

import os
import shlex
from pathlib import Path

import pytest

from dpip.client.command.command_files import ToolCommand
from dpip.client.command.tool_settings import (
    ToolSettings,
    has_own_certificates,
    own_proxy,
    tool_settings,
    unknown_settings,
)
from dpip.client.proxy.report import ProxyReport
from dpip.tools import package_tool
from dpip.tools.pip import without_cert_option
from dpip.tools.uv import fewer_downloads


def found(folder: Path, *command: str, **environ: str) -> ToolSettings:
    alone = {"PIP_CONFIG_FILE": os.devnull, "UV_CONFIG_FILE": str(folder / "uv.toml")}
    return tool_settings(ToolCommand(command, folder, alone | environ))


def test_the_proxy_in_the_settings_of_the_system_is_used(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    proxy = "http://corp.invalid:3128"
    monkeypatch.setattr("dpip.base.http.connection_settings.system_proxy", lambda *_: proxy)
    common = found(tmp_path, "pip", "install", "lamp").common
    assert common.proxy_for("https://index.invalid/")[0] == proxy
    assert common.proxy_for("http://127.0.0.1:4747/")[0] == ""


def test_trusted_hosts_and_client_certificates_belong_to_one_tool(tmp_path: Path) -> None:
    (tmp_path / "a.txt").write_text("--trusted-host file.invalid\n")
    (tmp_path / "uv.toml").write_text("allow-insecure-host = ['https://uv.invalid:8443/x']\n")
    settings = found(
        tmp_path,
        *("sh", "-c", "pip install -r a.txt --trusted-host=option.invalid --client-cert me.pem"),
        PIP_TRUSTED_HOST="variable.invalid",
        SSL_CLIENT_CERT="uv.pem",
    )
    pip, uv, other = map(settings.of, ("pip/26.0 {}", "uv/0.9", "poetry/2"))
    assert set(pip.trusted_hosts) == {"file.invalid", "option.invalid", "variable.invalid"}
    assert set(uv.trusted_hosts) == {"uv.invalid:8443"}
    assert (other.trusted_hosts, other.client_certificate) == ((), "")
    assert pip.client_certificate == str(tmp_path / "me.pem")
    assert uv.client_certificate == str(tmp_path / "uv.pem")


@pytest.mark.promise(name="command-settings")
@pytest.mark.parametrize(
    ("line", "tool"),
    [
        ("uv run --trusted-host a.invalid tool.py", "uv"),
        ("timeout 60 uv pip install --allow-insecure-host=a.invalid lamp", "uv"),
        ("uv run pip install --trusted a.invalid lamp", "pip"),
        ("pip-compile --trusted-host a.invalid", "pip"),
        ("pipx install --pip-args=--trusted-host=a.invalid lamp", "pip"),
        ("pip-sync hosts.txt", "pip"),
        ("uv run tool.py --trusted-host a.invalid", None),
        ("uv run tool.py --config-file hosts.toml", None),
        ("uv run tool.py hosts.txt", None),
        ("pip install hosts.txt", None),
        ("python tool.py --trusted-host a.invalid --config-file hosts.toml", None),
        ("echo pip install --trusted-host a.invalid -r hosts.txt", None),
        ("echo uv sync --config-file hosts.toml", None),
        ("sh -c 'uv sync # --trusted-host a.invalid'", None),
        ("pip install --log --trusted-host a.invalid", None),
        ("pip install --tomorrow --trusted-host a.invalid", None),
        ("env PIP_TRUSTED_HOST=a.invalid pip install lamp", "pip"),
        ("env PIP_TRUSTED_HOST=a.invalid pip install --isolated lamp", None),
        ("env UV_INSECURE_HOST=a.invalid uv sync", "uv"),
        ("sh -c 'pip install lamp || pip install --trusted-host a.invalid lamp'", None),
        ("sh -c 'pip install lamp; pip install -r hosts.txt'", None),
        ("sh -c 'uv sync || uv sync --allow-insecure-host a.invalid'", None),
        ("sh -c 'cd app && pip install -r hosts.txt'", None),
    ],
)
def test_only_a_certain_call_of_a_tool_makes_it_trust_a_host(
    tmp_path: Path, line: str, tool: str | None
) -> None:
    (tmp_path / "hosts.txt").write_text("--trusted-host a.invalid\n")
    (tmp_path / "hosts.toml").write_text("allow-insecure-host = ['a.invalid']\n")
    settings = found(tmp_path, *shlex.split(line))
    trusting = [name for name in ("pip", "uv") if settings.of(f"{name}/1.0").trusted_hosts]
    assert trusting == ([tool] if tool else [])


@pytest.mark.promise(name="command-settings")
@pytest.mark.parametrize(
    ("line", "shown", "needs_own"),
    [
        ("pip install --client-cert a --client-cert b lamp", "b", False),
        ("uv run tool.py --client-cert a --cert b", "", False),
        ("sh -c 'pip install --client-cert a $NAME'", "", True),
        ("sh -c 'pip install --client-cert a lamp; pip install --client-cert b desk'", "a", True),
    ],
)
def test_the_node_shows_only_the_certificate_that_pip_certainly_would(
    tmp_path: Path, line: str, shown: str, needs_own: bool
) -> None:
    argv = shlex.split(line)
    certificate = found(tmp_path, *argv).of("pip/26.0").client_certificate
    assert certificate == (shown and str(tmp_path / shown))
    assert has_own_certificates(ToolCommand(argv, tmp_path, {})) == needs_own


def test_a_member_of_a_workspace_trusts_the_hosts_of_its_root(tmp_path: Path) -> None:
    settings = "[project]\nname = '{0}'\n[tool.uv]\nallow-insecure-host = ['{0}.invalid']\n"
    (tmp_path / "app").mkdir()
    (tmp_path / "app/pyproject.toml").write_text(settings.format("app"))
    (tmp_path / "pyproject.toml").write_text(settings.format("root") + "workspace.members = ['*']")
    for option, hosts in (("--quiet", ("root.invalid",)), ("--no-config", ())):
        of_member = found(tmp_path / "app", "uv", "sync", option, UV_CONFIG_FILE="")
        assert of_member.of("uv/0.13").trusted_hosts == hosts


def test_the_longest_time_out_counts(tmp_path: Path) -> None:
    assert found(tmp_path, "pip", "--timeout", "nan").timeout == 0
    assert found(tmp_path, "pip", "--timeout", "180", UV_HTTP_TIMEOUT="60").timeout == 180


@pytest.mark.parametrize(
    ("proxy", "scheme"), [("p:3128", ""), ("HTTP://p", ""), ("socks5h://p", "socks5h")]
)
def test_unsupported_proxies(tmp_path: Path, proxy: str, scheme: str) -> None:
    assert found(tmp_path, "uv", ALL_PROXY=proxy).unsupported_proxy == scheme


@pytest.mark.parametrize("option", [("--cert", "a b.pem"), ("--cert=a b.pem",)])
def test_the_cert_option_becomes_a_variable(option: tuple[str, ...]) -> None:
    command = ["pip", "install", *option, "six"]
    assert has_own_certificates(ToolCommand(command, Path.cwd(), {}))
    assert without_cert_option(command) == (["pip", "install", "six"], {"PIP_CERT": "a b.pem"})


@pytest.mark.parametrize(
    ("command", "tool"),
    [
        ("/env/bin/python3.12 /env/bin/pip3.12 install", "pip"),
        ("python -W ignore -Im pip install", "pip"),
        ("python /lib/pip/__pip-runner__.py install", "pip"),
        ("python /lib/dpip/safe_path.py -m pip install", "pip"),
        ("/opt/snake /lib/dpip/safe_path.py -m pip install", "pip"),
        ("/opt/snake /lib/pip/__pip-runner__.py install", "pip"),
        ("/Python.app/Contents/MacOS/Python -m pip install", "pip"),
        ("python /lib/dpip/safe_path.py -c pip", ""),
        ("python /lib/pipenv/resolver.py", "pipenv"),
        ("python -m piptools compile", "pip-compile"),
        ("python /nix/store/abc/bin/.poetry-wrapped lock", "poetry"),
        ("python.exe Scripts/pip-script.py install", "pip"),
        ("python get-pip.py", "pip"),
        ("python -sE /cache/pex/venvs/abc/pex download", "pex"),
        ("uvx.exe ruff", "uv"),
        ("python3.12 /usr/bin/pip-3.12 install", "pip"),
        ("python /bin/poetry@1.8 lock", "poetry"),
        ("python -m pip.__main__ install", "pip"),
        ("python -uW ignore -Rm pip install", "pip"),
        ("python --check-hash-based-pycs never -m pip install", "pip"),
        ("python -c __import__('runpy').run_module('pip') install", "pip"),
        ("python -m pip_audit", ""),
        ("python app.py pip", ""),
        ("python -c pip", ""),
        ("pipewire", ""),
    ],
)
def test_package_tools_are_known_by_their_command_lines(command: str, tool: str) -> None:
    assert package_tool(command.split()).name == tool


@pytest.mark.parametrize(
    ("command", "file"),
    [
        ("uv sync", "pyproject.toml"),
        ("make install", "pyproject.toml"),
        ("uv sync --config-file other.toml", "other.toml"),
        ("pipenv sync", ".env"),
        ("uv sync --no-config", None),
        ("python -m pip install six", None),
    ],
)
def test_proxies_in_the_files_of_tools(tmp_path: Path, command: str, file: str | None) -> None:
    (tmp_path / "pyproject.toml").write_text("[tool.uv]\nhttps-proxy = 'http://p.invalid'\n")
    (tmp_path / "other.toml").write_text("http-proxy = 'http://p.invalid'\n")
    (tmp_path / ".env").write_text("A=b\nexport HTTPS_PROXY=http://p.invalid\n")
    found = own_proxy(ToolCommand(command.split(), tmp_path, {}))
    assert (found and Path(found[1]).name) == file


@pytest.mark.parametrize(
    ("command", "folder", "variables", "is_found"),
    [
        ("pipenv install", "app/src", {}, True),
        ("make install", "app/src", {}, True),
        ("pipenv install", ".", {"PIPENV_PIPFILE": "app/Pipfile"}, True),
        ("pipenv install", "app", {"PIPENV_DONT_LOAD_ENV": "0"}, True),
        ("pipenv install", "app", {"PIPENV_DONT_LOAD_ENV": "1"}, False),
        ("pip install six", "app", {}, False),
    ],
)
def test_pipenv_reads_the_proxy_beside_its_pipfile(
    tmp_path: Path, command: str, folder: str, variables: dict[str, str], is_found: bool
) -> None:
    (tmp_path / "app/src").mkdir(parents=True)
    (tmp_path / "app/Pipfile").touch()
    (tmp_path / "app/.env").write_text("'https_proxy'=http://p.invalid\n")
    found = own_proxy(ToolCommand(command.split(), tmp_path / folder, variables))
    assert found == (("pipenv", tmp_path / "app/.env") if is_found else None)


@pytest.mark.parametrize(
    ("command", "variables", "place"),
    [
        ("uv run tool.py", {}, "tool.py"),
        ("uv sync --project root/member", {}, "root/pyproject.toml"),
        ("uv sync --directory root --project ../other", {}, "other/uv.toml"),
        ("uv sync", {"UV_PROJECT": "other"}, "other/uv.toml"),
        ("uv sync", {"UV_WORKING_DIR": "other"}, "other/uv.toml"),
        ("sh -c 'uv sync --directory other'", {}, "other/uv.toml"),
        ("uv run pytest --no-config", {"UV_PROJECT": "other"}, "other/uv.toml"),
        ("uv run mypy --config-file mypy.ini", {"UV_PROJECT": "other"}, "other/uv.toml"),
        ("uv sync --config-file new.toml", {}, "new.toml"),
        ("uv sync --no-proxy-env", {}, "--no-proxy-env"),
        ("uv sync", {"UV_HTTPS_PROXY": "http://p.invalid"}, "UV_HTTPS_PROXY"),
        ("uv run --no-config --project other pytest", {}, None),
        ("uv run server --proxy-headers", {"UV_PROXY_INDEX": "a"}, None),
        ("uv sync --config-file harmless.toml", {}, None),
    ],
)
def test_a_proxy_is_found_wherever_uv_may_read_one(
    tmp_path: Path, command: str, variables: dict[str, str], place: str | None
) -> None:
    proxy = "https-proxy = 'http://p.invalid'\n"
    for name, text in {
        "tool.py": f"# /// script\n# [tool.uv]\n# {proxy}# ///\n",
        "root/pyproject.toml": f"[tool.uv]\n{proxy}[tool.uv.workspace]\nmembers = ['member']\n",
        "root/member/pyproject.toml": "[project]\nname = 'member'\n[tool.uv]\npackage = false\n",
        "other/uv.toml": proxy,
        "new.toml": "system-proxy = false\n",
        "harmless.toml": "no-proxy = ['*']\nproxy-index = [{url = 'http://a.invalid'}]\n",
    }.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    found = own_proxy(ToolCommand(shlex.split(command), tmp_path, variables))
    assert (found and found[1]) in ({place, tmp_path / place} if place else {None})


def test_a_proxy_is_found_in_toml_1_1(tmp_path: Path) -> None:
    path = tmp_path / "pyproject.toml"
    path.write_text("[tool]\nuv = {\n  https-proxy = 'http://p.invalid',\n}\n")
    command = ToolCommand(["uv", "sync"], tmp_path, {})
    assert (own_proxy(command), unknown_settings(command)) == (("uv", path), "")


@pytest.mark.parametrize(
    ("command", "file", "counts"),
    [
        ("uv sync", "pyproject.toml", True),
        ("make install", "uv.toml", True),
        ("uv sync --project root/member", "root/pyproject.toml", True),
        ("uv run other/tool.py", "other/pyproject.toml", True),
        ("uv sync --config-file other.toml", "other.toml", True),
        ("uv run tool.py", "tool.py", True),
        ("poetry install", "pyproject.toml", True),
        ("pdm sync", "pdm.toml", True),
        ("pixi install --manifest-path other", "other/pixi.toml", True),
        ("uv sync", "other/pyproject.toml", False),
        ("uv sync", "Pipfile", False),
        ("python -m pip install six", "pyproject.toml", False),
    ],
)
def test_settings_that_cannot_be_parsed_are_not_taken_for_empty(
    tmp_path: Path, command: str, file: str, counts: bool
) -> None:
    path = tmp_path / file
    path.parent.mkdir(exist_ok=True)
    path.write_text("# Nothing is set.\n")
    assert not unknown_settings(ToolCommand(command.split(), tmp_path, {}))
    path.write_text("# /// script\n# new := syntax\n# ///\nnew := syntax\n")
    assert (str(path) in unknown_settings(ToolCommand(command.split(), tmp_path, {}))) == counts


def test_each_kind_of_difference_has_one_printable_line() -> None:
    report = ProxyReport()
    report.has_rules = True
    assert report.lines() == []
    report.hosts_declined_by_node, report.hosts_bypassing_node, report.withheld_releases = (
        {"a"},
        {"b\x1b"},
        set("1234567"),
    )
    assert report.lines() == [
        "not cached: responses from a, b?; your rules do not apply to b?",
        "hidden from the resolver: 1, 2, 3, 4, 5 and 2 more; see `dpip rules explain NAME`",
    ]
    assert report.lines("1 is blocked")[1:] == ["1 is blocked"]


def test_uv_sync_gets_fewer_connections_unless_the_user_has_chosen(tmp_path: Path) -> None:
    sync, environ = ("uv", "sync"), {"UV_CONFIG_FILE": str(tmp_path / "uv.toml")}
    assert not fewer_downloads(ToolCommand(sync, tmp_path, environ)), "without a lock, uv resolves"
    (tmp_path / "uv.lock").touch()
    assert fewer_downloads(ToolCommand(sync, tmp_path, environ)) == {
        "UV_CONCURRENT_DOWNLOADS": "16"
    }
    assert not fewer_downloads(ToolCommand(("uv", "run", "sync"), tmp_path, environ))
    assert not fewer_downloads(
        ToolCommand(sync, tmp_path, environ | {"UV_CONCURRENT_DOWNLOADS": "1"})
    )
    (tmp_path / "uv.toml").write_text("concurrent-downloads = 1\n")
    assert not fewer_downloads(ToolCommand(sync, tmp_path, environ))


def test_a_variable_on_the_command_line_takes_trust_away(tmp_path: Path) -> None:
    (tmp_path / "uv.toml").write_text("allow-insecure-host = ['a.invalid']")
    uv = found(tmp_path, "env", "UV_CONFIG_FILE=", "UV_NO_CONFIG=1", "uv", "sync")
    pip = found(tmp_path, "env", "PIP_TRUSTED_HOST=", "pip", "list", PIP_TRUSTED_HOST="a.invalid")
    assert uv.of("uv/1.0").trusted_hosts == pip.of("pip/26.0").trusted_hosts == ()


@pytest.mark.parametrize(
    "line", ["python train.py --config c.yaml", "uv run mypy --config-file c.yaml"]
)
def test_the_configuration_of_another_program_need_not_be_toml(tmp_path: Path, line: str) -> None:
    (tmp_path / "c.yaml").write_text("rate: 0.1")
    assert not unknown_settings(ToolCommand(line.split(), tmp_path, {"UV_NO_CONFIG": "1"}))


def test_a_proxy_on_the_command_line_is_that_of_the_tool(tmp_path: Path) -> None:
    command = ToolCommand(["env", "HTTPS_PROXY=http://p.invalid", "uv", "sync"], tmp_path, {})
    assert own_proxy(command) == ("uv", "HTTPS_PROXY")


@pytest.mark.parametrize(
    ("line", "name"), [("poetry install", "../poetry.lock"), ("pip-sync", "requirements.txt")]
)
def test_a_tool_finds_its_file_by_itself(tmp_path: Path, line: str, name: str) -> None:
    (folder := tmp_path / "src").mkdir()
    (folder / name).write_text("# empty")
    files = ToolCommand(line.split(), folder, {}).files
    assert files.locks or files.texts
