"""A team's story, on machines of their own, with real nginx, devpi, pip, uv and poetry.

Alice uses plain pip and uv. Bob works at home, behind NAT, and later on a train. Carol's laptop is
asleep when a release is blocked. Dave has uv 0.11. The server and the image build are set up as the
guides say.
"""

from __future__ import annotations

import contextlib
import json
import re
import sys
import tomllib
from pathlib import Path

import pytest
from tests.features.team.guides import TEAM, code_in
from tests.lib.lan import TEAM_HOST, LanMachine, Network
from tests.lib.namespaces import inside, is_supported
from tests.lib.network_index import COMPANY_WHEELS
from tests.lib.programs import INSTALLED_DPIP, absent, require
from tests.lib.waiting import until
from tests.lib.wheels import Wheel, wheel
from tests.parity.servers import INDEX_PATHS, Servers, upload_to_devpi

pytestmark = [pytest.mark.full, pytest.mark.timeout(1200)]
REASON = "demo==1.1 is blocked by the team server: steals tokens"
CHAIR, PATCHED_CHAIR = wheel("chair", "1.0"), Wheel("chair", "1.0+acme1", "company")
LOCKS = ("uv.lock", "poetry.lock", "pylock.toml")
PROJECT = f"""
[project]
name = "shop"
version = "0"
requires-python = ">=3.11"
dependencies = ["lamp", "bulb", "desk"]
optional-dependencies.demo = ["demo==1.1"]

[tool.uv]
index = [{{name = "team", url = "{TEAM}/simple/", explicit = true}}]
sources = {{lamp.index = "team", bulb.index = "team"}}

[tool.poetry]
package-mode = false
source = [{{name = "team", url = "{TEAM}/simple/", priority = "explicit"}}]
dependencies = {{lamp.source = "team", bulb.source = "team"}}
"""
NGINX = """
master_process off; pid nginx.pid; events {{}}
http {{
  access_log access.log; client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .;
  uwsgi_temp_path .; scgi_temp_path .;
  {server}
}}
"""
SETTINGS = {
    "PIP_RETRIES": "0", "UV_HTTP_RETRIES": "0", "POETRY_KEYRING_ENABLED": "false",
    "POETRY_VIRTUALENVS_IN_PROJECT": "true",
}  # fmt: skip
NEW_ENVIRONMENT = "uv venv -q --clear;"
POETRY = "dpip run -- poetry --no-cache"


class Story:
    """Its methods are the chapters, in their order."""

    def __init__(self, network: Network) -> None:
        self.network, self.index = network, network.index
        self.index.add("demo", wheel("demo", "1.0"), wheel("demo", "1.1"))
        self.index.add("desk", wheel("desk", "1.0"))
        self.index.add("chair", CHAIR)
        for private in COMPANY_WHEELS:
            self.index.add(private.name, wheel(private.name, "99.0"))
        self.server = network.machine(TEAM_HOST.removesuffix(".example"))
        self.alice, self.carol = network.machine("alice"), network.machine("carol")
        self.bob = network.machine("bob", behind_nat=True)
        self.builder = network.machine("builder", has_index=False)
        self.dave = network.machine("dave")
        (self.dave.home / "bin").mkdir()
        (self.dave.home / "bin" / "uv").symlink_to(require("pinned-uv", "pinned-uv/bin/uv"))
        self.dave.environ |= SETTINGS | {
            "PATH": f"{self.dave.home}/bin:{self.dave.environ['PATH']}"
        }
        self.laptops = (self.alice, self.bob, self.carol)
        for machine in (*self.laptops, self.builder):
            machine.environ |= SETTINGS
            machine.project = machine.home / "shop"
            machine.project.mkdir()
        self.invitations: dict[str, dict[str, str]] = {}

    def the_server_starts_behind_nginx(self) -> None:
        guide = ("servers.md", "Behind a reverse proxy")
        block = re.sub(
            r"/etc/dpip/\w+\.pem", str(self.network.certificate), code_in(*guide, "nginx")
        )
        (self.server.home / "nginx.conf").write_text(NGINX.format(server=block))
        self.server.run(f"{code_in(*guide, 'sh')}dpip node start")
        self.server.run("nginx -p . -c nginx.conf -e error.log > /dev/null 2>&1")

    def the_packages_of_devpi_are_imported(self) -> None:
        with inside(self.server.pid), contextlib.ExitStack() as stack:
            devpi = Servers(self.server.home, stack).get("devpi")
            upload_to_devpi(devpi, PATCHED_CHAIR)
            command = f"dpip private import http://127.0.0.1:{devpi.port}{INDEX_PATHS['devpi']}"
            # The chair is the public one with a patch. Strangers have registered the other names.
            assert self.server.run(command, fails=True).count("skipped, because upstream") == 3
            self.server.run("dpip private extend chair")
            assert "Imported 3 files" in self.server.run(f"{command} --if-public take")

    def three_laptops_join(self) -> None:
        for laptop in self.laptops:
            name = laptop.home.name
            printed = self.server.run(f"dpip invite {name} --json 2> /dev/null")
            self.invitations[name] = json.loads(printed)
            assert f"at {TEAM}\n" in laptop.run(f"dpip join {self.invitations[name]['invitation']}")
        assert f"team: {TEAM} (its rules are current)" in self.alice.run("dpip doctor")
        requests = (self.server.home / "access.log").read_text().splitlines()
        assert {line.split()[0] for line in requests} == {one.address for one in self.laptops}
        self.server.run("ip route get 192.168.1.2", fails=True)

    def alice_locks_the_project(self) -> None:
        (self.alice.project / "pyproject.toml").write_text(PROJECT)
        self.lock(self.alice)
        for name in LOCKS:
            text = (self.alice.project / name).read_text()
            assert TEAM in text
            assert "127.0.0.1" not in text
            assert "99.0" not in text
        identity = "-c user.name=Alice -c user.email=alice@example"
        self.alice.run(f"git init -q; git add .; git {identity} commit -qm Lock")
        for machine in (self.bob, self.carol, self.builder):
            machine.run(f"git clone -q {self.alice.project} .")

    def lock(self, machine: LanMachine) -> None:
        output = machine.run(f"rm -f {' '.join(LOCKS)}; dpip run -- uv lock; {POETRY} lock")
        assert "dpip:" not in output
        machine.run("dpip resolve -r pyproject.toml -o pylock.toml")

    def everybody_installs(self) -> None:
        assert "demo-1.1" in self.alice.run("pip install -t ~/site lamp demo")
        assert "+ lamp==1.0" in self.alice.run("uv pip install --target ~/other lamp demo")
        self.lock(self.bob)
        assert "1 project: 1 stored" in self.bob.run("dpip prefetch")
        assert "+ demo==1.1" in self.carol.run("dpip run -- uv sync --locked --extra demo")
        assert "desk" in self.build_image()
        wheels = [seen.path for seen in self.index.requests if seen.path.endswith(".whl")]
        assert len(wheels) == 2, "the team downloads each file once"

    def members_type_only_uv_and_pip(self) -> None:
        alice, bob, dave = self.alice, self.bob, self.dave
        blog = "cd ~/blog;"
        alice.run("uv init -q --bare ~/blog")
        assert "+ chair==1.0\n" in alice.run(f"{blog} uv add chair desk")
        assert TEAM not in (alice.home / "blog" / "uv.lock").read_text()
        refusal = " ".join(alice.run(f"{blog} uv add lamp", fails=True).split())
        add = f"uv add --index team={TEAM}/private/ lamp"
        assert add in refusal.replace("/private/ ...", "/private/ lamp")
        assert f"{TEAM}/private/" in alice.run(f"{blog} dpip doctor")
        output = alice.run(f"{blog} {add}")
        assert "+ bulb==1.0" in output
        assert "+ chair==1.0+acme1" in output
        assert "problem" not in alice.run(f"{blog} dpip doctor")
        lock = (alice.home / "blog" / "uv.lock").read_text()
        packages = tomllib.loads(lock)["package"]
        of_team = {each["name"] for each in packages if TEAM in str(each["source"])}
        assert of_team == {"bulb", "chair", "lamp"}
        assert not re.search(r"127\.0\.0\.1|__token__", lock)

        copy = f"mkdir ~/blog; {blog} cp {alice.home}/blog/{{pyproject.toml,uv.lock}} .;"
        assert "+ bulb==1.0" in bob.run(f"{copy} uv sync --locked")
        assert "dpip:" not in bob.run(f"{blog} rm uv.lock; dpip run -- uv lock")
        assert (bob.home / "blog" / "uv.lock").read_text() == lock
        assert "`dpip join`" in " ".join(dave.run(f"{copy} uv sync --locked", fails=True).split())
        dave.run(f"dpip join {self.server.run('dpip invite dave 2> /dev/null')}")
        assert "+ chair==1.0+acme1" in dave.run(f"{blog} uv sync --locked")
        assert "+ lamp==1.0" in dave.run(f"{blog} uv remove lamp; uv add lamp")
        assert "chair-1.0+acme1" in dave.run("pip install -t ~/site lamp chair")

    def the_patch_breaks_no_lock(self) -> None:
        alice = self.alice
        (alice.home / "old.txt").write_text(f"chair==1.0 --hash=sha256:{CHAIR.sha256}")
        commands = ("pip install", "uv pip install", "dpip install", "dpip install --use-pip")
        for number, command in enumerate(commands):
            install = f"cd ~; {command}"
            alice.run(f"{install} --target ~/old{number} --require-hashes -r old.txt")
            assert (alice.home / f"old{number}" / "chair-1.0.dist-info").exists()
            wanted = "chair==1.0+acme1" if command.startswith("uv") else "chair"
            alice.run(f"{install} --target ~/new{number} {wanted}")
            assert (alice.home / f"new{number}" / "chair-1.0+acme1.dist-info").exists()
        alice.run("cd ~; dpip resolve chair -o pylock.toml")
        [chair] = tomllib.loads((alice.home / "pylock.toml").read_text())["packages"]
        assert chair["version"] == "1.0+acme1"
        assert chair["index"].startswith(TEAM)

    def build_image(self, *, extra: str = "") -> str:
        """Carry out the Dockerfile of the guide, where only the team server can be reached."""
        builder, fails = self.builder, bool(extra)
        guide = ("ci.md", "Docker builds")
        self.server.run(code_in(*guide, "sh").splitlines()[0])
        builder.run(f"install -D {self.server.home}/netrc /run/secrets/netrc")
        (builder.project / "requirements.txt").write_text(f"lamp\ndesk\n{extra and 'demo==1.1'}")
        builder.environ |= {
            "XDG_CONFIG_DIRS": f"{builder.home}/etc", "PIP_TARGET": f"{builder.home}/site",
        }  # fmt: skip
        output = builder.run(NEW_ENVIRONMENT)
        for line in code_in(*guide, "dockerfile").splitlines():
            match [arg for arg in line.split() if not arg.startswith(("--mount", "--chmod"))]:
                case ["ARG", assignment]:
                    name, value = assignment.split("=")
                    builder.environ[name] = value
                case ["ADD", url, path]:
                    fetch = "import sys, urllib.request as r; r.urlretrieve(*sys.argv[1:])"
                    builder.run(
                        f"mkdir -p ~{Path(path).parent}; python3 -c '{fetch}' {url} ~{path}"
                    )
                case ["RUN", ".", script, *argv]:
                    output += builder.run(f". ~{script} {' '.join(argv)} {extra}", fails=fails)
                case ["RUN", *argv]:
                    output += builder.run(" ".join(argv), fails=fails)
                case other:
                    assert other in ([], ["COPY", ".", "."])
        return output

    def a_release_is_blocked_while_carol_sleeps(self) -> None:
        alice, bob, carol = self.laptops
        node = json.loads(carol.run("dpip status --json"))["pid"]
        carol.run(f"kill -STOP {node}")
        carol.plug(connected=False)
        self.server.run("dpip block demo==1.1 --why 'steals tokens'")
        # This command only reads the home: the block arrives by itself, also behind NAT.
        for laptop in (alice, bob):
            until(lambda: "steals tokens" in laptop.run("dpip rules"))  # noqa: B023
        assert "No matching" in alice.run("pip download -d ~ demo==1.1", fails=True)
        assert "demo==1.1 is blocked" in alice.run("uv pip install demo==1.1", fails=True)
        output = bob.run(f"{NEW_ENVIRONMENT} {POETRY} install --extras demo", fails=True)
        assert REASON in output
        assert "steals tokens" in self.build_image(extra="--extra demo")

        assert "No blocks" in carol.run("dpip rules")
        carol.plug(connected=True)
        carol.run(f"kill -CONT {node}")
        sync = f"{NEW_ENVIRONMENT} dpip run -- uv sync --locked --extra demo"
        assert REASON in carol.run(sync, fails=True)

    def bob_works_on_a_train(self) -> None:
        bob = self.bob
        bob.plug(connected=False)
        bob.run("dpip node stop")
        assert "+ lamp==1.0" in bob.run(f"{NEW_ENVIRONMENT} dpip run -- uv sync --locked")
        assert "Installing lamp (1.0)" in bob.run(f"{NEW_ENVIRONMENT} {POETRY} install")
        assert "+ chair==1.0+acme1" in bob.run("cd ~/blog; rm -r .venv; uv sync --locked")
        assert "lamp-1.0" in bob.run("pip install -t ~/site lamp desk")
        assert REASON in bob.run("dpip run -- uv sync --locked --extra demo", fails=True)
        assert "ago still apply" in bob.run("dpip doctor", fails=True)

    def the_token_of_carol_is_revoked(self) -> None:
        self.server.run(f"dpip private token remove {self.invitations['carol']['id']}")
        token = self.server.run("dpip private token add releases 2> /dev/null").strip()
        # Larger than what nginx accepts by default.
        new = wheel("lamp", "2.0", size=2 * 10**6)
        (self.alice.home / new.filename).write_bytes(new.content)
        self.alice.run(f"uv publish --token {token} --publish-url {TEAM}/legacy/ ~/{new.filename}")
        assert "lamp-2.0" in self.alice.run("dpip download -d ~ lamp==2.0")
        output = self.carol.run("dpip download -d ~ lamp==2.0", fails=True)
        assert "refuses the invitation" in output
        assert "demo-1.0" in self.carol.run("dpip download -d ~ demo")

    def nothing_has_leaked(self) -> None:
        for machine in (*self.laptops, self.builder):
            machine.run("git diff --exit-code")
        assert [self.index.count(f"/simple/{each.name}") for each in COMPANY_WHEELS] == [0, 0]
        self.alice.run(
            "dpip leave; test ! -e ~/.config/pip; test ! -e ~/.config/uv; test ! -e ~/.bashrc"
        )
        assert "No blocks" in self.alice.run("dpip rules")


def test_the_rules_of_a_team_hold_in_the_office_at_home_and_on_the_train(tmp_path: Path) -> None:
    if not is_supported():
        absent("network namespaces", "they need root, and .ci/peers/iproute2")
    programs = {name: require(name) for name in ("pip", "uv", "poetry", "nginx", "nft", "git")}
    programs |= {"dpip": INSTALLED_DPIP, "python3": Path(sys.executable)}
    with Network(tmp_path, programs).connected() as network:
        story = Story(network)
        story.the_server_starts_behind_nginx()
        story.the_packages_of_devpi_are_imported()
        story.three_laptops_join()
        story.alice_locks_the_project()
        story.everybody_installs()
        story.members_type_only_uv_and_pip()
        story.the_patch_breaks_no_lock()
        story.a_release_is_blocked_while_carol_sleeps()
        story.bob_works_on_a_train()
        story.the_token_of_carol_is_revoked()
        story.nothing_has_leaked()
