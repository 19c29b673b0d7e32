"""Builds the ASGI application of a node, with the table of all its routes.

`Node` (`lifecycle.py`) serves it. The application has three groups of routes:

- Package routes: the Simple API and the files for pip and uv, and `/upstream/<host>/<path>`. There
  the *relay* (`relay/relay.py`) answers the requests that dpip's proxy has intercepted.
- The routes that features add (`extensions.py`).
- Routes for operators, and the admin API by which dpip's commands control the node.

Each route names an `Access` rule, which `access/policy.py` enforces. It also has a function that
builds its handler for a `View`: the packages that one kind of client may see. There is one view for
*readers*, who may see private packages, and one for *strangers*, who are all other clients. The
*owner* is the user who runs the node.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING

from dpip.base.handlers.fair_shares import ResponseBudget
from dpip.base.handlers.requests import GET
from dpip.ipc.admin import (
    CATCH_UP,
    CHECK_FINDINGS,
    END_COMMAND,
    LAST_WITHHELD,
    LAUNCH,
    LOSSES,
    MISSING,
    NODE_SETTINGS,
    NODE_UPSTREAM,
    PREFETCHED,
    REFUSAL,
    REFUSED_HOSTS,
    RELOAD,
    RELOAD_SETTINGS,
    REPOSITORY,
    SETTLE_PAGES,
    STOP,
    STORE_FROM_PIP_CACHE,
    STORE_REPOSITORY,
    STORE_USE,
    STRANGER_ACCESS,
    WITHHELD,
)
from dpip.node.access.access_control import AccessControl
from dpip.node.access.error_answers import explaining_outages
from dpip.node.access.policy import Access, Policy, Route
from dpip.node.access.public_services import open_services, refusal, stranger_access
from dpip.node.access.sessions import answer_proof, open_page
from dpip.node.admin.application import answer_admin
from dpip.node.admin.settings import LiveSettings
from dpip.node.endpoints import PackageHandlers
from dpip.node.for_commands.pip_cache import store_from_pip_cache
from dpip.node.for_commands.prefetched import PrefetchedProjects
from dpip.node.for_commands.repositories import RepositoryArchives
from dpip.node.for_commands.upstream import describe_upstream
from dpip.node.monitoring.metrics import RequestStats, answer_metrics
from dpip.node.monitoring.monitor import RequestMonitor
from dpip.node.monitoring.refusals import Refusals
from dpip.node.monitoring.status import answer_health, answer_ready
from dpip.node.relay.assembly import build_own_index, build_relay
from dpip.node.routing import AND_BELOW, router
from dpip.node.shared_state.shared_home import SharedHome
from dpip.simple.server import redirect_to_root
from dpip.store.route_changes import remove_route, set_route

if TYPE_CHECKING:
    from starlette.requests import Request
    from starlette.responses import Response
    from starlette.types import ASGIApp

    from dpip.base.handlers.responses import Handler
    from dpip.ipc.answers import StrangerAccess
    from dpip.node.access.policy import Endpoint, View
    from dpip.node.access.public_services import PublicService
    from dpip.node.admin.settings import Launch
    from dpip.node.core import NodeCore
    from dpip.node.extensions import ServerExtensions


class NodeApplication:
    """Builds the handlers of a node. `asgi` is the application, and `routes` is its table.

    `core` has the caches and stores. `launch` says how the node was started, which it needs to
    reload its settings.
    """

    def __init__(self, core: NodeCore, extensions: ServerExtensions, launch: Launch) -> None:
        self._core = core
        self._extensions = extensions
        self._stats = RequestStats(traffic=core.traffic)
        # These settings can change without a restart. Each key names some settings, and its value
        # is the function that applies them.
        appliers = {
            ("public_services",): core.access.apply_public_services,
            **extensions.live_settings,
        }
        self._settings = LiveSettings(core.settings, launch, appliers)
        for service in extensions.services:
            core.after_reload(service.reload)
        # `SharedHome` notices when another machine that shares the data directory changes a rule.
        self.shared_home = SharedHome(core, self._settings, core.reload)
        # These checks refuse all pages and files while the node's rules may be incomplete.
        core.rule_checks.add(self.shared_home.require_current, *extensions.before_packages)
        self._policy = policy = Policy(
            core.access,
            core.owner,
            core.pages,
            rules=core.rules,
            require_open=self._require_open,
            blockstore_wrappers=extensions.blockstore_wrappers,
            require_rules=core.rule_checks.require,
        )
        self._packages = PackageHandlers(core)
        # The relay also sends files from the store, with the same checks as the route `/files/`.
        self._serve_file = policy.protect(Access.FILES, self._packages.archives)
        self.relay = build_relay(core, build_own_index(core, policy.readers, self._serve_file))
        self.routes = (
            *self._package_routes(),
            *extensions.routes,
            *self._admin_and_monitoring_routes(),
        )
        self.asgi = self._build_asgi()

    def _package_routes(self) -> list[Route]:
        """Return the paths for package tools, each with its access rule."""
        handlers = self._packages

        # The *own index* is the one that the node serves itself, with the packages of a view.
        def json_api(view: View) -> Endpoint:
            return build_own_index(self._core, view, self._serve_file).json.answer

        def upstream(view: View) -> Endpoint:
            # Only the owner, who is a reader, sends requests through dpip's proxy. So a stranger
            # gets the handler for direct requests, with an index that has no private packages.
            if view.is_reader:
                return self.relay.answer
            own_index = build_own_index(self._core, view, self._serve_file)
            return partial(self.relay.answer_without_proxy, own_index)

        return [
            Route("/simple/{name:rest}", GET, Access.PROJECTS, handlers.project_pages),
            Route("/private/{name:rest}", GET, Access.PROJECTS, handlers.private_index),
            Route("/files/{key}/{filename:rest}", GET, Access.FILES, handlers.archives),
            Route("/upstream/{location:rest}", GET, Access.PROJECTS, upstream),
            Route("/simple", GET, Access.PROJECTS, lambda _: redirect_to_root),
            Route("/packages/{key}/{filename:rest}", GET, Access.FILES, handlers.archives),
            Route("/pypi/{name}/json", GET, Access.PROJECTS, json_api),
            Route("/pypi/{name}/{version}/json", GET, Access.PROJECTS, json_api),
            Route(
                "/integrity/{key}/{filename:rest}", GET, Access.FILE_FACTS, handlers.attestations
            ),
        ]

    def _admin_and_monitoring_routes(self) -> list[Route]:
        """Return the paths for the owner's commands, and for operators."""
        core, services = self._core, self._extensions.services
        admin = self._admin_endpoint()
        metrics = partial(answer_metrics, core, self._stats, services)
        health = partial(answer_health, core, services)
        ready = partial(answer_ready, core)
        # /proof lets a command verify that it has reached its own node.
        prove = partial(answer_proof, core.owner)
        # /open exchanges a ticket for a session on the node's web page.
        sign_in = partial(open_page, core.owner)
        # These handlers are the same for each view. `None` leaves the HTTP method to the handler,
        # and `AND_BELOW` also matches all longer paths.
        return [
            Route("/admin/{name}", None, Access.ADMIN, lambda _: admin),
            Route(f"/proof{AND_BELOW}", None, Access.ANYONE, lambda _: prove),
            Route(f"/healthz{AND_BELOW}", None, Access.ANYONE, lambda _: health),
            Route(f"/readyz{AND_BELOW}", None, Access.ANYONE, lambda _: ready),
            Route(f"/metrics{AND_BELOW}", None, Access.ANYONE, lambda _: metrics),
            Route(f"/open{AND_BELOW}", None, Access.OWN_CREDENTIALS, lambda _: sign_in),
        ]

    def _require_open(self, service: PublicService) -> None:
        """Raise an error unless a service is open to strangers."""
        settings = self._settings.current
        if service not in open_services(settings, self._extensions.owner_choices()):
            raise refusal(service, settings.public_services)

    async def _stranger_access(self) -> StrangerAccess | None:
        """Describe for the owner's commands what strangers may use on this node."""
        return stranger_access(
            self._settings.current,
            self._extensions.owner_choices(),
            shares_packages=not self._core.index.is_restricted(),
        )

    def _admin_endpoint(self) -> Endpoint:
        """Build the handler of `/admin/{name}`. `ipc/admin.py` defines the operations' names."""
        core, extensions = self._core, self._extensions
        refusals = Refusals(core, self._stats.recent, extensions.explainers)
        live_settings = self._settings
        repositories = RepositoryArchives(
            contents=core.stored.contents,
            catalog=core.stored.catalog,
            index=core.index,
            pages=core.pages,
            rules=core.rules,
            max_file_size=core.settings.max_file_size,
        )

        async def stop() -> None:
            core.stop.set()

        admin_handlers = [
            LAUNCH.handled_by(live_settings.launch),
            NODE_SETTINGS.handled_by(live_settings.in_force),
            NODE_UPSTREAM.handled_by(partial(describe_upstream, core)),
            REPOSITORY.handled_by(repositories.find),
            PREFETCHED.handled_by(PrefetchedProjects(core).for_folder),
            REFUSAL.handled_by(refusals.latest),
            MISSING.handled_by(refusals.missing),
            WITHHELD.handled_by(refusals.withheld),
            LAST_WITHHELD.handled_by(refusals.last_withheld),
            REFUSED_HOSTS.handled_by(self._stats.refused_hosts.latest),
            STORE_USE.handled_by(lambda: asyncio.to_thread(core.maintenance.use)),
            STRANGER_ACCESS.handled_by(self._stranger_access),
            LOSSES.handled_by(core.losses.check),
            RELOAD_SETTINGS.handled_by(live_settings.reload_settings),
            STOP.handled_by(stop),
            RELOAD.handled_by(core.reload),
            CHECK_FINDINGS.handled_by(core.losses.check_findings),
            SETTLE_PAGES.handled_by(core.pages.writes.settle),
            CATCH_UP.handled_by(self.shared_home.catch_up),
            STORE_REPOSITORY.handled_by(repositories.store),
            END_COMMAND.handled_by(core.end_command),
            STORE_FROM_PIP_CACHE.handled_by(partial(store_from_pip_cache, core)),
            # Each of these functions changes `state.db`. `operation` reloads the rules after it.
            core.changes.operation(set_route),
            core.changes.operation(remove_route),
            *extensions.admin_handlers,
        ]
        return partial(answer_admin, {handler.name: handler for handler in admin_handlers})

    def _build_asgi(self) -> ASGIApp:
        """Return the routes as one application, with the middleware that all requests pass."""
        policy = self._policy
        access_control = AccessControl(self._core.settings)
        budget = ResponseBudget()
        first_segments = frozenset(route.first_segment for route in self.routes)

        def with_middleware(handler: Handler) -> ASGIApp:
            # The wrappers are added from the inside out, so a request passes them in this order:
            # 1. The monitor counts it, and turns errors into responses. A node that has lost
            #    the lock of its home ends here.
            # 2. The access control checks its Host header, and whether another web site sent it.
            # 3. The budget limits the memory of large responses that wait for their clients.
            # 4. The middleware of features runs. In a team with several servers, it applies the
            #    changes that the other servers have made.
            # 5. The policy answers 401 if the request has credentials that are not valid.
            # 6. If it fails because of an outage, features add the likely cause to the error.
            handler = partial(explaining_outages, self._extensions.explainers, handler)
            handler = policy.with_valid_credentials(handler, self.routes)
            for wrap in self._extensions.middleware:
                handler = wrap(handler)
            handler = partial(budget.answer, handler)
            handler = partial(access_control.answer, handler)
            handler = partial(self._answer_if_home_is_ours, handler)
            hosts = self._core.defaults.public_host_names
            return RequestMonitor(handler, self._stats, policy.is_owner, first_segments, hosts)

        return router(self.routes, policy.protect_route, with_middleware)

    async def _answer_if_home_is_ours(self, handler: Handler, request: Request) -> Response:
        """Call `handler`, but end the node instead if it has lost the lock of its home."""
        self._core.supervisor.before_work()
        return await handler(request)
