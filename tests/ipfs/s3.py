"""A real S3 server (MinIO) on loopback."""

from __future__ import annotations

import contextlib
import os
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from unittest import mock

from tests.lib import programs
from tests.lib.ports import free_port
from tests.lib.waiting import until


@dataclass
class S3Server:
    endpoint: str
    folder: Path
    process: subprocess.Popen[bytes]

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()

    def bucket(self, name: str) -> str:
        """Create a bucket and return its URL."""
        (self.folder / name).mkdir()
        return f"s3://{name}/dpip?endpoint={self.endpoint}"


@contextlib.contextmanager
def s3_server(folder: Path) -> Iterator[S3Server]:
    """Run a server, with its credentials in the environment."""
    address = f"127.0.0.1:{free_port()}"
    command = [str(programs.require("minio")), "server", str(folder), "--address", address]
    environ = {"HOME": f"{folder}-home", "MINIO_BROWSER": "off", "MINIO_UPDATE": "off"}
    environ |= {"MINIO_ROOT_USER": "tester", "MINIO_ROOT_PASSWORD": "password", "MINIO_CI_CD": "1"}
    folder.mkdir(exist_ok=True)
    log = folder.with_suffix(".log")
    with (
        log.open("w") as output,
        subprocess.Popen(command, stdout=output, stderr=output, env=environ) as process,
    ):
        try:
            until(lambda: f"API: http://{address}" in log.read_text() or process.poll() is not None)
            assert process.poll() is None, log.read_text()
            keys = {"AWS_ACCESS_KEY_ID": "tester", "AWS_SECRET_ACCESS_KEY": "password"}
            with mock.patch.dict(os.environ, keys):
                yield S3Server(f"http://{address}", folder, process)
        finally:
            process.kill()
