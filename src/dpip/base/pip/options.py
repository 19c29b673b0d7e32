"""The options of `pip install` as settings: how they combine, and what each means for a resolve.

Any option of pip can also be set in pip.conf or by a variable. `config.py` reads those,
and `combine` applies pip's rules to them, for all commands. `dpip install` leaves the job to pip if
it meets one that it does not know. The commands that choose files themselves cannot do that, so
they look each one up in `EFFECTS`. A test compares that table with the real pip.

See https://pip.pypa.io/en/stable/topics/configuration/
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Literal, NamedTuple

from dpip.base.pip.option_table import options_of_installs

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

Effect = Literal["obeyed", "no effect", "warning", "error"]

_OBEYED = (
    "index-url", "extra-index-url", "no-index", "find-links",
    "only-binary", "no-binary", "prefer-binary", "pre", "all-releases", "only-final",
    "uploaded-prior-to", "constraint", "ignore-requires-python",
    "build-constraint", "no-build-isolation", "config-settings",
    "trusted-host", "proxy", "cert", "client-cert",
)  # fmt: skip
_ERROR = (
    # What one install is to contain. A lock file must follow from its inputs instead.
    "requirement", "editable", "group", "requirements-from-script", "no-deps", "only-deps",
    # Another target than this machine, which a command has to name itself.
    "python", "python-version", "platform", "implementation", "abi",
    # An old name of `index-url`.
    "pypi-url",
)  # fmt: skip
_WARNING = (
    # Obeying it would reject the very requirements from which the hashes are to be made.
    "require-hashes",
    # Ways that pip has given up, or keeps only for old setups.
    "use-deprecated", "no-use-pep517", "global-option", "install-option",
)  # fmt: skip
_NO_EFFECT = (
    # Where and how files are installed, and what happens to those that are there.
    "target", "user", "root", "prefix", "src", "dry-run", "compile", "upgrade", "upgrade-strategy",
    "force-reinstall", "ignore-installed", "break-system-packages", "require-virtualenv",
    "exists-action", "no-clean", "no-require-hashes", "use-pep517", "check-build-dependencies",
    # How pip itself works.
    "cache-dir", "no-cache-dir", "refresh-package", "timeout", "retries", "resume-retries",
    "keyring-provider", "no-proxy-env", "no-input", "isolated", "use-feature",
    # What it prints.
    "verbose", "quiet", "log", "report", "debug", "progress-bar", "no-color", "help", "version",
    "warn-conflicts", "warn-script-location", "root-user-action", "disable-pip-version-check",
    "no-python-version-warning",
)  # fmt: skip
EFFECTS: Mapping[str, Effect] = {
    **dict.fromkeys(_OBEYED, "obeyed"),
    **dict.fromkeys(_ERROR, "error"),
    **dict.fromkeys(_WARNING, "warning"),
    **dict.fromkeys(_NO_EFFECT, "no effect"),
}
"""What a setting does to the choice of files. docs/reference/tool-settings.md has this table."""

NEGATIONS = {
    "no-compile": "compile",
    "no-warn-conflicts": "warn-conflicts",
    "no-user": "user",
    "no-warn-script-location": "warn-script-location",
}
_LISTS = frozenset({
    "extra-index-url", "find-links", "trusted-host", "constraint", "build-constraint",
    "requirement", "editable",
})  # fmt: skip
"""Their values are separated by white space."""
_CUMULATIVE = frozenset(
    {"only-binary", "no-binary", "all-releases", "only-final", "config-settings"}
)
"""These add to an earlier section. All others replace it."""
_SWITCHES = {
    **dict.fromkeys(("y", "yes", "t", "true", "on", "1"), True),
    **dict.fromkeys(("n", "no", "f", "false", "off", "0"), False),
}


class PipSetting(NamedTuple):
    """One value of a setting. The `key` is as in pip.conf, such as "only-binary"."""

    key: str
    value: str

    @property
    def name(self) -> str:
        """The usual name of its option, without dashes in front."""
        # Not a mistake: pip takes `no-compile = yes` to mean `compile = yes`.
        name = options_of_installs().names.get(f"--{self.key}", self.key)
        return NEGATIONS.get(name, name)

    @property
    def effect(self) -> Effect | None:
        """What it does to the choice of files; None if dpip does not know it."""
        return EFFECTS.get(self.key) or EFFECTS.get(self.name)

    @property
    def switch(self) -> bool | None:
        """Its value as that of a flag; None if it is neither a yes nor a no."""
        return _SWITCHES.get(self.value.lower())


def extra_indexes_in_force(
    configured: Iterable[str], in_files: Iterable[tuple[str, str]]
) -> list[str]:
    """Return the extra indexes that pip asks once it has read its requirements files.

    In such a file, `--index-url` turns off all indexes that were named before it: in earlier lines,
    in earlier or included files, on the command line, and in pip's settings. Anywhere else it only
    replaces the main index. uv has no such rule. The source is `handle_option_line` in pip's
    `req_file.py`.

    `configured` are those in pip's settings and on its command line. `in_files` are the options in
    the files, such as ("--index-url", URL), in the order in which pip reads them.
    """
    extra = list(configured)
    for option, url in in_files:
        if option == "--index-url":
            extra.clear()
        elif option == "--extra-index-url":
            extra.append(url)
    return extra


def combine(sections: Iterable[Mapping[str, str]]) -> list[PipSetting]:
    """Return the settings that count, in pip's order. Of the `sections`, the last has priority."""
    settings: list[PipSetting] = []
    for section in sections:
        for key, value in section.items():
            if not value:
                continue
            setting = PipSetting(key, value)
            if setting.name not in _CUMULATIVE:
                settings = [each for each in settings if each.name != setting.name]
            if setting.name in _LISTS:
                settings += [PipSetting(key, each) for each in value.split()]
            else:
                settings.append(setting)
    return settings
