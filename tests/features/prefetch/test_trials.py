"""`dpip prefetch --build` runs the tool, and has the settings, for which the plan was made."""

from __future__ import annotations

import os
import sys
from pathlib import Path

import pytest
from tests.features.prefetch.prefetching import BACKEND, prefetch
from tests.features.prefetch.several_indexes import Indexes
from tests.lib import programs
from tests.lib.wheels import wheel

pytestmark = pytest.mark.full
APP = "[project]\nname = 'app'\nversion = '1.0'\ndependencies = ['desk']\n"


@pytest.fixture(autouse=True)
def with_uv(indexes: Indexes, monkeypatch: pytest.MonkeyPatch) -> None:
    folders = (Path(sys.executable).parent, programs.require("uv").parent, os.environ["PATH"])
    monkeypatch.setenv("PATH", os.pathsep.join(map(str, folders)))
    monkeypatch.setenv("UV_PYTHON_INSTALL_DIR", os.devnull)
    for name in ("PIP_INDEX_URL", "UV_DEFAULT_INDEX"):
        monkeypatch.setenv(name, indexes.main.url)


def test_a_plain_package_is_tried_with_pip_although_uv_is_installed(indexes: Indexes) -> None:
    made = wheel("app", "1.0", requires=["desk"])
    Path(made.filename).write_bytes(made.content)
    build = "[build-system]\nrequires = []\nbuild-backend = 'backend'\nbackend-path = ['.']"
    backend = f"{BACKEND}build_editable = build_wheel"
    indexes.write({"pyproject.toml": APP + build, "backend.py": backend})
    [answer] = prefetch(indexes.home, "--build")["projects"]
    assert answer["proved_by"] == ["pip install -e ."]


def test_the_cause_below_an_error_of_uv_is_shown(indexes: Indexes) -> None:
    indexes.write({"pyproject.toml": f"{APP}[[tool.uv.index]]\nurl = 'EXTRA'"})
    indexes.extra.switches.hangs_up = True
    [answer] = prefetch(indexes.home, "--build", code=1, UV_HTTP_RETRIES="0")["projects"]
    [reason] = answer["unknown"]
    assert f"Failed to fetch: {indexes.extra.url}desk/: connection closed" in reason
