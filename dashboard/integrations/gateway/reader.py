"""Handles read-only gateway requests, filtering responses by the user's permissions."""

from collections.abc import Mapping
from dataclasses import dataclass
from http import HTTPStatus

from django.http import Http404, HttpResponse

from brokers.rabbitmq.secrets import hide_secrets
from dashboard.accounts.guards import RefusedError
from dashboard.accounts.rights import Rights, Role
from dashboard.integrations.gateway import vhost_filter
from dashboard.integrations.gateway.broker_reads import LINK_LISTS, ManagementApiReader
from dashboard.integrations.gateway.responses import build_json_response, convert_to_django_response
from dashboard.integrations.gateway.routes import Route, RouteRequirement


@dataclass(frozen=True, slots=True)
class ReadHandler:
    """Serves read requests for one broker on behalf of a user."""

    reads: ManagementApiReader
    rights: Rights

    def read(self, route: Route, names: Mapping[str, str], segments: list[str], query: dict[str, str]) -> HttpResponse:
        """Serve a read request. Raises Http404, RefusedError and the errors of `ManagementApiReader`."""
        if segments == ["whoami"]:
            return build_json_response(
                {"name": self.rights.username, "tags": [self._get_equivalent_rabbitmq_tag()], "is_internal_user": True}
            )
        if route.needs is RouteRequirement.ADMINISTER:
            if not self._is_broker_admin:
                raise RefusedError("This requires the administrator role on the whole broker.")
            return convert_to_django_response(self.reads.get_as_management_user(segments, query))
        if route.needs is RouteRequirement.SEE and not self._can_see_whole_broker:
            self._require_vhost_access(segments, names)
        if segments[0] == "aliveness-test":
            return self._run_aliveness_test(names["vhost"])
        if segments[0] in LINK_LISTS and not self._is_broker_admin:
            return self._get_shovel_or_federation_status(segments, query)
        if self._can_see_whole_broker:
            return convert_to_django_response(self.reads.get(segments, query))
        if segments == ["overview"]:
            return build_json_response(vhost_filter.select_columns([self._build_filtered_overview()], query)[0])
        if route.needs is RouteRequirement.SEE_ITEMS:
            return build_json_response(
                vhost_filter.paginate_and_select_columns(self._fetch_visible_items(segments, query), query)
            )
        return build_json_response(vhost_filter.hide_node_names(self.reads.get_json(segments, query)))

    @property
    def _is_broker_admin(self) -> bool:
        return self.rights.has_role(Role.ADMINISTRATOR, self.reads.broker.pk)

    @property
    def _can_see_whole_broker(self) -> bool:
        return self.rights.can_see_whole_broker(self.reads.broker.pk)

    def _get_equivalent_rabbitmq_tag(self) -> str:
        if self._is_broker_admin:
            return "administrator"
        return "monitoring" if self._can_see_whole_broker else "management"

    def _require_vhost_access(self, segments: list[str], names: Mapping[str, str]) -> None:
        """Raise Http404 unless the user has access to the vhost that the request refers to."""
        vhost = names.get("vhost")
        if segments[0] in {"connections", "channels"} and "name" in names:
            vhost = self.reads.get_json(segments[:2], {}).get("vhost")
        elif segments[:2] == ["stream", "connections"] and "name" in names:
            # RabbitMQ lists a connection's consumers and publishers whatever vhost the URL names.
            vhost = self.reads.get_json(segments[:4], {}).get("vhost")
        if not isinstance(vhost, str) or not self.rights.can_see_vhost(self.reads.broker.pk, vhost):
            raise Http404

    def _run_aliveness_test(self, vhost: str) -> HttpResponse:
        """Check that the vhost is running. As in RabbitMQ 4.1 and later, no test message is published."""
        vhosts = self.reads.get_json(["vhosts"], {"columns": "name,cluster_state"})
        found = next((item for item in vhosts if item.get("name") == vhost), None)
        if found is None:
            raise Http404
        states = set(dict(found.get("cluster_state") or {}).values())
        if "running" in states and "stopped" not in states:
            return build_json_response({"status": "ok"})
        reason = f"Vhost {vhost} is not running on every node that is up."
        return build_json_response({"status": "failed", "reason": reason}, HTTPStatus.SERVICE_UNAVAILABLE)

    def _get_shovel_or_federation_status(self, segments: list[str], query: dict[str, str]) -> HttpResponse:
        """Return the status of shovels or federation links, with their secrets hidden."""
        links = hide_secrets(self.reads.get_json(segments, query))
        return build_json_response(
            links if self._can_see_whole_broker else vhost_filter.hide_shovel_and_federation_details(links)
        )

    def _build_filtered_overview(self) -> vhost_filter.Item:
        # Listing queues is much cheaper without statistics, but RabbitMQ lists no channels in that mode.
        cheap = {"queues": {"disable_stats": "true"}, "exchanges": {"disable_stats": "true"}}
        counts = {
            kind: len(self._fetch_visible_items([kind], {"columns": "name", **cheap.get(kind, {})}))
            for kind in vhost_filter.COUNTED
        }
        return vhost_filter.build_overview(
            self.reads.get_json(["overview"], {}), self._fetch_visible_items(["vhosts"], {}), counts
        )

    def _fetch_visible_items(self, segments: list[str], query: dict[str, str]) -> list[vhost_filter.Item]:
        """Fetch a whole list from the broker, and return the items in vhosts that the user can access."""
        kind = segments[-1]
        listed = self.reads.get_json(
            segments, vhost_filter.build_unpaged_query(query, vhost_filter.get_vhost_column_name(kind))
        )
        return vhost_filter.filter_visible_items(
            listed, kind, self.rights.build_vhost_predicate_for_role(self.reads.broker.pk)
        )
