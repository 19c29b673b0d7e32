"""What one run has cached serves another only if it is verified, or has the same source."""

from __future__ import annotations

import itertools
import time
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest
from tests.lib.fixture_index import FixtureIndex, Switches
from tests.lib.public_index import PublicIndex
from tests.lib.wheels import Archive, wheel
from tests.resolver.metadata.dynamic_metadata import BACKEND, dynamic_sdist, solve, versions

from dpip.base.http.connection_settings import ConnectionSettings
from dpip.base.http.errors import HttpFailure, Unreachable
from dpip.base.http.transport import Transport
from dpip.resolver import IndexConfig, ResolveCache, Resolver
from dpip.resolver.fetch.downloads import Downloads

pytestmark = pytest.mark.process
LAMP = wheel("lamp", "1.0", size=100_000)


def resolver_for(url: str, folder: Path, **config: Any) -> closing[Resolver]:
    cache = ResolveCache(folder / "cache.sqlite")
    return closing(Resolver(IndexConfig((url,), **config), cache, folder, time.time()))


@dataclass
class SigningIndex(FixtureIndex):
    """Gives each link a new signature, in its path and in its query."""

    signatures: itertools.count[int] = field(default_factory=itertools.count)

    def _file_url(self, archive: Archive) -> str:
        signature = next(self.signatures)
        return f"{self.origin}/packages/{signature}/{archive.filename}?signature={signature}"


def test_new_signatures_in_links_cost_no_requests(tmp_path: Path) -> None:
    with SigningIndex(Switches(metadata=False)) as index:
        index.add("lamp", LAMP)
        for _ in range(2):
            index.requests.clear()
            with resolver_for(index.url, tmp_path) as resolver:
                assert versions(solve(resolver, "lamp")) == {"lamp": "1.0"}
        assert [seen.path for seen in index.requests] == ["/simple/lamp/"]


@pytest.mark.promise(name="separate-projects")
def test_a_page_from_an_unchecked_host_is_not_used_by_runs_that_check(tmp_path: Path) -> None:
    with PublicIndex(Switches(max_age=600), folder=tmp_path) as impostor:
        impostor.add("lamp", LAMP)
        url = f"https://{impostor.hosts[0]}/simple/"
        checking = ConnectionSettings(https_proxy=impostor.origin)
        with resolver_for(url, tmp_path, connection=checking.trusting(impostor.hosts)) as resolver:
            solve(resolver, "lamp")
        with (
            resolver_for(url, tmp_path, connection=checking) as resolver,
            pytest.raises(Unreachable, match="certificate"),
        ):
            solve(resolver, "lamp")


def test_dependencies_that_were_guessed_without_a_build_are_not_those_of_a_build(
    tmp_path: Path,
) -> None:
    with FixtureIndex() as index:
        index.add("src", dynamic_sdist())
        index.add("lib", wheel("lib", "2.0"))
        index.add("helper", wheel("helper", "1.0"))
        with resolver_for(
            index.url, tmp_path, may_build=False, uses_listed_dependencies=True
        ) as resolver:
            assert "lib" not in versions(solve(resolver, "src"))
        with resolver_for(index.url, tmp_path) as resolver:
            assert "lib" in versions(solve(resolver, "src"))


@pytest.mark.promise(name="separate-projects")
def test_a_build_with_the_requirements_of_one_index_does_not_serve_another(tmp_path: Path) -> None:
    # The build requirement decides about the dependencies, and about the wheel.
    source = dynamic_sdist(
        BACKEND.replace(b'lib>1\\n")', b'lib==" + helper.__version__)')
        + b"def build_wheel(directory, config_settings=None, metadata_directory=None):\n"
        + b"    import helper\n"
        + b"    with open(directory + '/src-1.0-py3-none-any.whl', 'w') as out:\n"
        + b"        out.write(helper.__version__)\n"
        + b"    return 'src-1.0-py3-none-any.whl'\n"
    )
    for version in ("6.0", "1.0"):
        with FixtureIndex() as index, resolver_for(index.url, tmp_path) as resolver:
            index.add("src", source)
            index.add("lib", wheel("lib", "1.0"), wheel("lib", "6.0"))
            index.add("helper", wheel("helper", version))
            solution = solve(resolver, "src")
            assert versions(solution)["lib"] == version
            [pin] = [each for each in solution.pins if each.name == "src"]
            assert resolver.wheel(pin).read_text() == version


def test_the_beginning_of_a_download_does_not_pass_for_a_verified_file(tmp_path: Path) -> None:
    with FixtureIndex() as index, closing(Transport()) as transport:
        downloads = Downloads(tmp_path, transport)
        unfinished = downloads.path(LAMP.sha256, "lamp").with_name("lamp.part")
        unfinished.parent.mkdir()
        unfinished.write_bytes(b"unverified")
        with pytest.raises(HttpFailure):
            downloads.get(f"{index.origin}/lamp.part", "lamp.part", LAMP.sha256)
