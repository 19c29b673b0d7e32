"""Each hostile value in each text field of each format, through each command that reads it.

A row has an id such as `pylock.toml:sha256:relative-path`. To run one row, or one format:

    .venv/bin/pytest tests/attacks/hostile_values -m '' -k pylock.toml:sha256:relative-path
    .venv/bin/pytest tests/attacks/hostile_values -m '' -k uv.lock-git:

`make test-full` runs some rows for each field of each format, such that each value meets each
format and each name of a field. `make test-all-rows` runs them all.

A command may refuse the value, but must do none of the harm that `judge.py` looks for. pip does not
run here: where dpip leaves a job to pip, only what dpip has done until then is checked, and the
lines that it writes for pip's builds.

When dpip learns to read another format or key, add it to `samples.py`. Its strings become rows by
themselves. The last test has values that are well formed, but untrue (`lies.py`).
"""

from __future__ import annotations

import itertools
import os
import shutil
import sys
from collections.abc import Callable, Iterator
from functools import cache
from pathlib import Path
from typing import Any

import pytest
from tests.air_gap.forge import Forge
from tests.attacks.hostile_values import lies
from tests.attacks.hostile_values.fields import fields_of, filled, hostile_values
from tests.attacks.hostile_values.judge import judge
from tests.attacks.hostile_values.samples import SAMPLES
from tests.attacks.hostile_values.world import LEFT_TO_PIP, Deliveries, SharedParts

pytestmark = [
    pytest.mark.process,
    pytest.mark.skipif(sys.platform == "win32", reason="the hostile paths are those of POSIX"),
]

FIELDS = {
    (sample.name, field.name): field
    for sample in SAMPLES.values()
    for field in fields_of(sample.text, sample.syntax)
}
ROWS = [
    (sample_name, field_name, value_name)
    for (sample_name, field_name), field in FIELDS.items()
    for value_name in hostile_values(field, SAMPLES[sample_name].syntax, Path())
]
BASIC_ROWS = (
    # Paths
    "pylock.toml:sha256:relative-path",
    "html-page:sha256:absolute-path",
    "requirements-archive:sha256:relative-path",
    "requirements-archive:subdirectory:absolute-path",
    "entry-points:script:relative-path",
    "team-page:sha256:relative-path",
    # Markers and requirements
    "metadata:marker:single-quotes",
    "metadata:marker:backslash",
    "metadata:marker:other-breaks",
    "metadata:author:other-breaks",
    # Options
    "json-page:windows-hash:line-feed",
    "json-page-sdist:md5:line-feed",
    "git-dependency:url:line-feed",
    "pkg-info:name:dash",
)
"""The rows of the basic level. All others are marked `full`."""


@pytest.fixture(scope="module")
def machine(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SharedParts]:
    # A path into it must fit into the 64 characters of a hash, which pytest's folders do not.
    root = Path("/tmp", os.urandom(4).hex())
    root.mkdir(mode=0o700)
    yield SharedParts(root, Forge(tmp_path_factory.mktemp("forge")))
    shutil.rmtree(root)


@pytest.fixture
def world(machine: SharedParts) -> Iterator[Deliveries]:
    with Deliveries(machine) as world:
        yield world


@pytest.mark.promise(name="hostile-values")
@pytest.mark.full_except("pylock.toml", "json-page", "metadata")
@pytest.mark.parametrize("name", SAMPLES)
def test_each_command_reads_the_honest_sample(world: Deliveries, name: str) -> None:
    """A row would show nothing if its commands failed anyway, or never read the sample."""
    sample = SAMPLES[name]
    verdict = judge(world, sample, filled(sample.head + sample.text, world.variables))
    assert not verdict.faults, "\n".join(verdict.faults)
    for command, done in verdict.results.items():
        said = f"{command}: {done.stdout}{done.stderr}"
        if command == "prefetch":
            # It cannot know what a build will fetch.
            assert "1 project: 1 stored" in said or "1 unknown" in said, said
        elif command == "snapshot":
            assert b"lamp" in (world.output / command / "app.car").read_bytes(), said
        else:
            assert done.returncode in {0, LEFT_TO_PIP}, said
            assert "lamp" in verdict.packages[command], said


@pytest.mark.promise(name="hostile-values")
@pytest.mark.full_except(*BASIC_ROWS)
@pytest.mark.pairwise
@pytest.mark.parametrize(("sample_name", "field_name", "name"), ROWS, ids=map(":".join, ROWS))
def test_a_hostile_value_does_no_harm(
    world: Deliveries, sample_name: str, field_name: str, name: str
) -> None:
    sample, field = SAMPLES[sample_name], FIELDS[sample_name, field_name]
    value = filled(hostile_values(field, sample.syntax, world.victim)[name], world.variables)
    before = filled(sample.head + field.before, world.variables)
    text = before + sample.syntax.escape(value) + filled(field.after, world.variables)
    if faults := judge(world, sample, text).faults:
        pytest.fail("\n".join([*faults, "", "The input was:", text]), pytrace=False)


NEVER_ASK_THE_LIAR = {
    # These commands leave such a link to pip, which never runs here.
    *itertools.product(("url", "relative-links"), ("install", "download")),
    # This one ignores a link that has no scheme.
    ("relative-links", "prefetch"),
}
LIE_ROWS = [
    (way, lie, command, habit)
    for way, lie, command, habit in itertools.product(lies.WAYS, lies.LIES, lies.USES, lies.HABITS)
    if (way, command) not in NEVER_ASK_THE_LIAR
]
BASIC_LIE_ROWS = (
    "index:true-hash:resolve:pypi",
    "file-host:true-hash:download:pypi",
    "url:only-ranges:resolve:pypi",
    "relative-links:no-hash:resolve:no-hash",
    "other-route:own-hash:resolve:pypi",
    "former-team:no-hash:resolve:no-hash",
)


@pytest.fixture(scope="module")
def results_in_new_home(machine: SharedParts) -> Callable[[str], dict[str, Any]]:
    @cache
    def results(habit: str) -> dict[str, Any]:
        with Deliveries(machine) as world:
            lies.publish_honestly(world, habit)
            world.start_node()
            return lies.honest_results(world)

    return results


@pytest.mark.promise(name="separate-projects")
@pytest.mark.full_except(*BASIC_LIE_ROWS)
@pytest.mark.pairwise
@pytest.mark.parametrize(("way", "lie", "command", "habit"), LIE_ROWS, ids=map(":".join, LIE_ROWS))
def test_a_lie_to_one_project_changes_nothing_for_another(
    *,
    machine: SharedParts,
    results_in_new_home: Callable[[str], dict[str, Any]],
    way: str,
    lie: str,
    command: str,
    habit: str,
) -> None:
    expected = results_in_new_home(habit)
    assert expected["resolve"] == (0, ["lamp"])
    with Deliveries(machine) as world:
        lies.publish_honestly(world, habit)
        liar = lies.use_liar(world, way, lie, command)
        assert liar.requests, "the row shows nothing unless the liar was asked"
        assert lies.honest_results(world) == expected
