"""Write the tables and lists of `docs/reference/` from the code: `make docs`.

Each stands between two marks in a page whose other words are written by hand. A test
checks that no row is missing.
"""

from __future__ import annotations

import argparse
import ast
import fnmatch
import importlib
import inspect
import pkgutil
import re
import sys
import tomllib
from pathlib import Path
from typing import TYPE_CHECKING, Any

import dpip
from dpip import command_table, settings
from dpip.base.errors import DpipError
from dpip.base.units import format_limit
from dpip.cli.command_tree import all_parsers
from dpip.features.guard.guarantees import GUARANTEES, Cell, Outcome, Way
from dpip.projects import keys

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

PAGES = Path(__file__).parent / "reference"
BEGIN, END = "<!-- table: make docs writes it -->\n", "<!-- end of table -->\n"


def errors() -> list[str]:
    """Return a row for each error's slug."""
    for module in pkgutil.walk_packages(dpip.__path__, "dpip."):
        if not module.name.endswith("__main__"):
            importlib.import_module(module.name)
    # Some share a slug. The most general of them describes it, so that one comes last.
    found = sorted(_below(DpipError), key=lambda kind: (-len(kind.__mro__), kind.__qualname__))
    kinds = {kind.slug: kind for kind in found if kind.__module__.startswith("dpip")}
    return [_row(f"`{slug}`", str(kind.exit_code), _first_line(kind), kind.default_hint)
            for slug, kind in sorted(kinds.items())]  # fmt: skip


SETTING_GROUPS = {
    "Basics": ("home", "index_url", "offline", "team", "store_size", "log_level"),
    "Bad releases": ("cooldown*", "osv_feeds"),
    "Serving other machines": (
        *("host", "port", "public_url", "allowed_hosts", "trusted_proxies", "private_readers"),
        *("share_upstream", "public_hosts", "public_services", "tls_*", "https_only"),
        "stop_timeout",
    ),
    "Peers": (
        *("lan", "cluster", "cluster_secret", "name", "first_contact", "peer_*", "*_nodes"),
        "allow_unsigned",
    ),
    "Upstream": ("cache_extra_indexes", "page_max_age", "upstream_timeout", "max_*"),
    "Storage": ("deduplicate", "archive_url", "database_url"),
    "IPFS": ("followed_indexes", "dnslink_servers", "kubo"),
    "Other settings": ("*",),
}
"""The sections of the settings page, with patterns of names. The first that matches counts."""


def setting_sections() -> list[str]:
    """Return an overview, then the settings by section, each with its default as it is set."""
    meanings, left, blocks = _attribute_docs(settings.Settings), list(settings.names()), []
    overview = ["| subject | settings |", "| --- | --- |"]
    for title, patterns in SETTING_GROUPS.items():
        names = list(
            dict.fromkeys(name for each in patterns for name in fnmatch.filter(left, each))
        )
        if names:
            overview.append(_row(title, ", ".join(f"[`{name}`](#{name})" for name in names)))
            blocks.append(f"## {title}\n")
        for name in names:
            left.remove(name)
            meaning = meanings[name].replace("*", r"\*")
            blocks.append(f"### `{name}`\n\n{meaning}{_default(name, meaning)}\n")
    return ["\n".join(overview) + "\n", *blocks]


def api_sections() -> list[str]:
    """Return a section for each name of the Python API: functions first."""
    public = sorted((getattr(dpip, name) for name in dpip.__all__), key=_place_in_api)
    return [
        f"### `dpip.{each.__name__}`\n\n"
        + (_class_text(each) if inspect.isclass(each) else _function_text(each))
        for each in public
    ]


def commands() -> list[str]:
    """Return a row for each command."""
    parsers = sorted(all_parsers(command_table).items())
    return [_row(f"`dpip {name}`", parser.description or "") for name, parser in parsers]


def option_sections() -> list[str]:
    """Return a section for each command that has arguments or options of its own."""
    sections = []
    for name, parser in sorted(all_parsers(command_table).items()):
        rows = [
            f"- {_spelling(action)}: {_help(action)}"
            for action in parser._actions  # noqa: SLF001 - argparse has no public list of them
            if action.help != argparse.SUPPRESS and not _is_common(action, name)
        ]
        if rows:
            sections.append("\n".join([f"## dpip {name}\n", *rows, ""]))
    return sections


def limit_sections() -> list[str]:
    """Return a section for each table of `limits.toml`."""
    sections = []
    for title, limits in tomllib.loads((PAGES.parent / "limits.toml").read_text("utf-8")).items():
        rows = [_row(what, _limit(constant, *unit)) for constant, (what, *unit) in limits.items()]
        sections.append("\n".join([f"## {title}\n", "| what | limit |", "|---|--:|", *rows, ""]))
    return sections


def tool_setting_sections() -> list[str]:
    """Return a section for each table of `projects/keys.py`."""
    tables = {
        "uv.toml, `[tool.uv]` and their table `pip`": keys.UV_KEYS,
        **{f"An index of {tool}": effects for tool, effects in keys.INDEX_KEYS.items()},
        "`[tool.poetry.dependencies]`, beside `[project]`": keys.POETRY_DEPENDENCY_KEYS,
        "`[tool.pdm.resolution]`": keys.PDM_RESOLUTION_KEYS,
        "Variables of pdm": keys.PDM_VARIABLES,
    }
    sections = []
    for title, effects in tables.items():
        rows = [
            _row(", ".join(f"`{key}`" for key in effects if effects[key] is effect), effect)
            for effect in dict.fromkeys(effects.values())
        ]
        head = [f"## {title}\n", "| settings | what dpip does |", "|---|---|"]
        sections.append("\n".join([*head, *rows, ""]))
    return sections


def guarantees() -> list[str]:
    """Return a row for each rule and source."""
    rows = dict.fromkeys((cell.rule, cell.source) for cell in GUARANTEES)
    shown = {None: "n/a", Outcome.NOT_GUARDED: f"**{Outcome.NOT_GUARDED}**"}
    outcomes = ([GUARANTEES.get(Cell(*row, way)) for way in Way] for row in rows)
    return [
        _row(*row, *(shown.get(each, str(each)) for each in found))
        for row, found in zip(rows, outcomes, strict=True)
    ]


def _table(rows: Callable[[], list[str]], *head: str) -> Callable[[], list[str]]:
    return lambda: [_row(*head), _row(*["---"] * len(head)), *rows()]


GENERATED = {
    "errors": _table(errors, "slug", "exit code", "what happened", "what to do"),
    "commands": _table(commands, "command", "does"),
    "guarantees": _table(guarantees, "rule", "the file comes from", *Way),
    "options": option_sections,
    "limits": limit_sections,
    "settings": setting_sections,
    "tool-settings": tool_setting_sections,
    "python-api": api_sections,
}
"""For each page, a function that returns the rows or sections between its marks."""


def main() -> int:
    """Rewrite the generated part of every page."""
    for name, parts in GENERATED.items():
        path = PAGES / f"{name}.md"
        before, _, rest = path.read_text("utf-8").partition(BEGIN)
        text = "\n".join(parts())
        path.write_text(f"{before}{BEGIN}{text}\n{END}{rest.partition(END)[2]}", "utf-8")
    return 0


def _is_common(action: argparse.Action, command: str) -> bool:
    if action.nargs == argparse.PARSER:
        return True  # Each subcommand has a section.
    return action.dest in {"help", "home"} or (action.dest == "verbose" and command != "resolve")


def _spelling(action: argparse.Action) -> str:
    """Return an option as in `--help`: `-r`, `--requirement FILE`."""
    value = str(action.metavar or "|".join(map(str, action.choices or ())) or action.dest.upper())
    value = {0: "", "?": f"[{value}]", "*": f"[{value} …]", "+": f"{value} …"}.get(
        action.nargs, value
    )
    *short, long = action.option_strings or [""]
    return ", ".join(f"`{each}`" for each in [*short, f"{long} {value}".strip()])


def _help(action: argparse.Action) -> str:
    assert action.help, f"{action.dest} has no help"
    # Outside code, these would be Markdown.
    return re.sub(
        r"`.*?`|[*<]", lambda x: x[0] if x[0][0] == "`" else f"\\{x[0]}", action.help % vars(action)
    )


def _limit(constant: str, unit: str = "") -> str:
    module, _, name = constant.partition(":")
    name, _, field = name.partition(".")
    package = "" if module.startswith("koinode.") else "dpip."
    found = getattr(importlib.import_module(package + module), name)
    value = getattr(found(), field) if field else found
    return format_limit(value) if unit == "bytes" else f"{value:,} {unit}".strip()


def _place_in_api(public: Any) -> tuple[bool, str, int]:
    return inspect.isclass(public), public.__module__, inspect.getsourcelines(public)[1]


def _function_text(function: Any) -> str:
    """Return the signature and the docstring, whose `Args:` and `Raises:` become lists."""
    source = inspect.getsource(function).partition('"""')[0].rstrip().removesuffix(":")
    text = re.sub(r"\n {8}", " ", inspect.getdoc(function) or "")
    text = re.sub(r"(?m)^ {4}(\w+): ", r"- `\1`: ", text)
    text = re.sub(r"(?m)^(Args|Returns|Raises):\n *", r"**\1**\n\n", text)
    return f"```python\n{source}\n```\n\n{text.replace('**Args**', '**Arguments**')}\n"


def _class_text(kind: type) -> str:
    types = inspect.get_annotations(kind)
    fields = [
        f"- `{name}: {types[name]}`: {text}\n"
        for name, text in _attribute_docs(kind).items()
        if text
    ]
    base = "" if kind.__base__ in {object, Exception} else " It is a `DpipError`."
    return f"{inspect.getdoc(kind)}{base}\n" + "".join(["\n", *fields] if fields else [])


def _below(kind: type[DpipError]) -> Iterator[type[DpipError]]:
    for child in kind.__subclasses__():
        yield child
        yield from _below(child)


def _first_line(kind: type[DpipError]) -> str:
    return (inspect.getdoc(kind) or "").partition("\n")[0]


def _default(name: str, meaning: str) -> str:
    """Return a sentence with the default, unless it is empty or the meaning has one."""
    if name == "home":
        return " Default: the platform's data directory."
    text = settings.as_text(name, settings.Settings._field_defaults[name])
    return f" Default: `{text}`." if text and "Default:" not in meaning else ""


def _attribute_docs(kind: type) -> dict[str, str]:
    """Return the docstrings that stand below a class's attributes."""
    body = ast.parse(inspect.getsource(kind)).body[0]
    assert isinstance(body, ast.ClassDef)
    told: dict[str, str] = {}
    for field, text in zip(body.body, body.body[1:], strict=False):
        if isinstance(field, ast.AnnAssign) and isinstance(field.target, ast.Name):
            told[field.target.id] = _string(text)
    return told


def _string(node: ast.stmt) -> str:
    if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant):
        return re.sub(r"\s+", " ", str(node.value.value)).strip()
    return ""


def _row(*cells: str) -> str:
    return "| " + " | ".join(cell.replace("|", "\\|") for cell in cells) + " |"


if __name__ == "__main__":
    sys.exit(main())
