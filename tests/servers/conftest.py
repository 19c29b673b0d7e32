from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.ipfs.s3 import S3Server, s3_server
from tests.servers.postgres import Postgres, postgres_server
from tests.servers.teams import PostgresTeam


@pytest.fixture(scope="module")
def postgres() -> Iterator[Postgres]:
    with postgres_server() as server:
        yield server


@pytest.fixture(scope="module")
def s3(tmp_path_factory: pytest.TempPathFactory) -> Iterator[S3Server]:
    with s3_server(tmp_path_factory.mktemp("s3")) as server:
        yield server


@pytest.fixture
def blank(postgres: Postgres, s3: S3Server, tmp_path: Path) -> Iterator[PostgresTeam]:
    """An empty database and an empty bucket."""
    with PostgresTeam(tmp_path, postgres, s3) as team:
        yield team


@pytest.fixture
def team(blank: PostgresTeam) -> PostgresTeam:
    """A new team, without a server."""
    blank.run("first", "node", "migrate")
    return blank
