"""Explains why there is no solution, as text and as data.

The solver's proof is a tree of incompatibilities (`solver/incompatibility.py`). Its leaves are
*facts*, such as "app 2 requires lib>=2". Each other node is a *step*, which follows from two
*premises*: facts, or earlier steps. The last step says that the user's requirements cannot be met.

The proof is shortened first (see `proof.py`). Then each step could be one sentence, "Because A and
B, C", but nobody would read them all. So there are three ways to say less:

* A step that only one other step uses is *folded* into it: its premises take its place. A chain of
  requirements then reads as one sentence.
* Many facts with the same *subject* become one clause. Each release of boto3 has its own
  requirement on botocore, and all of them together are "every version of boto3 requires botocore".
* Versions are written as ranges, and a range goes on across versions that are unusable anyway.

`_ProofText` arranges the sentences, and `Wording` writes their clauses. Facts name their origin,
such as a line of requirements.txt. They are also returned as data (`Bound`), for `--json`, and for
`diagnosis.py`, which finds out what to change.
"""

from __future__ import annotations

from collections import Counter
from functools import cache
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec.structs import asdict

from dpip.base import times
from dpip.resolver.search import proof as proofs
from dpip.resolver.search.facts import Requirement
from dpip.resolver.search.reasons import SAME_VERSION, Constrained, Requires, Unusable
from dpip.resolver.solver.pubgrub import ROOT, ROOT_MUST_BE
from dpip.resolver.solver.version_set import ABSENT
from dpip.simple.names import wheel_name

if TYPE_CHECKING:
    from collections.abc import Iterable

    from dpip.resolver.search.provider import IndexProvider
    from dpip.resolver.solver.incompatibility import Incompatibility, Package, Versions
    from dpip.simple.names import WheelName


MAX_FACTS_PER_SENTENCE = 4
"""Limit of facts in one sentence."""
MIN_GROUPED_FACTS = 3
"""Number of similar facts about versions of one project from which on they are summarized."""
MAX_LINES = 30
"""Limit of sentences. The last ones are kept, as they are closest to the user's requirements."""
CONCLUSION = "your requirements cannot be satisfied"


class Bound(msgspec.Struct, frozen=True):
    """One fact that the proof is based on."""

    kind: str
    """requirement, constraint, override, dependency, missing, or an obstacle (see `reasons`)."""
    name: str
    """The project that the fact is about."""
    text: str
    """The fact as a clause."""
    requirement: str = ""
    """The requirement; for an obstacle its detail, such as a Requires-Python."""
    origin: str = ""
    """Where the user wrote it, or the version that requires it."""
    versions: tuple[str, ...] = ()
    """For an obstacle: the unusable versions, newest first."""


class Explanation(msgspec.Struct, frozen=True):
    """The proof as sentences, and its facts as data."""

    lines: tuple[str, ...]
    """The steps of the proof for people to read, with the conclusion last."""
    bounds: tuple[Bound, ...] = ()
    """The facts on which the proof is based, for programs to read."""
    hints: tuple[str, ...] = ()
    """What to change, the most useful first."""
    environment: str = ""
    """The marker of the environments without a solution; empty: all."""
    further: tuple[Explanation, ...] = ()
    """Independent conflicts, which would remain if this one were removed."""
    cause: str = ""
    """The last step's premises as one clause for another message, such as "lib has no files". It
    does not address the user, so it also suits the requirements of a build."""

    def projects(self) -> list[str]:
        """Return the normalized names of the projects in this conflict and the further ones."""
        names = [bound.name for bound in self.bounds]
        for conflict in self.further:
            names += conflict.projects()
        return list(dict.fromkeys(names))

    def text(self) -> str:
        """Return the message for the terminal."""
        return self.first_conflict() + self.advice()

    def first_conflict(self) -> str:
        """Return the beginning of `text`, which is known as soon as the search has failed."""
        return f"error: {self._steps()}"

    def message(self) -> str:
        """Return `text` for the message of an error: without "error: " and the last line break."""
        return (self._steps() + self.advice()).rstrip()

    def _steps(self) -> str:
        where = f" for {self.environment}" if self.environment else ""
        return _paragraph(f"no solution found{where}", self.lines)

    def advice(self) -> str:
        """Return the rest of `text`: the hints, and the further conflicts with theirs."""
        text = "".join(f"hint: {hint}\n" for hint in self.hints)
        for number, conflict in enumerate(self.further, 2):
            title = f"error: conflict {number} of {len(self.further) + 1}"
            text += _paragraph(title, conflict.lines) + conflict.advice()
        return text

    def as_dict(self) -> dict[str, Any]:
        """Return the explanation as a JSON object."""
        return {
            "error": "no-answer",
            "environment": self.environment,
            "lines": list(self.lines),
            "bounds": [{**asdict(each), "versions": list(each.versions)} for each in self.bounds],
            "hints": list(self.hints),
            "further": [conflict.as_dict() for conflict in self.further],
        }


def _paragraph(title: str, lines: Iterable[str]) -> str:
    return "\n  ".join([title, *lines]) + "\n"


def explain(proof: Incompatibility, provider: IndexProvider) -> Explanation:
    """Return the explanation of a proof, without hints (see `diagnosis.py`)."""
    universes = [provider.universe(package) for package in range(len(provider.keys))]
    shorter = proofs.shorten(proof, universes)
    facts = proofs.leaves(shorter)
    wording = Wording(provider, facts)
    text = _ProofText(wording)
    lines = tuple(text.render(shorter))
    return Explanation(lines, _bounds(facts, wording, provider), cause=text.cause(shorter))


def _bounds(
    facts: list[Incompatibility], wording: Wording, provider: IndexProvider
) -> tuple[Bound, ...]:
    """Return the facts of a proof as data, without those that `_is_implicit` leaves unsaid."""
    bounds = []
    for fact in facts:
        match fact.fact:
            case Requires(_, parent, requirement, origin) as reason:
                kind = _kind(reason, provider)
                text = wording.fact(fact)
                where = str(origin) or parent
                bounds.append(Bound(kind, requirement.name, text, str(requirement), where))
            case Constrained(given):
                name, line = given.requirement.name, str(given.requirement)
                where = str(given.origin)
                bounds.append(Bound("constraint", name, wording.fact(fact), line, where))
            case Unusable(name, obstacle, detail):
                versions = wording.listed(fact)
                text = wording.fact(fact)
                bounds.append(Bound(obstacle, name, text, detail, versions=versions))
    # A requirement with extras is a fact about each of its packages, but is reported once.
    return tuple(dict.fromkeys(bounds))


def _kind(reason: Requires, provider: IndexProvider) -> str:
    """Return the `Bound.kind` of a requirement."""
    candidates = provider.finder.candidates(reason.requirement.name)
    if candidates is not None and candidates.missing is not None:
        return "missing"
    if reason.requirement.name in provider.finder.overrides:
        return "override"
    return "dependency" if reason.parent else "requirement"


class _ProofText:
    """Sentences for the steps of one proof."""

    def __init__(self, wording: Wording) -> None:
        self.wording = wording
        self.lines: list[str] = []
        self._folded: dict[Incompatibility, list[Incompatibility]] = {}
        """The premises of each step that has no sentence of its own."""
        self._lines_by_step: dict[Incompatibility, int] = {}
        """The number of the sentence of each other step, from 1."""

    def render(self, proof: Incompatibility) -> list[str]:
        """Return one sentence for each step that is not merged into the next."""
        steps = proofs.steps(proof)
        if not steps:
            # One fact is the whole proof: the user requires a project or version that is not there.
            return [f"Because {self.wording.fact(proof)}, {CONCLUSION}."]
        uses = Counter(parent for step in steps for parent in step.parents)
        # Premises come before the steps that use them.
        for step in steps:
            premises = self._premises(step)
            if step is not proof and self._can_fold(step, premises, uses):
                self._folded[step] = premises
            else:
                self._add_sentence(step, premises, proof)
        omitted = len(self.lines) - MAX_LINES
        if omitted > 0:
            return [f"({omitted} earlier steps omitted.)", *self.lines[omitted:]]
        return self.lines

    def cause(self, proof: Incompatibility) -> str:
        """Return `Explanation.cause`. Call this after `render`, which folds the steps."""
        premises = self._premises(proof) if proof.parents else [proof]
        grouped = self._group_similar(premises)
        required, unmatched, clauses = [], [], []
        for premise in premises:
            match premise.fact:
                case Requires(parent="") as reason:
                    required.append(str(reason.requirement))
                    if remark := self.wording.why_unmatched(reason):
                        unmatched.append(remark)
                case _:
                    clauses.append(grouped.get(premise) or self.wording.fact(premise))
        if unmatched or not required:
            return _and([*unmatched, *clauses])
        if not clauses:
            return f"{_and(required)} exclude each other"
        verb = "is" if len(set(required)) == 1 else "are"
        return f"{_and(required)} {verb} required, but {_and(clauses)}"

    def _premises(self, step: Incompatibility) -> list[Incompatibility]:
        """Return the premises of a step, with merged steps replaced by their own premises."""
        premises: list[Incompatibility] = []
        for parent in step.parents:
            premises += self._folded.get(parent, [parent])
        return [each for each in dict.fromkeys(premises) if not _is_implicit(each)]

    def _can_fold(
        self, step: Incompatibility, premises: list[Incompatibility], uses: Counter[Incompatibility]
    ) -> bool:
        """Return whether a step needs no sentence, because later ones can name its premises."""
        # Facts with the same subject count once, because they can share a clause.
        clauses = len({self.wording.subject(premise) or premise for premise in premises})
        if clauses >= MAX_FACTS_PER_SENTENCE:
            return False  # The step that uses it adds at least one more.
        # A step that is used several times is said once, and then referred to by its line. But a
        # single premise is as short as that reference.
        return uses[step] == 1 or clauses < 2

    def _add_sentence(
        self, step: Incompatibility, premises: list[Incompatibility], proof: Incompatibility
    ) -> None:
        """Add the sentence of a step. `proof` is the last step of all."""
        previous_line = len(self.lines)
        clauses: list[str] = []
        grouped = self._group_similar(premises)
        opening = "Because"
        for premise in sorted(premises, key=lambda each: self._sort_key(each, previous_line)):
            line = self._lines_by_step.get(premise)
            if premise in grouped:
                # All facts of a group have the same clause, and `_and` keeps one.
                clauses.append(grouped[premise])
            elif line is None:
                clauses.append(self.wording.fact(premise))
            elif line == previous_line and opening == "Because":
                # The reader has just seen this conclusion, so one word stands for it.
                opening = "And because"
            else:
                clauses.append(f"{self.wording.conclusion(premise)} (line {line})")
        conclusion = CONCLUSION if step is proof else self.wording.conclusion(step)
        if clauses:
            self.lines.append(f"{opening} {_and(clauses)}, {conclusion}.")
        else:
            # It follows from the previous sentence alone, with facts that go without saying.
            self.lines.append(f"So {conclusion}.")
        self._lines_by_step[step] = len(self.lines)

    def _group_similar(self, premises: list[Incompatibility]) -> dict[Incompatibility, str]:
        """Return one clause for each group of similar facts about several versions."""
        groups: dict[object, list[Incompatibility]] = {}
        for premise in premises:
            groups.setdefault(self.wording.subject(premise) or premise, []).append(premise)
        sentences: dict[Incompatibility, str] = {}
        for group in groups.values():
            if len(group) >= MIN_GROUPED_FACTS:
                sentences |= dict.fromkeys(group, self.wording.group(group))
        return sentences

    def _sort_key(self, premise: Incompatibility, previous_line: int) -> int:
        """Order the premises of a sentence from what the reader knows to where the way ends."""
        if self._lines_by_step.get(premise) == previous_line:
            return 0
        match premise.fact:
            case Requires(parent=""):
                return 1  # "you require app"
            case Requires():
                return 2  # "app 2 requires lib>=2"
            case Unusable():
                return 4  # "lib 2 was yanked"
            case _:
                return 3  # A constraint, or an earlier conclusion.


def _is_implicit(each: Incompatibility) -> bool:
    """Return whether a fact only links a project to its extras, or the root to itself."""
    return each.fact in (ROOT_MUST_BE, SAME_VERSION)


def _python_of(tag: str) -> tuple[int, ...]:
    """Return the Python version in a wheel tag: (3, 12) for cp312, (3,) for py3."""
    digits = tag.lstrip("abcdefghijklmnopqrstuvwxyz")
    return tuple(int(part) for part in (digits[:1], digits[1:]) if part.isdigit())


def _tag_of(wheel: WheelName) -> str:
    """Return the tag of a wheel as its file name has it, such as py2.py3-none-any."""
    return "-".join(".".join(part) for part in (wheel.pythons, wheel.abis, wheel.platforms))


def _and(clauses: list[str]) -> str:
    """Return "A, B and C", without repetitions."""
    distinct = list(dict.fromkeys(clauses))
    if len(distinct) < 3:
        return " and ".join(distinct)
    return f"{', '.join(distinct[:-1])} and {distinct[-1]}"


MAX_TAGS = 3
"""Limit of wheel tags in a sentence."""
MAX_RANGES = 3
"""Limit of version ranges in a clause."""


class Wording:
    """Clauses for the facts of one search. Unusable versions do not interrupt a version range."""

    def __init__(self, provider: IndexProvider, facts: Iterable[Incompatibility]) -> None:
        self.provider = provider
        self._unusable: dict[str, Versions] = {}
        """The versions that a fact of this proof calls unusable, by project."""
        self.subject = cache(self._subject)
        for fact in facts:
            if isinstance(fact.fact, Unusable):
                for package, versions in fact.terms.items():
                    name = provider.keys[package].name
                    self._unusable[name] = self._unusable.get(name, 0) | versions

    def fact(self, incompatibility: Incompatibility) -> str:
        """Return a fact as a clause."""
        match incompatibility.fact:
            case Requires() as reason:
                return self._requires(reason, incompatibility)
            case Constrained(given):
                return f"your constraint says {given.requirement} ({given.origin})"
            case Unusable() as reason:
                package, versions = next(iter(incompatibility.terms.items()))
                return self._obstacle(reason, package, versions)
        return self.conclusion(incompatibility)

    def _requires(self, reason: Requires, incompatibility: Incompatibility) -> str:
        """Return a clause such as "you require app (r.txt, line 1)" or "app ≥ 2 requires lib"."""
        requirement = reason.requirement
        if reason.parent:
            # `reason.parent` names only the first version that the solver has tried. For each
            # further one with the same requirement, the solver has widened the term.
            versions = self.versions(reason.package, incompatibility.terms[reason.package])
            verb, where = f"{versions} requires", ""
        else:
            verb, where = "you require", f" ({reason.origin})"
        line = str(Requirement(requirement.name, requirement.specifier, requirement.extras))
        # For one environment the marker is simply true. For several, it says which are affected.
        if requirement.marker and self.provider.finder.request.universal:
            line += f" ; {requirement.marker}"
        # The specifier is the override's. Without this remark, the user would look for it in the
        # package's metadata in vain.
        overrides = self.provider.finder.overrides.get(requirement.name)
        if overrides:
            where += f" (your override, {overrides[0].origin})"
        if remark := self.why_unmatched(reason):
            return f"{verb} {line}{where}, but {remark}"
        return f"{verb} {line}{where}"

    def _subject(self, incompatibility: Incompatibility) -> tuple[Package, Package] | None:
        """Return (parent, child) for a requirement of a version on a project."""
        reason = incompatibility.fact
        if not isinstance(reason, Requires):
            return None
        parent, name = reason.package, reason.requirement.name
        children = [
            p
            for p in incompatibility.terms
            if p not in {parent, ROOT} and self.provider.keys[p].name == name
        ]
        # The user's requirements are never grouped: each has an origin to name. One that no version
        # matches has no term for its child, and keeps its own remark.
        return (parent, children[0]) if parent != ROOT and children else None

    def group(self, facts: list[Incompatibility]) -> str:
        """Return one clause for different requirements of several versions on one project."""
        subject = self.subject(facts[0])
        assert subject is not None
        parent, child = subject
        parents = admitted = 0
        for fact in facts:
            parents |= fact.terms[parent]
            # The term of the child has the versions that the requirement forbids.
            admitted |= self.provider.universe(child) & ~fact.terms[child]
        who, what = self.versions(parent, parents), self.versions(child, admitted, is_choice=True)
        return f"{who} requires {what} ({len(facts)} requirements, each version its own)"

    def why_unmatched(self, reason: Requires) -> str:
        """Return why no existing version matches a requirement; "" if one does."""
        name = reason.requirement.name
        candidates = self.provider.finder.candidates(name)
        if candidates is None:
            return ""
        if unavailable := candidates.missing:
            if unavailable.cause == "not-found":
                return unavailable.detail or f"no index has a project {name}"
            if unavailable.names_project:
                return unavailable.detail
            return f"the page of {name} cannot be read: {unavailable.detail or unavailable.cause}"
        if candidates.matching(reason.requirement):
            return ""
        if not len(candidates.universe):
            return f"{name} has no files"
        newest = candidates.universe.newest_first[0]
        return f"no version of {name} matches (the newest is {newest})"

    def _obstacle(self, reason: Unusable, package: Package, unusable: Versions) -> str:
        # Here the range must be exact: "1 to 3 were yanked" would be untrue if 2 is unusable for
        # another reason.
        versions = self.versions(package, unusable, bridged=False)
        released = self.provider.universe_of(package).released
        # "lib 2 was" and "every version of lib was", but "lib 1 to 3 were".
        is_plural = 1 < (unusable & released).bit_count() < released.bit_count()
        were = "were" if is_plural else "was"
        match reason.obstacle:
            case "platform":
                return self._without_wheel(versions, package, unusable)
            case "yanked":
                return f"{versions} {were} yanked{_in_parentheses(reason.detail)}"
            case "python":
                return f"{versions} needs Python {reason.detail} (you solve for {self._python()})"
            case "date":
                cutoff = self.provider.finder.request.cutoff(reason.name) or 0.0
                return f"{versions} {were} not uploaded before {times.moment(cutoff)}"
            case "format":
                return f"{versions} has no allowed files ({reason.detail})"
            case "early":
                return f"{versions} is a pre-release (--only-final)"
            case "hash" if self._has_only_other_hashes(reason.name):
                return f"dpip compares only SHA-256 hashes, and you gave none for {reason.name}"
            case "hash":
                which = self.versions(package, unusable, bridged=False, is_choice=True)
                return f"no file of {which} matches the hashes that you gave"
            case "url":
                return f"{versions} requires {reason.detail}, a URL that you did not name"
            case _:
                return f"{versions} cannot be used ({reason.detail})"

    def _without_wheel(self, text: str, package: Package, versions: Versions) -> str:
        """Return that no wheel fits, and what the wheels of the newest version are for."""
        candidates = self.provider.finder.candidates(self.provider.keys[package].name)
        assert candidates is not None
        newest = versions.bit_length() - 1
        files = candidates.listed_files(newest)
        wheels = [wheel for file in files if (wheel := wheel_name(file.filename))]
        source = "source distribution"
        if any(file.kind == "sdist" for file in files):
            # The page lists one, so "no source distribution" would look like an error of dpip.
            source = f"allowed {source} (--only-binary)"
        request = self.provider.finder.request
        platforms = {*request.target.tags.platforms, "any"}
        for_this_platform = [wheel for wheel in wheels if platforms.intersection(wheel.platforms)]
        if for_this_platform and not request.universal:
            # Then it is the Python that does not fit, as with an old release on a new Python.
            # Versions tell the user more than tags would.
            pythons = {_python_of(tag) for wheel in for_this_platform for tag in wheel.pythons}
            which = _and([".".join(map(str, python)) for python in sorted(pythons)])
            python = request.target.variables["python_version"]
            return f"{text} has no wheel for Python {python}, only for {which}, and no {source}"
        clause = f"{text} has no wheel for this platform and no {source}"
        tags = sorted({_tag_of(wheel) for wheel in wheels})
        if not tags:
            return clause
        named = ", ".join(tags[:MAX_TAGS])
        if len(tags) > MAX_TAGS:
            named += f" and {len(tags) - MAX_TAGS} more"
        return f"{clause} ({candidates.universe.text(newest)} has wheels for {named})"

    def _python(self) -> str:
        request = self.provider.finder.request
        if request.universal:
            return request.pythons
        return request.target.shown_python

    def _has_only_other_hashes(self, name: str) -> bool:
        candidates = self.provider.finder.candidates(name)
        hashes = candidates and candidates.hashes
        return bool(hashes and not any(each.startswith("sha256:") for each in hashes))

    def conclusion(self, incompatibility: Incompatibility) -> str:
        """Return a learned incompatibility as a clause.

        Its terms cannot all be true. A term without "not installed" says that a package is
        installed in one of these versions. A term with it says that the package is *not* installed
        in any of the others. So if all terms of the first kind are true, one of those other
        versions is needed.
        """
        installed, needed = [], []
        for package, versions in incompatibility.terms.items():
            if package == ROOT:
                continue  # It is always installed.
            if versions & ABSENT:
                others = self.provider.universe(package) & ~versions
                needed.append(self.versions(package, others, is_choice=True))
            else:
                installed.append(self.versions(package, versions))
        who, what = " and ".join(installed), " or ".join(needed)
        if not needed:
            together = " together" if len(installed) > 1 else ""
            return f"{who} cannot be used{together}"
        if not installed:
            return f"{what} is needed"
        verb = "requires" if len(installed) == 1 else "together require"
        return f"{who} {verb} {what}"

    def listed(self, incompatibility: Incompatibility) -> tuple[str, ...]:
        """Return the versions that an obstacle affects, newest first."""
        package, versions = next(iter(incompatibility.terms.items()))
        universe = self.provider.universe_of(package)
        return tuple(universe.text(number) for number in universe.members(versions))

    def versions(
        self, package: Package, versions: Versions, *, bridged: bool = True, is_choice: bool = False
    ) -> str:
        """Return a set of versions of a package as text, such as "lib ≥ 3, 1.2 to 1.4".

        With `bridged`, ranges go on across unusable versions. Their requirements were never read,
        so each yanked release would otherwise cut "every version of app requires lib" in two.
        With `is_choice`, any one of the versions is meant: "requires lib", not "every version".
        """
        key, universe = self.provider.keys[package], self.provider.universe_of(package)
        versions &= universe.released
        ignored = self._unusable.get(key.name, 0) & ~versions if bridged else 0
        if not versions:
            return f"a version of {key} that does not exist"
        others = universe.released & ~(versions | ignored)
        if not others:
            if len(universe) == 1:
                return f"{key} {universe.text(1)}"
            return str(key) if is_choice else f"every version of {key}"
        runs = list(_runs(versions, ignored))
        written = [self._run(package, low, high) for low, high in runs[:MAX_RANGES]]
        more = f" and {len(runs) - MAX_RANGES} more ranges" if len(runs) > MAX_RANGES else ""
        return f"{key} {', '.join(written)}{more}"

    def _run(self, package: Package, low: int, high: int) -> str:
        universe = self.provider.universe_of(package)
        if low == high:
            return universe.text(low)
        if high == len(universe):
            return f"≥ {universe.text(low)}"
        if low == 1:
            return f"≤ {universe.text(high)}"
        return f"{universe.text(low)} to {universe.text(high)}"


def _runs(versions: Versions, ignored: Versions) -> Iterable[tuple[int, int]]:
    """Yield (lowest, highest) of each version range, newest first, across ignored versions."""
    while versions:
        high = versions.bit_length() - 1
        low = high
        # Go down as far as there is no gap. Bit 0 is "not installed", and no version.
        while (versions | ignored) >> (low - 1) & 1 and low > 1:
            low -= 1
        # A range may cross ignored versions, but must not end with one.
        while not versions >> low & 1:
            low += 1
        yield low, high
        # What is left lies below this range.
        versions &= (1 << low) - 1


def _in_parentheses(detail: str) -> str:
    return f" ({detail})" if detail else ""
