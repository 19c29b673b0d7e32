"""A forge: real repositories, served by `git http-backend`."""

from __future__ import annotations

import os
import subprocess
from dataclasses import dataclass
from pathlib import Path

from tests.lib.network import Request, Response

_ENVIRON = {
    "PATH": os.environ["PATH"],
    "GIT_CONFIG_NOSYSTEM": "1",
    # The same files give the same commit.
    **{
        f"GIT_{role}_{key}": value
        for role in ("AUTHOR", "COMMITTER")
        for key, value in (("NAME", "Ann"), ("EMAIL", "a@b.test"), ("DATE", "1700000000 +0000"))
    },
}


@dataclass
class Forge:
    """A host with the repositories below a folder, each named like "joiner/stool"."""

    folder: Path

    def git(self, name: str, *arguments: str) -> str:
        command = ["git", "-C", str(self.folder / f"{name}.git"), *arguments]
        return subprocess.check_output(command, env=_ENVIRON, text=True).strip()

    def commit(self, name: str, files: dict[str, str], tag: str = "") -> str:
        """Commit files to a repository, which is made if necessary; return the commit's id."""
        for filename, text in files.items():
            path = self.folder / f"{name}.git" / filename
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)
        self.git(name, "-c", "init.defaultBranch=main", "init", "-q", "--template=")
        self.git(name, "add", *files)
        self.git(name, "commit", "-qm", "Change")
        if tag:
            self.git(name, "tag", "-am", "Release", tag)
        return self.git(name, "rev-parse", "HEAD")

    def __call__(self, request: Request) -> Response:
        variables = {
            "GIT_PROJECT_ROOT": str(self.folder),
            "GIT_HTTP_EXPORT_ALL": "1",
            "GIT_PROTOCOL": request.headers.get("Git-Protocol", ""),
            "REQUEST_METHOD": request.method,
            "PATH_INFO": request.path,
            "QUERY_STRING": request.target.partition("?")[2],
            "CONTENT_TYPE": request.headers.get("Content-Type", ""),
            "HTTP_CONTENT_ENCODING": request.headers.get("Content-Encoding", ""),
        }
        done = subprocess.run(
            ["git", "http-backend"],
            input=request.body,
            env=_ENVIRON | variables,
            capture_output=True,
            check=False,
        )
        head, _, body = done.stdout.partition(b"\r\n\r\n")
        headers = dict(line.split(": ", 1) for line in head.decode().splitlines())
        return Response(int(headers.pop("Status", "200")[:3]), body, headers)
