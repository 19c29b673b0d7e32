"""Record what a released commit has stored, for `test_releases.py`.

Run `python -m tests.contract.make_release COMMIT`, and commit the folder `release-COMMIT`. All in
it is written by that commit's own code: the home of its `make_home.py`, a backup, and a snapshot.
"""

from __future__ import annotations

import gzip
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

from tests.contract.make_home import HERE, RECIPE, WHOLE
from tests.lib.fixture_index import FixtureIndex
from tests.lib.isolation import isolate

from dpip.base.files.unpack import unpack_tar
from dpip.home import belongs_to_process

SETTINGS = {"57c4e855": ("deduplicate_beyond", "10GB")}
"""For the commits that have another name for `deduplicate`."""


def record(commit: str, folder: Path, index: FixtureIndex) -> None:
    source, home, into = folder / "source", folder / "home", HERE / f"release-{commit}"
    export = ["git", "archive", "--output", str(folder / "source.tar"), commit]
    subprocess.run(export, cwd=HERE.parents[1], check=True)
    with tarfile.open(folder / "source.tar") as archive:
        unpack_tar(archive, source)
    for earlier in (source / "tests/contract").glob("format-*"):
        shutil.rmtree(earlier)
    environ = os.environ | {"PYTHONPATH": f"{source / 'src'}{os.pathsep}{source / 'koinode/src'}"}

    def run(*argv: str | Path, cwd: Path = folder, **variables: str) -> None:
        subprocess.run([sys.executable, "-m", *argv], cwd=cwd, env=environ | variables, check=True)

    run("tests.contract.make_home", cwd=source)
    [made] = (source / "tests/contract").glob("format-*")
    into.mkdir()
    shutil.copy(made / "facts.json", into)
    with tarfile.open(made / "home.tar.gz") as archive:
        unpack_tar(archive, home)
    setting = SETTINGS.get(commit, ("deduplicate", "10GB"))
    run("dpip", "config", "set", *setting, DPIP_HOME=str(home))
    run("dpip", "node", "backup", "backup.tar", DPIP_HOME=str(home))
    backup = gzip.compress((folder / "backup.tar").read_bytes(), mtime=0)
    (into / "backup.tar.gz").write_bytes(backup)
    with tarfile.open(into / "home.tar.gz", "w:gz") as copy:
        for path in sorted(home.iterdir()):
            if path.name != "reserve" and not belongs_to_process(Path(path.name)):
                copy.add(path, path.name)

    (folder / "requirements.txt").write_text("warm\nacme-tool\n")
    online = {"DPIP_HOME": str(home), "DPIP_PORT": "0"}
    online |= dict.fromkeys(("DPIP_INDEX_URL", "PIP_INDEX_URL"), index.url)
    create = ("snapshot", "create", "requirements.txt", "--include-private")
    try:
        run("dpip", *create, "-o", into / "snapshot.car", cwd=folder, **online)
    finally:
        run("dpip", "node", "stop", cwd=folder, **online)


if __name__ == "__main__":
    isolate()
    with tempfile.TemporaryDirectory() as temporary, FixtureIndex() as fixture:
        fixture.add("cold", RECIPE)
        fixture.add("warm", WHOLE)
        record(sys.argv[1], Path(temporary), fixture)
