from __future__ import annotations

import json
import tomllib
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import pytest
from tests.lib.systems import needs_symlinks

from dpip import settings
from dpip.__main__ import main
from dpip.client.settings_file import change
from dpip.home import Home


def said(capsys: pytest.CaptureFixture[str], *argv: str) -> str:
    assert main(["config", *argv]) == 0
    return capsys.readouterr().out.strip()


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("port", "4848"),
        ("offline", "on"),
        ("name", 'quo"ted \\ Ω'),
        ("name", "box🐍"),
        ("page-max-age", "12.5"),
        ("page_max_age", "90m"),
        ("page_max_age", "0"),
        ("store_size", "50GB"),
        ("max_file_size", "2GiB"),
        ("allowed_hosts", "a.example,b.example"),
    ],
)
def test_settings_take_effect(capsys: pytest.CaptureFixture[str], name: str, value: str) -> None:
    before = said(capsys, "get", name)
    said(capsys, "set", name, value)
    assert said(capsys, "get", name).lower() == value.lower()
    assert "(file)" in said(capsys, "list")
    said(capsys, "unset", name)
    assert said(capsys, "get", name) == before


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("osv_feeds", "/no/such/feed.zip"),
        ("osv_feeds", "https://[feed"),
        ("tls_files", "/no/such/chain.pem,/no/such/key.pem"),
        ("tls_files", "chain.pem,key.pem"),
        ("index_url", "http://[x"),
        ("index_url", "https://index.example:port/simple/"),
        ("kubo", "http://127.0.0.1:99999"),
        ("host", "http://0.0.0.0"),
        ("host", "0.0.0.0:4747"),
        ("allowed_hosts", "https://packages.example"),
        ("archive_url", "bucket/prefix"),
        ("cooldown_exceptions", "https://[index"),
        ("dnslink_servers", "not an address"),
        ("kubo", "/ip4/junk"),
        ("kubo", "/ip4/999.1.1.1/tcp/5001"),
        ("archive_url", "s3://bucket/prefix?endpoint=junk"),
        ("archive_url", "s3://bucket/prefix?colour=red"),
        ("archive_url", "s3://Bad Bucket/prefix"),
        ("host", "999.999.999.999"),
        ("host", "1:2:3"),
        ("host", "..."),
        ("allowed_hosts", "packages.example:4747"),
        ("database_url", "postgresql://db.example:99999/dpip"),
        ("database_url", "postgresql://db.example/dpip?sslrootcert=/no/such/ca.pem"),
        ("database_url", "postgresql://db.example/dpip?colour=red"),
        ("osv_feeds", "/"),
        pytest.param("osv_feeds", __file__, id="osv_feeds-no-feed"),
        ("index_url", "https://a.example/simple,https://b.example/simple"),
        ("index_url", "https://a..example/simple"),
        ("cluster", "..."),
        ("cooldown_exceptions", "acme==1.0"),
        ("https_only", "on"),
    ],
)
def test_a_value_that_cannot_work_is_refused(
    capsys: pytest.CaptureFixture[str], name: str, value: str
) -> None:
    before = said(capsys, "get", name)
    assert main(["config", "set", name, value]) == 2
    assert said(capsys, "get", name) == before


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("index_url", "https://nowhere.invalid/path/"),
        ("index_url", "https://bücher.invalid./path/"),
        ("osv_feeds", "https://nowhere.invalid/path/"),
        ("kubo", "/dns/nowhere.invalid/tcp/5001"),
        ("archive_url", "az://container/prefix?endpoint=http://nowhere.invalid:9000"),
        ("database_url", "postgresql://a.invalid,[2001:db8::1]:5433/dpip?sslrootcert=system"),
        ("cluster", "http://[2001:db8::1]:4749"),
        ("host", "fe80::1%eth0"),
        ("cooldown_exceptions", "acme-*,https://nowhere.invalid/path/"),
    ],
)
def test_a_host_that_is_out_of_reach_is_accepted(
    capsys: pytest.CaptureFixture[str], name: str, value: str
) -> None:
    said(capsys, "set", name, value)


@pytest.mark.parametrize(
    ("name", "value"), [("tls_port", "4848"), ("index_url", "http://localhost:4848/simple/")]
)
def test_a_value_that_conflicts_with_the_port_is_refused(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, name: str, value: str
) -> None:
    monkeypatch.delenv("DPIP_PORT", raising=False)
    said(capsys, "set", "port", "4848")
    assert main(["config", "set", name, value]) == 2
    said(capsys, "set", "port", "4849")
    said(capsys, "set", name, value)


def test_https_only_keeps_its_certificate(tmp_path: Path) -> None:
    (tmp_path / "config.toml").write_text('https_only = true\ntls_files = ["a.pem"]\n')
    assert main(["config", "unset", "tls_files", "--home", str(tmp_path)]) == 2


def test_settings_that_are_changed_at_once_all_stay(tmp_path: Path) -> None:
    values = {"name": "a", "offline": "on", "cooldown": "7d", "log_level": "debug"}
    with ThreadPoolExecutor(len(values)) as threads:
        list(threads.map(partial(change, tmp_path), values, values.values()))
    assert tomllib.loads((tmp_path / "config.toml").read_text()).keys() == values.keys()


def test_a_database_without_a_bucket_gets_a_note(capsys: pytest.CaptureFixture[str]) -> None:
    set_database = ["config", "set", "database_url", "postgresql://nowhere.invalid/dpip"]
    assert main(set_database) == 0
    assert "only if archive_url is set" in capsys.readouterr().err
    said(capsys, "set", "archive_url", "s3://bucket/prefix")
    assert main(set_database) == 0
    assert "note" not in capsys.readouterr().err


def test_a_small_size_needs_a_unit(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["config", "set", "store_size", "20"]) == 2
    assert "as in 20MB or 20GB" in capsys.readouterr().err
    for value in ("0", "20B", "20000000000"):
        said(capsys, "set", "store_size", value)


def test_a_number_and_its_unit_need_no_quotes(capsys: pytest.CaptureFixture[str]) -> None:
    said(capsys, "set", "cooldown", "7", "days")
    assert said(capsys, "get", "cooldown") == "7 days"
    said(capsys, "set", "store_size", "20", "GB")
    assert said(capsys, "get", "store_size") == "20GB"
    assert main(["config", "set", "store_size", "20", "30"]) == 2
    assert main(["config", "set", "allowed_hosts", "a.example", "b.example"]) == 2
    assert "with commas" in capsys.readouterr().err
    assert said(capsys, "get", "allowed_hosts", "--json") == "[]"


def test_every_setting_is_listed(capsys: pytest.CaptureFixture[str]) -> None:
    listed = json.loads(said(capsys, "list", "--json"))
    assert listed.keys() == set(settings.names())


def test_several_values_are_a_list(capsys: pytest.CaptureFixture[str]) -> None:
    said(capsys, "set", "first_contact", "http://a.invalid,http://b.invalid")
    assert json.loads(said(capsys, "get", "first_contact", "--json")) == [
        "http://a.invalid",
        "http://b.invalid",
    ]


@pytest.mark.parametrize(
    "argv", [("set", "port", "high"), ("set", "colour", "red"), ("get", "colour"),
              ("unset", "colour"),
              ("set", "home", "/elsewhere")]
)  # fmt: skip
def test_invalid_settings_are_refused(
    capsys: pytest.CaptureFixture[str], argv: tuple[str, ...]
) -> None:
    assert main(["config", *argv]) == 2
    assert capsys.readouterr().err.startswith("error: ")


@pytest.fixture
def config_file(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Path:
    monkeypatch.setenv("DPIP_HOME", str(tmp_path))
    return Home(tmp_path).config


def test_values_are_listed_and_saved_as_they_are_set(
    capsys: pytest.CaptureFixture[str], config_file: Path
) -> None:
    said(capsys, "set", "store_size", "50 GB")
    assert config_file.read_text() == 'store_size = "50GB"\n'
    listed = {line.split()[0]: line.split()[1:] for line in said(capsys, "list").splitlines()}
    assert listed["store_size"] == ["50GB", "(file)"]
    assert listed["lan"] == ["off", "(default)"]
    assert listed["page_max_age"] == ["5m", "(default)"]
    assert listed["max_file_size"] == ["16GiB", "(default)"]
    assert json.loads(said(capsys, "get", "store_size", "--json")) == 50 * 10**9


def test_comments_and_order_survive(capsys: pytest.CaptureFixture[str], config_file: Path) -> None:
    config_file.write_text("# Office\nport = 1  # firewall\n\nlan = true\nhost = '::1'\n")
    said(capsys, "set", "port", "2")
    said(capsys, "unset", "lan")
    assert config_file.read_text() == "# Office\nport = 2  # firewall\n\nhost = '::1'\n"


@pytest.mark.parametrize(
    ("name", "value", "message"),
    [
        ("kubo", "on", "use a URL such as http://127.0.0.1:5001"),
        ("tls_files", "a,b,c", "is not one file or two"),
        ("offline", "ture", "did you mean true?"),
        ("log_level", "warn", "did you mean warning?"),
        ("private_readers", "10.0.0.0/99", "setting private_readers: '10.0.0.0/99'"),
        ("trusted_proxies", "nginx", "setting trusted_proxies: 'nginx'"),
        ("followed_indexes", "k51bogus", "invalid index"),
        ("log_level", "loud", "'loud' is not debug, info, warning or error"),
        ("trusted_nodes", "office", "neither the RID of a node nor the hash"),
        ("ofline", "on", "did you mean offline?"),
        ("name", "not Unicode \udcff", "cannot write this value"),
    ],
)
def test_invalid_value_leaves_the_file_unchanged(
    capsys: pytest.CaptureFixture[str], config_file: Path, name: str, value: str, message: str
) -> None:
    config_file.write_text("port = 1\n")
    assert main(["config", "set", name, value]) == 2
    assert message in capsys.readouterr().err
    assert config_file.read_text() == "port = 1\n"


@pytest.mark.parametrize("line", ["log_level = 'loud'", "ofline = true", "port = true"])
def test_invalid_setting_in_the_file_can_be_unset(
    capsys: pytest.CaptureFixture[str], config_file: Path, line: str
) -> None:
    config_file.write_text(line)
    assert main(["config", "list"]) == 2
    said(capsys, "unset", line.split(maxsplit=1)[0])
    said(capsys, "list")


def test_a_damaged_file_is_named(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setenv("DPIP_HOME", str(tmp_path))
    (tmp_path / "config.toml").write_text("port = = 1")
    assert main(["config", "list"]) == 2
    assert "config.toml" in capsys.readouterr().err


def test_a_list_shows_no_password(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    said(capsys, "set", "index_url", "https://ann:s3cret:w@rd@host.invalid/simple/")
    monkeypatch.setenv("DPIP_FIRST_CONTACT", "orn:x@http://s3cret@a.invalid,http://b.invalid/a@b")
    said(capsys, "set", "kubo", "http://s3cret@kubo.invalid:5001")
    said(capsys, "set", "cluster_secret", "s3cret" * 6)
    for argv in (["list"], ["list", "--json"]):
        listed = said(capsys, *argv)
        assert "https://****@host.invalid/simple/" in listed
        assert "orn:x@http://****@a.invalid" in listed
        assert "http://b.invalid/a@b" in listed
        assert "s3cret" not in listed
    assert said(capsys, "get", "kubo") == "http://s3cret@kubo.invalid:5001"


@needs_symlinks
def test_a_linked_file_is_written_where_it_is(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setenv("DPIP_HOME", str(tmp_path / "home"))
    (tmp_path / "home").mkdir()
    (tmp_path / "dotfiles.toml").write_text('name = "mine"\n')
    (tmp_path / "home" / "config.toml").symlink_to(tmp_path / "dotfiles.toml")
    said(capsys, "set", "port", "4848")
    assert (tmp_path / "home" / "config.toml").is_symlink()
    assert (tmp_path / "dotfiles.toml").read_text() == 'name = "mine"\nport = 4848\n'


@pytest.mark.parametrize(
    ("name", "value"), [("page_max_age", "1e30"), ("store_size", "999999999999999999.9T")]
)
def test_a_value_that_could_not_be_read_again_is_refused(
    capsys: pytest.CaptureFixture[str], name: str, value: str
) -> None:
    assert main(["config", "set", name, value]) == 2
    assert "(file)" not in said(capsys, "list")


@pytest.mark.parametrize(
    ("name", "value"),
    [("upstream_timeout", "inf"), ("kubo", "http://s3cret%0A@a"), ("kubo", "http://s3cret\r@a")],
)
def test_a_value_that_would_break_requests_is_refused(
    capsys: pytest.CaptureFixture[str], name: str, value: str
) -> None:
    assert main(["config", "set", name, value]) == 2
    assert "s3cret" not in capsys.readouterr().err
