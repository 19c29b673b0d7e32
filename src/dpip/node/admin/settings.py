"""Changed settings in a running node: some apply at once, the others need a restart."""

from __future__ import annotations

import os
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from dpip import settings

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from dpip.ipc.answers import LaunchJson, ReloadedSettings
    from dpip.settings import Settings


@dataclass(frozen=True, slots=True)
class Launch:
    """How a node was started: the settings that were options, and whether dpip may restart it."""

    flags: Mapping[str, Any] = field(default_factory=dict)
    is_background: bool = False


class LiveSettings:
    """The settings of a running node.

    `appliers` maps names of settings to the function that applies them. It gets the settings in
    force after the change, and may raise DpipError.
    """

    def __init__(
        self,
        current: Settings,
        launch: Launch,
        appliers: Mapping[tuple[str, ...], Callable[[Settings], None]],
    ) -> None:
        self._current = current
        self._launch = launch
        self._appliers = appliers

    @property
    def current(self) -> Settings:
        """The settings in force."""
        return self._current

    async def reload_settings(self, name: str) -> ReloadedSettings:
        """Read `config.toml` again after the setting `name` was changed. Raises UsageError."""
        wanted = self._load()
        of_commands = {each: getattr(wanted, each) for each in settings.COMMAND_ONLY_SETTINGS}
        self._current = self._current._replace(**of_commands)
        for names, apply in self._appliers.items():
            updated = self._current._replace(**{each: getattr(wanted, each) for each in names})
            if updated != self._current:
                apply(updated)
                self._current = updated
        pending = [n for n in settings.names() if getattr(wanted, n) != getattr(self._current, n)]
        overrides, in_file = None, settings.saved(wanted.home)
        if getattr(in_file, name, None) != getattr(wanted, name, None):
            is_option = self._launch.flags.get(name) is not None
            variable = settings.ENVIRONMENT_PREFIX + name.upper()
            overrides = f"--{name.replace('_', '-')}" if is_option else variable
        return {"need_restart": pending, "overrides": overrides}

    async def in_force(self) -> dict[str, str]:
        """Return the settings in force, as text."""
        return settings.comparable(self._current)

    async def launch(self) -> LaunchJson | None:
        """Return what a restart needs; None if the node belongs to a terminal or a service."""
        if not self._launch.is_background:
            return None
        flags = {name: value for name, value in self._launch.flags.items() if name != "home"}
        return {"flags": flags, "environ": dict(os.environ), "any_port": self._load().port == 0}

    def _load(self) -> Settings:
        return settings.load({**self._launch.flags, "home": self._current.home})
