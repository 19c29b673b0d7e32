"""Settings of dpip: defaults < configuration file < environment < command line."""

import difflib
import os
import re
from collections.abc import Callable, Collection, Iterable, Mapping
from pathlib import Path
from typing import Annotated, Any, Literal, NamedTuple, cast, get_args

from dpip.base.errors import DpipError, UsageError
from dpip.base.files import toml
from dpip.base.files.text import read_text
from dpip.base.http.invitation import Invitation
from dpip.base.http.public_hosts import PublicHosts
from dpip.base.http.urls import is_http_url
from dpip.base.old_settings import migrated
from dpip.base.system.places import default_home, expand_home
from dpip.base.timeouts import Timeouts
from dpip.base.units import OFF, parse_duration, parse_size
from dpip.home import Home, check_not_foreign, check_owner, on_this_machine

DEFAULT_HOST = "127.0.0.1"
DEFAULT_PORT = 4747
DEFAULT_INDEX_FILE = Path(__file__).with_name("default-index.txt")
"""Written by `make release INDEX=…`: the published index that a new installation follows."""
ENVIRONMENT_PREFIX = "DPIP_"
_driver: str | None = None
SECRETS = frozenset({"cluster_secret", "database_url", "team"})
"""Settings that hold a password or a token. URLs may contain one too."""
PUBLIC_HOSTS = (
    "pypi", "download.pytorch.org/whl", "download-r2.pytorch.org/whl",
    "pypi.nvidia.com=pypi.nvidia.com",
    "github.com/*/*/releases/download", "codeberg.org/*/*/releases/download",
    "gitlab.com/*/*/-/releases", "releases.astral.sh/github/python-build-standalone",
)  # fmt: skip
PUBLIC_SERVICES = ("public-packages", "koi-net", "ipfs-gateway", "ipns-publishing")
"""What the setting `public_services` may list; see `node/access/public_services.py`."""
OSV_FEED = "https://osv-vulnerabilities.storage.googleapis.com/PyPI/all.zip"
"""What "on" stands for in the setting `osv_feeds`: the records of osv.dev about PyPI."""
MIN_SECRET_LENGTH = 32
MAX_PAGE_SIZE = 256 * 2**20
"""Bytes of a page, decompressed. Unlike a file, it is held in memory."""
SELECT_PACKAGES = (
    "index_url", "offline", "followed_indexes", "team", "cooldown", "cooldown_exceptions",
    "osv_feeds",
)  # fmt: skip
"""Settings that decide which packages a node offers."""
ONLY = "only:"
"""The prefix of an entry of `followed_indexes` that is the only source of its projects."""
OF_THE_TEAM = (
    "cooldown", "cooldown_exceptions", "osv_feeds", "public_hosts", "trusted_nodes", "name",
    "followed_indexes",
)  # fmt: skip
"""Settings that become a team's rules. With `database_url`, the database has them."""
COMMAND_ONLY_SETTINGS = ("link_mode", "indexes_without_login")
"""Settings that each command reads itself, and that mean nothing to a node."""
OF_THE_PRIMARY = ("host", "public_url", "tls_files")
"""Settings in the file of a shared home that describe one machine. Its secondaries ignore them."""


def default_index() -> tuple[str, ...]:
    """Return the published indexes that were built into this distribution of dpip."""
    try:
        return tuple(read_text(DEFAULT_INDEX_FILE).split())
    except OSError:
        return ()


def parse_seconds(text: str) -> float:
    """Return the seconds of a duration, or of a number without a unit. Raises UsageError."""
    is_number = re.fullmatch(r"-?(\d*\.)?\d+(e[+-]?\d+)?|inf", text.strip())
    return float(text) if is_number else parse_duration(text)


def cluster_address(text: str) -> tuple[str, int | None]:
    """Return host and port of the setting `cluster`; None means `peer_port`. Raises UsageError."""
    match = re.fullmatch(r"(http://)?([\w.-]+|\[[0-9a-fA-F:]+\])(?::(\d{1,5}))?/?", text)
    if match is None or int(match[3] or 0) > 65535:
        hint = "use a name such as dpip.example, or a URL such as http://dpip.example:4749"
        raise UsageError("not a DNS name or an http URL", hint=hint)
    return match[2].strip("[]"), int(match[3]) if match[3] else 80 if match[1] else None


_ON = frozenset({"1", "true", "yes", "on"})


def _similar(word: str, known: Iterable[str]) -> str | None:
    """Return the known word that a misspelt one most likely means."""
    return next(iter(difflib.get_close_matches(word, known, n=1)), None)


def _parse_choice(text: str, choices: Collection[str], description: str) -> str:
    if (word := text.strip().lower()) not in choices:
        similar = _similar(word, choices)
        raise UsageError(
            f"{text!r} is not {description}", hint=similar and f"did you mean {similar}?"
        )
    return word


def _parse_flag(text: str) -> bool:
    return _parse_choice(text, _ON | OFF, "on or off") in _ON


def _parse_deduplication(text: str) -> str:
    text = text.strip()
    if text.lower() in _ON:
        return "on"
    if text.lower() in OFF:
        return "off"
    if text.isdecimal():
        raise UsageError(f"{text!r} has no unit", hint=f"add one, as in {text}MB or {text}GB")
    return _checked_by(parse_size)(text)


def _parse_log_level(text: str) -> str:
    return _parse_choice(text, get_args(_Level), _LEVELS)


def _parse_link_mode(text: str) -> str:
    if text.strip().lower() == "symlink":
        # It is uv's fourth mode.
        hint = "use hardlink, with which environments outlive the cache"
        raise UsageError("dpip makes no symbolic links", hint=hint)
    return _parse_choice(text, get_args(_LinkMode), _LINK_MODES)


def _parse_list(text: str) -> tuple[str, ...]:
    return tuple(part.strip() for part in text.split(",") if part.strip())


def _parse_feeds(text: str) -> tuple[str, ...]:
    return _expand_feeds(_parse_list(text))


def _expand_feeds(entries: Iterable[str]) -> tuple[str, ...]:
    feeds = []
    for entry in entries:
        if entry.lower() in _ON:
            feeds.append(OSV_FEED)
        elif entry.lower() not in OFF:
            feeds.append(entry)
    return tuple(dict.fromkeys(feeds))


def _parse_hosts(text: str) -> tuple[str, ...]:
    entries = _parse_list(text)
    PublicHosts(entries)
    return entries


def _parse_services(text: str) -> tuple[str, ...]:
    return tuple(_parse_choice(name, PUBLIC_SERVICES, _SERVICES) for name in _parse_list(text))


def _parse_index_url(url: str) -> str:
    if url and not is_http_url(url.lower()):
        # The value is not repeated: there may be a password in it.
        hint = "use a URL such as https://index.example/simple/"
        raise UsageError("not an http or https URL", hint=hint)
    return url


def _parse_index_urls(text: str) -> tuple[str, ...]:
    return tuple(map(_parse_index_url, _parse_list(text)))


def _parse_kubo(text: str) -> str:
    # An unescaped "/" in a token would make the token a host name, which messages show.
    url, multiaddr = r"https?://([^/?#]*@)?[^/?#@]+(/[^@]*)?", r"/(ip[46]|dns[46]?)/[^@]+"
    is_url = re.fullmatch(url, text) and is_http_url(text)
    if text and not (is_url or re.fullmatch(multiaddr, text)):
        hint = "use a URL such as http://127.0.0.1:5001; in credentials, write / ? # as %2F %3F %23"
        raise UsageError("not an http or https URL, nor a multiaddr", hint=hint)
    if re.search(r"(?i)[\r\n]|%0[ad]", text):
        # The error about such a header would show the token.
        raise UsageError("the URL has a line break")
    return text


def _parse_database_url(text: str) -> str:
    # With an unescaped "@" or "/", a part of the password would be the host, which messages show.
    host = r"([\w.%-]*|\[[\w:.%]+\])(:\d+)?"
    url = rf"postgres(ql)?://([^/?@\s]*@)?{host}(,{host})*([/?][^@\s]*)?"
    if text and not re.fullmatch(url, text):
        raise UsageError(
            "not the URL of a PostgreSQL database",
            hint="use one such as postgresql://USER:PASSWORD@HOST/NAME; in the password, write"
            " @ / ? % as %40 %2F %3F %25",
        )
    return text


def _parse_cluster_secret(text: str) -> str:
    if 0 < len(text) < MIN_SECRET_LENGTH:
        # Anybody who sees a request can test guesses offline.
        message = f"shorter than {MIN_SECRET_LENGTH} characters"
        raise UsageError(message, hint="create one with `openssl rand -hex 32`")
    return text


def _parse_team(text: str) -> str:
    return text and Invitation.parse(text).text


def _checked_by(parse: Callable[[str], object]) -> Callable[[str], str]:
    """Return a parser that keeps the text, after `parse` has accepted it."""

    def check(text: str) -> str:
        if text:
            parse(text)
        return text

    return check


class _Kind(NamedTuple):
    """A type of setting: its name in errors, how text becomes a value, and its bounds."""

    description: str
    parse: Callable[[str], Any]
    lowest: float = 0
    highest: float = float("inf")
    """For a list, this limits the number of its items."""


_UNITS: dict[Callable[[str], Any], tuple[str, ...]] = {
    parse_size: ("TiB", "TB", "GiB", "GB", "MiB", "MB", "KiB", "kB", "B"),
    parse_seconds: ("d", "h", "m", "s"),
}
"""By the parser of a setting: the units in which it is shown, the largest first."""


Directory = Annotated[Path, _Kind("a path", Path)]
Text = Annotated[str, _Kind("text", str)]
Flag = Annotated[bool, _Kind("on or off", _parse_flag)]
OptionalFlag = Annotated[bool | None, _Kind("on or off", _parse_flag)]
TextList = Annotated[tuple[str, ...], _Kind("a list of strings", _parse_list)]
OptionalTextList = Annotated[tuple[str, ...] | None, _Kind("a list of strings", _parse_list)]
FeedList = Annotated[tuple[str, ...], _Kind("on, off or a list of strings", _parse_feeds)]
HostList = Annotated[tuple[str, ...], _Kind("a list of hosts", _parse_hosts)]
IndexList = Annotated[tuple[str, ...], _Kind("a list of URLs", _parse_index_urls)]
Port = Annotated[int, _Kind("a port from 0 to 65535", int, highest=65535)]
Seconds = Annotated[float, _Kind("a duration such as 30s or 5m", parse_seconds)]
Timeout = Annotated[float, _Kind("a duration of at most 1d", parse_seconds, highest=86400)]
Size = Annotated[int, _Kind("a size such as 500MB or 10GB", parse_size)]
PositiveSize = Annotated[int, _Kind("a size above 0, such as 500MB", parse_size, lowest=1)]
OptionalSize = Annotated[int | None, _Kind("a size such as 500MB or 10GB", parse_size)]
Deduplication = Annotated[str, _Kind("on, off or a size such as 2GB", _parse_deduplication)]
Duration = Annotated[str, _Kind("a duration such as '7 days'", _checked_by(parse_duration))]
IndexUrl = Annotated[str | None, _Kind("a URL", _parse_index_url)]
Cluster = Annotated[str, _Kind("a DNS name or a URL", _checked_by(cluster_address))]
Team = Annotated[str, _Kind("an invitation", _parse_team)]
ClusterSecret = Annotated[str, _Kind("text", _parse_cluster_secret)]
DatabaseUrl = Annotated[str, _Kind("a URL", _parse_database_url)]
KuboUrl = Annotated[str, _Kind("a URL", _parse_kubo)]
PemFiles = Annotated[tuple[str, ...], _Kind("one file or two", _parse_list, highest=2)]
_Level = Literal["debug", "info", "warning", "error"]
_LEVELS = "debug, info, warning or error"
LogLevel = Annotated[_Level, _Kind(_LEVELS, _parse_log_level)]
_LinkMode = Literal["clone", "copy", "hardlink"]
_LINK_MODES = "clone, copy or hardlink"
LinkMode = Annotated[_LinkMode, _Kind(_LINK_MODES, _parse_link_mode)]
_SERVICES = f"one of {', '.join(PUBLIC_SERVICES)}"
ServiceList = Annotated[tuple[str, ...], _Kind("a list of services", _parse_services)]


class Settings(NamedTuple):
    """All settings. A `Size` is in bytes and a `Timeout` in `Seconds`, however it was written."""

    home: Directory
    """Directory with all of dpip's data: settings, packages, keys, log."""
    host: Text = DEFAULT_HOST
    """Address to listen on. Change it only if other machines may use the node."""
    port: Port = DEFAULT_PORT
    """Port to listen on; 0 picks a free one. pip's cache depends on the port, so keep it fixed."""
    index_url: IndexUrl = None
    """URL of the upstream index (Simple API). If it is set, that index also answers for PyPI's
    URLs, such as those in a lock file. Default: the index that pip is configured with, which does
    not answer for them."""
    share_upstream: OptionalFlag = None
    """Whether upstream's packages are public, so that peers get them, and clients without a token
    if `public_services` allows that. Default: yes, unless upstream has ever needed credentials, or
    a confidential snapshot was imported. Packages from outside `public_hosts` reach strangers
    through a published index, or reach an IPFS daemon, only if this is on."""
    offline: Flag = False
    """Serve only what is stored; never contact upstream."""
    cache_extra_indexes: Flag = True
    """Also cache the other indexes and the URLs that a project or a tool names. Unless they are
    among `public_hosts`, that is for this user only."""
    public_hosts: HostList = PUBLIC_HOSTS
    """Hosts whose files nodes share with each other, if they need no credentials. An entry may have
    a path, in which `*` stands for one segment. `pypi` is pip's default index. `INDEX=FILES` lists
    an index and the place of its files, so that plain uv uses the node for it. Members of a team
    also have the team's entries."""
    indexes_without_login: IndexList = ()
    """URLs of indexes that need no login. dpip's own commands believe that such an index lacks a
    package, even if it has shown them nothing else. Its files are not shared."""
    name: Text = "dpip"
    """Name of the node, shown to its peers."""
    log_level: LogLevel = "info"
    """Log level of the node: "debug", "info", "warning" or "error". With "debug", commands also
    write their debug log, as with `-vv`, unless they get `-q` or `--json`."""
    team: Team = ""
    """Invitation to the team whose rules and packages this node uses. `dpip join` sets it."""
    lan: Flag = False
    """Find other nodes on the local network, and share public files with them."""
    cluster: Cluster = ""
    """Share public files with the nodes behind a DNS name, or with all that use one node's URL."""
    cluster_secret: ClusterSecret = ""
    """With this secret, `lan` and `cluster` admit only nodes that have it too."""
    peer_port: Port = 4749
    """Port for the peers of `lan` and `cluster`, on all addresses. If it is taken, a free one."""
    first_contact: TextList = ()
    """Peers to connect to at the start: URL or RID@URL, separated by commas."""
    followed_indexes: TextList = ()
    """Published indexes to follow, as `dpip index use` writes them; the first has priority."""
    dnslink_servers: TextList = ()
    """DNS servers for DNSLink records: ADDRESS or ADDRESS:PORT. Default: those of the system."""
    public_url: Text = ""
    """URL at which others reach this node, with a proxy's path. Default: where it listens."""
    public_services: ServiceList = ()
    """Services that clients without a token may use, separated by commas: "public-packages",
    "koi-net", "ipfs-gateway" and "ipns-publishing". Without this setting, other machines need a
    token or an address in `private_readers`. KOI-net is then open only on a node with
    `first_contact`, `trusted_nodes` or an added peer, and the gateway only on one that publishes an
    index."""
    allowed_hosts: TextList = ()
    """Additional host names that clients may use, such as pypi.example, separated by commas."""
    trusted_proxies: TextList = ()
    """Networks of reverse proxies whose X-Forwarded-For names the client, separated by commas."""
    peer_networks: TextList = ()
    """Private networks in which the node may connect to peers, such as 10.0.0.0/8, separated by
    commas."""
    trusted_nodes: TextList = ()
    """Peers whose events and blocks of public packages are trusted: RIDs or key hashes, separated
    by commas."""
    allow_unsigned: Flag = False
    """Accept peers that use KOI-net 1.0, which has no signatures."""
    private_readers: OptionalTextList = None
    """Networks whose clients may read all packages without a token, separated by commas. All other
    clients need one, also on this machine. Default: this machine's clients get public packages
    without a token, and nobody gets private ones."""
    cooldown: Duration = ""
    """Minimum age of the files on project pages, such as "7 days". Private packages are exempt."""
    cooldown_exceptions: TextList = ()
    """Exempt from the cooldown: names, patterns such as acme-*, and URLs of indexes, separated by
    commas."""
    osv_feeds: FeedList = ()
    """Blocks known malware. "on" stands for the feed of osv.dev, which is a third party. Other OSV
    feeds are ZIP or JSON files, or their URLs, separated by commas."""
    page_max_age: Seconds = 300.0
    """How long a cached project page is served without asking upstream, except to clients that
    refresh it."""
    upstream_timeout: Timeout = 30.0
    """Time without data after which a request to upstream fails."""
    max_file_size: PositiveSize = 16 * 2**30
    """Maximum size of a wheel, a source distribution or a page. Pages never exceed 256MiB."""
    deduplicate: Deduplication = ""
    """Store new packages as chunks that releases share, which takes processor time: on, off, or how
    much of them to keep as complete files too (on means 2GiB). By default only a mirror does it,
    and only with the packages beyond those 2GiB."""
    store_size: OptionalSize = None
    """Maximum disk space for all packages, such as 50GB; 0 means no limit. Default: a tenth of the
    disk, but at least 10GB; on a server, until four fifths of the disk are full."""
    link_mode: LinkMode = "clone"
    """How `dpip install` puts cached files into an environment: "clone" (copy-on-write where the
    file system has it, else a copy), "copy" or "hardlink". With hard links, editing a file changes
    it in all environments."""
    archive_url: Text = ""
    """Object store for packages, such as s3://bucket/prefix. Default: the data directory."""
    database_url: DatabaseUrl = ""
    """PostgreSQL database for the state of a team with several servers, such as
    postgresql://USER:PASSWORD@HOST/NAME. It needs `archive_url` and `dpip node migrate`. Default:
    SQLite, in the data directory."""
    kubo: KuboUrl = ""
    """URL or multiaddr of the RPC API of an IPFS daemon that is to hold the content too.
    Credentials go into the URL: http://USER:PASSWORD@HOST:5001 or http://TOKEN@HOST:5001."""
    tls_files: PemFiles = ()
    """PEM files for serving HTTPS too: the certificate chain and its private key, separated by a
    comma, or one file with both. Renewed files are loaded without a restart."""
    tls_port: Port = 4748
    """Port for HTTPS, if `tls_files` is set."""
    https_only: Flag = False
    """With `tls_files`: serve plain HTTP only on 127.0.0.1, where dpip's commands need it."""
    stop_timeout: Timeout = 10.0
    """How long a stopping node lets running downloads and uploads finish."""
    timeouts: Timeouts = Timeouts()
    """No setting of users, so it is not among `names`. It is here to reach all parts of a node."""

    @property
    def url(self) -> str:
        """Base URL of the node, without a trailing slash."""
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"http://{host}:{self.port}"

    @property
    def http_host(self) -> str:
        """The address on which the node listens for plain HTTP."""
        return DEFAULT_HOST if self.https_only else self.host

    @property
    def https_url(self) -> str:
        """Base URL at which the node listens for HTTPS; "" if it does not."""
        url = self._replace(port=self.tls_port).url
        return url.replace("http", "https", 1) if self.tls_files else ""

    @property
    def page_size_limit(self) -> int:
        """Maximum bytes of a page, decompressed."""
        return min(self.max_file_size, MAX_PAGE_SIZE)


def load(
    flags: Mapping[str, Any] | None = None,
    environ: Mapping[str, str] = os.environ,
    *,
    for_node: bool = False,
) -> Settings:
    """Return the effective settings; flags that are None are ignored.

    `for_node`: the caller is about to start a node, so a new home is created.
    Raises UsageError for an unknown setting or an invalid value.
    """
    given = {key: value for key, value in (flags or {}).items() if value is not None}
    home = find_home(given.get("home"), environ)
    in_file = from_file(Home(home).config)
    if Home(home).is_secondary:
        in_file = {name: value for name, value in in_file.items() if name not in OF_THE_PRIMARY}
    merged = {**in_file, **from_environment(environ), **given}
    merged["home"] = str(home)
    values = {key: coerce(key, value) for key, value in merged.items()}
    # Only now, so that invalid settings leave the home as it is.
    if for_node and on_this_machine(home, creates=True) != home:
        return load(flags, environ)  # another machine was first
    if "followed_indexes" not in values:
        values["followed_indexes"] = default_index()
    return Settings(**values, timeouts=Timeouts.from_environment(environ))


def saved(home: Path) -> Settings:
    """Return the settings of a home without those of the environment. Raises UsageError."""
    return load({"home": home}, environ={})


def register_driver(module: str) -> None:
    """Name the module that handles `database_url`: a `Driver` of `store/state/shared_database.py`.

    Each entry point of a process calls this. The module is imported only for a home that needs it.
    """
    global _driver  # noqa: PLW0603 - it holds for the whole process
    _driver = module


def registered_driver() -> str | None:
    """Return the name that `register_driver` has got."""
    return _driver


def has_database(home: Path) -> bool:
    """Return whether `database_url` is set. Unlike `load`, this works with invalid settings."""
    if "database_url" in from_environment(os.environ):
        return True
    try:
        return bool(toml.parse(read_text(Home(home).config)).get("database_url"))
    except (OSError, ValueError):
        return False


def has_debug_level() -> bool:
    """Return whether `log_level` is "debug". Unlike `load`, this works with invalid settings."""
    level = os.environ.get(f"{ENVIRONMENT_PREFIX}LOG_LEVEL")
    try:
        if not level:
            text = read_text(Home(find_home()).config)
            # Every command asks, so the file is parsed only if it can have that level.
            level = toml.parse(text).get("log_level") if "debug" in text.lower() else None
    except (OSError, ValueError, DpipError):
        return False
    return str(level).strip().lower() == "debug"


def comparable(settings: Settings) -> dict[str, str]:
    """Return all settings as text that is equal for equal values."""
    return {name: str(getattr(settings, name)).rstrip("/") for name in names()}


def as_text(name: str, value: Any) -> str:
    """Return the value of a setting as one would write it for `dpip config set`."""
    if value is None:
        return ""
    if (parse := _kind_of(name).parse) in _UNITS:
        for unit in _UNITS[parse]:
            if value and value % (scale := parse(f"1{unit}")) == 0:
                return f"{int(value // scale)}{unit}"
        return str(value) if value else "0"
    if isinstance(value, bool):
        return "on" if value else "off"
    if isinstance(value, tuple | list):
        return ",".join(value)
    return str(value)


def has_unit(name: str) -> bool:
    """Return whether a setting is a number of bytes or seconds, which is written with a unit."""
    return _kind_of(name).parse in _UNITS


def is_quantity(name: str) -> bool:
    """Return whether a setting is a size or a duration, even if it is kept as text."""
    return has_unit(name) or Settings.__annotations__[name] is Duration


def _kind_of(name: str) -> _Kind:
    return cast("_Kind", get_args(Settings.__annotations__[name])[1])


def find_home(flag: str | Path | None = None, environ: Mapping[str, str] = os.environ) -> Path:
    """Return the home directory as `on_this_machine` does, without reading its configuration.

    Raises HomeOfAnotherUser and NotAHome.
    """
    home = named_home(flag, environ)
    check_owner(home)
    check_not_foreign(home)
    return on_this_machine(home)


def named_home(flag: str | Path | None = None, environ: Mapping[str, str] = os.environ) -> Path:
    """Return the path of the home directory, without looking at what is there."""
    return expand_home(flag or environ.get(ENVIRONMENT_PREFIX + "HOME") or default_home())


def names() -> tuple[str, ...]:
    """Return the names of all settings."""
    return tuple(name for name in Settings.__annotations__ if name != "timeouts")


def from_environment(environ: Mapping[str, str]) -> dict[str, Any]:
    """Return the settings that variables give, as text."""
    strings = {name: environ.get(ENVIRONMENT_PREFIX + name.upper()) for name in names()}
    return {name: text for name, text in strings.items() if text}


def origins(home: Path) -> dict[str, str]:
    """Return where the value of each setting comes from: "environment", "file" or "default"."""
    origins = dict.fromkeys(names(), "default")
    origins |= dict.fromkeys(from_file(Home(home).config), "file")
    return origins | dict.fromkeys(from_environment(os.environ), "environment")


def from_file(path: Path) -> dict[str, Any]:
    """Return the settings in a configuration file; a missing file has none.

    Raises UsageError for a file that cannot be read and for unknown settings.
    """
    if not (path.exists() or path.is_symlink()):
        return {}
    try:
        values = toml.parse(read_text(path))
    except (OSError, ValueError) as error:
        raise UsageError(f"cannot read {path}: {error}") from None
    values = migrated(path, values)
    for name in values:
        check_name(name, path)
    return values


def check_name(name: str, path: Path | None = None) -> None:
    """Raise UsageError, with the most similar name, unless a setting has this name.

    `path` is the file in which the name was found.
    """
    if name in names():
        return
    place = f"{path}: " if path else ""
    similar = _similar(name, names())
    hint = f"did you mean {similar}?" if similar else "see `dpip config list`"
    if path and not similar and name.isidentifier():
        hint = f"remove it with `dpip config unset {name}`"
    raise UsageError(f"{place}unknown setting {name!r}", hint=hint)


def coerce(name: str, value: Any) -> Any:
    """Convert text, or a value from a TOML file, to the type of its setting.

    Raises UsageError for an unknown setting or an invalid value.
    """
    check_name(name)
    value_type, kind = get_args(Settings.__annotations__[name])
    try:
        if kind.parse in {_parse_feeds, _parse_deduplication} and isinstance(value, bool):
            value = str(value)
        elif kind.parse is _parse_feeds and isinstance(value, list | tuple):
            # In a list too, "on" must not pass for the name of a file.
            value = _expand_feeds(_validated(value, value_type, kind))
        elif kind.parse is _parse_services and isinstance(value, list | tuple):
            # The names in a TOML list must be checked too.
            value = ",".join(_validated(value, value_type, kind))
        parsed = kind.parse(value) if isinstance(value, str) else value
        if kind.parse is parse_size and str(value).strip().isdecimal() and 0 < parsed < 10**6:
            # Nobody means 20 bytes, and such a limit would empty the store.
            hint = f"add a unit, as in {parsed}MB or {parsed}GB"
            raise UsageError(f"{value!r} would be a number of bytes", hint=hint)
        return _validated(parsed, value_type, kind)
    except UsageError as error:
        raise UsageError(f"setting {name}: {error.message}", hint=error.hint) from None
    except (ValueError, OverflowError):
        shown = "the value" if name in SECRETS else repr(value)
        raise UsageError(f"setting {name}: {shown} is not {kind.description}") from None


def _validated(value: object, value_type: Any, kind: _Kind) -> Any:
    """Return a value as its type. Raises ValueError if it is of another, or out of bounds."""
    if isinstance(value, list | tuple):
        value = tuple(value)
        are_strings = all(isinstance(item, str) for item in value)
        is_list = tuple[str, ...] in {value_type, *get_args(value_type)}
        is_valid = is_list and are_strings and len(value) <= kind.highest
    elif isinstance(value, int | float):
        if value_type is float and type(value) is int:
            value = float(value)
        # Not `isinstance`, for which `true` is a port.
        has_type = type(value) in {value_type, *get_args(value_type)}
        is_valid = has_type and kind.lowest <= value <= kind.highest
    else:
        # These come from a parser, which has checked them. TOML also has tables and dates.
        is_valid = isinstance(value, str | Path)
    if not is_valid:
        raise ValueError(kind.description)
    return value
