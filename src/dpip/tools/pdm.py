"""pdm."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Any

from dpip.base.http.urls import index_root
from dpip.tools.files import PROJECT_FILE, Table, nearest, read_toml, rows, table
from dpip.tools.model import CommandLine, IndexChoice, NamedIndex, Tool, UserAgent

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from dpip.base.http.invitation import Invitation

_SOURCES = ("tool", "pdm", "source")
_OWN_FILE = "pdm.toml"


class _Pdm(Tool):
    name = "pdm"
    manual = "https://pdm-project.org/latest/usage/config/"

    programs = ("pdm",)
    timeout_variables = ("PDM_REQUEST_TIMEOUT",)
    index_variables = ("PDM_PYPI_URL",)
    needs_dpip_run = True
    reads_pdm_settings = True
    # It also reads SSL_CERT_FILE, so it does not need that variable.
    loses_certificates_with_ca_bundle = True

    agents = ("pdm", "unearth")

    lock_name = "pdm.lock"
    lock_patterns = (lock_name,)
    lock_format = "pdm"
    always_reads_lock = True
    lock_names_indexes = False
    lock_omits_project = True
    locks_again = True

    project_file = PROJECT_FILE
    index_tables = ((PROJECT_FILE, _SOURCES),)
    expands_index_urls = True
    index_choice = IndexChoice.BY_PATTERNS
    install_command = "install"
    keys_with_groups = ("dev-dependencies",)
    options_for_everything = ("--group=:all",)
    package_switch = "distribution"
    keys_that_fetch_more = (
        *(("plugins",), ("options",)),
        *(("scripts", "pre_install"), ("scripts", "post_install")),
    )

    def user_agent(self, header: str) -> UserAgent:
        # unearth is its library for finding files, which other programs use too.
        return UserAgent(self, locks_all_files=header.startswith("pdm/"))

    def lock_files(self, command: CommandLine) -> list[Path] | None:
        if command.call.subcommand == "sync":
            return []
        if named_locks(command) or command.environ.get("PDM_LOCKFILE"):
            return None
        return super().lock_files(command)

    def index_role(self, row: Table, position: int) -> tuple[bool, bool]:
        return False, row.get("name") == "pypi"

    def indexes(self, command: CommandLine) -> Iterator[NamedIndex]:
        if command.may_start(self):
            for source in pdm_sources(_root_of(command), command.environ):
                for_all_names = not source.get("include_packages")
                yield NamedIndex(str(source.get("url")), self.name, for_all_names)

    def settings_files(self, command: CommandLine) -> Iterator[Path]:
        yield from super().settings_files(command)
        yield from _configuration_files(_root_of(command), command.environ)

    def has_own_certificates(self, command: CommandLine) -> bool:
        if not command.calls_of(self):
            return False
        root = _root_of(command)
        in_project = rows(read_toml(root / PROJECT_FILE), *_SOURCES)
        sources = [*pdm_sources(root, command.environ), *in_project]
        return any({"client_cert", "ca_certs"} & source.keys() for source in sources)

    def is_configured_in(self, pyproject: Table) -> bool:
        # These two tables belong to the build backend, which a project of any tool may have.
        return bool(table(pyproject, "tool", "pdm").keys() - {"build", "version"})

    def default_indexes(self, folder: Path, environ: Mapping[str, str]) -> list[Any]:
        sources = rows(read_toml(folder / PROJECT_FILE), *_SOURCES)
        named = [row.get("url") for row in sources if row.get("name") == "pypi"]
        configured = [table(each, "pypi").get("url") for each in pdm_documents(folder, environ)]
        return [*named, environ.get("PDM_PYPI_URL"), *reversed(configured)]

    def settings_beside(self, path: Path, environ: Mapping[str, str]) -> dict[Path, Table]:
        return {each: read_toml(each) for each in _configuration_files(path.parent, environ)}

    def may_confuse_sources(self, pyproject: Table, team: Invitation) -> bool:
        # It ignores the errors of a source, so it must have none but the team's.
        urls = {str(row.get("name")): str(row.get("url")) for row in rows(pyproject, *_SOURCES)}
        of_team = {index_root(team.private_url), index_root(team.index_url)}
        return "pypi" not in urls or not of_team.issuperset(map(index_root, urls.values()))

    def how_to_name_index(self, team: Invitation) -> str:
        return (
            f'give pyproject.toml only one [[tool.pdm.source]], with name = "pypi" and'
            f' url = "{team.index_url}"'
        )


PDM = _Pdm()


def named_locks(command: CommandLine) -> list[str]:
    """Return the paths that a command gives to pdm in the place of pdm.lock."""
    return command.possible_values(PDM, "lockfile")


def pdm_documents(folder: Path, environ: Mapping[str, str]) -> list[Table]:
    """Return pdm's own configuration: that of the user, then that of the project in a folder."""
    return [read_toml(path) for path in _configuration_files(folder, environ)]


def _root_of(command: CommandLine) -> Path:
    """Return the folder of the project, for which pdm looks upwards."""
    path = nearest(PROJECT_FILE, command.project)
    return path.parent if path else command.project


def _configuration_files(folder: Path, environ: Mapping[str, str]) -> list[Path]:
    import platformdirs  # noqa: PLC0415 - most commands do without it

    of_user = environ.get("PDM_CONFIG_FILE") or platformdirs.user_config_path("pdm") / "config.toml"
    return [Path(of_user), folder / _OWN_FILE]


def pdm_sources(folder: Path, environ: Mapping[str, str]) -> Iterator[Table]:
    """Yield the tables of indexes in pdm's own configuration."""
    for document in pdm_documents(folder, environ):
        default = table(document, "pypi")
        yield from (each for each in (default, *default.values()) if isinstance(each, dict))
