"""An invalid setting is one line that names the key; a doubtful one is a warning."""

from __future__ import annotations

import subprocess
import sys
from contextlib import closing
from typing import TYPE_CHECKING

import pytest
from tests.written_configs import HUB, WRITTEN_BY_1_0, WRITTEN_BY_2_1, OldConfig, SensorConfig

from koinode import KoiNetNode
from koinode.config import EnvConfig, PartialNodeConfig
from koinode.core import Coordinator
from koinode.errors import InvalidConfig
from koinode.responder import Responder

if TYPE_CHECKING:
    from pathlib import Path


def koi_net(settings: str, name: str = "a", profile: str = "") -> str:
    return (
        f"koi_net: {{node_name: {name}, node_profile: {{node_type: FULL, {profile}}}, {settings}}}"
    )


def configure(root: Path, text: str) -> Path:
    (root / "config.yaml").write_text(text, "utf-8")
    return root


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("server: {port: many}", "server.port: "),
        ("server: {host: 'http://a'}", "server.host: "),
        ("server: {path: koi-net}", "server.path: "),
        ("server: 5", "server: "),
        ("server:\n  port: 1\n host: a", "line 3: "),
        ("server: {port: 1}\nserver: {port: 2}", "line 2: "),
        ("- server", "expected sections"),
        ("koi_net: {node_name: a}", "koi_net.node_profile: "),
        (koi_net("", name="a+b"), "koi_net.node_name: "),
        (koi_net("", profile="base_url: example.com"), "koi_net.node_profile: base_url: "),
        (koi_net("", profile="provides: {event: [orn]}"), "koi_net.node_profile: "),
        (koi_net("node_rid: a"), "koi_net.node_rid: "),
        (koi_net("first_contact: 'localhost:8080'"), "koi_net.first_contact: "),
        (koi_net(f"first_contact: '{HUB}'"), "koi_net.first_contact: "),
        (koi_net("first_contact: 8080"), "koi_net.first_contact: "),
        (koi_net("first_contact: {url: hub}"), "koi_net.first_contact.url: "),
        (koi_net("first_contact: {rid: hub, url: 'http://a'}"), "koi_net.first_contact.rid: "),
        (koi_net(f"first_contact: {{rid: '{HUB}'}}"), "koi_net.first_contact: url is required"),
        (
            koi_net(f"first_contact: {{rid: '{HUB[:-1]}', url: 'http://a'}}"),
            f"koi_net.first_contact: {HUB[:-1]} is shortened or mistyped",
        ),
        (
            koi_net(f"first_contact: '{HUB[:-60]}…@http://a'"),
            f"koi_net.first_contact: {HUB[:-60]}… is shortened or mistyped",
        ),
        (koi_net("rid_types_of_interest: [orn]"), "koi_net.rid_types_of_interest.0: "),
        (koi_net("allow_unsigned: perhaps"), "koi_net.allow_unsigned: "),
        (koi_net("successors: {old: []}"), "koi_net.successors.old: "),
        (koi_net("cache_directory_path: config.yaml"), "koi_net.cache_directory_path: "),
    ],
)
def test_invalid_setting_is_one_line_with_its_key(tmp_path: Path, text: str, expected: str) -> None:
    with pytest.raises(InvalidConfig) as caught:
        Coordinator(root_dir=configure(tmp_path, text))
    (line,) = str(caught.value).splitlines()
    assert line.startswith(f"{tmp_path / 'config.yaml'}: {expected}")
    assert ";" not in line, "one mistake is reported once"


def test_a_missing_file_is_named_if_there_are_no_defaults(tmp_path: Path) -> None:
    with pytest.raises(InvalidConfig, match=r"config\.yaml does not exist, but is needed: koi_net"):
        PartialNodeConfig.load_from_yaml(tmp_path / "config.yaml")


def test_invalid_environment_variable_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    class Env(EnvConfig):
        example_limit: int = 0

    monkeypatch.setenv("EXAMPLE_LIMIT", "many")
    with pytest.raises(InvalidConfig, match=r"^environment variable example_limit: [^\n]*$"):
        Env()


@pytest.mark.parametrize("is_setting", [True, False], ids=["setting", "bug"])
def test_program_prints_a_traceback_only_for_bugs(tmp_path: Path, is_setting: bool) -> None:
    configure(tmp_path, f"server: {{port: {-1 if is_setting else 0}}}")
    program = "from koinode.core import Coordinator; Coordinator(); 1 / 0"
    command = [sys.executable, "-c", program]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert done.stderr.startswith(
        "error: config.yaml: server.port: " if is_setting else "Traceback"
    )
    assert (done.stderr.count("\n") == 1) is is_setting


@pytest.mark.parametrize(
    ("text", "key", "hint"),
    [
        (koi_net("frist_contact: x"), "koi_net.frist_contact", "; did you mean first_contact?"),
        (koi_net("first_contact: {uri: x}"), "koi_net.first_contact.uri", "; did you mean url?"),
        (
            koi_net("", profile="baseurl: x"),
            "koi_net.node_profile.baseurl",
            "; did you mean base_url?",
        ),
        ("sever: {port: 1}", "sever", "; did you mean server?"),
        ("notes: {colour: 1}", "notes.colour", ""),
    ],
)
def test_unknown_key_causes_a_warning(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, text: str, key: str, hint: str
) -> None:
    path = configure(tmp_path, text) / "config.yaml"
    SensorConfig.load_from_yaml(path)
    assert caplog.messages == [f"{path}: {key}: unknown setting, ignored{hint}"]


def test_files_of_koi_net_cause_no_warning(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    SensorConfig.load_from_yaml(configure(tmp_path, WRITTEN_BY_2_1) / "config.yaml")
    OldConfig.load_from_yaml(configure(tmp_path, WRITTEN_BY_1_0) / "config.yaml")
    assert caplog.messages == []


@pytest.mark.parametrize(
    ("host", "base_url", "warns"),
    [("0.0.0.0", "", True), ("::", "", True), ("0.0.0.0", "http://hub/koi-net", False)],
)
def test_wildcard_address_as_url_causes_a_warning(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, host: str, base_url: str, warns: bool
) -> None:
    profile = f"base_url: '{base_url}'"
    configure(tmp_path, f"server: {{host: '{host}'}}\n{koi_net('', profile=profile)}")
    Coordinator(root_dir=tmp_path).close()
    assert ("koi_net.node_profile.base_url: other nodes cannot connect" in caplog.text) is warns


def test_successors_are_read_from_the_file(tmp_path: Path) -> None:
    old, new = KoiNetNode("sensor", "1"), KoiNetNode("sensor", "2")
    configure(tmp_path, koi_net(f"successors: {{'{old}': ['{new}']}}"))
    for _ in range(2):  # the node writes the file again
        with closing(Coordinator(root_dir=tmp_path)) as node:
            assert node.network.successors.of(old) == [new]
            node.config.save_to_yaml()


def test_refusal_of_an_unsigned_message_names_the_setting(tmp_path: Path) -> None:
    with closing(Coordinator(root_dir=tmp_path)) as node:
        reply = Responder(node.node).broadcast(b'{"events":[]}')
    assert reply.status == 422
    assert "allow_unsigned" in str(reply.body)
