"""`setup.json`, which lists all that `dpip setup` has changed, for `--undo`."""

from __future__ import annotations

__lazy_modules__ = ["dpip.client.setup.changed_values", "dpip.client.setup.setup"]

import contextlib
import json
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

from dpip.base.files import output
from dpip.base.pip.variables import network_variables, user_environment
from dpip.client.setup.changed_values import ChangedValue, has_lost_changes, original_text
from dpip.client.setup.setup import read
from dpip.client.setup.shell_files import without_startup_line
from dpip.home import Home, prepare

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping


@dataclass
class SetupRecord:
    """All changes: files with their scope, new files and folders, and settings of the home.

    A setting has its value before and after, and so do the `values` in each file.
    `node` is the URL that tools use, and `port` its port.
    `is_for_team`: `dpip join` has set up the user account, so `dpip leave` undoes that.
    """

    node: str = ""
    port: int = 0
    is_for_team: bool = False
    needs_token: bool = False
    """The owner's tools have the token that they are to have, so the node trusts no socket."""
    can_tell_users: bool = False
    """The setup relies on the system to name a socket's user, so an unknown one is no reader."""
    has_installed_service: bool = True
    """False if the home has no service, or one that the user has installed."""
    has_started_node: bool = False
    """False if the user had started the node before."""
    variables: dict[str, str] = field(default_factory=dict)
    """Network variables, such as PIP_CLIENT_CERT, that a node does not get from an install."""
    files: dict[str, str] = field(default_factory=dict)
    values: dict[str, list[ChangedValue]] = field(default_factory=dict)
    created: list[str] = field(default_factory=list)
    settings: dict[str, list[Any]] = field(default_factory=dict)
    index_of_team: list[Any] = field(default_factory=list)
    """The setting `index_url` before and after `dpip join` has switched it, for `dpip leave`."""
    path: Path = Path()

    @classmethod
    def of(cls, home: Path) -> SetupRecord:
        """Read the record of a home."""
        try:
            fields = json.loads(Home(home).setup_record.read_text("utf-8"))
            return cls(**fields, path=Home(home).setup_record)
        except (OSError, TypeError, ValueError):
            return cls(path=Home(home).setup_record)

    def original_text(self, path: Path) -> str:
        """Return the text that a file would have now without `dpip setup`."""
        return without_startup_line(original_text(path, read(path), self._changed_in(path)))

    def has_lost_changes(self, path: Path) -> bool:
        """Return whether one of the `files` lacks something of dpip's, or cannot be read."""
        try:
            return has_lost_changes(path, read(path), self._changed_in(path))
        except OSError:
            return True

    def _changed_in(self, path: Path) -> list[ChangedValue]:
        # In JSON, each has become a plain list.
        return [ChangedValue(*each) for each in self.values.get(str(path), ())]

    def forget(self, name: str) -> None:
        """Remove a file that no longer has any change of dpip's."""
        self.files.pop(name, None)
        self.values.pop(name, None)

    @contextlib.contextmanager
    def saved(self) -> Iterator[None]:
        """Write the record at the end, also after an error."""
        prepare(self.path.parent)
        try:
            yield
        finally:
            if self.files or self.settings or self.index_of_team:
                facts = {key: value for key, value in asdict(self).items() if key != "path"}
                output.write(self.path, json.dumps(facts, indent=1).encode(), private=True)
            else:
                self.path.unlink(missing_ok=True)

    def keep_network_of(self, environ: Mapping[str, str]) -> None:
        """Set `variables` to those of this shell."""
        inherited = user_environment(environ)
        current = network_variables(environ)
        self.variables = {name: current[name] for name in current if name not in inherited}
