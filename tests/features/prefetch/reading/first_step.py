"""The first step of prefetch, for tests that need no node."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from dpip.features.prefetch.reading.needs import InstallTask, Needs
from dpip.features.prefetch.reading.tasks import PrefetchRequest, read_projects


def read(places: Sequence[Path], pythons: Sequence[str] = ()) -> list[InstallTask]:
    return list(read_projects(PrefetchRequest(places, pythons), {}).tasks)


def problems(needs: Needs) -> list[str]:
    return [each.reason for each in needs.concerns if each.is_problem]


def doubts(needs: Needs) -> list[str]:
    return [each.reason for each in needs.concerns if not each.is_problem]
