"""Output on terminals: what is drawn, and that text from outside draws nothing."""

from __future__ import annotations

import io
import os
import re
import subprocess
import sys
import threading
from contextlib import suppress
from pathlib import Path

import pytest
from tests.contract.make_home import fetch
from tests.lib.fixture_index import FixtureIndex, Switches
from tests.lib.nodes import node
from tests.lib.wheels import wheel

from dpip.__main__ import main
from dpip.base.units import format_duration
from dpip.cli import output
from dpip.cli.output import Progress, Table, print_result
from dpip.cli.streams import guarded
from dpip.cli.terminal import ProgressLine
from dpip.ipfs.ipns.keys import PrivateKey

HOSTILE = "[red]a[/b] :smile: \x1b]0;title\x07\x1b[2J\x9b1m\r\u202e"
HARMLESS = "[red]a[/b] :smile: ?]0;title??[2J?1m??"
CODE = re.compile(r"\x1b\[[\d;]*[mKA]")
COLOUR = re.compile(r"\x1b\[(\d;)?3\dm")


class Screen(io.StringIO):
    """A terminal that records what is sent to it."""

    encoding = "utf-8"

    def __init__(self) -> None:
        super().__init__()
        self._changed = threading.Condition()

    def isatty(self) -> bool:
        return True

    def write(self, text: str) -> int:
        with self._changed:
            self._changed.notify_all()
            return super().write(text)

    def plain(self) -> str:
        return CODE.sub("", self.getvalue())

    def wait_for(self, text: str) -> None:
        with self._changed:
            assert self._changed.wait_for(lambda: text in self.plain(), timeout=60)

    def visible(self) -> list[str]:
        """Return the lines that are left after all moving and erasing."""
        lines, row = [""], 0
        for part in re.split(r"(\n|\x1b\[2K|\x1b\[1A)", self.getvalue()):
            if part == "\n":
                row += 1
                lines.append("")
            elif part == "\x1b[1A":
                row -= 1
            else:
                lines[row] = "" if part == "\x1b[2K" else lines[row] + CODE.sub("", part)
        return [text for line in lines if (text := line.replace("\r", ""))]


@pytest.fixture(autouse=True)
def eighty_columns(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("NO_COLOR", "COLORTERM", "TTY_COMPATIBLE", "TTY_INTERACTIVE"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setattr(output, "DELAY", 0.0)


def attach(monkeypatch: pytest.MonkeyPatch) -> Screen:
    """Not a fixture: pytest replaces the streams when the test begins."""
    screen = Screen()
    monkeypatch.setattr(sys, "stdout", guarded(screen))
    monkeypatch.setattr(sys, "stderr", guarded(screen))
    return screen


@pytest.mark.parametrize("label", ["", "error: ", "dpip: warning: "])
def test_text_is_neither_markup_nor_escape_codes(
    label: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    screen = attach(monkeypatch)
    sys.stderr.write(f"{label}{HOSTILE}\n")
    assert screen.plain() == f"{label}{HARMLESS}\n"
    assert bool(COLOUR.search(screen.getvalue())) == bool(label)


def test_messages_are_wrapped_between_words(monkeypatch: pytest.MonkeyPatch) -> None:
    screen, words, url = attach(monkeypatch), "word " * 13, f"https://{'a-b/' * 30}"
    sys.stderr.write(f"hint: {words}`dpip node start` or {url}\n")
    assert screen.visible() == [f"hint: {words}".strip(), "  `dpip node start` or", f"  {url}"]


@pytest.mark.parametrize("start", ["dpip: ", "dpip: not cached: ", "dpip: alarm: ", "note: "])
def test_lines_without_an_error_are_wrapped_too(
    start: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    screen = attach(monkeypatch)
    sys.stderr.write(f"{start}{'unbroken ' * 12}\n")
    first, second = screen.visible()
    assert first.endswith(" unbroken")
    assert second.startswith("  unbroken ")


def test_tables_and_bars_show_text_as_it_is(monkeypatch: pytest.MonkeyPatch) -> None:
    screen = attach(monkeypatch)
    print_result(None, as_json=False, table=Table(("name",), [(HOSTILE,)]))
    assert screen.plain() == f"name\n{HARMLESS}\n"
    for label, name in ((HOSTILE, ""), ("Loading", HOSTILE)):
        screen = Screen()
        line = ProgressLine(screen, label, is_bytes=False)
        line.draw(0, 0, name)
        line.erase()
        assert HARMLESS in screen.plain()


@pytest.mark.parametrize(("name", "value"), [("NO_COLOR", "1"), ("TERM", "dumb")])
def test_colour_can_be_turned_off(name: str, value: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(name, value)
    screen = attach(monkeypatch)
    assert main(["config", "get", "colldown"]) == 2
    assert screen.plain() == "error: unknown setting 'colldown'\nhint: did you mean cooldown?\n"
    assert not COLOUR.search(screen.getvalue())


def test_a_table_fits_and_loses_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    screen = attach(monkeypatch)
    monkeypatch.setenv("DPIP_NAME", "#" * 150)
    monkeypatch.setenv("DPIP_INDEX_URL", "https://index.example/k3y9x7q2m5z8w1v4/")
    assert main(["config", "list"]) == 0
    assert max(map(len, screen.visible())) <= 80
    assert screen.plain().count("#") == 150
    assert "https://index.example/***/" in screen.plain(), "but for secrets"
    assert re.search(r"\nmax_file_size +16GiB +default\n", screen.plain())


def test_a_refreshed_index_fits(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    name, root = "k51".ljust(62, "q"), "bafy".ljust(59, "b")
    row = {"kind": "followed", "name": name, "root": root}
    monkeypatch.setattr("dpip.features.published.following.refresh_heads.heads", lambda _: [row])
    assert main(["index", "refresh", "--wait"]) == 0
    assert capsys.readouterr().out == f"{name}  {root}\n"
    screen = attach(monkeypatch)
    assert main(["index", "refresh", "--wait"]) == 0
    assert screen.visible() == [name, f"  {root}"]


def test_a_bar_has_name_rate_and_time_left(monkeypatch: pytest.MonkeyPatch) -> None:
    now, screen = 100.0, Screen()
    monkeypatch.setattr("rich.console.monotonic", lambda: now)
    line = ProgressLine(screen, "Downloading", is_bytes=True)
    for megabytes in (30, 32, 34):
        now += 1
        line.draw(100 * 10**6, megabytes * 10**6, f"numpy-{'x' * 80}")
    (shown,) = screen.visible()
    line.erase()
    # Old consoles of Windows get hyphens.
    assert re.search(r"Downloading [━-].* 34 MB/100 MB  2 MB/s  33 s left  numpy-x+…$", shown)
    assert len(shown) <= 80
    assert screen.visible() == []


def test_messages_replace_the_bar_which_leaves_no_trace(monkeypatch: pytest.MonkeyPatch) -> None:
    screen = attach(monkeypatch)
    second = Progress("downloading")
    with Progress("resolving") as first:
        first.show(10, 3)
        screen.wait_for("3/10")
        sys.stderr.write("warning: slow\n")
        second.show(20, 4)
        screen.wait_for("4/20")
        sys.stdout.write("result\n")
        second.close()
    assert screen.visible() == ["warning: slow", "result"]
    assert "\x1b[?25l" not in screen.getvalue(), "the cursor is never hidden"


@pytest.mark.parametrize(
    ("seconds", "text"),
    [(0.08, "80 ms"), (0.84, "0.8 s"), (9.96, "10 s"), (59.7, "1 min 0 s"), (7800, "2 h 10 min")],
)
def test_durations_are_rounded(seconds: float, text: str) -> None:
    assert format_duration(seconds) == text


@pytest.mark.process
@pytest.mark.skipif(sys.platform == "win32", reason="needs a pseudo-terminal")
def test_only_a_terminal_gets_the_closing_line_and_rich(tmp_path: Path) -> None:
    def run(*argv: str, on_terminal: bool) -> tuple[str, bool]:
        """Return what dpip says on standard error, and whether it has imported rich."""
        command = [sys.executable, "-X", "importtime", "-m", "dpip", *argv]
        reader, writer = os.openpty() if on_terminal else os.pipe()
        with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=writer):
            os.close(writer)
            data = b""
            # Linux reports the end of a terminal as an error.
            with os.fdopen(reader, "rb", buffering=0) as file, suppress(OSError):
                while chunk := file.read(65536):
                    data += chunk
        text = data.decode().replace("\r\n", "\n")
        said = re.sub(r"import time:.*\n", "", text)
        return CODE.sub("", said), "rich.console" in text

    with FixtureIndex(Switches(max_age=600)) as index:
        index.add("demo", wheel("demo", "1.0"))
        argv = [
            "resolve",
            "--no-emit-index-url",
            "demo",
            "--index-url",
            index.url,
            "--cache-dir",
            str(tmp_path),
        ]
        assert re.search(r"Resolved 1 package in [\d.]+ m?s\n$", run(*argv, on_terminal=True)[0])
        assert run(*argv, on_terminal=True) == ("Resolved 1 package from the cache\n", False)
        assert run(*argv, "--refresh", on_terminal=False) == ("", False)
    error = "error: unknown setting 'x'\nhint: see `dpip config list`\n"
    assert run("config", "get", "x", on_terminal=False) == (error, False)
    assert run("config", "get", "x", on_terminal=True) == (error, True)


@pytest.mark.parametrize("action", ["use", "remove"])
def test_a_list_of_indexes_as_json_has_no_heading(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, action: str
) -> None:
    arguments = [PrivateKey.from_seed(bytes(32)).name.encode("k"), "--home", str(tmp_path)]
    screen = attach(monkeypatch)
    assert main(["index", "use", *arguments]) == 0
    assert "follows" in screen.getvalue()
    screen = attach(monkeypatch)
    assert main(["index", action, *arguments, "--json"]) == 0
    assert "follow" not in screen.getvalue()


@pytest.mark.process
def test_status_of_a_lone_node_has_no_rows_of_zeros(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    home = str(tmp_path / "home")
    with FixtureIndex() as index, node(tmp_path / "home", "--index-url", index.url) as running:
        index.add("demo", wheel("demo", "1.0"))
        fetch(running.url, "demo")
        assert main(["block", "other", "--why", "bad", "--home", home]) == 0
        screen = attach(monkeypatch)
        assert main(["status", "--home", home]) == 0
    titles = [line.split()[0] for line in screen.visible() if not line.startswith(" ")]
    assert titles == ["status", "blocks", "store", "url", "upstream", "home", "node"]
