"""Keeps the versions of an earlier lock file wherever the requirements allow it. Pure.

The solver tries an earlier version first, but only when it gets to that project. By then it may
have taken the newest release of a new package, which needs a newer Django than the pinned one,
although an older release would have done. So if a solution has moved a pin, it is solved again with
the pins as constraints. A constraint installs nothing, so pins that are no longer needed just go.

If not all pins can stay, each that has moved is tried in turn, together with those that have not.
Most runs move no pin, and are solved only once. A conflict is never blamed on a pin, because the
first search has none as a constraint.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import replace

from dpip.resolver.names import version
from dpip.resolver.search.facts import Requirement
from dpip.resolver.search.request import UserRequirement
from dpip.resolver.search.result import Solution

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator

    from dpip.resolver.formats.earlier_lock import EarlierLock, EarlierPin
    from dpip.resolver.search.request import ResolveRequest
    from dpip.resolver.search.result import Pin


def with_kept_versions(
    solution: Solution,
    earlier: EarlierLock,
    request: ResolveRequest,
    solve: Callable[[ResolveRequest], Solution | None],
) -> Solution:
    """Return a solution with all earlier versions that are still needed, or with those that fit.

    `earlier` lacks the pins to upgrade; the others are the `preferences` of `request`. `solve`
    returns the solution of a changed request, if it finds one.
    """
    moved = moved_pins(solution, earlier, request)
    if not moved:
        return solution
    constraints = _as_constraints(earlier, solution)

    def solve_without(free: Collection[EarlierPin]) -> Solution | None:
        held = [constraint for old, constraint in constraints.items() if old not in free]
        return solve(replace(request, constraints=(*request.constraints, *held)))

    outcome = solve_without(())
    if isinstance(outcome, Solution):
        return outcome
    # The first search may itself have downgraded one pin to keep another.
    for old in list(moved):
        if old not in _downgraded(moved):
            continue
        lower = _downgraded(moved) - {old}
        bounds = [_bound(each, ">=") for each in constraints if each not in lower]
        outcome = solve(replace(request, constraints=(*request.constraints, *bounds)))
        if isinstance(outcome, Solution):
            solution, moved = outcome, moved_pins(outcome, earlier, request)
    for old in list(moved):
        if old not in moved or len(moved) == 1:
            continue
        outcome = solve_without(moved.keys() - {old})
        if not isinstance(outcome, Solution):
            continue
        still_moved = moved_pins(outcome, earlier, request)
        # An ancient release often fits only because it has no bounds. No pin is worth that.
        if _downgraded(still_moved) <= _downgraded(moved):
            solution, moved = outcome, still_moved
    return solution


def about_held_upgrades(
    solution: Solution,
    upgraded: Collection[str],
    earlier: EarlierLock,
    request: ResolveRequest,
    solve: Callable[[ResolveRequest], Solution | None],
) -> Iterator[str]:
    """Yield a warning for each upgrade that would go further if other pins were upgraded too.

    `solution` is the result of `with_kept_versions`, which explains the other arguments. `upgraded`
    has normalized names.
    """
    if not (upgraded and earlier.pins) or request.resolution != "highest":
        return
    pins = [pin for pin in solution.pins if not pin.url]
    # These keep the search away from old releases, which it might have to build.
    constraints = (*request.constraints, *(_bound(pin, ">=") for pin in pins))
    for pin in pins:
        if pin.name not in upgraded:
            continue
        requirements = (_bound(pin, ">"), *request.requirements)
        outcome = solve(replace(request, requirements=requirements, constraints=constraints))
        if not isinstance(outcome, Solution):
            continue
        versions = [version(each.version) for each in outcome.pins if each.name == pin.name]
        if all(each.is_prerelease for each in versions):
            continue
        in_the_way = moved_pins(outcome, earlier, request)
        if options := sorted({f"-P {old.name}" for old in in_the_way}):
            yield (
                f"other pins hold {pin.name} at {pin.version};"
                f" for {max(versions)}, add `{' '.join(options)}`"
            )


def _bound(pin: Pin | EarlierPin, operator: str) -> UserRequirement:
    # PEP 440 allows no local version, such as 2.0+cpu, in a comparison.
    specifier = operator + version(pin.version).public
    return UserRequirement(Requirement(pin.name, specifier, marker=pin.marker), "the output file")


def moved_pins(
    solution: Solution, earlier: EarlierLock, request: ResolveRequest
) -> dict[EarlierPin, Pin]:
    """Return the earlier pins from indexes that have another version now, each with its new pin."""
    by_name: dict[str, list[Pin]] = {}
    for pin in solution.pins:
        if not pin.url:
            by_name.setdefault(pin.name, []).append(pin)
    moved = {}
    for old in filter(_is_from_index, earlier.pins):
        for pin in by_name.get(old.name, ()):
            if not _is_same_release(old, pin, request) and _overlap(old, pin, request):
                moved[old] = pin
    return moved


def _is_same_release(old: EarlierPin, pin: Pin, request: ResolveRequest) -> bool:
    before, after = version(old.version), version(pin.version)
    if request.universal and not old.is_exact and not (before.local and after.local):
        # Whether an environment gets 2.3 or 2.3+cpu follows from their files.
        return version(before.public) == version(after.public)
    return before == after


def _is_from_index(old: EarlierPin) -> bool:
    return bool(old.version) and not old.url


def _overlap(old: EarlierPin, pin: Pin, request: ResolveRequest) -> bool:
    """Return whether some environment has had the old pin, and gets the new one."""
    if not request.universal:
        return request.target.matches(old.marker)
    from dpip.resolver.markers import algebra  # noqa: PLC0415 - slow, rarely needed
    from dpip.resolver.search.universal import requested_environments  # noqa: PLC0415 - the same

    both = algebra.and_(algebra.from_text(old.marker), algebra.from_text(pin.marker))
    return not algebra.is_disjoint(both, requested_environments(request).marker)


def _as_constraints(earlier: EarlierLock, solution: Solution) -> dict[EarlierPin, UserRequirement]:
    direct = {pin.name for pin in solution.pins if pin.url}
    constraints = {}
    for old in filter(_is_from_index, earlier.pins):
        if old.name in direct:
            continue
        marker = old.marker
        markers_now = [pin.marker for pin in solution.pins if pin.name == old.name]
        if markers_now == [marker]:
            # It is needed nowhere else, and each marker would split a universal search once more.
            marker = ""
        operator = "===" if old.is_exact else "=="
        wanted = Requirement(old.name, operator + old.version, marker=marker)
        constraints[old] = UserRequirement(wanted, "the output file")
    return constraints


def _downgraded(moved: dict[EarlierPin, Pin]) -> set[EarlierPin]:
    return {old for old, pin in moved.items() if version(pin.version) < version(old.version)}
