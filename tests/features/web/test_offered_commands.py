"""Each command on the web page works as shown, for the visitor who sees it.

The server, the visitor and Chromium are on machines of a network, so nobody is taken for local. A
command that the page gains is run too, unless it is in NOT_RUN.
"""

import re
import shlex
import sys
from pathlib import Path

import pytest
from playwright.sync_api import sync_playwright
from tests.lib.lan import TEAM_HOST, Network
from tests.lib.namespaces import is_supported
from tests.lib.programs import INSTALLED_DPIP, absent, require
from tests.lib.waiting import until
from tests.lib.wheels import wheel

pytestmark = [pytest.mark.full, pytest.mark.timeout(900)]
SERVER = f"http://{TEAM_HOST}:4747"
NOT_RUN = ("docker build", "poetry self add")
"""They need an image, and a plugin from PyPI. The lines of the Dockerfile are run by a shell."""
PROJECT = """
[project]
name = "shop"
version = "0"
requires-python = ">=3.11"
dependencies = ["lamp"]

[tool.poetry]
package-mode = false
"""
COMMANDS = """() => [...document.querySelectorAll(".command")].map((each) =>
  [each.querySelector("button").ariaLabel, each.querySelector("pre").textContent])"""
PAGES = "/", "/project/lamp/", "/project/acme-tool/", "/members", "/mirror", "/network"


@pytest.fixture
def network(tmp_path):
    if not is_supported():
        absent("namespaces", "they need Linux and root")
    programs = {name: require(name) for name in ("uv", "poetry", "twine")}
    programs |= {"dpip": INSTALLED_DPIP, "python3": Path(sys.executable)}
    with Network(tmp_path, programs).connected() as connected:
        for name in ("lamp", "jupyterlab", "worm"):
            connected.index.add(name, wheel(name, "1.0"))
        yield connected


def prepare(machine):
    """Give a machine a project, a wheel to upload, and an active environment with pip."""
    machine.project = machine.home / "shop"
    (machine.project / "dist").mkdir(parents=True)
    built = wheel(f"acme-{machine.home.name}", "1.0")
    (machine.project / "dist" / built.filename).write_bytes(built.content)
    machine.write({"requirements.txt": "lamp\n", "pyproject.toml": PROJECT})
    pip = require("pip").with_name("python")
    (machine.home / "bin").mkdir()
    script = f'#!/bin/sh\nexec {pip} -m pip --python {machine.project}/.venv/bin/python "$@"\n'
    (machine.home / "bin" / "pip").write_text(script)
    (machine.home / "bin" / "pip").chmod(0o755)
    machine.environ |= {
        "PATH": f"{machine.home}/bin:{machine.environ['PATH']}",
        "VIRTUAL_ENV": str(machine.project / ".venv"),
        "POETRY_KEYRING_ENABLED": "false",
        "PIP_NO_INPUT": "1",
    }
    machine.run("uv venv -q; dpip run -- uv lock -q; dpip run -- poetry lock -q")
    return machine


@pytest.fixture
def server(network):
    """A closed server with a public and a private package, and an alarm."""
    machine = prepare(network.machine(TEAM_HOST.removesuffix(".example")))
    tool = wheel("acme-tool", "1.0")
    (machine.project / tool.filename).write_bytes(tool.content)
    machine.run(f"dpip config set host 0.0.0.0; dpip config set public_url {SERVER}")
    token = machine.dpip("private", "token", "add", "first").stdout.strip()
    machine.run(f"twine upload --repository-url {SERVER}/legacy/ -u __token__ -p {token} *.whl")
    machine.run("dpip install lamp worm; dpip block worm --why bites")
    until(lambda: "worm" in machine.attempt("dpip status").stdout)
    return machine


def offered(machine, link, paths, **options):
    """Open a link in a browser on a machine; return the labels and commands of some pages."""
    wrapper = machine.home / "chromium"
    argv = shlex.join([*machine.launcher, str(require("chromium"))])
    wrapper.write_text(f'#!/bin/sh\nexec {argv} --no-proxy-server "$@"\n')
    wrapper.chmod(0o755)
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=wrapper)
        page = browser.new_context(**options).new_page()
        page.goto(link)
        origin, commands = "/".join(page.url.split("/")[:3]), []
        for path in paths:
            assert page.goto(origin + path).ok, path
            commands += map(tuple, page.evaluate(COMMANDS))
        browser.close()
    return list(dict.fromkeys(commands))


def append(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("a") as file:
        file.write(f"{text}\n")


def as_script(dockerfile, root):
    """Return lines of a Dockerfile for a shell, with the folder `root` in place of the image."""
    get = "python3 -c 'import sys, urllib.request as r; r.urlretrieve(*sys.argv[1:])'"
    script = re.sub(r"(?m)^ADD \S+", get, dockerfile).replace("ARG ", "export ")
    script = re.sub(r"(?m)^RUN (--mount=\S+ )?", "", script)
    script = script.replace("/run/secrets/netrc", "$HOME/.netrc").replace("/etc/uv", f"{root}/uv")
    # Nothing else of the machine is in the image: no settings, and no proxy to the public index.
    clean = f"env -i PATH=$PATH VIRTUAL_ENV=$VIRTUAL_ENV HOME={root} XDG_CONFIG_DIRS={root}"
    return f"mkdir -p {root}/uv; cp ~/.netrc {root}; {clean} bash -ec {shlex.quote(script)}"


def run_all(commands, machine, server):
    """Run the commands in the page's order, with its words in capitals filled in."""
    token = server.dpip("private", "token", "add", "of-the-test").stdout.strip()
    machine.environ["TWINE_PASSWORD"] = token
    words = {"TOKEN": token, "NAME": "newcomer"}
    words["INVITATION"] = server.dpip("invite", "of-the-page").stdout.strip()
    dockerfile = ""
    # Joining is the alternative to the other commands, and would make them work for its own reason.
    for label, shown in sorted(commands, key=lambda each: each[1].startswith("dpip join")):
        text = re.sub(rf"\b({'|'.join(words)})\b", lambda word: words[word[0]], shown)
        text = "\n".join(line for line in text.splitlines() if not line.startswith(NOT_RUN))
        if "Dockerfile" in label:
            dockerfile = text
        elif "settings for uv" in label:
            append(machine.home / ".config/uv/uv.toml", text)
            machine.run("uv venv -q --clear; env -u HTTPS_PROXY -u https_proxy uv sync --locked")
        elif "variables for uv" in label:
            append(machine.home / ".bashrc", text)
        elif "dismiss" in label:
            # In a new environment, the alarm would have ended by itself.
            machine.run(text)
        elif text:
            if text.startswith("RUN"):
                text = as_script(f"{dockerfile}\n{text}", machine.home / "image")
            machine.run(f"uv venv -q --clear\n{text}")
            if re.search(r"\b(install|sync|uv add)\b", text) and "mirror" not in text:
                assert list(machine.project.glob(".venv/lib/*/*/*-1.0.dist-info")), text
    # Nothing has broken what works on such a machine.
    machine.run("uv venv -q --clear; pip install lamp acme-tool")
    return "\n".join(text for _, text in commands)


def test_as_the_owner(server):
    link = server.dpip("node", "open", "--print").stdout.strip().replace(TEAM_HOST, "127.0.0.1")
    shown = run_all(offered(server, link, PAGES), server, server)
    for part in ("dpip setup", "rules dismiss", "mirror sync", "lan on", "invite", "twine"):
        assert part in shown


@pytest.mark.parametrize("whose", ["team", "node"])
def test_as_a_member(network, server, whose):
    alice = prepare(network.machine("alice"))
    alice.dpip("join", server.dpip("invite", "alice").stdout.strip())
    alice.run("pip install lamp acme-tool")
    commands = offered(alice, alice.dpip(whose, "open", "--print").stdout.strip(), PAGES)
    # A build from the member's own node needs a token of that node, as the page says.
    if whose == "node":
        own = alice.dpip("private", "token", "add", "image", "--read-only").stdout.strip()
        commands = [(label, text.replace("TOKEN", own)) for label, text in commands]
    shown = run_all(commands, alice, server)
    assert "pip install lamp==1.0" in shown
    for harmful in ("global.index-url", "pip install -i", "--default-index", "dpip invite"):
        assert harmful not in shown


def test_as_a_visitor(network, server):
    visitor = prepare(network.machine("visitor"))
    commands = offered(visitor, SERVER, ["/"])
    token = server.dpip("private", "token", "add", "browser", "--read-only").stdout.strip()
    login = {"username": "__token__", "password": token}
    commands += offered(visitor, f"{SERVER}/sign-in", PAGES, http_credentials=login)
    shown = run_all(list(dict.fromkeys(commands)), visitor, server)
    for part in ("pip config set", "dpip join", "pip install -i", "uv add", "twine upload"):
        assert part in shown
    for of_owner in ("dpip invite", "dpip config", "dpip mirror", "dismiss"):
        assert of_owner not in shown
