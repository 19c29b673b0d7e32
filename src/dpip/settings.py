"""Settings of dpip: defaults < configuration file < environment < command line."""

from __future__ import annotations

import dataclasses
import os
import re
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

from dpip.errors import UsageError
from dpip.home import Home

if TYPE_CHECKING:
    from collections.abc import Mapping

DEFAULT_HOST = "127.0.0.1"
DEFAULT_PORT = 4747
DEFAULT_INDEX_FILE = Path(__file__).with_name("default-index.txt")
"""Written by `make release INDEX=…`: the published index that a new installation follows."""
THIS_MACHINE = ("127.0.0.0/8", "::1/128")
ENVIRONMENT_PREFIX = "DPIP_"
SECRETS = frozenset({"fleet_secret", "kubo_authorization"})
"""Settings that hold a password or a token. URLs may contain one too."""
MIN_SECRET_LENGTH = 32


def default_home() -> Path:
    """Return the home directory that is used if DPIP_HOME is not set."""
    import platformdirs

    return Path(platformdirs.user_data_dir("dpip", appauthor=False))


def default_index() -> tuple[str, ...]:
    """Return the published indexes that were built into this distribution of dpip."""
    try:
        return tuple(DEFAULT_INDEX_FILE.read_text("utf-8").split())
    except OSError:
        return ()


@dataclass(frozen=True, slots=True)
class Settings:
    """All settings. Sizes are in bytes, or text such as `10GB`; durations are in seconds."""

    home: Path = field(default_factory=default_home)
    """Directory with all of dpip's data: catalog, archives, keys, log."""
    host: str = DEFAULT_HOST
    """Address to listen on. Change it only if other machines may use the node."""
    port: int = DEFAULT_PORT
    """Port to listen on; 0 picks a free one. pip's cache depends on the port, so keep it fixed."""
    index_url: str | None = None
    """URL of the upstream index (Simple API). Default: the index that pip is configured with."""
    offline: bool = False
    """Serve only what is stored; never contact upstream."""
    cache_extra_indexes: bool = True
    """Also cache the other indexes that a project or a tool names, for this user only."""
    name: str = "dpip"
    """Name of the node, shown to its peers."""
    log_level: str = "info"
    """Log level of the node: "debug", "info", "warning" or "error"."""
    lan: bool = False
    """Find other nodes on the local network, and share public files with them."""
    cluster: str = ""
    """Share public files with the nodes behind a DNS name, or with all that use one node's URL."""
    fleet_secret: str = ""
    """Peers of `lan` and `cluster` with this secret are trusted to pass on upstream's pages."""
    peer_port: int = 4749
    """Port for the peers of `lan` and `cluster`, on all addresses. If it is taken, a free one."""
    first_contact: tuple[str, ...] = ()
    """Peers to connect to at the start: URL or RID@URL, separated by commas."""
    index: tuple[str, ...] = field(default_factory=default_index)
    """Published indexes to follow, as `dpip index use` writes them; the first has priority."""
    dnslink_servers: tuple[str, ...] = ()
    """DNS servers for DNSLink records: ADDRESS or ADDRESS:PORT. Default: those of the system."""
    public_url: str = ""
    """Base URL at which peers reach this node. Default: the address that it listens on."""
    allowed_hosts: tuple[str, ...] = ()
    """Additional host names that clients may use, such as pypi.example, separated by commas."""
    peer_networks: tuple[str, ...] = ()
    """Private networks in which the node may connect to peers, such as 10.0.0.0/8, separated by
    commas."""
    trusted_nodes: tuple[str, ...] = ()
    """Peers trusted for news about public packages: RIDs or key hashes, separated by commas."""
    trusted_root: str = ""
    """Trusted root file (JSON) for verifying attestations. Default: Sigstore's public instance."""
    allow_unsigned: bool = False
    """Accept peers that use KOI-net 1.0, which has no signatures."""
    private_nodes: tuple[str, ...] = ()
    """Peers that may read private packages: RIDs or key hashes, separated by commas."""
    private_readers: tuple[str, ...] = THIS_MACHINE
    """Networks whose clients may read private packages without a token, separated by commas."""
    cooldown: str = ""
    """Minimum age of the files on project pages, such as "7 days". Private packages are exempt."""
    cooldown_exceptions: tuple[str, ...] = ()
    """Exempt from the cooldown: names, patterns such as acme-*, and URLs of indexes, separated by
    commas."""
    osv_feeds: tuple[str, ...] = ()
    """OSV records for blocking malware and for audits: files, folders or URLs, separated by
    commas."""
    page_max_age: float = 300.0
    """Seconds for which a cached project page is served without asking upstream, except to clients
    that refresh it."""
    upstream_timeout: float = 30.0
    """Seconds without data after which a request to upstream fails."""
    max_page_size: int = 256 * 2**20
    """Maximum size of a project page, decompressed."""
    max_file_size: int = 16 * 2**30
    """Maximum size of a wheel or source distribution."""
    deduplicate: bool = False
    """Store new archives as chunks that releases share, which takes processor time. Mirrors always
    do."""
    hot_size: int = 2 * 2**30
    """Maximum disk space for complete archives that are also stored as chunks."""
    store_size: int = 0
    """Maximum disk space for all packages, such as 50GB; 0 means no limit."""
    archive_url: str = ""
    """Object store for archives, such as s3://bucket/prefix. Default: the home."""
    engine: str = "embedded"
    """Where content is stored: "embedded", or "kubo" for a separate IPFS daemon."""
    kubo_api: str = "http://127.0.0.1:5001"
    """URL of the IPFS daemon's RPC API, for the engine "kubo"."""
    kubo_authorization: str = ""
    """Credentials for the IPFS daemon's RPC API: a bearer token, or user:password."""
    tls_certificate: str = ""
    """PEM file with the certificate chain. If set, the node also serves HTTPS, with HTTP/2."""
    tls_key: str = ""
    """PEM file with the private key of the certificate."""
    tls_port: int = 4748
    """Port for HTTPS, if a certificate is configured."""

    @property
    def url(self) -> str:
        """Base URL of the node, without a trailing slash."""
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"http://{host}:{self.port}"


def load(
    flags: Mapping[str, Any] | None = None, environ: Mapping[str, str] | None = None
) -> Settings:
    """Return the effective settings; flags that are None are ignored.

    Raises UsageError for an unknown setting or an invalid value.
    """
    given = {key: value for key, value in (flags or {}).items() if value is not None}
    environ = os.environ if environ is None else environ
    from_environment = _from_environment(environ)
    home = Path(given.get("home") or from_environment.get("home") or default_home()).expanduser()
    merged: dict[str, Any] = {**from_file(Home(home).config), **from_environment, **given}
    merged["home"] = home
    return Settings(**{key: coerce(key, value) for key, value in merged.items()})


def field_types() -> dict[str, str]:
    """Return the type of each setting as it is written in `Settings`."""
    return {f.name: str(f.type) for f in dataclasses.fields(Settings)}


def _from_environment(environ: Mapping[str, str]) -> dict[str, Any]:
    known = field_types()
    return {
        key: environ[ENVIRONMENT_PREFIX + key.upper()]
        for key in known
        if environ.get(ENVIRONMENT_PREFIX + key.upper())
    }


def origins(home: Path) -> dict[str, str]:
    """Return where the value of each setting comes from: "environment", "file" or "default"."""
    from_environment = _from_environment(os.environ)
    in_file = from_file(Home(home).config)
    return {
        name: "environment"
        if name in from_environment
        else "file"
        if name in in_file
        else "default"
        for name in field_types()
    }


def from_file(path: Path) -> dict[str, Any]:
    """Return the settings in a configuration file; a missing file has none.

    Raises UsageError for a file that cannot be read and for unknown settings.
    """
    if not path.is_file():
        return {}
    import tomllib

    try:
        values = tomllib.loads(path.read_text("utf-8"))
    except (OSError, ValueError) as error:
        raise UsageError(f"cannot read {path}: {error}") from None
    unknown = sorted(values.keys() - field_types().keys())
    if unknown:
        raise UsageError(f"{path}: unknown setting {unknown[0]!r}", hint="see `dpip config list`")
    return values


def _number(key: str, value: float) -> float:
    most = 65535 if key.endswith("port") else float("inf")
    if not 0 <= value <= most:
        raise UsageError(f"setting {key}: {value} is out of range")
    return value


_SIZE = re.compile(r"(\d+(?:\.\d+)?)\s*(?:([kmgt])(i?b)?|b|bytes)", re.IGNORECASE)


def parse_size(value: str | int) -> int:
    """Return the bytes of `10GB`, `500 MB`, `1.5 GiB` or `4096`. Raises ValueError.

    As in GNU programs, kB, MB, GB and TB are powers of 1000; KiB and K, MiB and M, … of 1024.
    """
    found = _SIZE.fullmatch(value.strip()) if isinstance(value, str) else None
    if found is None:
        return int(value)
    number, prefix, unit = found.groups()
    base = 1000 if (unit or "").lower() == "b" else 1024
    scale: int = base ** " kmgt".index((prefix or " ").lower())
    return round(float(number) * scale)


_DURATION = r"(\d{1,9}(?:\.\d+)?) *(w(?:eek)?|d(?:ay)?|h(?:our)?|m(?:in|inute)?|s(?:ec|econd)?)s? *"
_SECONDS = {"w": 7 * 86400, "d": 86400, "h": 3600, "m": 60, "s": 1}


def parse_duration(text: str) -> float:
    """Return the seconds of `7 days`, `1d 12h` or `P7D`; 0 for "" and "0". Raises UsageError."""
    plain = text.strip().lower()
    if plain in {"", *_FALSE}:
        return 0.0
    # In ISO 8601, an M before the T means months.
    if found := re.fullmatch(r"p([\dwd]*)(?:t(\w+))?", plain):
        plain = found[1] + (found[2] or "")
    if not re.fullmatch(f"(?:{_DURATION})+", plain):
        raise UsageError(f"invalid duration: {text!r}", hint="use one such as '7 days' or 12h")
    return sum(float(number) * _SECONDS[unit[0]] for number, unit in re.findall(_DURATION, plain))


_NAMES = {"int": "an integer", "float": "a number", "bool": "true or false", "Path": "a path"}
_TRUE, _FALSE = {"1", "true", "yes", "on"}, {"0", "false", "no", "off"}


def coerce(key: str, value: Any) -> Any:
    """Convert a value from the environment or a file to the type of its setting.

    Raises UsageError for an unknown setting or an invalid value.
    """
    kinds = field_types()
    if key not in kinds:
        raise UsageError(f"unknown setting {key!r}", hint="see `dpip config list`")
    kind = kinds[key]
    try:
        if kind == "Path":
            return Path(value).expanduser()
        if kind == "bool":
            return value if isinstance(value, bool) else _boolean(str(value))
        if kind in {"int", "float"}:
            if key.endswith("_size"):
                value = parse_size(value)
            return _number(key, int(value) if kind == "int" else float(value))
        if kind.startswith("tuple"):
            parts = value.split(",") if isinstance(value, str) else value
            return tuple(text for text in (str(part).strip() for part in parts) if text)
    except (TypeError, ValueError):
        expected = (
            "a size such as 500MB or 10GB" if key.endswith("_size") else _NAMES.get(kind, "a list")
        )
        raise UsageError(f"setting {key}: {value!r} is not {expected}") from None
    if key == "cooldown":
        parse_duration(str(value))
    if key == "index_url" and value:
        _check_index_url(str(value))
    if key == "cluster" and value:
        cluster_address(str(value))
    if key == "fleet_secret" and value and len(str(value)) < MIN_SECRET_LENGTH:
        # Anybody who sees a request can test guesses offline.
        message = f"setting fleet_secret: shorter than {MIN_SECRET_LENGTH} characters"
        raise UsageError(message, hint="create one with `openssl rand -hex 32`")
    return str(value) if value is not None else None


def cluster_address(text: str) -> tuple[str, int | None]:
    """Return host and port of the setting `cluster`; None means `peer_port`. Raises UsageError."""
    found = re.fullmatch(r"(http://)?([\w.-]+|\[[0-9a-fA-F:]+\])(?::(\d{1,5}))?/?", text)
    if found is None or int(found[3] or 0) > 65535:
        hint = "use a name such as dpip.example, or a URL such as http://dpip.example:4749"
        raise UsageError("setting cluster: not a DNS name or an http URL", hint=hint)
    return found[2].strip("[]"), int(found[3]) if found[3] else 80 if found[1] else None


def _check_index_url(url: str) -> None:
    if not url.lower().startswith(("http://", "https://")):
        # The value is not repeated: there may be a password in it.
        hint = "use a URL such as https://index.example/simple/"
        raise UsageError("setting index_url: not an http or https URL", hint=hint)


def _boolean(text: str) -> bool:
    lowered = text.strip().lower()
    if lowered in _TRUE:
        return True
    if lowered in _FALSE:
        return False
    raise ValueError(text)
