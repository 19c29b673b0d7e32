"""The steps of a case: those of all combinations, and situations from public bug reports.

Steps run twice, on the plain side and on dpip's. They return what the plain tool has installed in
the end, so that a case cannot pass because it is broken on both sides.
"""

from __future__ import annotations

import datetime as dt
import subprocess
from collections.abc import Callable
from urllib.parse import quote

from tests.lib.network import PUBLIC, Request, Response
from tests.lib.wheels import Wheel
from tests.parity.cases import Case, is_refused
from tests.parity.compare import Difference
from tests.parity.sides import SECRET, Side
from tests.parity.tools import PIP_CONF, USER, Command, bare, with_credentials

Steps = Callable[[Side], str]
LAMP, NEW_LAMP = "lamp 1.0 by company", "lamp 2.0 by company"
NOTHING, ANYTHING = "nothing installed", ""
LAMP_FILE = Wheel("lamp", "1.0", "company").filename
PUBLIC_URL = f"https://{PUBLIC}/simple/"
SCENARIOS: dict[Case, Steps] = {}


def combination(side: Side) -> str:
    case = side.case
    if case.credentials == "expiring":
        side.prepare(side.command("bulb"))
        side.issue_password("second")
    elif case.credentials == "wrong":
        if case.state == "warm":
            side.prepare(side.command())
        side.gate.credentials = f"somebody:{SECRET}"
        side.let_time_pass()
    side.run(side.command())
    if case.state != "cold" and case.credentials not in {"expiring", "wrong"}:
        side.repeat(side.command(), case.state)
    return ANYTHING if is_refused(case) else LAMP


def scenario(table: dict[Case, Steps] = SCENARIOS, /, **values: str) -> Callable[[Steps], Steps]:
    """Register steps under the name of their function; `values` are those of their case."""

    def register(steps: Steps) -> Steps:
        table[Case(**values, scenario=steps.__name__.replace("_", "-"))] = steps
        return steps

    return register


def _also_in_pip_conf(side: Side, command: Command) -> Command:
    command.append(PIP_CONF, "[global]", f"index-url = {side.url}")
    return command


def _release(side: Side, *wheels: Wheel) -> None:
    """Make these the only lamps of the company."""
    side.company.wheels = [*(x for x in side.company.wheels if x.name != "lamp"), *wheels]
    side.let_time_pass()


# Connection settings. The first case waits the longest, so it starts first.


@scenario(where="user-file")
def long_timeout(side: Side) -> str:
    side.has_default_timeouts = True
    side.gate.delays[LAMP_FILE] = 33
    command = side.command()
    command.append(PIP_CONF, "timeout = 180")
    command.variables["PIP_TIMEOUT"] = ""
    side.run(command)
    return LAMP


@scenario(where="user-file")
def trusted_host_option(side: Side) -> str:
    side.network.contexts[side.host] = side.network.certificates.untrusted
    command = side.command()
    command.arguments += ["--trusted-host", side.host]
    side.run(command)
    return LAMP


@scenario(role="extra", where="requirements")
def trusted_host_in_requirements(side: Side) -> str:
    side.network.contexts[side.host] = side.network.certificates.untrusted
    command = side.command()
    command.append("project/requirements.txt", f"--trusted-host {side.host}")
    side.run(command)
    return LAMP


@scenario(where="user-file")
def trusted_host_of_earlier_command(side: Side) -> str:
    side.network.contexts[side.host] = side.network.certificates.untrusted
    earlier = side.command("bulb")
    earlier.variables["PIP_TRUSTED_HOST"] = side.host
    side.prepare(earlier)
    side.run(side.command())
    return NOTHING


@scenario(tool="uv-pip", role="extra")
def socks_proxy(side: Side) -> str:
    command = side.command()
    command.variables |= dict.fromkeys(
        ("HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy"), ""
    )
    command.variables["ALL_PROXY"] = f"socks5h://{side.network.address}"
    side.run(command)
    return LAMP


# A stranger's package, or a forged one.


@scenario(tool="uv-pip", role="extra", server="devpi")
def devpi_wants_an_installer(side: Side) -> str:
    """Without `+simple`, devpi has pages only for the User-Agent of an installer."""
    side.url = side.url.removesuffix("+simple/")
    side.run(side.command())
    return LAMP


@scenario(credentials="url")
def anonymous_clients_are_redirected(side: Side) -> str:
    side.gate.anonymous_go_to = f"https://{PUBLIC}"
    side.run(_also_in_pip_conf(side, side.command()))
    return LAMP


@scenario(tool="uv", hash="md5")
def forged_file_with_md5(side: Side) -> str:
    side.company.replaced[LAMP_FILE] = Response(200, Wheel("lamp", "1.0", "forger").content)
    for _ in range(2):
        side.run(_also_in_pip_conf(side, side.command()), allowed="forged")
    return "exit code 1"


@scenario(where="user-file")
def lower_serial(side: Side) -> str:
    """The index forwards a name to the public one, until it gets a project of that name."""
    side.company.page_headers["X-PyPI-Last-Serial"] = "20000000"
    side.company.wheels[0] = Wheel("lamp", "9.0", "stranger")
    side.prepare(side.command())
    side.company.page_headers["X-PyPI-Last-Serial"] = "7"
    _release(side, Wheel("lamp", "1.0", "company"))
    side.run(side.command())
    return LAMP


# One index answers for another.


@scenario(where="user-file")
def public_index_as_extra(side: Side) -> str:
    command = side.command("lamp", "desk")
    command.append(PIP_CONF, f"extra-index-url = {PUBLIC_URL}")
    side.run(command)
    return "desk 1.0 by public"


@scenario(where="variable")
def index_of_earlier_command(side: Side) -> str:
    side.prepare(side.command("bulb"))
    side.run(bare("pip", ["lamp"]))
    return "lamp 0.5 by stranger"


@scenario(where="user-file")
def lagging_mirror(side: Side) -> str:
    side.public.wheels.append(Wheel("lamp", "2.0", "public"))
    command = side.command()
    command.arguments += ["--index-url", PUBLIC_URL]
    side.run(command)
    return "lamp 2.0 by public"


@scenario(tool="uv")
def pip_conf_is_not_for_uv(side: Side) -> str:
    side.run(_also_in_pip_conf(side, bare("uv", ["lamp"])))
    return "lamp 0.5 by stranger"


@scenario(role="extra", files="other-host")
def files_on_another_host(side: Side) -> str:
    return combination(side)


# Credentials.


@scenario(where="user-file", credentials="url")
def new_token_in_pip_conf(side: Side) -> str:
    side.prepare(side.command())
    side.issue_password("second")
    _release(side, Wheel("lamp", "2.0", "company"))
    side.run(side.command())
    return NEW_LAMP


@scenario(where="user-file", credentials="keyring")
def new_token_in_keyring(side: Side) -> str:
    side.prepare(side.command("bulb"))
    side.issue_password("second")
    side.run(side.command())
    return LAMP


@scenario(tool="uv-pip", where="user-file", credentials="variables")
def credentials_that_only_uv_has(side: Side) -> str:
    side.run(_also_in_pip_conf(side, side.command()))
    return LAMP


@scenario(where="variable", credentials="url")
def password_in_setting_of_dpip(side: Side) -> str:
    command = side.command()
    command.variables["DPIP_INDEX_URL"] = command.variables["PIP_INDEX_URL"]
    side.run(command)
    return LAMP


@scenario(credentials="url")
def session_in_a_cookie(side: Side) -> str:
    def index(request: Request) -> Response:
        if request.path.endswith(".whl") and request.headers["Cookie"] != f"session={SECRET}":
            return Response(403)
        return side.company(request)

    side.company.page_headers["Set-Cookie"] = f"session={SECRET}; Path=/"
    side.gate.index = index
    side.run(side.command())
    side.repeat(side.command(), "outage")
    return LAMP


@scenario(tool="uv-pip", credentials="url", files="other-host")
def password_in_links(side: Side) -> str:
    side.company.file_host = f"{USER}:{quote(side.password, safe='')}@{side.host}"
    side.run(side.command())
    return LAMP


# A node is the company's index. After a 404, uv goes on to the stranger's lamp.

_ON_NODE = {"server": "dpip", "tool": "uv-pip", "role": "extra", "credentials": "url"}


def _refused_credentials(side: Side, user: str, password: str | None) -> str:
    side.url = with_credentials(side.url, password, user)
    side.run(side.command(credentials="none"))
    return NOTHING


@scenario(**_ON_NODE)
def node_with_token(side: Side) -> str:
    return combination(side)


@scenario(**_ON_NODE)
def node_with_wrong_token(side: Side) -> str:
    return _refused_credentials(side, "__token__", "wrong")


@scenario(**_ON_NODE)
def node_with_empty_token(side: Side) -> str:
    """The variable with the token is not set."""
    return _refused_credentials(side, "__token__", "")


@scenario(**_ON_NODE)
def node_with_other_user(side: Side) -> str:
    return _refused_credentials(side, "alice", "wrong")


@scenario(**_ON_NODE)
def node_with_token_of_other_user(side: Side) -> str:
    return _refused_credentials(side, "alice", side.password)


@scenario(**_ON_NODE)
def node_with_token_as_user(side: Side) -> str:
    return _refused_credentials(side, side.password, None)


@scenario(**_ON_NODE | {"credentials": "keyring"})
def node_with_keyring_of_uv(side: Side) -> str:
    return combination(side)


@scenario(server="dpip", credentials="keyring")
def node_with_keyring_of_pip(side: Side) -> str:
    """pip asks its keyring only after a 401."""
    return combination(side)


@scenario(server="dpip", tool="pdm", where="variable", credentials="keyring")
def node_with_keyring_of_pdm(side: Side) -> str:
    return combination(side)


# Files without a SHA-256.


@scenario(role="find-links", hash="none", metadata="yes", state="outage")
def link_page_without_hashes_in_an_outage(side: Side) -> str:
    return combination(side)


@scenario(hash="md5")
def file_replaced_with_new_md5(side: Side) -> str:
    side.prepare(side.command())
    _release(side, Wheel("lamp", "1.0", "night shift"))
    side.run(side.command())
    return "lamp 1.0 by night shift"


@scenario(hash="none")
def file_replaced_without_hash(side: Side) -> str:
    return file_replaced_with_new_md5(side)


@scenario(tool="uv-pip", hash="none")
def sign_in_page_instead_of_file(side: Side) -> str:
    page = Response(200, b"<html>Please sign in</html>", {"Content-Type": "text/html"})
    side.company.replaced[LAMP_FILE] = page
    side.prepare(side.command())
    side.company.replaced.clear()
    side.let_time_pass()
    side.run(side.command())
    return LAMP


@scenario(hash="md5")
def same_file_with_new_signature(side: Side) -> str:
    side.company.link_query = "signature=1"
    side.prepare(side.command())
    side.company.link_query = "signature=2"
    side.let_time_pass()
    requests = side.run(side.command()).requests
    if side.is_dpip and any(x.startswith("200 GET") and ".whl?" in x for x in requests):
        side.differences.append(Difference("traffic", "a stored file was downloaded again", 0))
    return LAMP


# Signed URLs.


@scenario(tool="uv-pip", files="signed")
def signature_covers_escapes(side: Side) -> str:
    return combination(side)


@scenario(tool="uv-pip")
def signed_links_expire(side: Side) -> str:
    side.company.wheels.append(Wheel("lamp", "2.0", "company"))
    side.company.link_query = "signature=1"
    side.prepare(side.command("lamp==2.0"))
    side.company.link_query = "signature=2"
    side.run(side.command("lamp==1.0"))
    return LAMP


# 401 and 403 for unknown names.


@scenario(tool="uv-pip", role="extra", where="user-file", answer="403")
def forbidden_names_on_index_of_pip_conf(side: Side) -> str:
    side.run(_also_in_pip_conf(side, side.command()))
    return "desk 1.0 by public"


@scenario(tool="uv-pip", role="extra", where="user-file", answer="403", state="outage")
def forbidden_names_in_outage(side: Side) -> str:
    return combination(side)


@scenario(
    tool="uv-pip",
    role="extra",
    where="user-file",
    credentials="netrc",
    answer="401",
    state="outage",
)
def unauthorized_names_in_outage(side: Side) -> str:
    return combination(side)


# The meaning of pages.


@scenario(tool="uv-pip")
def upload_time_in_html(side: Side) -> str:
    side.company.has_times_in_html = True
    command = side.command()
    command.arguments += ["--exclude-newer", "2022-01-01"]
    side.run(command)
    return LAMP


@scenario(tool="uv", where="project-file")
def lock_after_page_changes(side: Side) -> str:
    side.run(side.command())
    _release(side, Wheel("lamp", "0.9", "company"), Wheel("lamp", "1.0", "company"))
    command = side.command()
    command.arguments += ["--upgrade", "--refresh"]
    side.run(command, keep_lock=True)
    return LAMP


@scenario(tool="uv-pip")
def new_release(side: Side) -> str:
    """The page does not say that it may be cached, and the tool has no copy."""
    command = _also_in_pip_conf(side, side.command())
    side.prepare(command)
    _release(side, Wheel("lamp", "2.0", "company"))
    side.run(command)
    return NEW_LAMP


@scenario(tool="uv-pip")
def new_release_on_slow_index(side: Side) -> str:
    side.has_default_timeouts = True
    side.prepare(_also_in_pip_conf(side, side.command()))
    _release(side, Wheel("lamp", "2.0", "company"))
    side.gate.delays["/lamp/"] = 4
    command = _also_in_pip_conf(side, side.command("lamp==2.0"))
    command.arguments.append("--refresh")
    side.run(command)
    return NEW_LAMP


@scenario(role="extra")
def link_to_git(side: Side) -> str:
    repository = side.folder.parent / "lamp"
    if not repository.exists():
        repository.mkdir()
        for name, text in Wheel("lamp", "1.0", "git").sources.items():
            (repository / name).write_text(text)
        for arguments in ("init", "add .", "commit -m lamp", "tag v1.0"):
            git = [
                "git",
                "-c",
                "user.name=me",
                "-c",
                "user.email=me@company.test",
                *arguments.split(),
            ]
            alone = {"PATH": side.variables()["PATH"]}
            subprocess.run(git, cwd=repository, env=alone, check=True, capture_output=True)
    link = f'<a href="git+{repository.as_uri()}@v1.0#egg=lamp-1.0">lamp-1.0</a>'
    side.company.replaced["lamp"] = Response(200, link.encode(), {"Content-Type": "text/html"})
    side.run(side.command())
    return "lamp 1.0 by git"


@scenario(role="find-links")
def find_links_below_index(side: Side) -> str:
    command = _also_in_pip_conf(side, side.command("lamp"))
    side.company.replaced["lamp"] = Response(404)
    side.run(command)
    return LAMP


@scenario(tool="uv-pip")
def long_header(side: Side) -> str:
    side.company.page_headers["Content-Security-Policy"] = "x" * 10_000
    side.run(_also_in_pip_conf(side, side.command()))
    return LAMP


# Outages, and the user's rules.


@scenario(role="extra", where="user-file", credentials="netrc", state="outage")
def ordinary_indexes_are_cached(side: Side) -> str:
    """dpip must not keep the law by passing everything through."""
    expected = combination(side)
    if side.outcomes[0].says("uncached"):
        side.differences.append(Difference("traffic", "an index is not cached", 0))
    return expected


def _cooldown(side: Side, requirement: str) -> str:
    now = f"{dt.datetime.now(dt.UTC):%Y-%m-%dT%H:%M:%SZ}"
    side.public.wheels.append(Wheel("desk", "2.0", "public", now))
    side.configure("cooldown", "7 days")
    side.run(bare(side.case.tool, [requirement]), allowed="rule")
    return "desk 2.0 by public"


@scenario(tool="uv-pip")
def cooldown_refuses_a_release(side: Side) -> str:
    return _cooldown(side, "desk==2.0")


@scenario(tool="uv-pip")
def cooldown_chooses_an_older_release(side: Side) -> str:
    return _cooldown(side, "desk")
