"""`config.yaml` and environment variables, as koi-net writes and reads them."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from pydantic import BaseModel, Field
from tests.written_configs import (
    HUB,
    WRITTEN_BY_1_0,
    WRITTEN_BY_2_1,
    OldConfig,
    SensorConfig,
)

from koinode.config import (
    EnvConfig,
    KoiNetConfig,
    NodeContact,
)
from koinode.config.core import EnvConfig as EnvConfig12
from koinode.errors import InvalidConfig
from koinode.node import NodeInterface
from koinode.protocol.node import NodeProfile, NodeType
from koinode.rid import KoiNetNode, RIDType
from koinode.types import HackMDNote, SlackUser

if TYPE_CHECKING:
    from pathlib import Path


def test_class_defaults_apply_without_a_file(tmp_path: Path) -> None:
    config = SensorConfig.load_from_yaml(tmp_path / "config.yaml")
    assert config.koi_net.node_profile.base_url == "http://127.0.0.1:8077/koi-net"
    assert config.koi_net.node_profile.node_type is NodeType.FULL
    assert config.koi_net.contact is None
    config.notes.authors.append(SlackUser("T1", "U1"))
    config.save_to_yaml()
    again = SensorConfig.load_from_yaml(tmp_path / "config.yaml")
    assert again.model_dump(mode="json") == config.model_dump(mode="json")
    assert again.notes.authors[0].user_id == "U1"
    assert SensorConfig.load_from_yaml(tmp_path / "none.yaml").notes.authors == []


def test_a_file_of_koi_net_2_is_read_unchanged(tmp_path: Path) -> None:
    path = tmp_path / "config.yaml"
    path.write_text(WRITTEN_BY_2_1, "utf-8")
    config = SensorConfig.load_from_yaml(path)
    assert config.koi_net.node_profile.provides.event == [HackMDNote]
    assert config.koi_net.contact == f"{HUB}@http://127.0.0.1:8080/koi-net"
    assert config.notes.limit == 7
    with config.mutate() as changed:
        changed.notes.limit = 8
    text = path.read_text("utf-8")
    assert "port: 8081 # behind nginx" in text
    assert "max_wait_time: 1.0" in text
    assert "limit: 8" in text


def test_a_file_of_koi_net_1_is_read_unchanged_and_its_node_keeps_its_rid(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "config.yaml").write_text(WRITTEN_BY_1_0, "utf-8")
    node = NodeInterface(config=OldConfig.load_from_yaml())  # type: ignore[call-arg]
    try:
        assert str(node.identity.rid).endswith("+5f1c1a1e-9d3c-4f0e-8a59-0c8a4ad3a3c1")
        assert node.first_contact == "http://127.0.0.1:8000/koi-net"
        assert not node.identity.signs
        assert "first_contact: http://127.0.0.1:8000/koi-net" in (
            tmp_path / "config.yaml"
        ).read_text("utf-8")
    finally:
        node.close()


def test_error_names_file_and_key(tmp_path: Path) -> None:
    path = tmp_path / "config.yaml"
    path.write_text("server: {port: many}", "utf-8")
    with pytest.raises(InvalidConfig, match=r"config\.yaml: server\.port: "):
        SensorConfig.load_from_yaml(path)
    path.write_text("server: {", "utf-8")
    with pytest.raises(InvalidConfig, match=r"config\.yaml"):
        SensorConfig.load_from_yaml(path)


def test_missing_variables_are_named_together(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Secrets(EnvConfig):
        slack_token: str
        slack_secret: str

    class Config(SensorConfig):
        env: Secrets = Field(default_factory=lambda: Secrets())  # type: ignore[call-arg]  # noqa: PLW0108

    monkeypatch.chdir(tmp_path)
    with pytest.raises(InvalidConfig, match="SLACK_TOKEN, SLACK_SECRET"):
        Config.load_from_yaml()
    monkeypatch.setenv("SLACK_TOKEN", "from the environment")
    (tmp_path / ".env").write_text("SLACK_SECRET=from the file\n", "utf-8")
    config = Config.load_from_yaml()
    assert (config.env.slack_token, config.env.slack_secret) == (
        "from the environment",
        "from the file",
    )
    config.save_to_yaml()
    assert "from the" not in (tmp_path / "config.yaml").read_text("utf-8")


def test_defaults_that_name_a_variable_are_read_as_in_koi_net_1(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Secrets(EnvConfig):
        token: str = "EXAMPLE_TOKEN"
        other: str = "EXAMPLE_OTHER"

    class Config(OldConfig):
        index_path: str = "x"
        koi_net: KoiNetConfig = KoiNetConfig(
            node_name="old", node_profile=NodeProfile(node_type=NodeType.FULL)
        )
        env: Secrets = Field(default_factory=Secrets)

    class Secrets12(EnvConfig12):
        token: str = "EXAMPLE_TOKEN"

    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("EXAMPLE_TOKEN", "secret")
    env = Config.load_from_yaml().env
    assert env.token == "secret"
    with pytest.raises(InvalidConfig, match="EXAMPLE_OTHER is not set"):
        _ = env.other
    assert Secrets12().token == "secret"
    assert Secrets().token == "EXAMPLE_TOKEN"  # koi-net 2


def test_first_contact_may_be_text_or_a_section() -> None:
    def contact(value: object) -> str | None:
        profile = {"node_type": "FULL"}
        found = {"node_name": "a", "node_profile": profile, "first_contact": value}
        return KoiNetConfig.model_validate(found).contact

    url = "http://127.0.0.1:1/koi-net"
    assert contact(None) is None
    assert contact({"rid": None, "url": None}) is None
    assert contact(url) == contact({"url": url}) == contact(NodeContact(url=url)) == url
    assert contact({"rid": HUB, "url": url}) == f"{HUB}@{url}"


def test_pydantic_models_hold_rids_and_types() -> None:
    class Model(BaseModel):
        user: SlackUser
        kinds: list[RIDType]
        by_node: dict[KoiNetNode, int] = {}

    found = Model.model_validate(
        {"user": "orn:slack.user:T/U", "kinds": ["orn:hackmd.note"], "by_node": {HUB: 1}}
    )
    assert found.kinds == [HackMDNote]
    assert Model.model_validate_json(found.model_dump_json()) == found
    with pytest.raises(ValueError, match="is not a SlackUser"):
        Model.model_validate({"user": "orn:slack.channel:T/C", "kinds": []})


@pytest.mark.parametrize(
    ("written", "variable", "password"),
    [
        ("PRIV_KEY_PASSWORD", "PRIV_KEY_PASSWORD", "secret"),
        ("PRIV_KEY_PASSWORD", "UNRELATED", None),
        ("RENAMED", "RENAMED", "secret"),
        ("as it is", "UNRELATED", "as it is"),
    ],
)
def test_the_section_env_of_koi_net_1_names_variables(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    written: str,
    variable: str,
    password: str | None,
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("PRIV_KEY_PASSWORD", raising=False)
    monkeypatch.setenv(variable, "secret")
    text = f"{WRITTEN_BY_1_0}env:\n  priv_key_password: {written}\n"
    (tmp_path / "config.yaml").write_text(text, "utf-8")
    assert OldConfig.load_from_yaml().env.priv_key_password == password
