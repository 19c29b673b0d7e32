"""Node configuration: `config.yaml` and environment variables, as in koi-net 1.0 to 2.1.

Subclass `FullNodeConfig` or `PartialNodeConfig`, give `koi_net` a default, and add sections as
needed. Files written by koi-net are read unchanged, and unknown settings in them are kept, with a
warning. An invalid setting raises InvalidConfig; if nothing catches that, the program ends with one
line that names the key. Needs the extra: `pip install './koinode[config]'`.
"""

from __future__ import annotations

import errno
import logging
import os
import re
from contextlib import contextmanager
from dataclasses import dataclass, is_dataclass
from io import StringIO
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

import msgspec

from ..errors import missing_extra

try:
    from dotenv import dotenv_values, load_dotenv
    from pydantic import (
        BaseModel,
        ConfigDict,
        Field,
        PrivateAttr,
        ValidationError,
        field_validator,
        model_validator,
    )
    from pydantic_settings import BaseSettings, SettingsConfigDict
    from ruamel.yaml import YAML
    from ruamel.yaml.error import YAMLError
except ImportError as error:  # pragma: no cover (only without the extra)
    raise missing_extra() from error

from ..configured import ConfiguredNode
from ..errors import ForbiddenAddress, InvalidConfig
from ..files import write_atomically
from ..model import to_plain
from ..network.address import endpoint, literal
from ..network.contact import Contact
from ..protocol.node import NodeProfile, NodeProvides, NodeType
from ..rid import KoiNetEdge, KoiNetNode, RIDType
from .problems import describe_invalid, describe_yaml, print_errors_briefly, unknown_keys

if TYPE_CHECKING:
    from collections.abc import Iterator
    from typing import Self

    from ..identity import NodeIdentity

logger = logging.getLogger(__name__)

EXAMPLE_URL = "http://127.0.0.1:8080/koi-net"
_MASKED = "**********"
"""What pydantic dumps in place of a secret."""


@dataclass(slots=True, kw_only=True)
class FullNodeProfile(NodeProfile):
    """The profile of a node with a web server; `base_url` defaults to the address of `server`."""

    node_type: NodeType = NodeType.FULL


@dataclass(slots=True, kw_only=True)
class PartialNodeProfile(NodeProfile):
    """The profile of a node without a web server, which polls."""

    node_type: NodeType = NodeType.PARTIAL


class ServerConfig(BaseModel):
    """The address of the web server; set `base_url` if there is a proxy in front of it."""

    host: str = "127.0.0.1"
    port: int = Field(default=8000, ge=0, le=65535)
    path: str | None = "/koi-net"

    @field_validator("host")
    @classmethod
    def _check_host(cls, host: str) -> str:
        if literal(host) is None and not re.fullmatch(r"[A-Za-z0-9._-]+", host):
            raise ValueError(f"expected a host name or an IP address, not {host!r}")
        return host

    @field_validator("path")
    @classmethod
    def _check_path(cls, path: str | None) -> str | None:
        if path and not re.fullmatch(r"/[^\s?#]*", path):
            raise ValueError(f"expected a path such as /koi-net, not {path!r}")
        return path

    @property
    def url(self) -> str:
        """The base URL of the protocol's endpoints."""
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"http://{host}:{self.port}{self.path or ''}"


class PollerConfig(BaseModel):
    """The polling interval of a partial node, in seconds."""

    polling_interval: float = Field(default=5, ge=0)


class NodeContact(BaseModel):
    """The first contact. The URL is sufficient for a node that answers `GET /node`."""

    rid: KoiNetNode | None = None
    url: str | None = None

    @field_validator("url")
    @classmethod
    def _check_contact_url(cls, url: str | None) -> str | None:
        if url:
            _check_url(url)
        return url

    @model_validator(mode="after")
    def _check_complete(self) -> Self:
        if self.rid is not None and not self.url:
            raise ValueError("url is required with rid")
        if self.rid is not None:
            Contact.parse(f"{self.rid}@{self.url}")
        return self


class KoiNetConfig(BaseModel):
    """Name, profile, subscriptions and files of a node.

    `first_contact` may also be text: a URL, or `RID@URL`. With `allow_unsigned`, the node also
    talks to nodes of protocol 1.0, which do not sign. `successors` maps the RID of a node that no
    longer exists to the nodes that may change its objects.
    """

    model_config = ConfigDict(extra="allow")

    node_name: str
    node_rid: KoiNetNode | None = None
    node_profile: NodeProfile
    rid_types_of_interest: list[RIDType] = [KoiNetNode]
    cache_directory_path: Path = Path(".rid_cache")
    private_key_pem_path: Path = Path("priv_key.pem")
    event_queues_path: Path = Path("event_queues.json")
    first_contact: NodeContact | str | None = Field(default_factory=NodeContact)
    allow_unsigned: bool | None = None
    successors: dict[KoiNetNode, list[KoiNetNode]] = {}

    @field_validator("node_name")
    @classmethod
    def _check_name(cls, name: str) -> str:
        if "+" in name:
            raise ValueError("must not contain '+', which separates name and key in a RID")
        return name

    @field_validator("node_profile")
    @classmethod
    def _check_profile(cls, profile: NodeProfile) -> NodeProfile:
        if profile.base_url:
            try:
                _check_url(profile.base_url)
            except ValueError as error:
                raise ValueError(f"base_url: {error}") from None
        return profile

    @field_validator("first_contact", mode="before")
    @classmethod
    def _check_contact(cls, value: Any) -> Any:
        """Choose between text and section, so that an error is not reported for both."""
        if not isinstance(value, str):
            return None if value is None else NodeContact.model_validate(value)
        if value:
            _check_url(Contact.parse(value).url)
        return value

    @property
    def contact(self) -> str | None:
        """The first contact in the form that `NodeInterface` accepts."""
        contact = self.first_contact
        if not isinstance(contact, NodeContact):
            return contact or None
        if not contact.url:
            return None
        return f"{contact.rid}@{contact.url}" if contact.rid else contact.url


class EnvConfig(BaseSettings):
    """Settings from the environment or the file `.env`: `slack_token` is `SLACK_TOKEN`.

    A field without a default is required; InvalidConfig names the missing ones.
    """

    model_config = SettingsConfigDict(
        env_file=".env", env_file_encoding="utf-8", extra="ignore", case_sensitive=False
    )

    priv_key_password: str | None = None
    first_contact_token: str | None = None

    def __init__(self, **values: Any) -> None:
        print_errors_briefly()
        try:
            super().__init__(**values)
        except ValidationError as error:
            missing = [
                str(problem["loc"][0]).upper()
                for problem in error.errors()
                if problem["type"] == "missing"
            ]
            if not missing:
                raise InvalidConfig(f"environment variable {describe_invalid(error)}") from None
            raise InvalidConfig(
                f"missing environment variables: {', '.join(missing)}; set them, or write them"
                " into the file .env"
            ) from None

    def __getattr__(self, name: str) -> Any:
        field = type(self).model_fields.get(name)
        if field is None:
            raise AttributeError(name)
        raise InvalidConfig(f"the environment variable {field.default} is not set")


def read_named(env: Any) -> None:
    """Read variables as koi-net 1.x does, where the default of a field is a variable's name.

    A missing variable raises an error only when its field is read.
    """
    load_dotenv()
    for name, field in type(env).model_fields.items():
        variable = field.default
        if not isinstance(variable, str) or env.__dict__.get(name) != variable:
            continue
        if variable in os.environ:
            env.__dict__[name] = os.environ[variable]
        else:
            del env.__dict__[name]


def _resolve_names(section: dict[str, Any]) -> dict[str, Any]:
    """Return the section `env:` without the names of variables that koi-net 1.x writes there."""
    variables = {**dotenv_values(".env"), **os.environ}
    values = {}
    for field, value in section.items():
        if isinstance(value, str) and value in variables:
            values[field] = variables[value]
        elif value != str(field).upper():
            values[field] = value
    return values


class BaseNodeConfig(BaseModel):
    """The settings that all kinds of node share."""

    koi_net: KoiNetConfig
    env: EnvConfig = Field(default_factory=EnvConfig)

    _file_path: Path = PrivateAttr(default=Path("config.yaml"))

    @classmethod
    def load_from_yaml(cls, file_path: str | Path = "config.yaml") -> Self:
        """Read the file, or return the defaults if there is none; raise InvalidConfig."""
        print_errors_briefly()
        path = Path(file_path)
        try:
            data = YAML(typ="safe").load(path.read_text("utf-8")) or {}
        except FileNotFoundError:
            data = {}
        except (OSError, UnicodeError, YAMLError) as error:
            raise InvalidConfig(f"{path}: {describe_yaml(error)}") from None
        if not isinstance(data, dict):
            raise InvalidConfig(f"{path}: expected sections such as 'koi_net:' and 'server:'")
        if isinstance(data.get("env"), dict):
            data["env"] = _resolve_names(data["env"])
        try:
            config = cls.model_validate(data)
        except ValidationError as error:
            where = path if path.exists() else f"{path.absolute()} does not exist, but is needed"
            raise InvalidConfig(f"{where}: {describe_invalid(error)}") from None
        for problem in unknown_keys(data, config):
            logger.warning("%s: %s", path, problem)
        config._file_path = path  # noqa: SLF001 (of the same class)
        return config

    def save_to_yaml(self) -> None:
        """Write the file, without the values of environment variables; raise InvalidConfig.

        Comments in the file are kept. A `SecretStr`, or a list that has one, is never written.
        """
        yaml = YAML()
        yaml.width = 4096
        data = self.model_dump(mode="json", exclude={"env"}, exclude_none=False)
        path = self._file_path.resolve()  # a link stays a link
        try:
            before = path.read_text("utf-8") if path.exists() else ""
            document = yaml.load(before)
            if not isinstance(document, dict):
                document = {}
            _update(document, data, self)
            text = StringIO()
            yaml.dump(document, text)
            if text.getvalue() != before:
                _write(path, text.getvalue().encode())
        except OSError as error:
            raise InvalidConfig(f"cannot write {self._file_path}: {error}") from None

    @contextmanager
    def mutate(self) -> Iterator[Self]:
        """Change settings in a `with` block, and write the file at its end."""
        yield self
        self.save_to_yaml()

    @staticmethod
    def node_class() -> type[ConfiguredNode]:
        """Return the class that `NodeInterface(config=…)` creates."""
        return ConfiguredNode

    def node_arguments(self, root: Path) -> dict[str, Any]:
        """Return the arguments of `NodeInterface` for a node with its files below `root`."""
        koi_net = self.koi_net
        directory = root / koi_net.cache_directory_path
        key = root / koi_net.private_key_pem_path
        identity = directory / "identity"
        try:
            _write_identity(koi_net, identity, key)
        except OSError as error:
            raise InvalidConfig(
                f"{self._file_path}: koi_net.cache_directory_path: {error}"
            ) from None
        url = koi_net.node_profile.base_url
        address = literal(urlsplit(url).hostname or "") if url else None
        if address is not None and address.is_unspecified:
            logger.warning(
                "%s: koi_net.node_profile.base_url: other nodes cannot connect to %s; set it to"
                " the URL at which they reach this node",
                self._file_path,
                url,
            )
        return {
            "name": koi_net.node_name,
            "profile": koi_net.node_profile,
            "identity_file_path": identity,
            "event_queues_file_path": root / koi_net.event_queues_path,
            "cache_directory_path": directory,
            "first_contact": koi_net.contact,
            "first_contact_token": getattr(self.env, "first_contact_token", None),
            "allow_unsigned": bool(koi_net.allow_unsigned),
            "rid_types_of_interest": koi_net.rid_types_of_interest,
            "successors": koi_net.successors,
            "key_path": key,
            "key_password": getattr(self.env, "priv_key_password", None),
        }

    def adopt(self, identity: NodeIdentity) -> None:
        """Copy a node's RID and public key into the configuration; both share one profile."""
        self.koi_net.node_rid = identity.rid
        self.koi_net.node_profile = identity.profile


class FullNodeConfig(BaseNodeConfig):
    """The configuration of a node with a web server."""

    server: ServerConfig = Field(default_factory=ServerConfig)

    @model_validator(mode="after")
    def _fill_in_url(self) -> Self:
        if not self.koi_net.node_profile.base_url:
            self.koi_net.node_profile.base_url = self.server.url
        return self


def _coordinator() -> KoiNetConfig:
    types: list[RIDType] = [KoiNetNode, KoiNetEdge]
    profile = FullNodeProfile(provides=NodeProvides(event=types, state=types))
    return KoiNetConfig(node_name="coordinator", node_profile=profile, rid_types_of_interest=types)


class CoordinatorConfig(FullNodeConfig):
    """The configuration of a coordinator, which provides and subscribes to all nodes and edges."""

    server: ServerConfig = Field(default_factory=lambda: ServerConfig(port=8080))
    koi_net: KoiNetConfig = Field(default_factory=_coordinator)


class PartialNodeConfig(BaseNodeConfig):
    """The configuration of a node that polls."""

    poller: PollerConfig = Field(default_factory=PollerConfig)


class NodeConfig(FullNodeConfig):
    """The configuration of koi-net 1.0 and 1.1, for `NodeInterface(config=…)`."""

    @model_validator(mode="after")
    def _read_named(self) -> Self:
        read_named(self.env)
        return self

    @classmethod
    def load_from_yaml(
        cls, file_path: str | Path = "config.yaml", generate_missing: bool = True
    ) -> Self:
        """Read the file, or create it if it does not exist; raise InvalidConfig."""
        config = super().load_from_yaml(file_path)
        if generate_missing:
            config.save_to_yaml()
        return config


def _write_identity(koi_net: KoiNetConfig, path: Path, key: Path) -> None:
    """Write the identity file with the configured RID, if its private key still exists."""
    rid = koi_net.node_rid
    path.parent.mkdir(parents=True, exist_ok=True)
    if rid is None:
        return
    if rid.names_key and not key.exists():
        logger.warning("%s is missing: %s gets a new key, and a new RID", key, koi_net.node_name)
        path.unlink(missing_ok=True)
        return
    identity = {"rid": str(rid), "profile": to_plain(koi_net.node_profile)}
    path.write_bytes(msgspec.json.encode(identity))


def _write(path: Path, data: bytes) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    try:
        write_atomically(path, data)
    except OSError as error:
        if error.errno != errno.EBUSY:
            raise
        path.write_bytes(data)  # a file that is mounted into a container cannot be replaced


def _update(document: dict[str, Any], data: dict[str, Any], section: object) -> None:
    """Copy values into a loaded document in place, which keeps its comments.

    `data` is the dump of `section`. A key that a model lacks is an unknown setting, and stays in
    the file; a key that a dict lacks was removed by the program.
    """
    if not isinstance(section, BaseModel) and not is_dataclass(section):
        for key in [key for key in document if key not in data]:
            del document[key]
    for key, value in data.items():
        if isinstance(value, dict):
            if not isinstance(document.get(key), dict):
                document[key] = {}
            _update(document[key], value, getattr(section, key, None))
        elif _MASKED not in str(value) and (key not in document or document[key] != value):
            document[key] = value


def _check_url(url: str) -> None:
    """Raise ValueError, which pydantic reports with the key, unless this is the URL of a node."""
    try:
        endpoint(url)
    except ForbiddenAddress:
        raise ValueError(f"expected a URL such as {EXAMPLE_URL}, not {url!r}") from None


__all__ = [
    "BaseNodeConfig",
    "CoordinatorConfig",
    "EnvConfig",
    "FullNodeConfig",
    "FullNodeProfile",
    "KoiNetConfig",
    "NodeConfig",
    "NodeContact",
    "NodeProfile",
    "NodeProvides",
    "PartialNodeConfig",
    "PartialNodeProfile",
    "PollerConfig",
    "ServerConfig",
]
