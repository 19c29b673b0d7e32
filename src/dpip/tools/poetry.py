"""poetry."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.http.urls import index_root
from dpip.tools.files import PROJECT_FILE, Table, read_toml, rows, table
from dpip.tools.model import CommandLine, IndexChoice, Tool

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from dpip.base.http.invitation import Invitation

_SOURCES = ("tool", "poetry", "source")


class _Poetry(Tool):
    name = "poetry"
    manual = "https://python-poetry.org/docs/repositories/"

    programs = ("poetry",)
    timeout_variables = ("POETRY_REQUESTS_TIMEOUT",)
    needs_mirror_plugin = True

    agents = ("poetry",)
    ignores_login_errors = True

    lock_name = "poetry.lock"
    lock_patterns = (lock_name,)
    lock_format = "poetry"
    always_reads_lock = True
    lock_has_urls = False
    lock_omits_project = True

    project_file = PROJECT_FILE
    index_tables = ((PROJECT_FILE, _SOURCES),)
    index_choice = IndexChoice.BY_PRIORITY
    install_command = "install"
    keys_with_groups = ("group", "dev-dependencies")
    options_for_everything = ("--all-extras", "--all-groups")
    package_switch = "package-mode"
    keys_that_fetch_more = (("requires-plugins",), ("build-constraints",))

    def index_role(self, row: Table, position: int) -> tuple[bool, bool]:
        return row.get("priority") == "explicit", row.get("priority") == "default"

    def credentials_prefix(self, index_name: str) -> str:
        # poetry refuses a source "pypi" that has a URL. Its variables hold the token for uploads.
        return "" if index_name == "PYPI" else f"POETRY_HTTP_BASIC_{index_name}"

    def has_own_certificates(self, command: CommandLine) -> bool:
        if any(name.startswith("POETRY_CERTIFICATES_") for name in command.environ):
            return True
        return bool(command.calls_of(self)) and bool(
            table(read_toml(poetry_folder(command.environ) / "auth.toml"), "certificates")
        )

    def is_configured_in(self, pyproject: Table) -> bool:
        return self.name in table(pyproject, "tool")

    def settings_beside(self, path: Path, environ: Mapping[str, str]) -> dict[Path, Table]:
        files = (path.with_name("poetry.toml"), poetry_folder(environ) / "config.toml")
        return {each: read_toml(each) for each in files}

    def may_confuse_sources(self, pyproject: Table, team: Invitation) -> bool:
        priorities = {
            index_root(str(row.get("url"))): row.get("priority", "primary")
            for row in rows(pyproject, *_SOURCES)
            if row.get("priority") != "explicit"
        }
        primary = [url for url, priority in priorities.items() if priority != "supplemental"]
        if primary == [index_root(team.index_url)]:
            # Without a token, `/simple/` answers 404 for a private name.
            return len(priorities) > 1
        return primary != [index_root(team.private_url)]

    def how_to_name_index(self, team: Invitation) -> str:
        return (
            f"run `poetry source add team {team.private_url}`, and make every other source"
            " supplemental, as with `poetry source add --priority supplemental PyPI`"
        )


POETRY = _Poetry()


def poetry_dependencies(settings: Table) -> Iterator[tuple[str, Table]]:
    """Yield the name and the table of each dependency. One that is only a version has no keys.

    Args:
        settings: The table `[tool.poetry]`.
    """
    groups = (table(each, "dependencies") for each in table(settings, "group").values())
    for each in (table(settings, "dependencies"), table(settings, "dev-dependencies"), *groups):
        for name, entry in each.items():
            yield from ((name, row) for row in rows(each, name) or [table(entry)])


def names_from_pypi(settings: Table) -> list[str]:
    """Return the packages with `source = "pypi"`, which stands for the default index.

    Args:
        settings: The table `[tool.poetry]`.
    """
    entries = poetry_dependencies(settings)
    return [name for name, entry in entries if str(entry.get("source")).lower() == "pypi"]


def poetry_folder(environ: Mapping[str, str]) -> Path:
    """Return the folder with the configuration of poetry for this user."""
    import platformdirs  # noqa: PLC0415 - most commands do without it

    usual = platformdirs.user_config_dir("pypoetry", appauthor=False, roaming=True)
    return Path(environ.get("POETRY_CONFIG_DIR") or usual)
