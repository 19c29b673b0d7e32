"""Each everyday command in each state has the result of a fresh machine, or the table says why."""

from fnmatch import fnmatch
from typing import NamedTuple

import pytest
from tests.combinations.everyday import STORIES, WITH_SEEDS
from tests.combinations.states import STATES, World
from tests.lib.network import COMPANY, PUBLIC

pytestmark = [pytest.mark.process, pytest.mark.timeout(900)]


class Difference(NamedTuple):
    """Cells whose `result` differs. A text means that the command stops, and says that."""

    traits: str
    """The states that have one of these, separated by spaces."""
    commands: tuple[str, ...]
    """Patterns for "story: command"."""
    result: set | str
    why: str


_NO_URL = "dpip knows no URL for bulb, lamp but that of this machine's node"
_PREFETCH = ("*: prefetch", "*: prefetch --build")
DIFFERENCES = [
    Difference("offline", _PREFETCH, "the node works offline", "Only --check needs no download."),
    Difference(
        "offline", ("uv: snapshot create",), WITH_SEEDS, "No trial has shown that it needs glue."
    ),
    Difference("offline", ("uv: printed trial", "uv: snapshot use"), "glue", "The same."),
    Difference("offline", ("share: mirror",), "cannot be synced offline", "A sync downloads."),
    Difference("snapshot", ("share: mirror",), "cannot reach", "The same."),
    Difference("offline", ("install: block",), "not available offline", "bulb 1.0 is not stored."),
    Difference(
        "snapshot following-only", ("install: block",), "is blocked", "It has no other bulb."
    ),
    Difference("snapshot", ("resolve: resolve pylock",), _NO_URL, "It has no URLs of PyPI."),
    Difference("snapshot", ("resolve: lock",), {PUBLIC}, "dpip makes URLs up, and says so."),
    Difference("snapshot", ("uv: run uv lock",), {"other"}, "The same."),
    Difference(
        "snapshot offline company",
        ("resolve: pack",),
        set(),
        "It includes the wheels for which it cannot try a URL without a password.",
    ),
    Difference(
        "company+setup company+uv.toml+setup",
        ("poetry: prefetch",),
        {"stored"},
        "Upstream stands in for PyPI here.",
    ),
    Difference(
        "company",
        ("poetry: prefetch",),
        "the node does not keep what comes from",
        "poetry asks PyPI, which is not the upstream of this node.",
    ),
    Difference(
        "member",
        ("resolve: resolve --emit-index-url",),
        {"TEAM"},
        "Only the team's server has all packages of a member.",
    ),
    Difference(
        "company",
        ("resolve: resolve --emit-index-url", "resolve: resolve pylock", "resolve: lock"),
        {COMPANY},
        "That is pip's index.",
    ),
    Difference(
        "company+setup company+uv.toml+setup",
        ("uv: run uv lock",),
        {"other"},
        "`dpip setup` puts pip's index in the place of PyPI, and its files have other URLs.",
    ),
]


def expected_in(state, cell, fresh):
    for each in DIFFERENCES:
        is_in_state = not set(each.traits.split()).isdisjoint([state, *state.split("+")])
        if is_in_state and any(fnmatch(cell, pattern) for pattern in each.commands):
            return each.result
    return fresh


@pytest.mark.full_except(*(f"setup-{story}" for story in STORIES))
@pytest.mark.parametrize("story", STORIES)
@pytest.mark.parametrize("state", STATES)
def test_a_command_has_the_result_of_a_fresh_machine(tmp_path, state, story):
    with World(tmp_path) as world:
        files = world.project_for(story if story in {"uv", "poetry", "pdm"} else "pip")
        user = STATES[state](world)
        user.write(files)
        wrong = {}
        for name, command in STORIES[story].items():
            expected = expected_in(state, f"{story}: {name}", command.fresh)
            machine = world.closed("closed") if command.is_on_closed_machine else user
            machine.write(files)
            machine.start_afresh()
            done = machine.attempt(command.lines)
            output = done.stdout.replace(user.environ.get("TEAM", "\0"), "http://TEAM")
            if done.returncode:
                if not (isinstance(expected, str) and expected in output):
                    wrong[name] = output
            elif (result := command.read(machine, output)) != expected:
                wrong[name] = result
        for request, _ in world.network.requests:
            assert PUBLIC not in request.origin or "Authorization" not in request.headers
        report = (f"WRONG {state} / {story}: {name}: {wrong[name]}" for name in wrong)
        assert not wrong, "\n".join(report)
