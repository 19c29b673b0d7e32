"""An honest sample of each format that comes from outside, and the way in which it arrives.

All of them offer or require `lamp`. Where the format allows it, `lamp` needs `oil`, and `intruder`
under a marker that is false. `Deliveries.variables` has the values of `$hash` and the like.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from tests.attacks.hostile_values.fields import HEADERS, HTML, INI, LINES, QUOTED, Syntax
from tests.attacks.hostile_values.world import Deliveries

STORING = ("prefetch", "snapshot", "wheelhouse")
FOR_GIT = ("prefetch", "snapshot")
"""A wheelhouse cannot hold a repository."""
RESOLVING = ("resolve", "universal", "pylock")
EVERY_COMMAND = ("install", *RESOLVING, *STORING, "pack")


@dataclass(frozen=True)
class Sample:
    name: str
    syntax: Syntax
    text: str
    arrives: Callable[[Deliveries, str], None] | str
    """A method of `Deliveries`, or the name of a file in the project."""
    commands: tuple[str, ...] = EVERY_COMMAND
    project: Mapping[str, str] = field(default_factory=dict)
    """The other files of the project. Commands are given the first, or else the sample."""
    head: str = ""
    """The beginning of the text, whose fields another sample has."""


FROM_UPSTREAM = {"requirements.txt": "lamp"}
FROM_STRANGER = {"requirements.txt": "--index-url $index\nlamp"}

# Pages

FILE = """{
  "filename": "lamp-1.0-py3-none-any.whl", "url": "$files/lamp-1.0-py3-none-any.whl",
  "hashes": {"sha256": "$hash"}, "core-metadata": {"sha256": "«metadata-hash|$metadata_hash»"},
  "requires-python": ">=3.8", "upload-time": "2026-01-02T03:04:05.678901Z", "size": $size
}"""
OTHER_FILE = """{
  "filename": "lamp-1.0-py3-none-win32.whl", "url": "$files/lamp-1.0-py3-none-win32.whl",
  "hashes": {"sha256": "«windows-hash|$windows_hash»"}, "provenance": "$files/provenance"
}"""
JSON_PAGE = f"""{{
  "meta": {{"api-version": "1.4"}}, "name": "lamp", "versions": ["1.0"],
  "project-status": {{"status": "deprecated", "reason": "old"}}, "files": [{FILE}, {OTHER_FILE}]
}}"""
PAGE_HEAD = '{"meta": {"api-version": "1.1"}, "name": "lamp", "versions": ["1.0"], "files": '
SOURCE_FILES = """[{
  "filename": "lamp-1.0.tar.gz", "url": "$files/lamp-1.0.tar.gz",
  "hashes": {"md5": "$md5_hash"}, "yanked": "old"
}]}"""
HTML_PAGE = """<!DOCTYPE html>
<a href="$files/«filename|lamp-1.0-py3-none-any.whl»#«algorithm|sha256»=«$hash»"
  data-requires-python="&gt;=3.8" data-core-metadata="sha256=«metadata-hash|$metadata_hash»"
  >«text|lamp-1.0-py3-none-any.whl»</a>
<a href="$files/lamp-1.0-py3-none-win32.whl#sha256=«windows-hash|$windows_hash»"
  >lamp-1.0-py3-none-win32.whl</a>
"""
PAGES = [
    Sample("json-page", QUOTED, JSON_PAGE, Deliveries.as_upstream_page, project=FROM_UPSTREAM),
    Sample("html-page", HTML, HTML_PAGE, Deliveries.as_page, project=FROM_STRANGER),
    Sample(
        "json-page-sdist", QUOTED, SOURCE_FILES, Deliveries.as_page,
        project={"requirements.txt": "--index-url $index\nlamp==1.0"}, head=PAGE_HEAD,
    ),
]  # fmt: skip

# What packages say about themselves

METADATA = """Metadata-Version: 2.2
Name: lamp
Version: 1.0
Author: Ann
Requires-Python: >=3.8
Provides-Extra: red
Requires-Dist: oil>=«version|1.0»
Requires-Dist: intruder; «os_name == 'none'»
"""
URL_IN_METADATA = """\
Requires-Dist: oil[«red»] @ «url|$upstream_files/oil-1.0-py3-none-any.whl»#sha256=«$oil_hash»
"""
METADATA_HEAD = "Metadata-Version: 2.2\nName: lamp\nVersion: 1.0\n"
WHEEL_BY_URL = {"requirements.txt": "$files/lamp-1.0-py3-none-any.whl"}
ENTRY_POINTS = "[«group|console_scripts»]\n«script|lamp» = «module|lamp»:«function|main»\n"
SOURCES = """[project]
name = "lamp"
version = "1.0"
requires-python = ">=3.8"
dependencies = ["oil", 'wick', "intruder; «os_name == 'none'»"]
[tool.uv.sources]
oil = {url = "$files/oil-1.0-py3-none-any.whl", marker = "os_name != 'none'"}
wick = {git = "$repository", tag = "v1", subdirectory = "wick"}
"""
PACKAGES = [
    Sample("metadata", HEADERS, METADATA, Deliveries.as_metadata, project=FROM_STRANGER),
    Sample("metadata-by-url", HEADERS, METADATA, Deliveries.as_metadata, project=WHEEL_BY_URL),
    Sample(
        "metadata-with-url", HEADERS, URL_IN_METADATA, Deliveries.as_metadata,
        project=WHEEL_BY_URL, head=METADATA_HEAD,
    ),
    Sample(
        "pkg-info", HEADERS, METADATA, Deliveries.as_pkg_info, (*RESOLVING, *STORING, "pack"),
        project={"requirements.txt": "$files/lamp-1.0.tar.gz"},
    ),
    Sample(
        "entry-points", INI, ENTRY_POINTS, Deliveries.as_entry_points, ("install", "pack"),
        project=FROM_STRANGER,
    ),
    Sample(
        "git-dependency", QUOTED, SOURCES, Deliveries.as_repository, RESOLVING,
        project={"requirements.txt": "lamp @ git+$repository@main"},
    ),
]  # fmt: skip

# The files of a cloned project. Each lock file has three samples: `lamp` comes from an index, from
# an archive, or from git.

PROJECT = '[project]\nname = "app"\nversion = "1"\nrequires-python = ">=3.8"\n'
PYPROJECT = """dependencies = ["lamp", 'oil', "intruder; «os_name == 'none'»"]
[tool.uv]
index = [{name = "shop", url = "$index", explicit = true}]
[tool.uv.sources]
"«name|lamp»" = {index = "shop", marker = "os_name != 'none'"}
oil = {url = "«$files/oil-1.0-py3-none-any.whl»"}
"""
REQUIREMENTS = """--index-url «$index»
«name|lamp»[«extra|red»]==«version|1.0» --hash=«algorithm|sha256»:«$hash»
oil==1.0 --hash=sha256:$oil_hash
intruder==1.0 ; «os_name == 'none'» --hash=sha256:$intruder_hash
"""
ARCHIVE = "«name|lamp» @ $files/«filename|lamp-1.0.tar.gz»#sha256=«$sdist_hash»&subdirectory=«»"
REPOSITORY = "lamp @ git+«url|$repository»@«revision|v1»#subdirectory=«lib»"
PROJECTS = [
    Sample("requirements", LINES, REQUIREMENTS, "requirements.txt", (*EVERY_COMMAND, "relock")),
    Sample("requirements-archive", LINES, ARCHIVE, "requirements.txt"),
    Sample(
        "requirements-git",
        LINES,
        REPOSITORY,
        "requirements.txt",
        ("install", *RESOLVING, *FOR_GIT, "pack"),
    ),
    Sample("pyproject", QUOTED, PYPROJECT, "pyproject.toml", EVERY_COMMAND[1:], head=PROJECT),
]

PYLOCK = """lock-version = "1.0"
created-by = 'hand'
[[packages]]
name = "lamp"
version = "1.0"
index = "$index"
[[packages.wheels]]
name = "«filename|lamp-1.0-py3-none-any.whl»"
url = "$files/lamp-1.0-py3-none-any.whl"
hashes = {"«algorithm|sha256»" = "«$hash»"}
[[packages]]
name = 'oil'
version = '1.0'
wheels = [{url = '$files/oil-1.0-py3-none-any.whl', hashes = {sha256 = '$oil_hash'}}]
[[packages]]
name = 'intruder'
version = '1.0'
marker = "«os_name == 'none'»"
wheels = [{url = '$files/intruder-1.0-py3-none-any.whl', hashes = {sha256 = '$intruder_hash'}}]
"""
PYLOCK_HEAD = "lock-version = '1.0'\ncreated-by = 'hand'\n[[packages]]\n"
PYLOCK_ARCHIVE = """name = "lamp"
archive = {url = "$files/lamp-1.0.tar.gz", subdirectory = "", hashes = {sha256 = "$sdist_hash"}}
"""
PYLOCK_GIT = """name = "lamp"
[packages.vcs]
type = "git"
url = "$repository"
requested-revision = "v1"
commit-id = "$commit"
subdirectory = "lib"
"""

UV_HEAD = """version = 1
requires-python = '>=3.8'
[[package]]
name = 'app'
version = '1'
source = {virtual = '.'}
dependencies = [{name = 'lamp'}]
[[package]]
"""
UV = """name = "lamp"
version = "1.0"
source = {registry = "$index"}
dependencies = [{name = "«oil»"}, {name = 'intruder', marker = "«os_name == 'none'»"}]
wheels = [{url = "$files/«filename|lamp-1.0-py3-none-any.whl»", hash = "sha256:«$hash»"}]
[[package]]
name = 'oil'
version = '1.0'
source = {registry = '$index'}
wheels = [{url = '$files/oil-1.0-py3-none-any.whl', hash = 'sha256:$oil_hash'}]
[[package]]
name = 'intruder'
version = '1.0'
source = {registry = '$index'}
wheels = [{url = '$files/intruder-1.0-py3-none-any.whl', hash = 'sha256:$intruder_hash'}]
"""
LAMP = "name = 'lamp'\nversion = '1.0'\n"
UV_ARCHIVE = """source = {url = "$files/lamp-1.0.tar.gz", subdirectory = ""}
sdist = {hash = "sha256:«$sdist_hash»"}
"""
UV_GIT = 'source = {git = "«url|$repository»?subdirectory=«lib»&tag=«v1»#«commit|$commit»"}'

POETRY_HEAD = "metadata = {lock-version = '2.1'}\n[[package]]\ngroups = ['main']\n"
POETRY = """name = "lamp"
version = "1.0"
files = [{file = "lamp-1.0-py3-none-any.whl", hash = "sha256:«$hash»"}]
source = {type = "legacy", url = "$index", reference = "shop"}
[[package]]
name = 'oil'
version = '1.0'
groups = ["main"]
files = [{file = 'oil-1.0-py3-none-any.whl', hash = 'sha256:$oil_hash'}]
[[package]]
name = 'intruder'
version = '1.0'
groups = ['main']
markers = "«os_name == 'none'»"
files = [{file = 'intruder-1.0-py3-none-any.whl', hash = 'sha256:$intruder_hash'}]
"""
POETRY_ARCHIVE = """files = [{file = "lamp-1.0.tar.gz", hash = "sha256:«$sdist_hash»"}]
source = {type = 'url', url = "$files/lamp-1.0.tar.gz", subdirectory = ""}
"""
POETRY_GIT = """[package.source]
type = 'git'
url = "$repository"
reference = "v1"
resolved_reference = "$commit"
subdirectory = "lib"
"""

PDM_HEAD = "metadata = {lock_version = '4.5.0'}\n[[package]]\ngroups = ['default']\n"
PDM = """name = "lamp"
version = "1.0"
files = [{url = "$files/«filename|lamp-1.0-py3-none-any.whl»", hash = "sha256:«$hash»"}]
[[package]]
name = 'oil'
version = '1.0'
groups = ["default"]
files = [{file = "oil-1.0-py3-none-any.whl", hash = 'sha256:$oil_hash'}]
[[package]]
name = 'intruder'
version = '1.0'
groups = ['default']
marker = "«os_name == 'none'»"
files = [{file = 'intruder-1.0-py3-none-any.whl', hash = 'sha256:$intruder_hash'}]
"""
PDM_ARCHIVE = """url = "$files/lamp-1.0.tar.gz"
subdirectory = ""
files = [{file = "lamp-1.0.tar.gz", hash = "sha256:«$sdist_hash»"}]
"""
PDM_GIT = 'git = "$repository"\nref = "v1"\nrevision = "$commit"\nsubdirectory = "lib"\n'

PIPENV = """{
  "_meta": {"sources": [{"name": "shop", "url": "$index"}]},
  "«category|default»": {
    "«name|lamp»": {"version": "==«version|1.0»", "index": "shop", "hashes": ["sha256:«$hash»"]},
    "oil": {"version": "==1.0", "hashes": ["sha256:$oil_hash"]},
    "intruder": {
      "markers": "«os_name == 'none'»", "version": "==1.0", "hashes": ["sha256:$intruder_hash"]
}}}"""
PIPENV_HEAD = '{"_meta": {}, "default": {"lamp": '
PIPENV_ARCHIVE = """{
  "file": "$files/lamp-1.0.tar.gz", "subdirectory": "", "hashes": ["sha256:«$sdist_hash»"]
}}}"""
PIPENV_GIT = '{"git": "$repository", "ref": "$commit", "subdirectory": "lib"}}}'

REQUIRED = {
    "": "lamp",
    "-archive": "lamp @ $files/lamp-1.0.tar.gz",
    "-git": "lamp @ git+$repository@v1#subdirectory=lib",
}


def lock(filename: str, kind: str, head: str, text: str, *more: str) -> Sample:
    """Return the sample of a lock file, beside the project that `dpip pack` needs."""
    project = f'{PROJECT}dependencies = ["{REQUIRED[kind]}"]\n'
    if filename == "poetry.lock":
        project += '[[tool.poetry.source]]\nname = "shop"\nurl = "$index"\n'
    else:
        project += '[[tool.pdm.source]]\nname = "pypi"\nurl = "$index"\n'
    project += '[[tool.uv.index]]\nurl = "$index"\ndefault = true\n'
    files = {filename: "", "pyproject.toml": project}
    commands = (*more, *(FOR_GIT if kind == "-git" else STORING), "pack")
    return Sample(filename + kind, QUOTED, text, filename, commands, files, head)


LOCKS = [
    lock("pylock.toml", "", "", PYLOCK, "install", "relock"),
    lock("pylock.toml", "-archive", PYLOCK_HEAD, PYLOCK_ARCHIVE, "relock"),
    lock("pylock.toml", "-git", PYLOCK_HEAD, PYLOCK_GIT, "relock"),
    lock("uv.lock", "", UV_HEAD, UV),
    lock("uv.lock", "-archive", UV_HEAD + LAMP, UV_ARCHIVE),
    lock("uv.lock", "-git", UV_HEAD + LAMP, UV_GIT),
    lock("poetry.lock", "", POETRY_HEAD, POETRY),
    lock("poetry.lock", "-archive", POETRY_HEAD + LAMP, POETRY_ARCHIVE),
    lock("poetry.lock", "-git", POETRY_HEAD + LAMP, POETRY_GIT),
    lock("pdm.lock", "", PDM_HEAD, PDM),
    lock("pdm.lock", "-archive", PDM_HEAD + LAMP, PDM_ARCHIVE),
    lock("pdm.lock", "-git", PDM_HEAD + LAMP, PDM_GIT),
    lock("Pipfile.lock", "", "", PIPENV),
    lock("Pipfile.lock", "-archive", PIPENV_HEAD, PIPENV_ARCHIVE),
    lock("Pipfile.lock", "-git", PIPENV_HEAD, PIPENV_GIT),
]

# What other nodes send

SNAPSHOT = f"""{{"folder": "lamp", "seeds": "lamp", "page": {{"name": "lamp", "versions": ["1.0"],
  "meta": {{"api-version": "1.1"}}, "files": [{FILE.replace("$files/", "")}]
}}}}"""
EVENTS = f"""{{
  "project": {{"name": "lamp", "status": "deprecated", "reason": "old", "releases": ["1.0"]}},
  "files": [{FILE}, {OTHER_FILE}]
}}"""
TEAM_RULES = """{
  "name": "acme", "routes": {"«name|lamp»": "team"}, "cooldown_exceptions": ["oil"],
  "public_hosts": ["$files"], "rulings": [
    {"action": "block", "subject": {"name": "«fuse»", "version": "2"},
     "why": "bad", "by": "ann", "at": 1},
    {"subject": {"sha256": "$sdist_hash"}, "action": "block", "why": "", "by": "", "at": 1}
]}"""
NODES = [
    # A snapshot's files have no URL that a pylock.toml could name.
    Sample(
        "snapshot", QUOTED, SNAPSHOT, Deliveries.as_snapshot,
        tuple(name for name in EVERY_COMMAND if name != "pylock"), project=FROM_UPSTREAM,
    ),
    Sample(
        "peer-events", QUOTED, EVENTS, Deliveries.as_events,
        ("install", *RESOLVING, "snapshot", "wheelhouse", "pack"), project=FROM_UPSTREAM,
    ),
    Sample(
        "team-page", QUOTED, f"[{FILE}, {OTHER_FILE}]}}", Deliveries.as_team_page,
        project=FROM_UPSTREAM, head=PAGE_HEAD,
    ),
    Sample(
        "team-rules", QUOTED, TEAM_RULES, Deliveries.as_team_rules,
        ("install", "resolve", "wheelhouse"), project=FROM_UPSTREAM,
    ),
]  # fmt: skip

SAMPLES = {each.name: each for each in (*PAGES, *PACKAGES, *PROJECTS, *LOCKS, *NODES)}
