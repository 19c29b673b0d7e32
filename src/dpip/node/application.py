"""A node as an ASGI application: the table of routes, and what holds for all requests."""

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
    PREFETCHED,
    REFUSAL,
    REFUSED_HOSTS,
    RELOAD,
    RELOAD_SETTINGS,
    REPOSITORY,
    SERVERS,
    STOP,
    STORE_FROM_PIP_CACHE,
    STORE_REPOSITORY,
    STORE_USE,
    STRANGER_ACCESS,
    WITHHELD,
)
from dpip.node.access.access_control import AccessControl
from dpip.node.access.policy import Access, Policy, Route
from dpip.node.access.public_services import open_services, refusal, stranger_access
from dpip.node.access.sessions import answer_proof, open_page
from dpip.node.admin.application import answer_admin
from dpip.node.admin.settings import LiveSettings
from dpip.node.endpoints import PackageHandlers
from dpip.node.for_commands.pip_cache import store_from_pip_cache
from dpip.node.for_commands.prefetched import PrefetchedProjects
from dpip.node.for_commands.repositories import RepositoryArchives
from dpip.node.monitoring.metrics import RequestStats, answer_metrics
from dpip.node.monitoring.monitor import RequestMonitor
from dpip.node.monitoring.refusals import Refusals
from dpip.node.monitoring.status import answer_health, answer_ready
from dpip.node.relay.assembly import build_own_index, build_relay
from dpip.node.routing import AND_BELOW, router
from dpip.node.shared_state.shared_home import SharedHome
from dpip.node.shared_state.team_database import DatabaseFollower
from dpip.simple.server import redirect_to_root
from dpip.store.route_changes import remove_route, set_route
from dpip.store.team_config import change_followed_indexes, set_team_setting

if TYPE_CHECKING:
    from starlette.types import ASGIApp

    from dpip.base.handlers.responses import Handler
    from dpip.ipc.answers import StrangerAccess
    from dpip.node.access.policy import Endpoint, View
    from dpip.node.access.public_services import PublicService
    from dpip.node.admin.settings import Launch
    from dpip.node.core import NodeCore
    from dpip.node.extensions import ServerExtensions


class NodeApplication:
    """Builds the handlers of a node. `asgi` answers for all its `routes`."""

    def __init__(self, core: NodeCore, extensions: ServerExtensions, launch: Launch) -> None:
        self._core = core
        self._extensions = extensions
        self._stats = RequestStats(traffic=core.traffic)
        # `public_services` is read at each request, so a change needs nothing more.
        appliers = {("public_services",): lambda _: None, **extensions.live_settings}
        self._settings = LiveSettings(core.settings, launch, appliers)
        self.shared_home = SharedHome(core, self._settings, self._reload)
        database = core.stored.state.database
        self.follower = DatabaseFollower(core, database, self._reload) if database else None
        self._policy = policy = Policy(
            core.access,
            core.owner,
            core.pages,
            rules=core.rules,
            require_open=self._require_open,
            remote_blocks=extensions.remote_blocks,
            before_packages=[
                self.shared_home.require_current,
                core.problems.forgotten_database.refuse_packages,
                *extensions.before_packages,
            ],
        )
        self._packages = PackageHandlers(core)
        self._serve_file = policy.protect(Access.FILES, self._packages.archives)
        self.relay = build_relay(core, build_own_index(core, policy.readers, self._serve_file))
        self.routes = (*self._package_routes(), *extensions.routes, *self._owner_routes())
        self.asgi = self._asgi()

    def _package_routes(self) -> list[Route]:
        """Return the paths for package tools, each with its access rule."""
        built = self._packages

        def json_api(view: View) -> Endpoint:
            return build_own_index(self._core, view, self._serve_file).json.answer

        def upstream(view: View) -> Endpoint:
            # Only the owner has a proxy, and the owner is a reader.
            if view.is_reader:
                return self.relay.answer
            own = build_own_index(self._core, view, self._serve_file)
            return partial(self.relay.answer_without_proxy, own)

        return [
            Route("/simple/{name:rest}", GET, Access.PROJECTS, built.project_pages),
            Route("/private/{name:rest}", GET, Access.PROJECTS, built.private_index),
            Route("/files/{key}/{filename:rest}", GET, Access.FILES, built.archives),
            Route("/upstream/{location:rest}", GET, Access.PROJECTS, upstream),
            Route("/simple", GET, Access.PROJECTS, lambda _: redirect_to_root),
            Route("/packages/{key}/{filename:rest}", GET, Access.FILES, built.archives),
            Route("/pypi/{name}/json", GET, Access.PROJECTS, json_api),
            Route("/pypi/{name}/{version}/json", GET, Access.PROJECTS, json_api),
            Route("/integrity/{key}/{filename:rest}", GET, Access.FILE_FACTS, built.attestations),
        ]

    def _owner_routes(self) -> list[Route]:
        """Return the paths for the owner's commands, and for operators."""
        core, services = self._core, self._extensions.services
        admin, metrics = self._admin(), partial(answer_metrics, core, self._stats, services)
        health, ready = partial(answer_health, core, services), partial(answer_ready, core)
        prove, sign_in = partial(answer_proof, core.owner), partial(open_page, core.owner)
        return [
            Route("/admin/{name}", None, Access.ADMIN, lambda _: admin),
            Route(f"/proof{AND_BELOW}", None, Access.ANYONE, lambda _: prove),
            Route(f"/healthz{AND_BELOW}", None, Access.ANYONE, lambda _: health),
            Route(f"/readyz{AND_BELOW}", None, Access.ANYONE, lambda _: ready),
            Route(f"/metrics{AND_BELOW}", None, Access.ANYONE, lambda _: metrics),
            Route(f"/open{AND_BELOW}", None, Access.OWN_CREDENTIALS, lambda _: sign_in),
        ]

    def _require_open(self, service: PublicService) -> None:
        """Raise ServiceClosed unless strangers may use a service."""
        settings = self._settings.current
        if service not in open_services(settings, self._extensions.owner_choices()):
            raise refusal(service, settings.public_services)

    async def _stranger_access(self) -> StrangerAccess | None:
        return stranger_access(
            self._settings.current,
            self._extensions.owner_choices(),
            shares_packages=not self._core.index.is_restricted(),
        )

    async def _reload(self) -> None:
        """Apply what another process has changed in `state.db`."""
        await asyncio.to_thread(self._core.defaults.reload_public_hosts)
        await self._core.changes.reload_rules()
        for service in self._extensions.services:
            await service.reload()

    def _admin(self) -> Endpoint:
        """Build the admin API."""
        core, extensions = self._core, self._extensions
        refusals = Refusals(core, self._stats.recent, extensions.explainers)
        live = self._settings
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
            LAUNCH.handled_by(live.launch),
            NODE_SETTINGS.handled_by(live.in_force),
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
            SERVERS.handled_by(lambda: asyncio.to_thread(core.stored.state.listed_servers)),
            RELOAD_SETTINGS.handled_by(live.reload_settings),
            STOP.handled_by(stop),
            RELOAD.handled_by(self._reload),
            CHECK_FINDINGS.handled_by(core.losses.check_findings),
            CATCH_UP.handled_by(self.shared_home.catch_up),
            STORE_REPOSITORY.handled_by(repositories.store),
            END_COMMAND.handled_by(core.end_command),
            STORE_FROM_PIP_CACHE.handled_by(partial(store_from_pip_cache, core)),
            core.changes.operation(set_route),
            core.changes.operation(remove_route),
            core.changes.operation(set_team_setting),
            core.changes.operation(change_followed_indexes),
            *extensions.admin_handlers,
        ]
        return partial(answer_admin, {handler.name: handler for handler in admin_handlers})

    def _asgi(self) -> ASGIApp:
        """Return the routes as one application, with what holds for all requests around each."""
        policy = self._policy
        access_control = AccessControl(self._core.settings)
        budget = ResponseBudget()
        segments = frozenset(route.first_segment for route in self.routes)

        def serve(handler: Handler) -> ASGIApp:
            handler = policy.with_valid_credentials(handler, self.routes)
            if self.follower is not None:
                handler = self.follower.around(handler)
            handler = partial(budget.answer, handler)
            checked = partial(access_control.answer, handler)
            return RequestMonitor(checked, self._stats, policy.is_owner, segments)

        return router(self.routes, policy.protect_route, serve)
