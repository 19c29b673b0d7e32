"""All that users call, as rows in stories. The steps between the rows are not timed.

The stories share one home, so those that change it most come last.
"""

from __future__ import annotations

import json
import sys
from dataclasses import dataclass
from typing import TYPE_CHECKING

from benchmarks.growth.homes import BUILDS, WIDE, cached_name
from benchmarks.growth.site import URL, Cost, Site
from tests.lib.asking import ask
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import AnyNode
from tests.lib.uploading import upload
from tests.lib.wheels import wheel

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

CONSTANT = "constant"
FILES, PROJECTS, UPLOADS, BLOCKS = "all files", "all projects", "all uploads", "all blocks"
ITS_FILES = "the project's files"
NOT_TIMED = {
    "node run": "`node start` runs it",
    "node migrate": "needs a bucket that holds all uploads; `--part distant` runs it",
    "node service install": "needs the service manager of an account",
    "node service uninstall": "needs the service manager of an account",
    "team token": "needs a provider to sign in with; it stores one row",
    "team resume": "needs a server that was restored; it changes one row",
    "team forget": "needs a team on PostgreSQL; it deletes one row",
    "/admin/{name}": "the commands call it",
    "/proof": "the commands call it",
    "/upstream/{location:rest}": "`run` and `download` call it",
    "/team/": "`join` and `rules who-has` call it",
    "/koi-net": "`peers add` calls it; see the tables about several nodes",
    "/peer": "needs a peer that downloads; see the tables about several nodes",
    **dict.fromkeys(
        (f"/_/oidc/{path}" for path in ("mint-token", "github/mint-token", "burn-token", "join")),
        "needs a provider to sign in with; it changes one row",
    ),
    "/open": "exchanges a ticket for a cookie, and reads nothing",
}
"""Commands and routes without a row of their own, each with the reason."""


@dataclass(frozen=True)
class Row:
    """`what` is a command line, a path or a call; `needs` is what its time has to follow."""

    what: str
    run: Callable[[Site], object]
    needs: str = CONSTANT
    note: str = ""

    @property
    def label(self) -> str:
        shown = self.what.replace("{", "").replace("}", "")
        return f"`{shown}`, {self.note}" if self.note else f"`{shown}`"


def wanted_rows(steps: Sequence[Step], texts: Sequence[str]) -> list[Row]:
    """Return the rows that contain one of `texts`; without any, all rows."""
    rows = [step for step in steps if isinstance(step, Row)]
    return [row for row in rows if not texts or any(text in row.label for text in texts)]


def run_story(
    site: Site, steps: Sequence[Step], wanted: Sequence[Row]
) -> Iterator[tuple[Row, Cost]]:
    """Run all steps, and yield what the wanted rows cost."""
    for step in steps:
        if not isinstance(step, Row):
            step(site)
        elif step not in wanted:
            step.run(site)
        else:
            cost = site.measure(step.run)
            memory = f"{cost.command_memory:.0f} and {cost.node_memory:.0f} MiB"
            print(
                f"{site.index.size}: {step.label} {cost.seconds:.3f} s, {memory}", file=sys.stderr
            )
            yield step, cost


def command(line: str, needs: str = CONSTANT, note: str = "", *, save: str = "") -> Row:
    """`save` is the name under which later lines find the first line of the output."""

    def run(site: Site) -> None:
        site.values[save] = site.dpip(line).partition("\n")[0]

    return Row(line, run, needs, note)


def on_member(line: str, needs: str = CONSTANT) -> Row:
    return Row(line, lambda site: site.dpip(f"{line} --home member"), needs, "on a member")


def page(path: str, needs: str = CONSTANT, note: str = "", status: int = 200) -> Row:
    return Row(path, lambda site: site.get(path, status), needs, note)


def call(name: str, code: str) -> Row:
    return Row(f"dpip.{name}", lambda site: site.python("-c", f"import dpip; {code}"))


def untimed(line: str) -> Callable[[Site], object]:
    return lambda site: site.dpip(line)


def _prepare(site: Site) -> None:
    """Release what the rows download, and name what they ask for."""
    size, stored = site.index.size, site.index.releases("lib0001")[-1]
    script = b"def main(): pass\n"
    site.index.add("app", wheel("app", "1.0", requires=["lib0001"], files={"app/cli.py": script}))
    for name in ("fresh", "newer", "newest", "latest", "recent"):
        site.index.add(name, wheel(name, "1.0"))
    (site.folder / "requirements.txt").write_text("".join(f"lib000{n}\n" for n in range(1, 10)))
    (site.folder / "many.txt").write_text("\n".join(map(cached_name, range(size // 5))))
    affected = [{"package": {"ecosystem": "PyPI", "name": "evil"}, "versions": ["1.0"]}]
    record = {"id": "MAL-2026-1", "modified": "2026-01-01T00:00:00Z", "affected": affected}
    (site.folder / "feed.json").write_text(json.dumps(record))
    site.values |= {
        "sha256": stored.sha256,
        "file": stored.filename,
        "feed": str(site.folder / "feed.json"),
        "names": " ".join(f"{cached_name(number)}==1.1" for number in range(size)),
        "upload_token": site.dpip("private token add uploads --project acme000"),
    }


def _download(name: str) -> Callable[[Site], None]:
    def download(site: Site) -> None:
        [file] = site.index.releases(name)
        site.get(f"/simple/{name}/")
        site.get(f"/files/{file.sha256}/{file.filename}")

    return download


def _upload(version: str) -> Callable[[Site], None]:
    def send(site: Site) -> None:
        node = AnyNode()
        node.url = URL
        status, text = upload(node, site.values["upload_token"], wheel("acme000", version))
        assert status == 200, text

    return send


def _yank(site: Site) -> None:
    body = json.dumps({"subject": "acme000==1.3", "reason": "broken"}).encode()
    token = f"Bearer {site.values['upload_token']}"
    answer = ask(URL, "/yank", method="POST", body=body, authorization=token)
    assert answer.status == 200, answer.body


def _first_visit(site: Site) -> None:
    site.get("/")
    site.run_task("self-check")  # A task waits for all work that requests have started.


def _import(site: Site) -> None:
    with FixtureIndex() as other:
        other.add("moved", *(wheel("moved", f"1.{number}") for number in range(10)))
        site.dpip(f"private import {other.url}")


def _release(site: Site) -> None:
    site.index.add("lib0002", wheel("lib0002", f"2.{len(site.index.projects['lib0002'])}"))


def _lose_state(site: Site) -> None:
    (site.home / "state.db").unlink()


def _task(name: str, needs: str = CONSTANT, note: str = "task") -> Row:
    return Row(name, lambda site: site.run_task(name), needs, note)


_NEEDS_OF_TASKS = {"check of the home": UPLOADS}


def _tasks(site: Site) -> Iterator[Step]:
    """Each periodic task that the node has started, after a download, an upload and a block."""
    yield _task("store maintenance", FILES, "task, once after a start and once a day")
    yield lambda site: [site.run_task(name) for name in site.tasks]
    yield _download("latest")
    yield _upload("2.1")
    yield untimed("block lib0005==1.5 --why malware")
    for name in site.tasks:
        yield _task(name, _NEEDS_OF_TASKS.get(name, CONSTANT))


def _start_until_quiet(site: Site) -> None:
    site.dpip("node start")
    site.wait_until_quiet(window=2)


if TYPE_CHECKING:
    Step = Row | Callable[[Site], object]

PREPARE = _prepare
STORIES: list[list[Step] | Callable[[Site], Iterator[Step]]] = [
    [
        page("/simple/lib0001/"),
        page(f"/simple/{WIDE}/", ITS_FILES),
        page("/simple/", PROJECTS),
        page("/simple", status=301),
        page("/private/acme001/"),
        page("/private/", "private projects"),
        page("/files/{sha256}/{file}"),
        page("/packages/{sha256}/{file}"),
        Row("/files/", _download("fresh"), note="a new file and its page"),
        page("/pypi/lib0001/json"),
        page("/pypi/lib0001/1.2/json", note="refused without a feed", status=403),
        page("/integrity/{sha256}/{file}", status=404),
        page("/integrity/acme001-1.0-py3-none-any.whl", status=404),
        Row("/legacy/", _upload("2.0"), note="one upload"),
        Row("/yank", _yank),
        page("/_/oidc/audience", status=404),
        page("/_/oidc/providers", status=404),
        page("/healthz"),
        page("/readyz"),
        page("/metrics"),
    ],
    [
        page("/static/app.js"),
        Row("/", _first_visit, PROJECTS, "the first visit, which builds the index for searches"),
        page("/"),
        page("/search?q=lib0002"),
        page("/project/lib0001/"),
        page("/project/acme001/"),
        page(f"/project/{WIDE}/", ITS_FILES),
        page("/network"),
        page("/members"),
        page("/sign-in", status=303),
        page("/uv.toml"),
        page("/uv.sh"),
    ],
    [
        command("install newer"),
        command("download newest -d downloaded"),
        command("run -- uv pip install lib0003"),
        command("resolve -r requirements.txt"),
        untimed("resolve -r requirements.txt -o pinned.txt"),
        command("outdated -r pinned.txt"),
        call("resolve", "dpip.resolve(['app'])"),
        call("download", "dpip.download(dpip.resolve(['app']), 'downloaded')"),
        command("pack app -m app.cli:main -o app.pyz"),
        command("prefetch requirements.txt"),
    ],
    _tasks,
    [
        command("status", UPLOADS),
        command("doctor", UPLOADS),
        command("node logs"),
        command("node open --print"),
        command("config list"),
        command("config get port"),
        command("config set stop_timeout 9"),
        command("config unset stop_timeout"),
        command("completion bash"),
    ],
    [
        command("block lib0004 --why malware"),
        command("block --undo lib0004"),
        command("rules allow lib0004==1.2 --why urgent"),
        command("rules list", BLOCKS),
        command("rules explain lib0004"),
        command(f"rules explain {WIDE}", ITS_FILES),
        command("rules who-has lib0004"),
        command("rules dismiss --all"),
        command("rules route set 'corp-*' private"),
        command("rules route list", "private projects"),
        command("rules route remove 'corp-*'"),
        command("block {names} --why malware", "the names", "as many as the home has blocks"),
    ],
    [
        command("private token add ci"),
        command("private token list"),
        command("private token remove ci"),
        command("private trust add ci --issuer https://ci.example --claim sub=a --project acme001"),
        command("private trust list"),
        command("private trust remove ci"),
        command("private list", UPLOADS),
        command("private log", UPLOADS),
        command("private log acme001"),
        Row("private import", _import, note="10 files"),
        command("private yank acme001==1.1"),
        command("private delete acme001==1.2"),
        command("private delete acme002 --keep 1", note=f"{BUILDS - 1} files"),
        command("private extend lib0006"),
        command("private give-back lib0006"),
    ],
    [
        command("snapshot create requirements.txt -o snapshot.car"),
        command("snapshot show snapshot.car"),
        command("snapshot use snapshot.car"),
        command("snapshot list"),
        command("snapshot remove snapshot.car"),
        command("snapshot create many.txt -o many.car", "its packages", "a fifth of all projects"),
    ],
    [
        command("ipfs add -q requirements.txt", save="cid"),
        command("ipfs cat {cid}"),
        command("ipfs ls {file}/"),
        page("/ipfs/{cid}", note="a node's first request"),
        _download("recent"),
        page("/ipfs/{cid}", note="after a download"),
        page("/routing/v1/providers/{cid}"),
        command("ipfs car export {cid} -o file.car"),
        command("ipfs car import file.car"),
        command("ipfs key gen spare"),
        command("ipfs key list"),
        command("ipfs key export spare -o spare.key"),
        command("ipfs key rm spare -y"),
        command("ipfs key import spare spare.key"),
    ],
    [
        command("store pin lib0007==1.2"),
        command("store pins", FILES),
        command("store unpin lib0007==1.2"),
        command("store gc", FILES),
        command("store verify lib0007"),
        command("store verify", FILES),
        command("node backup backup.tar", FILES),
        command("node restore backup.tar --home restored", FILES),
    ],
    [
        command("invite ada --url {node}", save="invitation"),
        on_member("join {invitation} --no-setup", BLOCKS),
        on_member("team open --print"),
        command("team"),
        on_member("leave"),
        command("team remove ada"),
    ],
    [
        Site.stop_node,
        # The maintenance that follows a start has a row of its own.
        lambda site: site.variables.update(DPIP_TIMEOUTS="quiet_store=3600"),
        Row("node start", _start_until_quiet, UPLOADS, "until it is idle"),
        command("node restart", UPLOADS),
        command("node stop"),
        untimed("config set osv_feeds {feed}"),
        command("rules osv update"),
        untimed("config unset osv_feeds"),
        command("setup --user --no-service", UPLOADS, "with a restart"),
        untimed("setup --undo"),
        lambda site: site.variables.clear(),
    ],
    [
        command("mirror init --index-url {index} --yes"),
        command("mirror sync", FILES, "the first, with all files stored"),
        _release,
        command("mirror sync", PROJECTS, "one release"),
        command("mirror status", FILES),
        page("/mirror", FILES),
        command("index publish -q", FILES, "the first", save="name"),
        _release,
        untimed("mirror sync"),
        command("index publish", note="one release"),
        page("/ipns/{name}/lib0001/"),
        command("index list"),
        on_member("index use {node}/ipns/{name}"),
        on_member("index refresh"),
        on_member("index remove {name} -y"),
    ],
    [
        untimed("node start --home member --port 18473"),
        command("peers list"),
        command("peers status"),
        command("peers events"),
        command("peers add http://127.0.0.1:18473", FILES),
        command("peers remove http://127.0.0.1:18473"),
    ],
    [Site.stop_node, _lose_state, command("node recover", UPLOADS)],
]
