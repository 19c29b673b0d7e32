"""Each tool's connection settings are found where the tool finds them, and apply to it alone."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from dpip.client.proxy_report import ProxyReport
from dpip.client.tool_settings import (
    ToolSettings,
    has_own_certificates,
    tool_settings,
    without_cert_option,
)


def found(folder: Path, *command: str, **environ: str) -> ToolSettings:
    alone = {"PIP_CONFIG_FILE": os.devnull, "UV_CONFIG_FILE": str(folder / "uv.toml")}
    return tool_settings(command, folder, alone | environ)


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
    assert set(uv.trusted_hosts) == {"option.invalid", "uv.invalid:8443"}
    assert (other.trusted_hosts, other.client_certificate) == ((), "")
    assert pip.client_certificate == str(tmp_path / "me.pem")
    assert uv.client_certificate == str(tmp_path / "uv.pem")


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
    assert has_own_certificates(command, {})
    assert without_cert_option(command) == (["pip", "install", "six"], {"PIP_CERT": "a b.pem"})


def test_each_kind_of_difference_has_one_printable_line() -> None:
    assert ProxyReport(has_rules=True).lines() == []
    report = ProxyReport(passed_through={"a"}, unseen={"b\x1b"}, withheld=set("1234567"))
    report.has_rules = True
    assert report.lines() == [
        "not cached: responses from a, b?; your rules do not apply to b?",
        "hidden from the resolver: 1, 2, 3, 4, 5 and 2 more; see `dpip explain NAME`",
    ]
    assert report.lines("1 is blocked")[1:] == ["1 is blocked"]
