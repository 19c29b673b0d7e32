from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from dpip import settings
from dpip.base.errors import UsageError


def test_a_flag_wins_over_the_environment_and_that_over_the_file(tmp_path: Path) -> None:
    (tmp_path / "config.toml").write_text("port = 1\nname = 'file'\nhost = '127.0.0.2'\n")
    environ = {"DPIP_HOME": str(tmp_path), "DPIP_PORT": "2", "DPIP_NAME": "environment"}
    loaded = settings.load({"port": 3, "offline": None}, environ)
    assert (loaded.port, loaded.name, loaded.host) == (3, "environment", "127.0.0.2")
    assert loaded.home == tmp_path
    assert loaded.offline is False


@pytest.mark.parametrize(("text", "value"), [("1", True), ("off", False), ("YES", True)])
def test_booleans_are_words(text: str, value: bool, tmp_path: Path) -> None:
    environ = {"DPIP_HOME": str(tmp_path), "DPIP_OFFLINE": text}
    assert settings.load({}, environ).offline is value


@pytest.mark.parametrize("line", ["port = 'many'", "colour = 'red'", "port = ["])
def test_invalid_file_is_a_usage_error(line: str, tmp_path: Path) -> None:
    (tmp_path / "config.toml").write_text(line)
    with pytest.raises(UsageError):
        settings.load({}, {"DPIP_HOME": str(tmp_path)})


@pytest.mark.parametrize(
    "line",
    ["port = true", "port = 1.0", "port = [1]", "offline = 1", "name = 5", "name = ['a']",
     "name = 2026-01-01", "allowed_hosts = [1]", "allowed_hosts = {a = 'b'}", "log_level = 1",
     "page_max_age = true", "upstream_timeout = 1e6", "tls_files = ['a', 'b', 'c']"],
)  # fmt: skip
def test_a_value_of_another_type_is_refused(line: str, tmp_path: Path) -> None:
    (tmp_path / "config.toml").write_text(line)
    with pytest.raises(UsageError, match=" is not "):
        settings.saved(tmp_path)


@pytest.mark.parametrize("make", [Path.mkdir, lambda path: path.symlink_to("gone")])
def test_a_file_that_cannot_be_read_is_not_taken_for_empty(
    make: Callable[[Path], None], tmp_path: Path
) -> None:
    make(tmp_path / "config.toml")
    with pytest.raises(UsageError, match="cannot read"):
        settings.saved(tmp_path)


def test_the_url_brackets_ipv6() -> None:
    assert settings.Settings(home=Path(), host="::1", port=1).url == "http://[::1]:1"


@pytest.mark.parametrize(
    ("key", "value"),
    [("port", "65536"), ("port", "-1"), ("tls_port", "99999"), ("store_size", "-5"),
     ("page_max_age", "-1"), ("page_max_age", "nan"), ("max_file_size", "0")],
)  # fmt: skip
def test_numbers_have_a_range(key: str, value: str, tmp_path: Path) -> None:
    with pytest.raises(UsageError, match=f"setting {key}: (invalid|.* is not a) (port|size|dur)"):
        settings.load({"home": tmp_path}, {f"DPIP_{key.upper()}": value})


def test_lists_ignore_spaces_and_empty_items(tmp_path: Path) -> None:
    found = settings.load(
        {"home": tmp_path}, {"DPIP_PEER_NETWORKS": " 10.0.0.0/8, 192.168.0.0/16,,"}
    )
    assert found.peer_networks == ("10.0.0.0/8", "192.168.0.0/16")


@pytest.mark.parametrize("url", ["index.example/simple", "nonsense", "htps://index.example/simple"])
def test_the_index_has_an_http_url(url: str, tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="setting index_url: not an http or https URL"):
        settings.load({"home": tmp_path}, {"DPIP_INDEX_URL": url})


@pytest.mark.parametrize(
    ("text", "size"),
    [
        ("4096B", 4096),
        ("2000000", 2 * 10**6),
        ("10GB", 10 * 1000**3),
        ("500 MB", 500 * 1000**2),
        ("2.3 kB", 2300),
        ("1.5 GiB", 3 * 2**29),
        ("2g", 2**31),
        ("0", 0),
    ],
)
def test_sizes_may_have_a_unit(tmp_path: Path, text: str, size: int) -> None:
    environ = {"DPIP_HOME": str(tmp_path), "DPIP_STORE_SIZE": text}
    assert settings.load({}, environ).store_size == size
    (tmp_path / "config.toml").write_text(f"store_size = '{text}'\n")
    assert settings.load({}, {"DPIP_HOME": str(tmp_path)}).store_size == size


def test_a_small_size_needs_a_unit_wherever_it_is_set(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="would be a number of bytes"):
        settings.load({"home": tmp_path}, {"DPIP_STORE_SIZE": "20"})
    (tmp_path / "config.toml").write_text("store_size = 20\n")
    with pytest.raises(UsageError, match="would be a number of bytes"):
        settings.saved(tmp_path)
    assert settings.as_text("store_size", 20) == "20B"


@pytest.mark.parametrize("text", ["10 XB", "GB", "-5MB", "1.5", "1,5 GB"])
def test_invalid_sizes_are_refused(tmp_path: Path, text: str) -> None:
    with pytest.raises(UsageError, match="setting store_size: invalid size: "):
        settings.load({}, {"DPIP_HOME": str(tmp_path), "DPIP_STORE_SIZE": text})


@pytest.mark.parametrize(
    ("text", "seconds"), [("5m", 300), ("1h 30min", 5400), ("500ms", 0.5), ("2.5", 2.5), ("0", 0)]
)
def test_times_may_have_a_unit(text: str, seconds: float) -> None:
    assert settings.coerce("page_max_age", text) == seconds


@pytest.mark.parametrize(
    ("name", "text", "hint"),
    [
        ("cooldown", "7 dyas", "did you mean '7 days'?"),
        ("cooldown", "7", "add a unit, as in 7h or '7 days'"),
        ("cooldown", "1 month", "use a duration such as 30s, 12h or '7 days'"),
        ("cooldown", "2M", "write 2min for minutes, or 60d for months"),
        ("upstream_timeout", "2 minuts", "did you mean '2 minutes'?"),
        ("store_size", "50 gigs", "did you mean 50GB?"),
        ("store_size", "much", "use a size such as 500MB or 10GB"),
    ],
)
def test_a_typo_in_a_unit_gets_a_suggestion(name: str, text: str, hint: str) -> None:
    with pytest.raises(UsageError, match=f"setting {name}: invalid") as raised:
        settings.coerce(name, text)
    assert raised.value.hint == hint


def test_defaults_are_shown_as_they_can_be_set() -> None:
    defaults = settings.Settings(Path())
    for name in settings.names():
        if (value := getattr(defaults, name)) is not None:
            assert settings.coerce(name, settings.as_text(name, value)) == value


@pytest.mark.parametrize(
    "text", ["s3cret@host:5001", "http://s3cret/x@host:5001", "/dns/s3cret@host/tcp/5001"]
)
def test_misplaced_credentials_for_kubo_are_refused_and_not_shown(text: str) -> None:
    with pytest.raises(UsageError, match="setting kubo: not an http") as raised:
        settings.coerce("kubo", text)
    assert "s3cret" not in raised.value.message


@pytest.mark.parametrize(("files", "pages"), [(1000, 1000), (2**40, 256 * 2**20)])
def test_a_high_limit_for_files_does_not_lift_that_for_pages(files: int, pages: int) -> None:
    assert settings.Settings(Path(), max_file_size=files).page_size_limit == pages


@pytest.mark.parametrize(
    ("value", "feeds"),
    [
        ("on", (settings.OSV_FEED,)),
        ("ON, own.zip", (settings.OSV_FEED, "own.zip")),
        ("https://feeds.example/all.zip", ("https://feeds.example/all.zip",)),
        ("off", ()),
        ("on,on", (settings.OSV_FEED,)),
        # As they may be written in config.toml.
        (["on", "own.zip"], (settings.OSV_FEED, "own.zip")),
        (["off"], ()),
        (["a,b.zip"], ("a,b.zip",)),
        (True, (settings.OSV_FEED,)),
        (False, ()),
    ],
)
def test_one_word_stands_for_the_public_malware_feed(value: object, feeds: tuple[str, ...]) -> None:
    assert settings.coerce("osv_feeds", value) == feeds
