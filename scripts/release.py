"""Build the files of a release into `dist/`; `make release` then checks them (`tests/release/`).

The source archives are made from the files that git tracks, and the wheels from the source
archives. So no stray file gets into a release, and a file that an archive lacks is noticed.
"""

from __future__ import annotations

import argparse
import os
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
import tomllib
from pathlib import Path
from urllib.parse import urljoin

from dpip.base.errors import UsageError
from dpip.base.files.unpack import unpack_tar
from dpip.features.published.indexes import Subscription

ROOT = Path(__file__).resolve().parent.parent


def main() -> None:
    """Replace the release in the output directory."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--index", help="Published index to build in as the default: k51…@URL")
    parser.add_argument("--tools", type=Path, required=True, help="Folder with auditwheel")
    parser.add_argument("--output", type=Path, default=ROOT / "dist")
    args = parser.parse_args()
    try:
        index = Subscription.parse(args.index) if args.index else None
    except UsageError as error:
        parser.error(f"{error.message}; {error.hint}")
    output = args.output.absolute()
    for old in (*output.glob("dpip-*"), *output.glob("koinode-*")):
        old.unlink()
    # Wheels of the same commit get the same times.
    os.environ.setdefault("SOURCE_DATE_EPOCH", run("git", "log", "-1", "--format=%ct").strip())
    if sys.platform == "linux":
        # No paths of this machine in the extension; and auditwheel has to see its C library.
        os.environ.setdefault("LDSHARED", "cc -shared -s -Wl,--no-as-needed")
    with tempfile.TemporaryDirectory() as scratch:
        build(Path(scratch), index, args.tools.absolute(), output)
    for path in sorted(output.iterdir()):
        print(f"{path.stat().st_size:>10,}  {path.name}")


def build(scratch: Path, index: Subscription | None, tools: Path, output: Path) -> None:
    """Build dpip, with and without its C extension, and koinode."""
    tree = scratch / "dpip"
    for name in run("git", "ls-files", "-z").split("\0")[:-1]:
        (tree / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, tree / name)
    for folder in ("", "koinode/"):
        link_readme_to_repository(tree, folder, run("git", "rev-parse", "HEAD").strip())
    if index is not None:
        (tree / "src" / "dpip" / "default-index.txt").write_text(f"{index}\n", "utf-8")
    wheel(
        backend("build_sdist", shutil.copytree(tree / "koinode", scratch / "koinode"), output),
        output,
    )
    source = backend("build_sdist", tree, output)
    wheel(source, output, pure=True)
    compiled = wheel(source, scratch)
    if sys.platform == "linux":
        # Indexes accept a wheel for Linux only with a tag that says which C library it needs.
        run(tools / "auditwheel", "repair", "--patcher", "none", "--wheel-dir", output, compiled)
    else:
        shutil.move(compiled, output)


def link_readme_to_repository(tree: Path, folder: str, commit: str) -> None:
    """Point the relative links of a project's README at GitHub, because PyPI shows it alone.

    `folder` is that of the project in `tree`: empty, or with a final slash.
    """
    project = tomllib.loads((tree / folder / "pyproject.toml").read_text("utf-8"))["project"]
    repository = project.get("urls", {}).get("Source", "").rstrip("/")
    if not repository:
        print(
            f"warning: {folder}pyproject.toml has no Source in [project.urls], so the links of its"
            " README will not work on PyPI",
            file=sys.stderr,
        )
        return

    def absolute(link: re.Match[str]) -> str:
        label, target = link.groups()
        view = "raw" if label.startswith("!") else "blob"
        url = urljoin(f"{repository}/{view}/{commit}/{folder}README.md", target)
        return f"{label}({url})"

    readme = tree / folder / "README.md"
    text = re.sub(r"(!?\[[^][]*\])\((\S+?)\)", absolute, readme.read_text("utf-8"))
    readme.write_text(text, "utf-8")


def wheel(source: Path, output: Path, *, pure: bool = False) -> Path:
    """Build a wheel from a source archive."""
    with tempfile.TemporaryDirectory() as scratch, tarfile.open(source) as archive:
        unpack_tar(archive, Path(scratch))
        (tree,) = Path(scratch).iterdir()
        return backend("build_wheel", tree, output, pure=pure)


def backend(hook: str, tree: Path, output: Path, *, pure: bool = False) -> Path:
    """Call a build hook of the locked setuptools; returns the file that it has written."""
    code = f"from setuptools import build_meta; print(build_meta.{hook}({str(output)!r}))"
    log = run(sys.executable, "-c", code, cwd=tree, DPIP_PURE_PYTHON="1" if pure else "")
    return output / log.splitlines()[-1]


def run(*command: str | Path, cwd: Path = ROOT, **environ: str) -> str:
    """Return the output of a command; exit with it if the command fails."""
    done = subprocess.run(
        command, cwd=cwd, env=os.environ | environ, capture_output=True, text=True, check=False
    )
    if done.returncode:
        sys.exit(f"{done.stdout}{done.stderr}error: {command[0]} exited with {done.returncode}")
    return done.stdout


if __name__ == "__main__":
    main()
