"""The states in which the guides leave a machine. Each function returns a machine in one."""

import re
from functools import partial

from tests.air_gap.projects import LOCK, Dependency, project
from tests.air_gap.world import PASSWORD, AirGap
from tests.lib.network import COMPANY
from tests.lib.network_index import Gate, Index
from tests.lib.ports import free_port
from tests.lib.wheels import Wheel

SEEDS = [Wheel(name, "1.0", "PyPI") for name in ("pip", "setuptools", "wheel")]
ACME = Wheel("acme", "1.0", "the team")
COMPANY_INDEX = f"https://{COMPANY}/simple/"
_EVERYTHING = "lamp\ndesk\nglue\n"
_BACKEND = """
def get_requires_for_build_wheel(config_settings=None):
    return ["glue"]
get_requires_for_build_editable = get_requires_for_build_wheel
build_editable = build_wheel
"""


class World(AirGap):
    """PyPI also has the seed packages, `glue` for builds, and a stranger's `acme`."""

    def __init__(self, folder):
        super().__init__(folder)
        self.pypi.wheels += [*SEEDS, Wheel("glue", "1.0", "PyPI"), Wheel("acme", "9.0", "a thief")]
        self.network.hosts[COMPANY] = Gate(Index(self.pypi.wheels), credentials=f"me:{PASSWORD}")

    def project_for(self, tool):
        """Return the files of a project that needs lamp, locked without dpip.

        That of uv is a package, and only its build shows that it needs glue.
        """
        files = project(tool, Dependency("lamp"))
        if tool == "uv":
            sources = Wheel("room", "1", "its author").sources
            files["pyproject.toml"] += sources["pyproject.toml"]
            files["backend.py"] = sources["backend.py"] + _BACKEND
        author = self.connected(f"author-{tool}")
        author.write(files)
        author.run(LOCK[tool])
        return author.files()


def fresh(world):
    machine = world.connected("user")
    machine.run(f"dpip config set port {free_port()}")
    return machine


def then(state, commands):
    def enter(world):
        machine = state(world)
        machine.run(commands)
        return machine

    return enter


def _server(machine):
    """Start the node of a machine on a port of its own, and return its URL."""
    port = free_port()
    machine.run(f"dpip config set port {port}; dpip node start")
    return f"http://127.0.0.1:{port}"


def upload_acme(machine, url):
    """Give the running node of a machine the private package."""
    (machine.home / ACME.filename).write_bytes(ACME.content)
    machine.run(f"""
        dpip rules route set acme private
        token=$(dpip private token add release)
        uv publish --token "$token" --publish-url {url}/legacy/ ~/{ACME.filename}
    """)


def member(world, state=fresh, *, has_server=True, host="127.0.0.1"):
    server = world.connected("server")
    url = _server(server).replace("127.0.0.1", host)
    upload_acme(server, url)
    [invitation] = re.findall(r"http://\S+@\S+", server.run(f"dpip invite user --url {url}"))
    machine = state(world)
    machine.run(f"dpip join {invitation}")
    machine.environ["TEAM"] = url
    if not has_server:
        server.run("dpip node stop")
    return machine


def following(world, options=""):
    publisher = world.connected("publisher")
    url = _server(publisher)
    publisher.write({"requirements.txt": _EVERYTHING})
    publisher.run("dpip prefetch")
    publisher.run("dpip index publish > ~/name")
    name = (publisher.home / "name").read_text().split()[0]
    return then(fresh, f"dpip index use {options} {name}@{url}; dpip index refresh --wait")(world)


def closed_with_snapshot(world):
    carrier = world.connected("carrier")
    carrier.write({"requirements.txt": _EVERYTHING})
    carrier.run("dpip snapshot create -o ../../everything.car")
    machine = world.closed("user")
    machine.run(f"dpip config set port {free_port()}; dpip snapshot use ../../everything.car")
    return machine


def offline(world, state=fresh):
    machine = state(world)
    machine.write({"requirements.txt": _EVERYTHING})
    machine.run("dpip prefetch; rm requirements.txt; dpip config set offline on")
    return machine


def company(world, *, also_for_uv=False):
    """The password is in the URL, which `dpip setup` takes out of pip.conf."""
    machine = fresh(world)
    url = COMPANY_INDEX.replace("://", f"://me:{PASSWORD}@")
    machine.run(f"""
        rm ~/.netrc; mkdir -p ~/.config/{{pip,uv}}
        printf '[global]\\nindex-url = {url}\\n' > ~/.config/pip/pip.conf
    """)
    if also_for_uv:
        machine.run(f"""echo 'pip.index-url = "{url}"' > ~/.config/uv/uv.toml""")
    return machine


set_up = partial(then, commands="dpip setup")
STATES = {
    "fresh": fresh,
    "setup": set_up(fresh),
    "setup+uv-file": then(fresh, "dpip setup --uv file"),
    "setup+cooldown": set_up(then(fresh, "dpip config set cooldown 7d")),
    "member": member,
    "member+outage": partial(member, has_server=False),
    "member+offline": partial(offline, state=member),
    "following": following,
    "following+setup": set_up(following),
    "following-only": partial(following, options="--only"),
    "following-only+setup": set_up(partial(following, options="--only")),
    "snapshot": closed_with_snapshot,
    "snapshot+setup": set_up(closed_with_snapshot),
    "offline": offline,
    "offline+setup": partial(offline, state=set_up(fresh)),
    "company": company,
    "company+setup": set_up(company),
    "company+uv.toml+setup": set_up(partial(company, also_for_uv=True)),
}
"""A name lists the traits of its state, with "+" between them."""
