"""All that reads outside data, by subject. Each subject gets a folder, and yields its readers.

A reader is entered where a command enters it, so that it may translate an error at any level.
"""

from __future__ import annotations

import bz2
import gzip
import io
import logging
import os
import random
import re
import string
import zipfile
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import chdir, contextmanager, redirect_stderr, redirect_stdout, suppress
from functools import partial
from pathlib import Path
from string import Template
from tempfile import TemporaryDirectory
from urllib.parse import quote

import pytest
from tests.attacks.fuzzing import samples
from tests.attacks.hostile_values import samples as formats
from tests.contract.interface import PATHS, WHOLE
from tests.ipfs import parsers
from tests.lib.fixture_index import FixtureIndex
from tests.lib.fuzzing import Reader, with_other_words
from tests.lib.nodes import node
from tests.lib.wheels import sdist, wheel, wheel_bytes, zip_bytes
from tests.node.http.fuzz import Tracebacks
from tests.simple import upload_forms

from dpip import command_table, settings
from dpip.base.errors import DpipError
from dpip.base.files import toml
from dpip.base.http.invitation import Invitation
from dpip.base.pip.config import connection_settings, install_settings
from dpip.base.pip.indexes import pip_index
from dpip.cli.command_tree import all_parsers
from dpip.features.guard.rules import Subject
from dpip.features.install.choosing import wheels as fast_path_wheels
from dpip.features.install.pip_command.options import FallbackToPip
from dpip.features.mirror.rules.config import parse_config
from dpip.features.prefetch.reading.tasks import PrefetchRequest, read_projects
from dpip.installer import hostile_wheels, wheel_install
from dpip.projects.files import ProjectFiles
from dpip.projects.reader import ProjectReader, to_request
from dpip.resolver.fetch import page_parser
from dpip.resolver.locking import add_pylock
from dpip.resolver.markers.environment import current_target
from dpip.resolver.metadata import local_archives, records
from dpip.resolver.metadata import sdist as sdists
from dpip.resolver.metadata.isolated_build import BuildSystem
from dpip.simple import archive_metadata
from dpip.simple.codecs import (
    decode_html_page,
    decode_json_page,
    encode_html_page,
    encode_json_page,
)
from dpip.simple.codecs.project_list import HtmlListReader, JsonListReader
from dpip.store.checks.soundness import is_sound
from dpip.tools import command_line, lock_files_of, named_packages

INDEX = "https://index.invalid/simple/"
_VALUES = {"index": INDEX, "repository": "https://git.invalid/lamp.git", "commit": "c" * 40}
_VALUES |= {"files": "https://files.invalid", "upstream_files": "https://files.invalid"}
_VALUES |= {"size": "100", "md5_hash": "a" * 32}


def honest(text: str) -> str:
    """Return a sample of `hostile_values/` without the marks of its fields."""
    text = re.sub(r"«(?:[\w-]+\|)?|»", "", text)
    return Template(text).substitute(defaultdict(lambda: "a" * 64, _VALUES))


def of_text(
    name: str,
    texts: Iterable[str],
    read: Callable[[bytes], object],
    errors: tuple[type[BaseException], ...] = (DpipError,),
) -> Reader:
    return Reader(name, [text.encode() for text in texts], read, errors, with_other_words)


def word(data: bytes) -> str:
    """Return bytes as Python gets them in an argument or a variable, which cannot hold a zero."""
    return os.fsdecode(data.replace(b"\0", b""))


@contextmanager
def arguments(folder: Path) -> Iterator[list[Reader]]:
    # Each option that converts its value, with each of the usual kinds of value.
    options = [
        (parser, action.option_strings[-1:])
        for parser in all_parsers(command_table).values()
        for action in parser._actions
        if action.type not in {None, str, Path}
    ]

    def read_options(data: bytes) -> None:
        for parser, option in random.Random(data).sample(options, 10):
            quiet = io.StringIO()
            with redirect_stderr(quiet), redirect_stdout(quiet), suppress(SystemExit, DpipError):
                parser.parse_known_args([*option, word(data)])

    def read_command(data: bytes) -> None:
        for argv in (word(data).split(" "), ["sh", "-c", word(data)]):
            lock_files_of(command_line(argv, folder, {}))
            named_packages(argv)

    with chdir(folder):
        yield [
            of_text("options of dpip", samples.VALUES, read_options),
            of_text("command line of a tool", samples.COMMAND_LINES, read_command),
            of_text("subject of a rule", samples.SUBJECTS, lambda x: Subject.parse(word(x))),
            of_text("invitation", samples.INVITATIONS, lambda x: Invitation.parse(word(x))),
        ]


@contextmanager
def configuration(folder: Path) -> Iterator[list[Reader]]:
    def read_variables(data: bytes) -> None:
        for name in random.Random(data).sample(sorted(set(settings.names()) - {"home"}), 10):
            with suppress(DpipError):
                environ = {f"DPIP_{name.upper()}": word(data)}
                settings.comparable(settings.load({"home": folder}, environ))

    def read_file(data: bytes) -> None:
        (home := folder / "home").mkdir(exist_ok=True)
        (home / "config.toml").write_bytes(data)
        settings.comparable(settings.load({"home": home}, {}))

    def read_pip_file(data: bytes) -> None:
        (folder / "pip.conf").write_bytes(data)
        environ = {"PIP_CONFIG_FILE": str(folder / "pip.conf"), "HOME": str(folder)}
        pip_index("http://127.0.0.1:1", environ)
        connection_settings(environ).proxy_for(INDEX)
        install_settings("http://127.0.0.1:1", environ)

    def read_mirror(data: bytes) -> None:
        try:
            table = toml.parse(data.decode())
        except ValueError:
            return
        parse_config(table)

    yield [
        of_text("variables", samples.VALUES, read_variables),
        of_text("config.toml", [samples.SETTINGS], read_file),
        of_text("pip.conf", [samples.PIP_CONF], read_pip_file),
        of_text("rules of a mirror", [samples.MIRROR], read_mirror),
    ]


@contextmanager
def projects(folder: Path) -> Iterator[list[Reader]]:
    def reader(name: str, filename: str, texts: Sequence[str], others: dict[str, str]) -> Reader:
        (project := folder / name).mkdir()
        (project / ".python-version").write_text("3.12")
        for other, text in others.items():
            (project / other).write_text(honest(text))

        def read(data: bytes) -> None:
            (project / filename).write_bytes(data)
            with suppress(DpipError):
                resolve_inputs(project, filename)
            read_projects(PrefetchRequest([project]), {}, offline=True)

        return of_text(name, map(honest, texts), read)

    by_file = defaultdict(list)
    for each in (*formats.PROJECTS, *formats.LOCKS):
        by_file[str(each.arrives)].append(each)
    readers = [
        reader(name, name, [x.head + x.text for x in each], dict(each[0].project))
        for name, each in by_file.items()
    ]
    readers += [
        reader(name, filename, [text], others)
        for name, (filename, text, others) in samples.PROJECTS.items()
    ]
    # Otherwise each input would start all Pythons of this computer, to ask for their versions.
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PATH", str(folder))
        patch.delenv("VIRTUAL_ENV", raising=False)
        yield readers


def resolve_inputs(project: Path, filename: str) -> None:
    """Read a project as `dpip resolve` does."""
    reader = ProjectReader(ProjectFiles(), project, {})
    path = project / filename
    if filename.endswith(".txt"):
        reader.add_requirements_file(str(path))
    elif filename.endswith(".py"):
        reader.add_script(str(path))
    elif filename == "pylock.toml":
        add_pylock(str(path), reader.files.text(path), reader.inputs, {}, constraints=False)
    elif filename == "setup.cfg":
        reader.add_project(str(path), None, may_build=False)
    elif (project / "pyproject.toml").exists():
        reader.add_project(str(project / "pyproject.toml"), None, may_build=False)
    to_request(reader.finish(), current_target())


@contextmanager
def pages(_folder: Path) -> Iterator[list[Reader]]:
    def read_page(content_type: str, data: bytes) -> None:
        with suppress(DpipError):
            page = page_parser.parse(data, content_type, "lamp", INDEX, INDEX)
            for row in page_parser.rows(page):
                page_parser.candidate(row, page)
        if content_type == "json":
            project = decode_json_page(data, base_url=INDEX)
        else:
            project = decode_html_page(data, name="lamp", base_url=INDEX)
        encode_json_page(project)
        encode_html_page(project)

    def read_list(kind: type[JsonListReader | HtmlListReader], data: bytes) -> None:
        reader = kind()
        reader.feed(data)
        reader.finish()

    yield [
        of_text("JSON page", [honest(formats.JSON_PAGE)], partial(read_page, "json")),
        of_text("HTML page", [honest(formats.HTML_PAGE)], partial(read_page, "html")),
        of_text("JSON list", [samples.JSON_LIST], partial(read_list, JsonListReader)),
        of_text("HTML list", [samples.HTML_LIST], partial(read_list, HtmlListReader)),
    ]


@contextmanager
def packages(folder: Path) -> Iterator[list[Reader]]:
    def read_archive(filename: str, data: bytes) -> None:
        (path := folder / filename).write_bytes(data)
        is_sound(path, filename)
        archive_metadata.describe(path, filename, "lamp")
        with suppress(DpipError):
            archive_metadata.read_distribution(path, filename)
        if not filename.endswith(".whl"):
            with suppress(DpipError):
                local_archives.check_source(path, filename)
            with suppress(DpipError), TemporaryDirectory(dir=folder) as tree:
                sdists.unpack(path, Path(tree), filename)
            if (metadata := sdists.static_metadata(path, filename)) is not None:
                records.from_text(metadata, filename)
            return
        with suppress(DpipError, FallbackToPip, wheel_install.BadWheel):
            fast_path_wheels.read_wheel(path, to_install=True)
        with suppress(wheel_install.BadWheel), wheel_install.opened(str(path)) as files:
            hostile_wheels.refuse_hostile(files, windows=False)
            wheel_install.make_plan(files, wheel_install.FLAT, trusts_modes=True)
        records.from_text(local_archives.wheel_metadata(path, filename), filename)

    def read_member(name: str, data: bytes) -> None:
        metadata = (
            data if name == "METADATA" else b"Metadata-Version: 2.1\nName: lamp\nVersion: 1.0\n"
        )
        content = wheel_bytes("lamp-1.0", metadata, {f"lamp-1.0.dist-info/{name}": data})
        read_archive(lamp.filename, content)

    def read_project(data: bytes) -> None:
        files = {
            "lamp-1.0/pyproject.toml": data,
            "lamp-1.0/PKG-INFO": b"Name: lamp\nVersion: 1.0\n",
        }
        read_archive("lamp-1.0.zip", zip_bytes(files))
        try:
            table = toml.parse(data.decode())
        except ValueError:
            return
        BuildSystem.of(table, "lamp")

    def read_tar(data: bytes) -> None:
        read_archive("lamp-1.0.tar.gz", gzip.compress(data, 0))

    lamp, source = wheel("lamp", "1.0"), sdist("lamp", "1.0")
    compressions = (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED, zipfile.ZIP_BZIP2, zipfile.ZIP_LZMA)
    wheels = [
        wheel_bytes("lamp-1.0", lamp.metadata or b"", {}, compression=x) for x in compressions
    ]
    tar = gzip.decompress(source.content)
    sources = [source.content, bz2.compress(tar), zip_bytes({"lamp-1.0/PKG-INFO": b"Name: lamp\n"})]
    metadata = honest(formats.METADATA + formats.URL_IN_METADATA)
    entry_points = honest(formats.ENTRY_POINTS)
    forms = [
        upload_forms.encode([("name", "lamp"), ("version", "1.0")]),
        upload_forms.encode([], content=b"--b0und4ry"),
    ]
    own = (DpipError,)
    yield [
        Reader("wheel file", wheels, partial(read_archive, lamp.filename), own),
        Reader("source archive", sources, partial(read_archive, source.filename), own),
        Reader("members of a tar", [tar], read_tar, own),
        Reader("upload form", forms, lambda x: upload_forms.parse(x, folder / "field"), own),
        of_text("METADATA", [metadata], partial(read_member, "METADATA")),
        of_text("entry points", [entry_points], partial(read_member, "entry_points.txt")),
        of_text("project in an archive", [samples.UV], read_project),
    ]


@contextmanager
def requests(folder: Path) -> Iterator[list[Reader]]:
    warm = wheel("warm", "2.0")
    index, faults = FixtureIndex(), Tracebacks()
    index.add("warm", warm)
    faults.addFilter(lambda record: bool(record.exc_info))

    def read(data: bytes) -> None:
        path = quote(data, safe=string.punctuation)
        answer = running.ask(f"/{path.removeprefix('/')}")
        found, faults.found = faults.found, []
        assert not found, f"{path[:100]}: {found[-1][-400:]}"
        # As in Kubo, that is the status for an IPNS name without a record.
        assert answer.status != 500 or "/ipns/" in f"/{path}", path[:100]

    paths = [path.replace(WHOLE, warm.sha256) for path in (*PATHS, *samples.PATHS)]
    with index, node(folder / "home", "--index-url", index.url) as running:
        logging.getLogger().addHandler(faults)
        try:
            yield [of_text(f"paths from {at}", paths[at::4], read, ()) for at in range(4)]
        finally:
            logging.getLogger().removeHandler(faults)


@contextmanager
def ipfs(_folder: Path) -> Iterator[list[Reader]]:
    yield parsers.readers()


SUBJECTS = {
    each.__name__: each
    for each in (arguments, configuration, projects, pages, packages, requests, ipfs)
}
