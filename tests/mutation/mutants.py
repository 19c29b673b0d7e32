"""Compiles a module with all its mutants in it, each behind a switch.

`if a and b:` becomes roughly `if force(1, a, True) and force(2, b, True):`. While no mutant is
active, the code behaves as before, and the switches note which mutants would have changed a value.
Only a test in which `b` is false can miss `b`, so no other test has to run for that mutant.
"""

from __future__ import annotations

import ast
import copy
import re
from collections import Counter
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.mutation.safety_code import Function

SWITCHES = "__switches__"
"""The global name under which a mutated module expects its `Switches`."""

_JUMPS = (ast.Raise, ast.Return, ast.Continue, ast.Break)
_COLLECTIONS = (ast.Tuple, ast.List, ast.Set)
_LITERALS = (ast.Constant, ast.JoinedStr, ast.Dict, *_COLLECTIONS)
_ONLY_REPORTS = re.compile(r"(self\.)?_?(log|logger|out|output|progress|parser)[.(]|super\(\)")
_NORMALIZING_METHODS = {"lower", "casefold", "resolve", "rstrip"}
_NORMALIZING_FUNCTIONS = re.compile(r"normalize|canonicalize|unquote|realpath|normpath")
_OPPOSITES = {"any": "all", "all": "any", "min": "max", "max": "min"}
_SQL_CONDITION = re.compile(
    r"\b(WHERE|AND|OR) \(?((?:NOT )?[\w.]+(?: ?[<>!=]+ ?[\w.?:']+| IS (?:NOT )?NULL)?)"
    r"(?=\)| AND| OR| LIMIT| GROUP|\s*$)"
)


@dataclass
class Switches:
    """What the mutated code calls."""

    active: str | None = None
    reached: set[str] = field(default_factory=set)

    def is_on(self, mutant: str) -> bool:
        """Note that the mutant makes a difference here, and return whether it is active."""
        self.reached.add(mutant)
        return mutant == self.active

    def force(self, mutant: str, value: object, forced: bool) -> object:
        """Return the value of a condition, or `forced` for the active mutant."""
        if bool(value) != forced and self.is_on(mutant):
            return forced
        return value

    def choose(self, mutant: str, value: object, mutated: object) -> object:
        """Return `value`, or `mutated` for the active mutant."""
        if value != mutated and self.is_on(mutant):
            return mutated
        return value


def _switch(method: str, *arguments: Any) -> ast.expr:
    function = ast.Attribute(ast.Name(SWITCHES, ast.Load()), method, ast.Load())
    nodes = [each if isinstance(each, ast.expr) else ast.Constant(each) for each in arguments]
    return ast.Call(function, nodes, [])


def _can_run_twice(node: ast.expr) -> bool:
    for part in ast.walk(node):
        if isinstance(part, ast.NamedExpr | ast.Await):
            return False
        if isinstance(part, ast.Call) and re.search("read|next|pop|exec", ast.unparse(part.func)):
            return False
    return True


def _shorter_collections(node: ast.expr) -> Iterator[tuple[str, ast.expr]]:
    """Yield each item of a literal collection, and the collection without it."""
    if isinstance(node, ast.Call) and ast.unparse(node.func) == "frozenset" and node.args:
        node = node.args[0]
    if isinstance(node, _COLLECTIONS):
        for item in node.elts:
            shorter = copy.copy(node)
            shorter.elts = [other for other in node.elts if other is not item]
            yield ast.unparse(item), copy.deepcopy(shorter)


def _weaker_queries(node: ast.expr) -> Iterator[tuple[str, ast.expr]]:
    """Yield each condition of an SQL text, and a text with the same parameters that ignores it."""
    if isinstance(node, ast.Constant) and isinstance(node.value, str):
        for match in _SQL_CONDITION.finditer(node.value):
            neutral = "AND 1=0" if match[1] == "OR" else "OR 1=1"
            before, after = node.value[: match.start(2)], node.value[match.end(2) :]
            yield match[0], ast.Constant(f"{before}({match[2]} {neutral}){after}")


class Mutator:
    """Puts switches into the functions of one module."""

    def __init__(self, path: str, module: ast.Module) -> None:
        self._path = path
        self._function = ""
        self._lines: dict[str, int] = {}
        self._seen: Counter[str] = Counter()
        self._constants: dict[str, ast.expr] = {}
        for statement in module.body:
            match statement:
                case ast.Assign([ast.Name(name)], value) | ast.AnnAssign(ast.Name(name), _, value):
                    if value is not None:
                        self._constants[name] = value

    def mutate(self, name: str, function: Function) -> dict[str, int]:
        """Change a function in place, and return the line number of each of its mutants."""
        self._function, self._lines = name, {}
        function.body = [self._visit(statement, function) for statement in function.body]
        return self._lines

    def _add(self, node: ast.expr | ast.stmt, change: str) -> str:
        """Name a mutant. The name has no line number, so that it outlasts edits elsewhere."""
        name = f"{self._path} {self._function}: {change[:90]}"
        self._seen[name] += 1
        if self._seen[name] > 1:
            name += f" ({self._seen[name]})"
        self._lines[name] = node.lineno
        return name

    def _visit(self, node: Any, parent: ast.AST) -> Any:
        """Return a copy of `node` with switches. The original stays, to describe the mutants."""
        if not isinstance(node, ast.AST) or isinstance(node, ast.pattern | ast.Assert):
            return node
        if isinstance(node, ast.Expr) and _ONLY_REPORTS.match(ast.unparse(node)):
            return node
        result: Any = copy.copy(node)
        if not isinstance(node, ast.Raise):
            for name, child in ast.iter_fields(node):
                if isinstance(child, list):
                    setattr(result, name, [self._visit(each, node) for each in child])
                else:
                    setattr(result, name, self._visit(child, node))
        if isinstance(node, ast.expr):
            return self._expression(node, parent, result)
        if isinstance(node, ast.stmt) and _can_be_dropped(node, parent):
            mutant = self._add(node, f"drop {ast.unparse(node)}")
            return ast.copy_location(ast.If(_switch("is_on", mutant), [ast.Pass()], [result]), node)
        return result

    def _expression(self, node: ast.expr, parent: ast.AST, result: ast.expr) -> ast.expr:
        for change, mutated in self._other_values(node):
            if _can_run_twice(node):
                result = _switch("choose", self._add(node, change), result, mutated)
        for change, mutated in self._replacements(node, parent):
            result = ast.IfExp(_switch("is_on", self._add(node, change)), mutated, result)
        for forced in _forced_values(node, parent):
            mutant = self._add(node, f"{forced} for {ast.unparse(node)}")
            result = _switch("force", mutant, result, forced)
        if isinstance(parent, ast.JoinedStr) and isinstance(result, ast.IfExp):
            result = ast.FormattedValue(result, -1, None)
        return ast.copy_location(result, node)

    def _definition(self, node: ast.expr) -> ast.expr:
        if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Load):
            return self._constants.get(node.id, node)
        return node

    def _other_values(self, node: ast.expr) -> Iterator[tuple[str, ast.expr]]:
        """Yield the changes that seldom give another value, and so are computed beside it."""
        boundaries: dict[type, ast.cmpop] = {
            ast.Lt: ast.LtE(), ast.LtE: ast.Lt(), ast.Gt: ast.GtE(), ast.GtE: ast.Gt(),
        }  # fmt: skip
        match node:
            case ast.Compare(left, [operator], right) if type(operator) in boundaries:
                moved = ast.Compare(left, [boundaries[type(operator)]], right)
                yield f"boundary of {ast.unparse(node)}", moved
            case ast.Compare(left, [ast.In() | ast.NotIn() as operator], [collection]):
                for item, shorter in _shorter_collections(self._definition(collection)):
                    yield f"without {item}", ast.Compare(left, [operator], [shorter])
            case ast.Call(ast.Attribute(value, method)) if method in _NORMALIZING_METHODS:
                yield f"skip {ast.unparse(node)}", value
            case ast.Call(called, [value]) if _NORMALIZING_FUNCTIONS.search(ast.unparse(called)):
                yield f"skip {ast.unparse(node)}", value

    def _replacements(self, node: ast.expr, parent: ast.AST) -> Iterator[tuple[str, ast.expr]]:
        """Yield the changes that count as reached whenever their expression is."""
        definition = self._definition(node)
        for condition, query in _weaker_queries(definition):
            yield f"without {condition}", query
        is_named = definition is not node and not isinstance(parent, ast.Compare)
        if is_named or node is getattr(parent, "iter", None) or _is_list_of_lists(node):
            for item, shorter in _shorter_collections(definition):
                yield f"without {item}", shorter
        match node, parent:
            case ast.Name(name), ast.Call() if name in _OPPOSITES:
                yield f"{_OPPOSITES[name]} for {name}", ast.Name(_OPPOSITES[name], ast.Load())
            case ast.Constant(bool(value)), ast.Return():
                yield f"return {not value}", ast.Constant(not value)
            case ast.BinOp(left, ast.BitOr(), right), ast.Return() | ast.Assign():
                yield f"without {ast.unparse(left)}", right
                yield f"without {ast.unparse(right)}", left


def _is_list_of_lists(node: ast.expr) -> bool:
    if not isinstance(node, _COLLECTIONS) or isinstance(getattr(node, "ctx", None), ast.Store):
        return False
    return any(isinstance(item, ast.Starred) for item in node.elts)


def _can_be_dropped(node: ast.stmt, parent: ast.AST) -> bool:
    if isinstance(parent, ast.If) and parent.body == [node]:
        return False  # The same as a condition that is never true.
    if isinstance(node, ast.Expr):
        return isinstance(node.value, ast.Call | ast.Await)
    return isinstance(node, ast.Raise) and isinstance(parent, ast.ExceptHandler)


def _forced_values(node: ast.expr, parent: ast.AST) -> list[bool]:
    """Return the constants that take the place of `node`, if it is a condition."""
    values = []
    if isinstance(parent, ast.BoolOp) and not isinstance(parent.values[-1], _LITERALS):
        values = [isinstance(parent.op, ast.And)]
    elif isinstance(parent, ast.comprehension) and node in parent.ifs:
        values = [True]
    elif isinstance(parent, ast.If | ast.IfExp) and node is parent.test:
        values = [False, True]
        if isinstance(parent, ast.If) and isinstance(parent.body[-1], _JUMPS):
            values = [False]  # The code that follows has mutants of its own.
    match node:
        case ast.BoolOp(operator):
            # Forcing each operand is the finer change.
            return [value for value in values if value != isinstance(operator, ast.And)]
        case ast.Compare(ast.Name(), [comparison], [ast.Constant(None)]):
            # mypy notices if a variable is used although it may be None.
            return [value for value in values if value == isinstance(comparison, ast.Is)]
    return values
