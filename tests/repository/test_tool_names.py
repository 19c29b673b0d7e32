"""Outside `tools/` and `projects/`, only the listed modules look at which tool it is."""

from __future__ import annotations

import ast
import re
from typing import TYPE_CHECKING

import pytest
from tests.lib.programs import ROOT

from dpip.tools import TOOLS

if TYPE_CHECKING:
    from collections.abc import Iterator

SOURCE = ROOT / "src" / "dpip"
FOR_ONE_TOOL = {
    # The fast path, which takes the place of pip.
    "features/install/": {"pip"},
    # Each has a part about the settings that `dpip setup` writes for that tool.
    "client/setup/setup.py": {"uv"},
    "client/setup/plan.py": {"uv"},
    "cli/commands/setup.py": {"uv"},
    "client/setup/team_credentials.py": {"poetry"},
    "features/team/commands.py": {"pip"},
    # Each has a step that only these tools need.
    "client/command/locked_hashes.py": {"pipenv"},
    "client/command/named_files.py": {"uv"},
    "client/command/pip_bypasses.py": {"pip", "uv"},
    "client/run/tool_environment.py": {"pdm", "pip", "uv"},
    "client/run/tool_run.py": {"poetry"},
    "client/run/without_node.py": {"pip"},
    "features/guard/copies/pip_cache.py": {"uv"},
    "features/prefetch/planning/locked.py": {"uv"},
    "features/prefetch/planning/planner.py": {"uv"},
    "features/prefetch/planning/repositories.py": {"uv"},
    "features/prefetch/reading/python_candidates.py": {"uv"},
    "features/prefetch/reading/requirements.py": {"uv"},
    "features/prefetch/reading/tasks.py": {"uv"},
    "features/prefetch/running/trial.py": {"pip", "uv"},
    "features/prefetch/running/trial_settings.py": {"pip"},
    "features/snapshots/creating.py": {"poetry"},
    "features/snapshots/trial_script.py": {"pip", "uv"},
    "features/team/projects.py": {"uv"},
    "node/endpoints.py": {"poetry"},
    "node/relay/verification.py": {"uv"},
}
OTHER_MEANINGS = {
    # The project on the index, for which pip looks to update itself.
    "node/monitoring/refusals.py": {"pip"},
    # Formats of files.
    "resolver/formats/lock_parser.py": {"uv", "poetry", "pdm", "pipenv"},
}
NAMES = {
    name: tool.name
    for tool in TOOLS
    for name in (tool.name, tool.lock_name, *tool.programs, *(f"{each}/" for each in tool.agents))
    # Any tool may write this standard format.
    if name not in {"", "pylock.toml"}
}
CONSTANTS = {tool.name.upper().replace("-", "_"): tool.name for tool in TOOLS}
MENTION = re.compile(rf"""\b(?:{"|".join(CONSTANTS)})\b|["'(:|](?:{"|".join(NAMES)})""")
"""Most modules need not be parsed."""
COMPARING = {"startswith", "endswith", "isdisjoint", "index", "count", "isinstance"}


def named_by(node: ast.AST | None) -> Iterator[str]:
    """Yield the tools that a value stands for: `"uv"`, `UV`, `UV.name`, or a list with these."""
    match node:
        case ast.Constant(str(text)) if text in NAMES:
            yield NAMES[text]
        case ast.Name(name) | ast.Attribute(_, name) if name in CONSTANTS:
            yield CONSTANTS[name]
        case ast.Attribute(value, "name" | "programs"):
            yield from named_by(value)
        case ast.Tuple(items) | ast.List(items) | ast.Set(items):
            yield from (name for item in items for name in named_by(item))


def compared(code: str) -> set[str]:
    """Return the tools that some code compares with, or chooses among."""
    tools: set[str] = set()
    for node in ast.walk(ast.parse(code)):
        values: list[ast.expr | None] = []
        match node:
            case ast.Compare(left, _, others):
                values = [left, *others]
            case ast.MatchValue(value):
                values = [value]
            case ast.Call(ast.Attribute(owner, name), arguments) if name in COMPARING:
                values = [owner, *arguments]
            case (
                ast.Dict(keys)
                | ast.Set(keys)
                | ast.For(iter=ast.Tuple(keys))
                | ast.comprehension(iter=ast.Tuple(keys))
            ) if len({name for key in keys for name in named_by(key)}) > 1:
                # A second list of tools, which would lack the next one.
                values = [*keys]
            case ast.Call(ast.Attribute(ast.Name("re")), [ast.Constant(pattern), *_]):
                text = pattern.decode("latin-1") if isinstance(pattern, bytes) else str(pattern)
                # A pattern with spaces is about a sentence.
                words = [] if " " in text else re.findall(r"[\w-]+", text)
                tools |= {NAMES[word] for word in words if word in NAMES}
        tools |= {name for value in values for name in named_by(value)}
    return tools


def test_no_names_of_tools_are_compared() -> None:
    allowed = FOR_ONE_TOOL | OTHER_MEANINGS
    found: dict[str, set[str]] = {}
    for path in SOURCE.rglob("*.py"):
        name = path.relative_to(SOURCE).as_posix()
        code = "" if name.startswith(("tools/", "projects/")) else path.read_text("utf-8")
        if MENTION.search(code) and (tools := compared(code)):
            found.setdefault(next(filter(name.startswith, allowed), name), set()).update(tools)
    assert found == allowed, "ask `Tool`, `UserAgent` or `ProjectTool`"


@pytest.mark.parametrize(
    "code",
    [
        "tool == 'uv'",
        "command.tool is UV",
        "name in {UV.name, 'other'}",
        "path.name != 'uv.lock'",
        "agent.startswith(('uv/', 'curl/'))",
        "{'uvx'}.isdisjoint(argv)",
        "{'uv': 1, 'pdm': 2}[tool]",
        "re.compile(rb'(?:uv|pdm)/')",
        "for tool in ('uv', 'pdm'): pass",
        "match tool:\n case 'uv': pass",
    ],
)
def test_a_comparison_would_be_found(code: str) -> None:
    assert MENTION.search(code)
    assert "uv" in compared(code)
